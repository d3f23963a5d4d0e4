//! Recipes through restarts, crashes and cut connections.

use std::{
    io::{self, Write},
    net::Shutdown,
    sync::{Arc, Mutex, mpsc},
    thread,
    time::Duration,
};

use tokio::task::block_in_place;
use zk_proto::code::OpCode;
use zk_testing::ensemble::{
    Proxy,
    keeper::{Fault, Keeper},
    read_frame,
};
use zk_tests::chaos::run_rounds_through;
use zk_tokio::{
    Client, ErrorKind, State,
    recipes::{Lock, WorkQueue},
};

/// The rounds that hold something in a session, which each fault ends.
const HOLDERS: [&str; 8] =
    ["IdQueue", "LeaderLatch, LeaderObserver", "Lock", "MultiLock", "Partitioner", "RwLock", "Semaphore", "WorkQueue"];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real Keeper"]
async fn every_recipe_keeps_its_guarantees_and_works_afterwards() {
    let mut keeper = Keeper::start();
    let clients = [&connect(&keeper).await, &connect(&keeper).await];

    for fault in Fault::ALL {
        let inject = inject_and_reconnect(&mut keeper, fault, clients);
        let mut interrupted = in_time(run_rounds_through(clients, &format!("/{fault:?}"), inject)).await;
        interrupted.sort_unstable();
        assert_eq!(interrupted, HOLDERS, "{fault:?}");

        let interrupted = in_time(run_rounds_through(clients, &format!("/after-{fault:?}"), async {})).await;
        assert!(interrupted.is_empty(), "after {fault:?}: {interrupted:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real Keeper"]
async fn a_lock_and_a_claimed_item_pass_on_and_the_former_holder_is_fenced() {
    let mut keeper = Keeper::start();
    let clients = [&connect(&keeper).await, &connect(&keeper).await];
    let [lock, rival_lock] = clients.map(|client| Lock::new(client, "/lock").unwrap());
    let [queue, rival_queue] = clients.map(|client| WorkQueue::new(client, "/jobs").unwrap());

    for fault in Fault::ALL {
        let former = in_time(lock.acquire()).await.unwrap();
        queue.put(b"job").await.unwrap();
        let _claimed = in_time(queue.take()).await.unwrap();

        in_time(inject_and_reconnect(&mut keeper, fault, clients)).await;

        in_time(former.lost()).await;
        let next = in_time(rival_lock.acquire()).await.unwrap();
        assert!(next.fencing_token() > former.fencing_token());
        former.transaction().create("/stale", b"").await.unwrap_err();
        next.release().await.unwrap();
        let delivery = in_time(rival_queue.take()).await.unwrap();
        delivery.ack().await.unwrap();
    }
    assert!(clients[0].exists("/lock").await.unwrap().is_some(), "without containers, the parent stays");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a real Keeper"]
async fn an_ack_that_arrives_after_its_connection_has_ended_has_an_unknown_outcome() {
    let keeper = Keeper::start();
    let observer = connect(&keeper).await;
    let next_delay = NextDelay::default();
    let proxy = delaying_proxy(&keeper, next_delay.clone());
    let worker = zk_tokio::connect(&proxy.connect_string()).await.unwrap();
    let queue = WorkQueue::new(&worker, "/jobs").unwrap();
    queue.put(b"job").await.unwrap();
    let delivery = in_time(queue.take()).await.unwrap();
    let (_, _, entries) = observer.get_children("/jobs/entries").watch().await.unwrap();
    let (deliver, delay) = mpsc::channel();
    *next_delay.lock().unwrap() = Some(delay);

    let acked = in_time(delivery.ack()).await;
    assert_eq!(queue.len().await.unwrap(), 1);
    deliver.send(()).unwrap();

    in_time(entries.changed()).await.unwrap();
    assert_eq!(queue.len().await.unwrap(), 0);
    assert_eq!(acked, Err(ErrorKind::Lost.into()));
}

/// If this is set, the next multi waits for a message on it.
type NextDelay = Arc<Mutex<Option<mpsc::Receiver<()>>>>;

/// Starts a proxy that closes only the client's side of the connection when it delays a multi.
fn delaying_proxy(keeper: &Keeper, next_delay: NextDelay) -> Proxy {
    let proxy = Proxy::start_with(keeper.address(), move |client, mut server| {
        let mut replies = server.try_clone()?;
        let mut to_client = client.try_clone()?;
        thread::spawn(move || io::copy(&mut replies, &mut to_client));
        loop {
            let frame = read_frame(client)?;
            // The opcode follows the length and the xid.
            let is_multi = frame[8..12] == OpCode::Multi.code().to_be_bytes();
            let Some(delay) = next_delay.lock().unwrap().take_if(|_| is_multi) else {
                server.write_all(&frame)?;
                continue;
            };
            client.shutdown(Shutdown::Both)?;
            _ = delay.recv();
            server.write_all(&frame)?;
            // Keeps the connection, because Keeper may drop the requests of a closed one. The
            // thread above may have ended already, at the reply to an earlier request.
            return io::copy(&mut server, &mut io::sink()).map(drop);
        }
    });
    proxy.unwrap()
}

async fn connect(keeper: &Keeper) -> Client {
    zk_tokio::connect(&keeper.connect_string()).await.unwrap()
}

/// Injects the fault, and waits until both clients have a new session.
async fn inject_and_reconnect(keeper: &mut Keeper, fault: Fault, clients: [&Client; 2]) {
    let session_of = |client: &Client| match client.state() {
        State::Connected { session, .. } => Some(session),
        _ => None,
    };
    let before = clients.map(session_of);
    block_in_place(|| keeper.inject(fault));
    for (client, old) in clients.into_iter().zip(before) {
        while client.sync("/").await.is_err() {}
        assert_ne!(session_of(client), old, "Keeper resumes no session");
    }
}

/// Allows for a restart and the expiry of the old sessions, on a loaded machine.
async fn in_time<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(90), future).await.expect("timed out")
}
