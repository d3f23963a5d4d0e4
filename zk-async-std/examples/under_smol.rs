//! Uses the client in a program on smol: the driver runs as a task of smol, with async-std's
//! sockets.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-async-std --example under_smol
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-async-std --example under_smol
//! ```

use std::{env, error::Error, sync::Arc, time::Duration};

use smol::Executor;
use zk_async_std::{AsyncStd, Driver, ErrorCode, OnExpiry, Runtime, WatchedEventKind, drive};
use zk_testing::TestServer;

/// How long to try to reach a server: at the start, and after a lost connection. By default, a
/// client that has connected waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A runtime that starts the driver on smol's executor.
#[derive(Clone)]
pub(crate) struct OnSmol(pub(crate) Arc<Executor<'static>>);

impl Runtime for OnSmol {
    fn seed(&self) -> [u8; 32] {
        AsyncStd.seed()
    }

    fn start(&self, driver: Driver) {
        self.0.spawn(drive(driver)).detach();
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    if let Ok(servers) = env::var("ZK_SERVERS") {
        return run(&servers);
    }
    run(&TestServer::start()?.connect_string())
}

/// Creates, watches, changes and deletes a node. One thread polls the program and the driver.
pub(crate) fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let executor = Arc::new(Executor::new());
    smol::block_on(executor.run(async {
        // With `OnExpiry::End`, a client that gives up its session does not start another one.
        let builder =
            zk_async_std::builder(servers)?.connect_timeout(TIMEOUT).give_up_after(TIMEOUT).on_expiry(OnExpiry::End);
        let client = builder.with_runtime(OnSmol(executor.clone())).connect().await?;
        let (path, _) = client.create("/under-smol-", b"hello").ephemeral().sequential().await?;
        let (data, stat, watcher) = client.get_data(&path).watch().await?;
        println!("read     {:?} from {path}", String::from_utf8_lossy(&data));
        assert_eq!(&data[..], &b"hello"[..]);
        assert_eq!(stat.version, 0);

        // Another task of the same executor, with the same client.
        let writer = executor.spawn({
            let client = client.clone();
            let path = path.clone();
            async move { client.set_data(&path, b"hello, smol").version(0).await }
        });
        let event = watcher.changed().await?;
        println!("heard    {:?} of {}", event.kind, event.path);
        assert_eq!(event.kind, WatchedEventKind::NodeDataChanged);
        assert_eq!(&event.path[..], &path[..]);
        assert_eq!(writer.await?.version, 1);

        client.delete(&path).version(1).await?;
        let gone = client.get_data(&path).await.expect_err("it was deleted");
        assert_eq!(gone.code(), Some(ErrorCode::NoNode));
        client.close().await?;
        println!("closed   and nothing is left behind");
        Ok(())
    }))
}
