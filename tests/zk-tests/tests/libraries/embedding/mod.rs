//! Tests of the examples that drive a session in a loop, on an in-memory server.
#![cfg(unix)]

// Cargo cannot import examples, so the tests compile them as modules.
#[path = "../../../examples"]
#[expect(dead_code, reason = "the tests call what each `main` calls")]
mod examples {
    pub(super) mod calloop_loop;
    pub(super) mod compio_io;
    pub(super) mod printing_proxy;
}
#[path = "../../../../../zk-proto/examples"]
#[expect(dead_code, reason = "the tests call what each `main` calls")]
mod proto_examples {
    pub(super) mod bare_lock;
    pub(super) mod frame_loop;
    // The root of this example is not a `mod.rs`.
    #[path = "mio_loop/main.rs"]
    pub(super) mod mio_loop;
    // This example is a crate of its own.
    #[path = "no_std/src/lib.rs"]
    #[allow(unused_attributes, unreachable_pub, reason = "it is the root of a crate")]
    pub(super) mod no_std;
    pub(super) mod one_thread;
    pub(crate) mod smol_io;
    // The root of this example is not a `mod.rs`.
    #[path = "toy_executor/main.rs"]
    pub(super) mod toy_executor;
}
#[path = "../../../../../zk-proto/docs/bare_loop.rs"]
mod bare_loop;
#[path = "../../../../../zk-proto/docs/ephemeral_node.rs"]
mod ephemeral_node;

mod bare_loops;
mod by_hand;
mod clocks;
mod every_loop;
mod holding_a_lock;
mod in_a_mio_loop;
mod keeping_a_node;
mod on_an_executor;
mod pages;
mod session_loops;
mod symptoms;
mod through_a_proxy;
mod virtual_process;
mod without_poll_work;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    time::Duration,
};

use zk_proto::{
    client::Client,
    session::{DisconnectReason, State},
};
use zk_testing::TestServer;

pub(crate) use self::proto_examples::smol_io;
use self::{
    examples::{calloop_loop, compio_io, printing_proxy},
    proto_examples::{bare_lock, frame_loop, mio_loop, no_std, one_thread, toy_executor},
};

/// The session timeout of tests that wait for it. A client notices a silent server after two thirds
/// of it, which leaves a busy machine 2 s to reconnect.
const SHORT_SESSION_TIMEOUT: Duration = Duration::from_secs(6);

/// Returns an address that refuses connections, because its listener has been dropped.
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

fn assert_no_sessions_or_nodes(server: &TestServer) {
    assert!(server.sessions().is_empty(), "{:?}", server.sessions());
    assert_eq!(server.children("/").unwrap(), ["zookeeper"]);
}
