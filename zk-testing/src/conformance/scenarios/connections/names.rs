//! Conformance scenarios for host names that resolve to several addresses.
//!
//! Each client picks at random which address it tries first. Some scenarios therefore run several
//! clients, so that at least one is likely to begin with the bad address.

use crate::{
    conformance::{
        TestContext,
        faults::endpoints::{BlackHole, ClosedPort, SilentListener},
        with_timeout,
    },
    ensemble::Proxy,
};

/// `resolving_to` returns a client whose resolver maps this name to the given socket addresses, so
/// the port here is a placeholder.
const NAME: &str = "zk.example:1";

pub async fn a_name_works_if_one_of_its_addresses_does(context: TestContext) {
    let one = ClosedPort::new();
    let other = ClosedPort::new();

    let client = context.resolving_to(NAME, [one.address(), other.address(), context.address()]);

    with_timeout(client.connected()).await.unwrap();
    let server = client.server().unwrap();
    assert_eq!(server.to_string(), NAME);
    // `attempt` counts from 0, and one attempt can try several addresses of a name.
    assert_eq!(server.attempt, 0, "the next address is tried at once");
    with_timeout(client.close()).await.unwrap();
}

pub async fn clients_spread_over_the_addresses_of_a_name(context: TestContext) {
    let proxies = [context.proxy(), context.proxy(), context.proxy()];
    let addresses = proxies.each_ref().map(Proxy::address);

    let clients: Vec<_> = (0..45).map(|_| context.resolving_to(NAME, addresses)).collect();
    for client in &clients {
        with_timeout(client.connected()).await.unwrap();
    }

    let counts = proxies.each_ref().map(Proxy::connections);
    // An even spread is 15 each, and the low bound leaves room for chance. If all clients tried the
    // same address first, two counts would be 0.
    assert!(counts.iter().all(|count| *count >= 2), "{counts:?}");
}

pub async fn an_unreachable_address_is_skipped_quickly(context: TestContext) {
    let black_hole = BlackHole::new();

    for _ in 0..4 {
        let client = context.resolving_to(NAME, [black_hole.address(), context.address()]);
        with_timeout(client.connected()).await.unwrap();

        assert_eq!(client.server().unwrap().attempt, 0, "the next address is tried in parallel");
        with_timeout(client.close()).await.unwrap();
    }
}

pub async fn an_address_that_did_not_answer_is_not_tried_first_again(context: TestContext) {
    // A TCP connection to this address opens, so the client does not try the next address in
    // parallel. The handshake then times out, which fails the whole attempt.
    let silent = SilentListener::new();

    for _ in 0..4 {
        let client = context.resolving_to(NAME, [silent.address(), context.address()]);
        with_timeout(client.connected()).await.unwrap();

        // Attempts count from 0, so at most one attempt went to the silent address.
        assert!(client.server().unwrap().attempt <= 1);
        with_timeout(client.close()).await.unwrap();
    }
}
