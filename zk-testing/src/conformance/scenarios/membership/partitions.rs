//! Conformance scenarios for [`Partitioner`], which divides named partitions among the members of a
//! group.

use std::time::Duration;

use zk_proto::{
    acl::Perms,
    client::Client,
    code::ErrorCode,
    recipes::{Lock, LockStatus, Partition, PartitionEnd, Partitioner, Share, ShareState, ensure_path},
    record::Acl,
};

use crate::conformance::{TestContext, poll_once, wait_for_count, wait_for_snapshot, with_timeout};

const PATH: &str = "/shared";
const PARTITIONS: [&str; 5] = ["p0", "p1", "p2", "p3", "p4"];

/// Returns a partitioner that reassigns once the membership has been stable for 10 ms.
fn partitioner(client: &Client, partitions: &[&str]) -> Partitioner {
    Partitioner::new(client, PATH, partitions).unwrap().settle(Duration::from_millis(10))
}

fn join(client: &Client, id: &str) -> Share {
    partitioner(client, &PARTITIONS).join(id).unwrap()
}

async fn wait_for_share(share: &Share, is_met: impl Fn(&ShareState) -> bool) -> ShareState {
    wait_for_snapshot(share.state(), async |state| share.changed(state).await.unwrap(), is_met).await
}

async fn wait_for_members(share: &Share, ids: &[&str]) {
    wait_for_share(share, |state| state.members.iter().map(|id| &**id).eq(ids.iter().copied())).await;
}

/// Adds partitions to `owned` until the member has all that are assigned to it, and asserts that it
/// has no others. `Share::next` returns a partition once the member holds its lock.
async fn take_assigned(share: &Share, mut owned: Vec<Partition>) -> Vec<Partition> {
    let assigned = share.state().due;
    while owned.len() < assigned.len() {
        owned.push(with_timeout(share.next()).await.unwrap());
    }
    owned.sort_by(|one, other| one.name().cmp(other.name()));
    assert!(owned.iter().map(Partition::name).eq(assigned.iter().map(|name| &**name)));
    owned
}

/// Releases the partitions that are assigned to other members now, and returns the rest.
async fn release_revoked(share: &Share, owned: Vec<Partition>) -> Vec<Partition> {
    let assigned = share.state().due;
    let (kept, revoked): (Vec<_>, Vec<_>) =
        owned.into_iter().partition(|partition| assigned.iter().any(|name| **name == *partition.name()));
    for partition in revoked {
        assert_eq!(with_timeout(partition.ended()).await, PartitionEnd::Reassigned);
        with_timeout(partition.release()).await.unwrap();
    }
    kept
}

#[track_caller]
fn wait_for_contenders(client: &Client, partition: &str, count: usize) -> impl Future {
    let lock = Lock::new(client, &format!("{PATH}/locks/{partition}")).unwrap();
    wait_for_count(count, async move || lock.contenders().await)
}

pub async fn partitions_are_divided_among_all_and_reassigned_as_members_change(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let owned_by_ann = take_assigned(&ann, Vec::new()).await;
    assert_eq!(owned_by_ann.len(), 5);

    let bob = join(&two, "bob");
    wait_for_members(&ann, &["ann", "bob"]).await;
    wait_for_members(&bob, &["ann", "bob"]).await;
    let owned_by_ann = release_revoked(&ann, owned_by_ann).await;
    let owned_by_bob = take_assigned(&bob, Vec::new()).await;
    // One member has two partitions, and the other has three.
    assert_eq!(owned_by_ann.len().abs_diff(owned_by_bob.len()), 1);
    assert_eq!(owned_by_ann.len() + owned_by_bob.len(), 5);
    assert!(owned_by_ann.iter().all(|partition| owned_by_bob.iter().all(|other| other.name() != partition.name())));

    // Bob leaves, but still holds his locks. Ann queues for them, and gets them when he drops them.
    with_timeout(bob.leave()).await.unwrap();
    wait_for_members(&ann, &["ann"]).await;
    for partition in &owned_by_bob {
        assert_eq!(with_timeout(partition.ended()).await, PartitionEnd::Left);
        wait_for_contenders(&one, partition.name(), 2).await;
    }
    assert!(poll_once(ann.next()).is_pending(), "nothing was released yet");
    drop(owned_by_bob);
    assert_eq!(take_assigned(&ann, owned_by_ann).await.len(), 5);
}

