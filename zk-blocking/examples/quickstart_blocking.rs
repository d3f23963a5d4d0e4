//! A tour of the client in one program: nodes, versions, watches, a multi, a lock, and threads that
//! share the client.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-blocking --example quickstart_blocking
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-blocking --example quickstart_blocking
//! ```

use std::{env, process::ExitCode, thread, time::Duration};

use zk_blocking::{
    AddWatchMode, Client, CreateMode, Error, ErrorCode, ErrorKind, OnExpiry, State, Wait,
    recipes::{Lock, delete_recursive, ensure_path},
    request::Create2,
};
use zk_testing::TestServer;

/// How long to try to reach a server: at the start, and after a lost connection. By default, a
/// client that has connected waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let outcome = match env::var("ZK_SERVERS") {
        Ok(servers) => run(&servers),
        Err(_) => {
            let server = TestServer::start().expect("a port of the loopback interface is free");
            println!("server        in memory, on {} (set ZK_SERVERS to use yours)", server.connect_string());
            run(&server.connect_string())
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

pub(crate) fn run(servers: &str) -> Result<(), Error> {
    // With `OnExpiry::End`, an expired session ends the client instead of being replaced.
    let client = zk_blocking::builder(servers)?
        .connect_timeout(TIMEOUT)
        .give_up_after(TIMEOUT)
        .on_expiry(OnExpiry::End)
        .connect()
        .wait()?;
    if let (Some(server), State::Connected { session, timeout, .. }) = (client.server(), client.state()) {
        println!("connected     {server}, session {session}, timeout {timeout:?}");
    }
    // Create a chroot once, when you set up a deployment. A service should not do this itself,
    // because it would then accept a mistyped chroot.
    if !client.root().is_none() {
        ensure_path(&client, "/", None).wait()?;
        println!("chroot        {} exists, and will stay", client.root());
    }

    // Creates a node for this program, and a client with that node as its root. The server appends
    // a number to the name, so that several of these programs can run at the same time.
    let (base, _) = client.create("/quickstart-", b"").sequential().wait()?;
    println!("created       {base}");
    let outcome = tour(&client.chroot(&base)?);

    delete_recursive(&client, &base).wait()?;
    outcome.and(client.close().wait())?;
    println!("closed        and nothing is left behind");
    Ok(())
}

fn tour(client: &Client) -> Result<(), Error> {
    // A recursive watch reports all changes below the root, until it is dropped.
    let tree = match client.add_watch("/", AddWatchMode::PersistentRecursive).wait() {
        Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::Unimplemented) => {
            println!("left out      the recursive watch, which needs ZooKeeper 3.6 or later");
            None
        }
        watcher => Some(watcher?),
    };

    // Writing with a version: the second write with the same version fails.
    let (path, stat) = client.create("/greeting", b"hello").wait()?;
    println!("created       {path} at version {}", stat.version);
    let stat = client.set_data("/greeting", b"hello, world").version(stat.version).wait()?;
    println!("written       {path}, now version {}", stat.version);
    match client.set_data("/greeting", b"too late").version(0).wait() {
        Err(error) if error.code() == Some(ErrorCode::BadVersion) => println!("conflict      {error}"),
        other => println!("no conflict?  {:?}", other?),
    }

    // Reading, with a watch that fires once. The server deletes ephemeral nodes when the session
    // ends.
    let (data, stat, watcher) = client.get_data("/greeting").watch().wait()?;
    println!("read          {:?}, {} bytes", String::from_utf8_lossy(&data), stat.data_length);
    let (member, _) = client.create("/member-", b"").ephemeral().sequential().wait()?;
    println!("joined        {member}");

    // A transaction: all operations or none. The error contains the failed operation.
    // `check` requires version 1 of the node, and `None` accepts any version.
    let transaction = |mode| {
        client
            .multi()
            .check("/greeting", 1)
            .set_data("/greeting", b"changed by a multi", None)
            .create_with(Create2::new("/jobs", b"").mode(mode))
            .create("/jobs/one", b"")
    };
    let done = match transaction(CreateMode::Container).wait() {
        Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::Unimplemented) => {
            println!("left out      the container, which this server lacks: /jobs is a persistent node");
            transaction(CreateMode::Persistent).wait()?
        }
        done => done?,
    };
    println!("multi         {} operations as one", done.len());
    let failed = client.multi().create("/jobs/two", b"").delete("/nowhere", None).wait();
    println!("multi         {}", failed.expect_err("there is no /nowhere"));
    println!("one-shot      {:?}", watcher.changed().wait()?.kind);

    // Several requests can be in flight at the same time: `send` does not wait for the reply.
    let pending = ["/jobs/three", "/jobs/four"].map(|path| client.create(path, b"").send());
    for created in pending {
        created.wait()?;
    }
    // Threads can share the client.
    let other = client.clone();
    let five = thread::spawn(move || other.create("/jobs/five", b"").timeout(Duration::from_secs(5)).wait());
    println!("elsewhere     {}", five.join().expect("the thread does not panic")?.0);
    let (children, _) = client.get_children("/jobs").wait()?;
    println!("children      {}", children.to_sorted().join(" "));

    // An event arrives before the reply to any later request, so all events have arrived by now.
    // The last change above was the creation of `/jobs/five`.
    if let Some(mut tree) = tree {
        loop {
            // This fails with `Resync` if events were missed while the client was disconnected.
            let event = tree.recv().wait()?;
            println!("watched       {:?} {}", event.kind, event.path);
            if event.path == "/jobs/five" {
                break;
            }
        }
    }

    // Only one client at a time holds the lock, across all processes. A transaction made through
    // the guard fails if the lock has been lost.
    let lock = Lock::new(client, "/locks/report")?;
    let guard = lock.acquire().wait()?;
    guard.transaction().set_data("/greeting", b"written by the holder", None).wait()?;
    println!("locked        {} with fencing token {}", lock.path(), guard.fencing_token());
    println!(
        "locked        another one gets {:?}",
        lock.acquire_now().or_none().wait()?.map(|guard| guard.fencing_token())
    );
    guard.release().wait()?;
    Ok(())
}
