//! The line in which the workers of a queue wait: quotas, checks, and a first worker that hangs.

use std::{pin::pin, time::Duration};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use zk_testing::{TestServer, tokio::Cluster};
use zk_tokio::{
    Client,
    code::OpCode,
    recipes::{IdQueue, Put, Settled, WorkLayout, WorkQueue},
    record::Acl,
};

use crate::explore::support::{count, pass};

const SECOND: Duration = Duration::from_secs(1);

/// Five turns of the checks.
const LONGEST_WAIT: Duration = Duration::from_millis(8_340);

fn queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/q").unwrap()
}

/// Starts workers that need so many seconds for an item, and end only by a failure.
async fn start(queues: impl IntoIterator<Item = WorkQueue>, job: u64) -> JoinSet<()> {
    let mut workers = JoinSet::new();
    for queue in queues {
        workers.spawn(async move {
            loop {
                let delivery = queue.take().await.unwrap();
                pass(job).await;
                assert_eq!(delivery.ack().await, Ok(Settled::Done));
            }
        });
        sleep(SECOND / 100).await;
    }
    workers
}

fn enforcing_quotas() -> Cluster {
    Cluster::from_builder(TestServer::builder().options(|options| options.enforce_quota = true)).unwrap()
}

async fn set_quota(client: &Client, path: &str, hard_limit: i32) {
    let limits = format!("count=5,bytes=-1=;byteHardLimit=-1;countHardLimit={hard_limit}");
    client.create(&format!("/zookeeper/quota{path}/zookeeper_limits"), &limits).parents().await.unwrap();
    client.create(&format!("/zookeeper/quota{path}/zookeeper_stats"), b"").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn workers_do_not_stand_in_line_below_a_hard_quota() {
    for (path, hard_limit, in_line) in [("/app", 20, 0), ("/app/q", 20, 0), ("/app/q", -1, 20)] {
        let cluster = enforcing_quotas();
        let admin = cluster.connect().await.unwrap();
        admin.create("/app/q", b"").parents().await.unwrap();
        set_quota(&admin, path, hard_limit).await;
        let queue = queue(&admin.chroot("/app").unwrap());
        let mut workers = start(vec![queue.clone(); 20], 0).await;

        assert_eq!(count(&cluster, "/app/q/waiting"), in_line);
        assert!(in_line > 0 || cluster.requests()[&OpCode::GetData] == 3, "clones share the reads of the limits");
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        pass(1).await;

        assert_eq!(queue.len().await, Ok(0));
        assert!(workers.try_join_next().is_none(), "a worker has failed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_leaves_the_line_when_a_later_quota_refuses_its_node_or_claim() {
    for refuses_claim in [false, true] {
        let cluster = enforcing_quotas();
        let client = cluster.connect().await.unwrap();
        let mut workers = start([queue(&client)], 2).await;
        let put = async || assert_eq!(queue(&client).put(b"item").await, Ok(Put::Done));
        if refuses_claim {
            // The queue, three parents, the worker's node, and one item.
            set_quota(&client, "/q", 6).await;
            put().await;
        } else {
            put().await;
            pass(1).await;
            set_quota(&client, "/q", 4).await;
        }
        pass(3).await;
        assert_eq!((count(&cluster, "/q/entries"), count(&cluster, "/q/waiting")), (0, 0));

        // The worker stays out of the line, even with room.
        client.delete("/zookeeper/quota/q/zookeeper_limits").await.unwrap();
        put().await;
        pass(3).await;

        assert_eq!((count(&cluster, "/q/entries"), count(&cluster, "/q/waiting")), (0, 0));
        assert!(workers.try_join_next().is_none(), "the worker has failed");
    }
}

#[tokio::test(start_paused = true)]
async fn no_take_fails_when_the_line_leaves_room_for_an_item_but_not_for_its_claim() {
    let cluster = enforcing_quotas();
    let client = cluster.connect().await.unwrap();
    let mut workers = start((0..15).map(|_| queue(&client)), 0).await;
    set_quota(&client, "/q", 20).await;
    cluster.delay_replies(SECOND / 100);

    for _ in 0..3 {
        assert_eq!(queue(&client).put(b"item").await, Ok(Put::Done));
        pass(1).await;
        assert_eq!(count(&cluster, "/q/entries"), 0);
    }

    assert!(workers.try_join_next().is_none(), "a worker has failed");
}

#[tokio::test(start_paused = true)]
async fn waiting_workers_only_check_while_a_job_runs() {
    for layout in [WorkLayout::Native, WorkLayout::Kazoo, WorkLayout::Curator] {
        let cluster = Cluster::new();
        let mut queues = Vec::new();
        for _ in 0..100 {
            queues.push(queue(&cluster.connect().await.unwrap()).layout(layout));
        }
        let _workers = start(queues.clone(), 30).await;
        let requests = || {
            let mut requests = cluster.requests();
            requests.remove(&OpCode::Ping);
            (requests.remove(&OpCode::Exists).unwrap_or(0), requests.values().sum::<u64>())
        };
        let before = requests();

        assert_eq!(queues[0].put(b"item").await, Ok(Put::Done));
        pass(40).await;

        let (checks, others) = (requests().0 - before.0, requests().1 - before.1);
        println!("{layout:?}: {checks} checks, {others} other requests");
        // 40 s are 24 turns.
        assert!(checks <= 100 * 24 && others <= 30, "{layout:?}: {checks} checks, {others} other requests");
        assert_eq!(queues[0].len().await, Ok(0));
    }
}

#[tokio::test(start_paused = true)]
async fn the_line_moves_on_without_a_first_worker_that_hangs() {
    // The cluster holds the checks of watched nodes back until an ACL denies a read.
    for (tasks, has_all_checks) in [(50, false), (1, true)] {
        let cluster = Cluster::new();
        let (theirs, client) = (queue(&cluster.connect().await.unwrap()), cluster.connect().await.unwrap());
        if has_all_checks {
            client.create("/secret", b"").acl(&Acl::parse_list("world:anyone:a").unwrap()).await.unwrap();
            assert!(client.get_data("/secret").await.is_err());
        }
        let mut hanging = pin!(theirs.take());
        assert!(timeout(SECOND, hanging.as_mut()).await.is_err());
        let _workers = start((0..tasks).map(|_| queue(&client)), 3_600).await;

        assert_eq!(theirs.put_all(&vec![&b"item"[..]; tasks]).await, Ok(Put::Done));
        sleep(LONGEST_WAIT).await;

        assert_eq!((count(&cluster, "/q/taken"), count(&cluster, "/q/waiting")), (tasks, 0));
        assert_eq!(theirs.put(b"last").await, Ok(Put::Done));
        assert_eq!(timeout(SECOND, hanging).await.unwrap().unwrap().item().data(), "last");
    }
}

#[tokio::test(start_paused = true)]
async fn neither_new_items_nor_other_nodes_among_the_claims_hide_a_hanging_worker() {
    let layouts: [fn(WorkQueue) -> WorkQueue; 3] =
        [|queue| queue, |queue| queue.layout(WorkLayout::Curator), |queue| queue.claims_below("/q/shared").unwrap()];
    for (configure, more_items) in layouts.into_iter().flat_map(|layout| [(layout, false), (layout, true)]) {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        client.create("/q/taken/foreign", b"").parents().await.unwrap();
        let queue = configure(queue(&client));
        let mut hanging = pin!(queue.take());
        assert!(timeout(SECOND, hanging.as_mut()).await.is_err());
        let mut second = pin!(queue.take());
        assert!(timeout(SECOND * 10, second.as_mut()).await.is_err());

        assert_eq!(queue.put(b"first").await, Ok(Put::Done));
        let others = async {
            loop {
                client.create("/q/shared/claim-", b"").sequential().parents().await.unwrap();
                if more_items {
                    assert_eq!(queue.put(b"later").await, Ok(Put::Done));
                }
                sleep(SECOND / 2).await;
            }
        };

        tokio::select! {
            taken = timeout(LONGEST_WAIT, second) => assert_eq!(taken.unwrap().unwrap().item().data(), "first"),
            () = others => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_does_not_wait_behind_those_of_another_queue() {
    use WorkLayout::{Curator, CuratorPriority, Kazoo, Native};
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let ids = IdQueue::new(&client, "/a/b").unwrap().claims_below("/claims").unwrap();
    let _first = tokio::spawn(async move { ids.take().await });
    let same_path = [("/q", Native), ("/q", Kazoo)];
    let same_claims = [("/a/b", CuratorPriority), ("/a/b", Curator), ("/a_b", Curator), ("/a%2Fb", Curator)];
    let mut workers = Vec::new();

    for (path, layout) in same_path.into_iter().chain(same_claims) {
        let queue = WorkQueue::new(&client, path).unwrap().layout(layout).claims_below("/claims").unwrap();
        pass(1).await;
        workers.push(start([queue.clone()], 0).await);
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        pass(1).await;

        assert_eq!(queue.len().await, Ok(0), "{path} {layout:?}");
    }
}
