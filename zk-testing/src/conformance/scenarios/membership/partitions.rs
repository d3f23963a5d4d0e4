//! Partitions.

use std::{
    future::Future,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use zk_proto::{
    acl::Perms,
    client::Client,
    code::ErrorCode,
    recipes::{
        KeptState, Lock, LockStatus, Loss, Partition, PartitionEnd, Partitioner, Share, ShareState, ensure_path,
    },
    record::Acl,
};

use crate::conformance::{
    TestContext, child_names, error_code, in_time, is_suspended, losing_replies, wait_for_state, wait_until,
};

const PATH: &str = "/shared";
const FIVE: [&str; 5] = ["p0", "p1", "p2", "p3", "p4"];

fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

fn partitioner(client: &Client, partitions: &[&str]) -> Partitioner {
    Partitioner::new(client, PATH, partitions).unwrap().settle(Duration::from_millis(10))
}

fn join(client: &Client, id: &str) -> Share {
    partitioner(client, &FIVE).join(id).unwrap()
}

/// Waits until a share meets a condition.
async fn wait_for_share(share: &Share, is_met: impl Fn(&ShareState) -> bool) -> ShareState {
    in_time(async {
        let mut state = share.state();
        while !is_met(&state) {
            state = share.changed(&state).await.unwrap();
        }
        state
    })
    .await
}

async fn wait_for_members(share: &Share, ids: &[&str]) {
    wait_for_share(share, |state| state.members.iter().map(|id| &**id).eq(ids.iter().copied())).await;
}

/// Takes partitions until the member has all that it is assigned.
async fn take_all(share: &Share, mut had: Vec<Partition>) -> Vec<Partition> {
    let due = share.state().due;
    while had.len() < due.len() {
        had.push(in_time(share.next()).await.unwrap());
    }
    had.sort_by(|one, other| one.name().cmp(other.name()));
    assert!(had.iter().map(Partition::name).eq(due.iter().map(|name| &**name)));
    had
}

/// Releases the partitions that are assigned to other members now, and returns the rest.
async fn release_surplus(share: &Share, had: Vec<Partition>) -> Vec<Partition> {
    let due = share.state().due;
    let (kept, asked_for): (Vec<_>, Vec<_>) =
        had.into_iter().partition(|partition| due.iter().any(|name| **name == *partition.name()));
    for partition in asked_for {
        assert_eq!(in_time(partition.ended()).await, PartitionEnd::Reassigned);
        in_time(partition.release()).await.unwrap();
    }
    kept
}

async fn wait_for_contenders(client: &Client, partition: &str, count: usize) {
    let lock = Lock::new(client, &format!("{PATH}/locks/{partition}")).unwrap();
    while in_time(lock.contenders()).await.unwrap().len() != count {}
}

pub async fn partitions_are_divided_among_all_and_reassigned_as_members_change(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let had = take_all(&ann, Vec::new()).await;
    assert_eq!(had.len(), 5);

    let bob = join(&two, "bob");
    wait_for_members(&ann, &["ann", "bob"]).await;
    wait_for_members(&bob, &["ann", "bob"]).await;
    let had = release_surplus(&ann, had).await;
    let others = take_all(&bob, Vec::new()).await;
    assert!(had.len().abs_diff(others.len()) == 1 && had.len() + others.len() == 5, "{} of 5", had.len());
    assert!(had.iter().all(|partition| others.iter().all(|other| other.name() != partition.name())));

    in_time(bob.leave()).await.unwrap();
    wait_for_members(&ann, &["ann"]).await;
    for partition in &others {
        assert_eq!(in_time(partition.ended()).await, PartitionEnd::Left);
        wait_for_contenders(&one, partition.name(), 2).await;
    }
    assert!(poll_once(ann.next()).is_pending(), "nothing was given back yet");
    drop(others);
    assert_eq!(take_all(&ann, had).await.len(), 5);
}

pub async fn a_partition_is_reassigned_only_after_its_release(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let had = take_all(&ann, Vec::new()).await;

    let bob = join(&two, "bob");
    wait_for_members(&bob, &["ann", "bob"]).await;
    let due = bob.state().due;
    for name in due.iter() {
        wait_for_contenders(&one, name, 2).await;
    }
    assert!(poll_once(bob.next()).is_pending());
    let (mut asked_for, kept): (Vec<_>, Vec<_>) =
        had.into_iter().partition(|partition| due.iter().any(|name| **name == *partition.name()));
    for partition in &asked_for {
        assert_eq!(in_time(partition.ended()).await, PartitionEnd::Reassigned);
        assert_eq!(partition.held().status(), LockStatus::Held);
    }
    assert!(kept.iter().all(|partition| poll_once(partition.ended()).is_pending()));

    let first = asked_for.remove(0);
    let (name, token) = (first.name().to_string(), first.held().fencing_token());
    in_time(first.release()).await.unwrap();

    let handed = in_time(bob.next()).await.unwrap();
    assert_eq!(handed.name(), name);
    assert!(handed.held().fencing_token() > token);
    assert!(poll_once(bob.next()).is_pending(), "the others were not given back");
}

pub async fn a_partition_that_was_not_taken_is_reassigned_without_asking(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    for name in FIVE {
        wait_for_contenders(&one, name, 1).await;
    }

    let bob = join(&two, "bob");
    wait_for_members(&bob, &["ann", "bob"]).await;
    take_all(&bob, Vec::new()).await;
    wait_for_members(&ann, &["ann", "bob"]).await;
    take_all(&ann, Vec::new()).await;
}

pub async fn surplus_members_wait_for_others_to_leave(context: TestContext) {
    let client = context.client().await;
    let partitioner = partitioner(&client, &["p0", "p1"]);
    assert_eq!(partitioner.partitions().collect::<Vec<_>>(), ["p0", "p1"]);
    let mut shares = Vec::new();
    for id in ["ann", "bob", "cleo"] {
        shares.push(partitioner.join(id).unwrap());
    }
    for share in &shares {
        wait_for_members(share, &["ann", "bob", "cleo"]).await;
    }
    let sizes: Vec<usize> = shares.iter().map(|share| share.state().due.len()).collect();
    assert_eq!((sizes.iter().sum::<usize>(), sizes.iter().max()), (2, Some(&1)), "{sizes:?}");

    let owner = shares.remove(sizes.iter().position(|size| *size == 1).unwrap());
    let partition = in_time(owner.next()).await.unwrap();
    drop(owner);
    assert_eq!(in_time(partition.ended()).await, PartitionEnd::Left);
    drop(partition);

    for share in &shares {
        wait_for_share(share, |state| state.members.len() == 2).await;
        assert_eq!(take_all(share, Vec::new()).await.len(), 1);
    }
}

pub async fn partitions_are_in_doubt_while_disconnected_and_kept_afterwards(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let ann = join(&client, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let had = take_all(&ann, Vec::new()).await;
    let mut states = client.states();

    line.sever();
    wait_for_state(&mut states, is_suspended).await;
    for partition in &had {
        assert!(matches!(in_time(partition.held().changed(LockStatus::Held)).await, LockStatus::InDoubt { .. }));
        assert!(poll_once(partition.ended()).is_pending());
    }
    line.mend();

    for partition in &had {
        in_time(async {
            let mut status = partition.held().status();
            while status != LockStatus::Held {
                status = partition.held().changed(status).await;
            }
        })
        .await;
        assert!(poll_once(partition.ended()).is_pending());
    }
    assert!(poll_once(ann.next()).is_pending(), "all partitions were delivered before");
}

pub async fn a_member_that_lost_its_session_gets_partitions_again_when_it_has_stopped_work(context: TestContext) {
    let (line, witness) = (context.line(), context.client().await);
    let client = context.connect(&line.through).await;
    let ann = join(&client, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let had = take_all(&ann, Vec::new()).await;
    let tokens: Vec<_> = had.iter().map(|partition| partition.held().fencing_token()).collect();
    let membership = ann.membership().state();

    line.expire(&client).await;
    line.mend();

    for partition in &had {
        assert!(matches!(in_time(partition.ended()).await, PartitionEnd::Lost(Loss::SessionOver | Loss::Presumed)));
    }
    wait_until(|| ann.membership().state() != membership).await;
    in_time(ann.membership().joined()).await.unwrap();
    for name in FIVE {
        assert_eq!(
            in_time(child_names(&witness, &format!("{PATH}/locks/{name}"))).await,
            [""; 0],
            "the member still works on it"
        );
    }
    drop(had);
    let again = take_all(&ann, Vec::new()).await;
    assert!(again.iter().zip(tokens).all(|(partition, before)| partition.held().fencing_token() > before));
}

pub async fn a_partition_is_lost_and_assigned_again_when_its_lock_is_deleted(context: TestContext) {
    let (client, other) = (context.client().await, context.client().await);
    client.create("/guarded", b"").await.unwrap();
    let ann = join(&client, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let mut had = take_all(&ann, Vec::new()).await;
    let partition = had.remove(2);
    partition.held().transaction().set_data("/guarded", b"mine", None).await.unwrap();

    other.delete(partition.held().path()).await.unwrap();

    assert_eq!(
        error_code(partition.held().transaction().set_data("/guarded", b"not mine", None).await),
        ErrorCode::NoNode
    );
    assert_eq!(in_time(partition.ended()).await, PartitionEnd::Lost(Loss::Removed));
    assert!(poll_once(ann.next()).is_pending());
    let token = partition.held().fencing_token();
    in_time(partition.release()).await.unwrap();
    let again = in_time(ann.next()).await.unwrap();
    assert_eq!(again.name(), "p2");
    assert!(again.held().fencing_token() > token);
}

pub async fn members_with_different_sets_are_reported_and_no_partition_is_assigned_twice(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let ann = partitioner(&one, &["p2", "p0", "p1", "p2"]).join("ann").unwrap();
    wait_for_members(&ann, &["ann"]).await;
    let had = take_all(&ann, Vec::new()).await;
    assert_eq!(had.len(), 3, "in any order, and each once");

    let bob = partitioner(&two, &["p1", "p2", "p3"]).join("bob").unwrap();

    let state = wait_for_share(&ann, |state| !state.dissenters.is_empty()).await;
    assert_eq!((&*state.members[0], &*state.dissenters[0], state.due.len()), ("ann", "bob", 3));
    let state = wait_for_share(&bob, |state| !state.members.is_empty()).await;
    assert_eq!((&*state.members[0], &*state.dissenters[0], state.due.len()), ("bob", "ann", 3));
    let only = in_time(bob.next()).await.unwrap();
    assert_eq!(only.name(), "p3", "the others are taken");
    for name in ["p1", "p2"] {
        wait_for_contenders(&one, name, 2).await;
    }
    assert!(poll_once(bob.next()).is_pending());
    assert!(had.iter().all(|partition| poll_once(partition.ended()).is_pending()));

    drop(had);
    in_time(ann.leave()).await.unwrap();
    take_all(&bob, vec![only]).await;
    wait_for_share(&bob, |state| state.dissenters.is_empty()).await;
}

pub async fn a_second_member_with_the_same_id_gets_no_partitions(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let same = partitioner(&one, &FIVE);
    let first = same.join("same").unwrap();
    wait_for_members(&first, &["same"]).await;
    assert_eq!(
        same.join("same").unwrap_err().code(),
        Some(ErrorCode::NodeExists),
        "another member of this process has the id"
    );
    assert!(same.join("a/b").is_err(), "what cannot be a node's name");

    let second = join(&two, "same");
    wait_for_members(&second, &["same"]).await;
    let owner = one.session().unwrap();
    wait_until(|| second.membership().state() == KeptState::Blocked { owner }).await;
    assert_eq!(second.state().due.len(), 0);
    let had = take_all(&first, Vec::new()).await;

    drop(had);
    in_time(first.leave()).await.unwrap();
    wait_for_share(&second, |state| state.due.len() == 5).await;
    take_all(&second, Vec::new()).await;
}

pub async fn a_refused_lock_is_reported_and_retried(context: TestContext) {
    let client = context.client().await;
    let path = format!("{PATH}/locks/p0");
    ensure_path(&client, &path, None).await.unwrap();
    client.set_acl(&path, &[Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")]).await.unwrap();
    let ann = partitioner(&client, &["p0"]).join("ann").unwrap();

    let state = wait_for_share(&ann, |state| state.refusal.is_some()).await;
    assert_eq!(state.refusal.and_then(|error| error.code()), Some(ErrorCode::NoAuth));

    client.set_acl(&path, &[Acl::new(Perms::ALL, "world", "anyone")]).await.unwrap();
    assert_eq!(in_time(ann.next()).await.unwrap().name(), "p0");
    assert_eq!(ann.state().refusal, None);
}

pub async fn closing_a_client_releases_its_partitions(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let ann = join(&one, "ann");
    wait_for_members(&ann, &["ann"]).await;
    let had = take_all(&ann, Vec::new()).await;
    let bob = join(&two, "bob");

    in_time(one.close()).await;

    assert!(in_time(ann.next()).await.is_err());
    let known = ann.state();
    assert!(in_time(ann.changed(&known)).await.is_err() || ann.state() != known);
    for partition in &had {
        assert!(matches!(in_time(partition.ended()).await, PartitionEnd::Left | PartitionEnd::Lost(_)));
    }
    wait_for_members(&bob, &["bob"]).await;
    take_all(&bob, Vec::new()).await;
}

pub async fn whichever_reply_is_lost_partitions_are_assigned_once_and_released(context: TestContext) {
    let witness = context.client().await;
    losing_replies(&context, async |client, path, _| {
        let both = Partitioner::new(&client, &path, ["p0", "p1"]).unwrap().settle(Duration::from_millis(1));
        let ann = both.join("ann").unwrap();
        let bob = both.join("bob").unwrap();
        let locks = |name: &str| format!("{path}/locks/{name}");
        for share in [&ann, &bob] {
            wait_for_members(share, &["ann", "bob"]).await;
        }
        let had = [in_time(ann.next()).await.unwrap(), in_time(bob.next()).await.unwrap()];
        for partition in &had {
            let name = partition.held().path().rsplit('/').next().unwrap();
            // A member that learned late of the other one may have queued for both partitions.
            while in_time(child_names(&witness, &locks(partition.name()))).await != [name] {}
        }
        assert_ne!(had[0].name(), had[1].name());
        in_time(bob.leave()).await.unwrap();
        for partition in had {
            in_time(partition.release()).await.unwrap();
        }
        wait_for_members(&ann, &["ann"]).await;
        let all = take_all(&ann, Vec::new()).await;
        in_time(ann.leave()).await.unwrap();
        for partition in all {
            let name = partition.name().to_string();
            in_time(partition.release()).await.unwrap();
            assert_eq!(in_time(child_names(&witness, &locks(&name))).await, [""; 0]);
        }
        assert_eq!(in_time(child_names(&witness, &format!("{path}/members"))).await, [""; 0]);
    })
    .await;
}