/// `Partition::ended` asks the owner to stop, but does not release the lock. Otherwise, Bob could
/// begin to work on a partition while Ann is still working on it.
pub async fn a_partition_is_reassigned_only_after_its_release(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let owned = take_assigned(&ann, Vec::new()).await;

    let bob = join(&two, "bob");
    wait_for_members(&bob, &["ann", "bob"]).await;
    // Bob queues for the locks of his partitions. Ann is told to give them up, but still holds
    // them.
    let assigned_to_bob = bob.state().due;
    for name in assigned_to_bob.iter() {
        wait_for_contenders(&one, name, 2).await;
    }
    assert!(poll_once(bob.next()).is_pending());
    let (mut revoked, kept): (Vec<_>, Vec<_>) =
        owned.into_iter().partition(|partition| assigned_to_bob.iter().any(|name| **name == *partition.name()));
    for partition in &revoked {
        assert_eq!(with_timeout(partition.ended()).await, PartitionEnd::Reassigned);
        assert_eq!(partition.held().status(), LockStatus::Held);
    }
    assert!(kept.iter().all(|partition| poll_once(partition.ended()).is_pending()));

    let first = revoked.remove(0);
    let name = first.name().to_string();
    let token = first.held().fencing_token();
    with_timeout(first.release()).await.unwrap();

    let taken_by_bob = with_timeout(bob.next()).await.unwrap();
    assert_eq!(taken_by_bob.name(), name);
    assert!(taken_by_bob.held().fencing_token() > token);
    assert!(poll_once(bob.next()).is_pending(), "the others were not released");
}

/// A member need not release a partition that it never took with `next`.
pub async fn a_partition_that_was_not_taken_is_reassigned_without_asking(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    // A member locks its partitions in the background, even if it never calls `next`.
    for name in PARTITIONS {
        wait_for_contenders(&one, name, 1).await;
    }

    let bob = join(&two, "bob");
    wait_for_members(&bob, &["ann", "bob"]).await;
    // This would time out if Ann still held the locks of Bob's partitions.
    take_assigned(&bob, Vec::new()).await;
    wait_for_members(&ann, &["ann", "bob"]).await;
    take_assigned(&ann, Vec::new()).await;
}

pub async fn a_refused_lock_is_reported_and_retried(context: TestContext) {
    let client = context.client().await;
    let path = format!("{PATH}/locks/p0");
    ensure_path(&client, &path, None).await.unwrap();
    // Without `CREATE`, no member can create its lock node.
    client.set_acl(&path, &[Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")]).await.unwrap();
    // The setup also checks how the arguments are validated.
    let single = partitioner(&client, &["p0", "p0"]);
    assert_eq!(single.partitions().collect::<Vec<_>>(), ["p0"], "each partition counts once");
    assert!(single.join("a/b").is_err(), "the id would not name a node");
    let ann = single.join("ann").unwrap();

    let state = wait_for_share(&ann, |state| state.refusal.is_some()).await;
    assert_eq!(state.refusal.and_then(|error| error.code()), Some(ErrorCode::NoAuth));
    assert_eq!(with_timeout(ann.next()).await.unwrap_err().code(), Some(ErrorCode::NoAuth));

    client.set_acl(&path, &[Acl::new(Perms::ALL, "world", "anyone")]).await.unwrap();
    assert_eq!(with_timeout(ann.next()).await.unwrap().name(), "p0");
    assert_eq!(ann.state().refusal, None);
}
