//! Connections that a function opens.

use std::{io, net::TcpStream, time::Duration};

use zk_blocking::{Connector, Error, Wait};
use zk_testing::TestServer;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[test]
fn names_are_left_to_the_function() -> Outcome {
    let server = TestServer::start()?;
    let address = server.connect_string();
    let connector = Connector::new(move |host, port| {
        assert_eq!((host, port), ("zk1.not-known-here", 2181));
        TcpStream::connect(&address)
    });

    let client = zk_blocking::builder("zk1.not-known-here")?.with_runtime(connector).connect().wait()?;

    client.create("/a", b"1").wait()?;
    assert_eq!(client.get_data("/a").wait()?.0, "1");
    Ok(())
}

#[test]
fn the_error_of_the_function_is_named() -> Outcome {
    let connector = Connector::new(|_, _| Err(io::Error::other("the proxy says no")));
    let builder = zk_blocking::builder("zk1.not-known-here")?.connect_timeout(Duration::from_millis(100));

    let refused = builder.with_runtime(connector).connect().wait().unwrap_err();

    assert!(matches!(refused, Error::Connect(_)));
    assert!(refused.to_string().contains("the proxy says no"), "{refused}");
    Ok(())
}
