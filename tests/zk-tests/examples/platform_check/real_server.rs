//! An adapter against a real server, which the conformance suite cannot start on Windows.

use zk_proto::{client::Client, recipes::Lock, session::WatchedEventKind};
use zk_testing::ensemble::Proxy;

use crate::{Outcome, loops::connect};

pub(crate) async fn run(adapter: &str, server: &str) -> Outcome {
    let direct = connect(adapter, server).await?;
    let proxy = Proxy::start(server.parse()?)?;
    let client = connect(adapter, &proxy.connect_string()).await?;
    let (path, _) = client.create("/node-", b"").ephemeral().sequential().await?;
    pipeline_requests(&client, &path).await?;

    let session = client.session();
    let guard = Lock::new(&client, "/lock")?.acquire().await?;
    let contender = Lock::new(&direct, "/lock")?;
    let (_, _, watcher) = client.get_data(&path).watch().await?;
    proxy.cut();
    direct.set_data(&path, b"changed").await?;
    assert_eq!(watcher.changed().await?.kind, WatchedEventKind::NodeDataChanged);
    assert_eq!(client.session(), session);
    assert!(contender.acquire_now().or_none().await?.is_none());

    guard.release().await?;
    assert!(contender.acquire_now().or_none().await?.is_some());
    client.close().await?;
    assert!(direct.exists(&path).await?.is_none());
    direct.close().await?;
    Ok(())
}

async fn pipeline_requests(client: &Client, path: &str) -> Outcome {
    // With a prime period, reordered chunks do not look alike.
    let large: Vec<u8> = (0..251).cycle().take(1_000_000).collect();
    let writes: Vec<_> = (0..8).map(|_| client.set_data(path, &large[..]).send()).collect();
    for write in writes {
        write.await?;
    }
    assert!(client.get_data(path).await?.0 == large);

    client.set_data(path, b"small").await?;
    let reads: Vec<_> = (0..1000).map(|_| client.get_data(path).send()).collect();
    for read in reads {
        assert_eq!(read.await?.0, "small");
    }
    Ok(())
}
