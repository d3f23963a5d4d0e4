//! A library that depends only on `zk-proto` must compile, and run with the client of each adapter.

use std::{
    assert_matches,
    future::{Ready, ready},
    time::Duration,
};

use zk_blocking::Wait;
use zk_proto::{Client, Error, ErrorCode, ErrorKind, Stat, State};
use zk_testing::TestServer;

const LIMIT: Duration = Duration::from_secs(60);

async fn stat(client: &Client, path: &str) -> Result<Stat, Error> {
    Ok(client.get_data(path).await?.1)
}

async fn library(client: Client) -> Result<(), Error> {
    let (path, _) = client.create("/node-", b"abc").sequential().await?;

    assert_matches!(client.state(), State::Connected { .. });
    // `timeout` accepts a call as well as an ordinary future, whose type the caller may spell out.
    assert_eq!(client.timeout(LIMIT, client.get_data(&path)).await?.0, "abc");
    assert_eq!(client.timeout::<_, _, Ready<Result<u8, Error>>>(LIMIT, ready(Ok(7))).await?, 7);
    assert_eq!(stat(&client, &path).await?.data_length, 3);
    assert_eq!(stat(&client, "/missing").await, Err(ErrorKind::Server(ErrorCode::NoNode).into()));
    Ok(())
}

#[test]
fn one_library_runs_on_every_adapter() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let servers = server.connect_string();
    let tokio = tokio::runtime::Runtime::new()?;

    library(zk_blocking::connect(&servers)?).wait()?;
    let tokio_client = tokio.block_on(zk_tokio::connect(&servers))?;
    // `spawn` also proves that the library's future is `Send`.
    tokio.block_on(tokio.spawn(library(tokio_client)))??;
    async_std::task::block_on(async { library(zk_async_std::connect(&servers).await?).await })?;

    // One node per adapter, and `/zookeeper`.
    assert_eq!(server.children("/").unwrap().len(), 4);
    Ok(())
}
