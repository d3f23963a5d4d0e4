//! A `Partitioner` whose members are replaced, refused, cut off, or given another set.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use tokio::time::{sleep, timeout};
use zk_proto::{
    Acl, AuthInfo, Client, ErrorCode, ErrorKind,
    acl::Perms,
    recipes::{LockStatus, Partitioner, Share, ensure_path},
};
use zk_testing::tokio::Cluster;

use crate::support::{
    cluster::{MINUTE, SECOND},
    edge_cases::{begin_outage, cluster_and_two_clients, connect_with_open_nodes},
    fleet::connect,
};

fn join(client: &Client, path: &str, partitions: Range<usize>, id: &str) -> Share {
    Partitioner::new(client, path, partitions.map(|number| format!("p{number}"))).unwrap().join(id).unwrap()
}

/// A process that works on each of its partitions in a task.
struct Member {
    client: Client,
    owned: Arc<AtomicUsize>,
}

impl Member {
    async fn start(cluster: &Cluster, id: &str, partitions: Range<usize>) -> Self {
        let member = Self { client: connect(cluster).await, owned: Arc::default() };
        member.consume("/consumers", id, partitions);
        member
    }

    fn consume(&self, path: &str, id: &str, partitions: Range<usize>) {
        let share = join(&self.client, path, partitions, id);
        let owned = self.owned.clone();
        tokio::spawn(async move {
            while let Ok(partition) = share.next().await {
                let owned = owned.clone();
                tokio::spawn(async move {
                    owned.fetch_add(1, Relaxed);
                    partition.ended().await;
                    owned.fetch_sub(1, Relaxed);
                    _ = partition.release().await;
                });
            }
        });
    }

    fn owned(&self) -> usize {
        self.owned.load(Relaxed)
    }
}

/// Starts four members that share twelve partitions, and waits until they have them.
async fn start_members(cluster: &Cluster) -> Vec<Member> {
    let mut members = Vec::new();
    for number in 0..4 {
        members.push(Member::start(cluster, &format!("m{number}"), 0..12).await);
    }
    sleep(5 * SECOND).await;
    members
}

fn owned(members: &[Member]) -> Vec<usize> {
    members.iter().map(Member::owned).collect()
}

