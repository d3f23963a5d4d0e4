//! A tour of the client in one program: nodes, versions, watches, a multi, a lock.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-tokio --example quickstart
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-tokio --example quickstart
//! ```

use std::{env, process::ExitCode, time::Duration};

use zk_testing::TestServer;
use zk_tokio::{
    AddWatchMode, Client, CreateMode, Error, ErrorCode, ErrorKind, State,
    recipes::{Lock, delete_recursive, ensure_path},
    request::Create2,
};

/// How long to wait for ZooKeeper. Without a limit, a call waits through any outage.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let outcome = match env::var("ZK_SERVERS") {
        Ok(servers) => run(&servers).await,
        Err(_) => {
            let server = TestServer::start().expect("a port of the loopback interface is free");
            println!("server        in memory, on {} (set ZK_SERVERS to use yours)", server.connect_string());
            run(&server.connect_string()).await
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

async fn run(servers: &str) -> Result<(), Error> {
    let client =
        zk_tokio::builder(servers)?.connect_timeout(Duration::from_secs(10)).request_timeout(TIMEOUT).connect().await?;
    if let (Some(server), State::Connected { session, timeout, .. }) = (client.server(), client.state()) {
        println!("connected     {server}, session {session}, timeout {timeout:?}");
    }
    // Create a chroot once, when you set up a deployment. A service should not do this itself,
    // because it would then accept a mistyped chroot.
    if !client.root().is_none() {
        ensure_path(&client, "/", None).await?;
        println!("chroot        {} exists, and will stay", client.root());
    }
    visit(&client).await
}

/// Runs the tour below a temporary node, then deletes that node and closes the client.
pub(crate) async fn visit(client: &Client) -> Result<(), Error> {
    // Creates a node for this program, and a client with that node as its root. The server appends
    // a number to the name, so that several of these programs can run at the same time.
    let (base, _) = client.create("/quickstart-", b"").sequential().await?;
    println!("created       {base}");
    let outcome = tour(&client.chroot(&base)?).await;

    delete_recursive(client, &base).await?;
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

    // Reading, with a watch that fires once.
    let (data, stat, watcher) = client.get_data("/greeting").watch().await?;
    println!("read          {:?}, {} bytes", String::from_utf8_lossy(&data), stat.data_length);

    // The server deletes an ephemeral node when its session ends.
    let (member, _) = client.create("/member-", b"").ephemeral().sequential().await?;
    println!("joined        {member}");

    // A transaction: all operations or none. The error contains the failed operation.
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

    // Only one client holds the lock at a time, across all processes. A transaction made through
    // the guard fails if the lock has been lost.
    let lock = Lock::new(client, "/locks/report")?;
    let guard = client.timeout(TIMEOUT, lock.acquire()).await?;
    guard.transaction().set_data("/greeting", b"written by the holder", None).await?;
    println!("locked        {} with fencing token {}", lock.path(), guard.fencing_token());
    let another = client.timeout(TIMEOUT, lock.acquire_now().or_none()).await?;
    println!("locked        another one gets {:?}", another.map(|guard| guard.fencing_token()));
    guard.release().await?;
    Ok(())
}
