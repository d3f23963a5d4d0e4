//! Locks for many ids, on a server that does not get to delete their empty containers.

use zk_proto::{
    Client,
    acl::Perms,
    recipes::{FencingToken, Lock, LockLayout, MultiLock, RwLock, Semaphore, ensure_path},
    record::Acl,
};
use zk_testing::{TestServer, tokio::Cluster};

use crate::support::{
    cluster::{MINUTE, SECOND},
    fleet::connect,
};

const ORDERS: u64 = 40;

async fn cluster_and_client() -> (Cluster, Client) {
    let builder = TestServer::builder().options(|options| options.container_check_interval = MINUTE);
    let cluster = Cluster::from_builder(builder).unwrap();
    let client = connect(&cluster).await;
    (cluster, client)
}

async fn lock_once(lock: Lock) -> FencingToken {
    let guard = lock.acquire().await.unwrap();
    let token = guard.fencing_token();
    guard.release().await.unwrap();
    token
}

#[tokio::test(start_paused = true)]
async fn a_path_for_each_id_leaves_nothing_behind() {
    let (cluster, client) = cluster_and_client().await;

    for order in 0..ORDERS {
        let path = |kind: &str| format!("/locks/{kind}-{order}");
        lock_once(Lock::new(&client, &path("released")).unwrap()).await;
        drop(Lock::new(&client, &path("tried")).unwrap().acquire_now().await.unwrap());
        drop(MultiLock::new(&client, [path("from"), path("to")]).unwrap().acquire().await.unwrap());
        drop(RwLock::new(&client, &path("read")).unwrap().read().await.unwrap());
        drop(RwLock::new(&client, &path("downgraded")).unwrap().write().await.unwrap().downgrade().await.unwrap());
        drop(Semaphore::new(&client, &path("leased"), 2).unwrap().acquire().await.unwrap());
        drop(Semaphore::new(&client, &path("leased-twice"), 2).unwrap().acquire_many(2).await.unwrap());
        let step = || lock_once(Lock::new(&client, &path("steps")).unwrap());
        tokio::join!(step(), step());
        step().await;
    }
    tokio::time::sleep(SECOND).await;

    assert_eq!(cluster.children("/locks").unwrap(), Vec::<String>::new());
}

#[tokio::test(start_paused = true)]
async fn fixed_paths_stay_from_their_fourth_use_and_cost_two_writes() {
    let (cluster, client) = cluster_and_client().await;
    let lock = |order: u64| Lock::new(&client, &format!("/locks/{}", order % 8)).unwrap();
    let mut tokens = Vec::new();
    for order in 0..32 {
        tokens.push(lock_once(lock(order)).await);
    }
    let zxid = cluster.zxid();

    for order in 0..ORDERS {
        tokens.push(lock_once(lock(order)).await);
    }

    assert_eq!(cluster.zxid().0 - zxid.0, 2 * ORDERS as i64);
    assert_eq!(cluster.children("/locks").unwrap().len(), 8);
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later));
}

#[tokio::test(start_paused = true)]
async fn a_path_stays_if_it_existed_or_its_names_or_kazoo_need_it() {
    let (cluster, client) = cluster_and_client().await;
    let lock = |path| Lock::new(&client, path).unwrap();
    ensure_path(&client, "/locks/existing", None).await.unwrap();

    lock_once(lock("/locks/existing")).await;
    lock_once(lock("/locks/kazoo").layout(LockLayout::Kazoo)).await;
    lock_once(lock("/locks/prefix").node_prefix("n-").unwrap()).await;

    assert_eq!(cluster.children("/locks").unwrap(), ["existing", "kazoo", "prefix"]);
}

#[tokio::test(start_paused = true)]
async fn the_first_release_passes_the_lock_to_a_rival_that_has_come() {
    let (cluster, client) = cluster_and_client().await;
    let first = Lock::new(&client, "/locks/a").unwrap().acquire().await.unwrap();
    let rival = tokio::spawn(lock_once(Lock::new(&connect(&cluster).await, "/locks/a").unwrap()));
    tokio::time::sleep(SECOND).await;
    let token = first.fencing_token();

    first.release().await.unwrap();

    assert!(rival.await.unwrap() > token);
}

#[tokio::test(start_paused = true)]
async fn a_release_succeeds_if_the_path_may_not_be_deleted() {
    let (cluster, client) = cluster_and_client().await;
    let mut acl = Acl::open();
    acl[0].perms.0 &= !Perms::DELETE.0;
    client.create("/locks", b"").acl(&acl).await.unwrap();

    lock_once(Lock::new(&client, "/locks/a").unwrap()).await;

    assert_eq!(cluster.children("/locks/a").unwrap(), Vec::<String>::new());
}
