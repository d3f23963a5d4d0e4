//! A tour of the client in one program: nodes, versions, watches, a multi, a lock.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-async-std --example quickstart_async_std
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-async-std --example quickstart_async_std
//! ```

use std::{env, process::ExitCode, time::Duration};

use async_std::task::block_on;
use zk_async_std::{
    AddWatchMode, Client, CreateMode, Error, ErrorCode, ErrorKind, OnExpiry, State,
    recipes::{Lock, delete_recursive, ensure_path},
    request::Create2,
};
use zk_testing::TestServer;

/// How long to try to reach a server: at the start, and after a lost connection. By default, a
/// client that has connected waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let outcome = match env::var("ZK_SERVERS") {
        Ok(servers) => block_on(run(&servers)),
        Err(_) => {
            let server = TestServer::start().expect("a port of the loopback interface is free");
            println!("server        in memory, on {} (set ZK_SERVERS to use yours)", server.connect_string());
            block_on(run(&server.connect_string()))
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

pub(crate) async fn run(servers: &str) -> Result<(), Error> {
    // `OnExpiry::End` ends the client when its session expires, instead of starting a new session.
    let client = zk_async_std::builder(servers)?
        .connect_timeout(TIMEOUT)
        .give_up_after(TIMEOUT)
        .on_expiry(OnExpiry::End)
        .connect()
        .await?;
    if let (Some(server), State::Connected { session, timeout, .. }) = (client.server(), client.state()) {
        println!("connected     {server}, session {session}, timeout {timeout:?}");
    }
    // Create a chroot once, when you set up a deployment. A service should not do this itself,
    // because it would then accept a mistyped chroot.
    if !client.root().is_none() {
        ensure_path(&client, "/", None).await?;
        println!("chroot        {} exists, and will stay", client.root());
    }

    // Creates a node for this program, and a client with that node as its root. The server appends
    // a number to the name, so that several of these programs can run at the same time.
    let (base, _) = client.create("/quickstart-", b"").sequential().await?;
    println!("created       {base}");
    let outcome = tour(&client.chroot(&base)?).await;

    delete_recursive(&client, &base).await?;
    outcome.and(client.close().await)?;
    println!("closed        and nothing is left behind");
    Ok(())
}

async fn tour(client: &Client) -> Result<(), Error> {
    // A recursive watch reports all changes below the root, until it is dropped.
    let tree = match client.add_watch("/", AddWatchMode::PersistentRecursive).await {
        Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::Unimplemented) => {
            println!("left out      the recursive watch, which needs ZooKeeper 3.6 or later");
            None
        }
        watcher => Some(watcher?),
    };

    // Writing with a version: the second write with the same version fails.
    let (path, stat) = client.create("/greeting", b"hello").await?;
    println!("created       {path} at version {}", stat.version);
    let stat = client.set_data("/greeting", b"hello, world").version(stat.version).await?;
    println!("written       {path}, now version {}", stat.version);
    match client.set_data("/greeting", b"too late").version(0).await {
        Err(error) if error.code() == Some(ErrorCode::BadVersion) => println!("conflict      {error}"),
        other => println!("no conflict?  {:?}", other?),
    }

    // Reading, with a watch that fires once. The server deletes ephemeral nodes when the session
    // ends.
    let (data, stat, watcher) = client.get_data("/greeting").watch().await?;
    println!("read          {:?}, {} bytes", String::from_utf8_lossy(&data), stat.data_length);
    let (member, _) = client.create("/member-", b"").ephemeral().sequential().await?;
    println!("joined        {member}");

    // A transaction: all operations or none. The error contains the failed operation. `check`
    // requires the node to be at version 1.
    let transaction = |mode| {
        client
            .multi()
            .check("/greeting", 1)
            .set_data("/greeting", b"changed by a multi", None)
            .create_with(Create2::new("/jobs", b"").mode(mode))
            .create("/jobs/one", b"")
    };
    let done = match transaction(CreateMode::Container).await {
        Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::Unimplemented) => {
            println!("left out      the container, which this server lacks: /jobs is a persistent node");
            transaction(CreateMode::Persistent).await?
        }
        done => done?,
    };
    println!("multi         {} operations as one", done.len());
    let failed = client.multi().create("/jobs/two", b"").delete("/nowhere", None).await;
    println!("multi         {}", failed.expect_err("there is no /nowhere"));
    println!("one-shot      {:?}", watcher.changed().await?.kind);

    // Several requests can be in flight at the same time: `send` does not wait for the reply.
    let pending = ["/jobs/three", "/jobs/four", "/jobs/five"].map(|path| client.create(path, b"").send());
    for created in pending {
        created.await?;
    }
    let (children, _) = client.get_children("/jobs").await?;
    println!("children      {}", children.to_sorted().join(" "));

    // An event arrives before the reply to any later request, so all events have arrived by now.
    // The last change above was the creation of `/jobs/five`.
    if let Some(mut tree) = tree {
        loop {
            // This fails with `Resync` if events were missed while the client was disconnected.
            let event = tree.recv().await?;
            println!("watched       {:?} {}", event.kind, event.path);
            if event.path == "/jobs/five" {
                break;
            }
        }
    }

    // Only one client at a time holds the lock, across all processes. A transaction made through
    // the guard fails if the lock has been lost.
    let lock = Lock::new(client, "/locks/report")?;
    let guard = lock.acquire().await?;
    guard.transaction().set_data("/greeting", b"written by the holder", None).await?;
    println!("locked        {} with fencing token {}", lock.path(), guard.fencing_token());
    // Locks are not reentrant, so even this client cannot acquire it a second time.
    println!(
        "locked        another one gets {:?}",
        lock.acquire_now().or_none().await?.map(|guard| guard.fencing_token())
    );
    guard.release().await?;
    Ok(())
}
