//! Connections that a function of the program opens.

use std::io;

use tokio::{io::BufStream, net::TcpStream};
use zk_testing::TestServer;
use zk_tokio::{Connector, Error};

#[tokio::test]
async fn names_are_left_to_the_function_and_buffered_streams_are_flushed() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let address = server.connect_string();
    let connector = Connector::new(move |host, port| {
        let address = address.clone();
        async move {
            assert_eq!((host.as_str(), port), ("zk1.not-known-here", 2181));
            Ok(BufStream::new(TcpStream::connect(address).await?))
        }
    });

    let client = zk_tokio::builder("zk1.not-known-here")?.with_runtime(connector).connect().await?;

    client.create("/a", b"1").await?;
    assert_eq!(client.get_data("/a").await?.0, "1");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_error_of_the_function_is_named() -> Result<(), Box<dyn std::error::Error>> {
    let connector = Connector::new(|_, _| async { Err::<TcpStream, _>(io::Error::other("the proxy says no")) });

    let refused = zk_tokio::builder("zk1.not-known-here")?.with_runtime(connector).connect().await.unwrap_err();

    assert!(matches!(refused, Error::Connect(_)));
    let expected = "connector: the proxy says no; cause: the connection to zk1.not-known-here:2181 failed";
    assert!(refused.to_string().ends_with(expected), "{refused}");
    Ok(())
}