/// Keeps the member list from settling, without changing any share: the extra node divides
/// another set.
async fn unsettle(client: &Client, seconds: usize) {
    for _ in 0..seconds {
        client.create("/consumers/members/extra", b"").await.unwrap();
        sleep(SECOND / 2).await;
        client.delete("/consumers/members/extra").await.unwrap();
        sleep(SECOND / 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn while_the_members_do_not_settle_shares_grow_and_do_not_shrink() {
    let cluster = Cluster::new();
    let operator = connect(&cluster).await;
    let mut members = start_members(&cluster).await;

    for member in members.drain(2..) {
        member.client.close().await.unwrap();
    }
    unsettle(&operator, 2).await;
    assert_eq!(owned(&members), [3, 3], "three settle times have not passed");
    unsettle(&operator, 2).await;
    let grown = owned(&members);
    assert_eq!(grown.iter().sum::<usize>(), 12);

    members.push(Member::start(&cluster, "new", 0..12).await);
    unsettle(&operator, 10).await;
    assert_eq!(owned(&members), [grown[0], grown[1], 0]);
    sleep(2 * SECOND).await;
    assert_eq!(owned(&members), [4, 4, 4]);
}

#[tokio::test(start_paused = true)]
async fn the_time_without_a_connection_does_not_count_towards_growing_a_share() {
    let cluster = Cluster::new();
    let operator = connect(&cluster).await;
    let mut members = start_members(&cluster).await;
    for member in members.drain(1..) {
        member.client.close().await.unwrap();
    }
    unsettle(&operator, 1).await;

    cluster.refuse_connections(true);
    cluster.cut_session(members[0].client.session().unwrap());
    sleep(3 * SECOND).await;
    cluster.refuse_connections(false);
    unsettle(&operator, 2).await;

    assert_eq!(owned(&members), [3]);
    unsettle(&operator, 4).await;
    assert_eq!(owned(&members), [12]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_lost_its_lock_before_it_was_taken_is_locked_again() {
    let (_cluster, client, operator) = cluster_and_two_clients().await;
    let share = join(&client, "/consumers", 0..1, "only");
    sleep(5 * SECOND).await;
    let (lock_nodes, _) = operator.get_children("/consumers/locks/p0").await.unwrap();
    operator.delete(&format!("/consumers/locks/p0/{}", lock_nodes.iter().next().unwrap())).await.unwrap();
    sleep(SECOND).await;

    let partition = share.next().await.unwrap();

    assert_eq!(partition.held().status(), LockStatus::Held);
}

#[tokio::test(start_paused = true)]
async fn a_refused_join_is_shown_until_the_member_has_joined() {
    for is_settled in [true, false] {
        let cluster = Cluster::new();
        let owner = connect_with_open_nodes(&cluster).await;
        let credentials = || AuthInfo::digest("app", "made-up");
        owner.add_auth(credentials()).await.unwrap();
        ensure_path(&owner, "/consumers/members", Some(&Acl::creator_all_others_read())).await.unwrap();
        let client = connect_with_open_nodes(&cluster).await;

        let share = join(&client, "/consumers", 0..2, "m0");

        for _ in 0..10 {
            if is_settled {
                sleep(4 * SECOND).await;
            } else {
                unsettle(&owner, 4).await;
            }
            assert_eq!(
                share.state().refusal,
                Some(ErrorKind::Server(ErrorCode::NoAuth).into()),
                "is_settled: {is_settled}"
            );
        }
        client.add_auth(credentials()).await.unwrap();
        if is_settled {
            sleep(MINUTE).await;
        } else {
            unsettle(&owner, 60).await;
        }
        assert_eq!(share.state().refusal, None, "is_settled: {is_settled}");
        sleep(MINUTE).await;
        assert_eq!(share.state().due.len(), 2);
    }
}

/// Restarts the members one after the other, with the old set.
async fn restart(cluster: &Cluster, members: &mut [Member]) {
    for (number, member) in members.iter_mut().enumerate() {
        member.client.close().await.unwrap();
        sleep(5 * SECOND).await;
        *member = Member::start(cluster, &format!("m{number}"), 0..12).await;
        sleep(5 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_canary_with_another_set_ends_up_with_all_partitions() {
    let cluster = Cluster::new();
    let mut members = start_members(&cluster).await;
    let canary = Member::start(&cluster, "canary", 0..13).await;
    sleep(5 * SECOND).await;

    restart(&cluster, &mut members).await;

    assert_eq!(owned(&members), [0; 4]);
    assert_eq!(canary.owned(), 13);
}

#[tokio::test(start_paused = true)]
async fn a_canary_that_divides_its_new_partitions_at_another_path_gets_a_fair_share() {
    let cluster = Cluster::new();
    let mut members = start_members(&cluster).await;
    let canary = Member::start(&cluster, "canary", 0..12).await;
    canary.consume("/consumers-2", "canary", 12..13);
    sleep(5 * SECOND).await;

    restart(&cluster, &mut members).await;

    assert!((3..=4).contains(&canary.owned()), "{}", canary.owned());
    assert_eq!(owned(&members).iter().sum::<usize>() + canary.owned(), 13);
}

#[tokio::test(start_paused = true)]
async fn a_lost_partition_is_released_during_an_outage() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let member = Partitioner::new(&client, "/partitions", ["p0", "p1"]).unwrap().join("a").unwrap();
    let released_before_loss = member.next().await.unwrap();
    let released_after_loss = member.next().await.unwrap();
    begin_outage(&cluster);

    // No server can confirm this release. It waits until the session may have expired, and then
    // succeeds, because the partition counts as lost.
    assert_eq!(timeout(MINUTE, released_before_loss.release()).await, Ok(Ok(())));
    released_after_loss.ended().await;
    // This partition is already lost, so its release does not wait.
    assert_eq!(timeout(SECOND, released_after_loss.release()).await, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn next_fails_while_the_server_refuses_the_member_and_succeeds_afterwards() {
    let without = |perms: Perms| [Acl::anyone(Perms(Perms::ALL.0 & !perms.0))];
    let refusals = [
        ("/consumers/members", Perms::CREATE),
        ("/consumers/members", Perms::READ),
        ("/consumers/locks/p0", Perms::CREATE),
    ];
    for (path, denied) in refusals {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        ensure_path(&client, path, None).await.unwrap();
        client.set_acl(path, &without(denied)).await.unwrap();
        let share = Partitioner::new(&client, "/consumers", ["p0"]).unwrap().join("m0").unwrap();

        for _ in 0..2 {
            let next = timeout(MINUTE, share.next()).await.expect("the call ends");
            assert_eq!(next.unwrap_err().code(), Some(ErrorCode::NoAuth), "{denied:?} at {path}");
        }

        client.set_acl(path, &Acl::open()).await.unwrap();
        sleep(5 * MINUTE).await;
        assert_eq!(share.next().await.unwrap().name(), "p0", "{denied:?} at {path}");
    }
}
