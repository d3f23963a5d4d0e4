//! Tests of the examples that drive a session in a loop, on a server in memory.
#![cfg(unix)]

#[path = "../../../examples/calloop_loop.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
mod calloop_loop;
#[path = "../../../examples/compio_io.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
mod compio_io;
#[path = "../../../../zk-proto/examples/mio_loop/main.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
mod mio_loop;
#[path = "../../../../zk-proto/examples/one_thread.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
mod one_thread;
#[path = "../../../examples/printing_proxy.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
mod printing_proxy;
#[path = "../../../../zk-proto/examples/smol_io.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
pub(crate) mod smol_io;
#[path = "../../../../zk-proto/examples/toy_executor/main.rs"]
#[expect(dead_code, reason = "the tests call what its `main` calls")]
mod toy_executor;

mod by_hand;
mod clocks;
mod in_a_mio_loop;
mod on_an_executor;
mod pages;
mod through_a_proxy;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use zk_proto::{
    client::Client,
    session::{DisconnectReason, State},
};
use zk_testing::TestServer;

/// Returns an address that refuses connections.
fn refusing_address() -> SocketAddr {
    TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap()
}

/// Lets a client resume its session after a cut connection and after a silent server.
async fn survive_a_cut_and_silence(client: &Client, server: &TestServer) {
    client.connected().await.unwrap();
    let mut states = client.states();

    server.cut_connections();
    while !matches!(states.next().await, Some(State::Connected { resumed: true, .. })) {}
    server.pause();
    while !matches!(states.next().await, Some(State::Suspended { cause: DisconnectReason::Silence, .. })) {}
    server.resume();
    client.connected().await.unwrap();
}

/// Asserts that the server has no session and no connection, and no node but its own.
fn assert_nothing_is_left(server: &TestServer) {
    assert!(server.sessions().is_empty(), "{:?}", server.sessions());
    assert_eq!(server.children("/").unwrap(), ["zookeeper"]);
}
