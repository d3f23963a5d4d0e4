//! Locks for many ids, on a server that does not get to delete their empty containers.

use zk_proto::{
    Client,
    recipes::{FencingToken, Lock, MultiLock},
};
use zk_testing::{TestServer, tokio::Cluster};

use crate::support::{cluster::MINUTE, fleet::connect};

const ORDERS: u64 = 40;

async fn cluster_and_client() -> (Cluster, Client) {
    let builder = TestServer::builder().options(|options| options.container_check_interval = MINUTE);
    let cluster = Cluster::from_builder(builder).unwrap();
    let client = connect(&cluster).await;
    (cluster, client)
}

async fn lock_once(client: &Client, path: &str) -> FencingToken {
    let guard = Lock::new(client, path).unwrap().acquire().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    token
}

#[tokio::test(start_paused = true)]
async fn each_id_leaves_a_path_behind_unless_the_path_is_deleted() {
    for (deletes_path, paths_left) in [(false, ORDERS as usize), (true, 0)] {
        let (cluster, client) = cluster_and_client().await;
        let mut tokens = Vec::new();

        for order in (0..ORDERS).chain(0..ORDERS) {
            let path = format!("/locks/{order}");
            tokens.push(lock_once(&client, &path).await);
            if deletes_path {
                client.delete(&path).await.unwrap();
            }
        }

        assert_eq!(cluster.children("/locks").unwrap().len(), paths_left);
        assert!(tokens.is_sorted_by(|earlier, later| earlier < later));
    }
}

#[tokio::test(start_paused = true)]
async fn ids_that_share_a_fixed_set_of_paths_leave_only_those_and_cost_two_writes() {
    let (cluster, client) = cluster_and_client().await;
    let path = |order: u64| format!("/locks/{}", order % 8);
    for order in 0..8 {
        lock_once(&client, &path(order)).await;
    }
    let zxid = cluster.zxid();

    for order in 0..ORDERS {
        lock_once(&client, &path(order)).await;
    }

    assert_eq!(cluster.zxid().0 - zxid.0, 2 * ORDERS as i64);
    assert_eq!(cluster.children("/locks").unwrap().len(), 8);
    // Both orders have the same path, so two `Lock`s would wait for each other.
    let both = MultiLock::new(&client, [path(1), path(9)]).unwrap();
    assert!(both.acquire_now().or_none().await.unwrap().is_some());
}
