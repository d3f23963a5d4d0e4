//! The basic Kerberos scenarios, and helpers for all scenarios.

use std::{assert_matches, sync::Arc, time::Duration};

use zk_gssapi::Gssapi;
use zk_proto::{
    acl::Perms,
    client::{Builder, Client, Error, ErrorKind, States},
    code::ErrorCode,
    record::Acl,
    session::{AuthFailure, End, State},
};
use zk_testing::ensemble::Proxy;

use crate::{
    Adapter,
    realm::{ClosedPort, MINUTE, Realm, SHORT_LIFETIME},
};
// The macro in `main.rs` looks up every scenario in this module.
pub(crate) use crate::{lifetimes::*, named::*, rekey::*};

pub(crate) async fn wait_until_resumed(states: &mut States) {
    while let Some(state) = states.next().await {
        if let State::Connected { resumed: true, .. } = state {
            return;
        }
    }
    panic!("the client has ended");
}

/// Waits until the session ends with an authentication failure, and returns its message.
pub(crate) async fn wait_for_auth_failure(client: &Client) -> String {
    let mut states = client.states();
    while let Some(state) = states.next().await {
        assert!(!matches!(state, State::Ended(end) if end != End::AuthFailed), "{state:?}");
    }
    client.auth_failure().expect("the session ended with an auth failure").to_string()
}

/// As [`wait_for_auth_failure`], for at most a minute on the timer of `timer`.
pub(crate) async fn auth_failure_in_time(client: &Client, timer: &Client) -> String {
    timer.timeout(MINUTE, async { Ok::<_, Error>(wait_for_auth_failure(client).await) }).await.unwrap()
}

/// Asserts that connecting failed with `AuthFailed`, and returns the message.
pub(crate) fn expect_auth_failure(outcome: Result<Client, Error>) -> String {
    match outcome.as_ref().map_err(Error::kind) {
        Err(ErrorKind::AuthFailed(failure)) => failure.to_string(),
        _ => panic!("expected an authentication failure, got {outcome:?}"),
    }
}

/// Starts a proxy in front of the server. Returns the proxy and its connect string. The string uses
/// `localhost`, because the client derives the server's principal from the host name.
pub(crate) fn start_proxy(realm: &Realm) -> (Proxy, String) {
    let port: u16 = realm.servers.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap();
    let proxy = Proxy::start(([127, 0, 0, 1], port).into()).unwrap();
    let servers = format!("localhost:{}", proxy.address().port());
    (proxy, servers)
}

pub(crate) async fn a_ticket_authenticates_every_connection(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");
    let (proxy, servers) = start_proxy(realm);
    let client = adapter.connect(&servers, Gssapi::new()).await.unwrap();
    let path = format!("/{}", realm.adapter);
    client.create(&path, b"").acl(&Acl::creator_all()).await.unwrap();
    assert_eq!(client.get_acl(&path).await.unwrap().0, [Acl::sasl(Perms::ALL, "bob@EXAMPLE.COM")]);
    let mut states = client.states();

    // Only Bob may use the node, so the write and the watch show that each new connection is his.
    for round in 0..3 {
        let (_, _, watcher) = client.get_data(&path).watch().await.unwrap();
        proxy.cut();
        wait_until_resumed(&mut states).await;
        client.set_data(&path, &[round]).await.unwrap();
        watcher.changed().await.unwrap();
    }

    let other = adapter.connect(&realm.servers, Gssapi::new().principal("bob@EXAMPLE.COM")).await.unwrap();
    assert!(other.get_data(&path).await.is_ok());
}

pub(crate) async fn the_principal_selects_the_key_of_a_keytab(adapter: impl Adapter, realm: &Realm) {
    let path = format!("/keytab-{}", realm.adapter);
    let client = adapter.connect(&realm.servers, Gssapi::new().principal("ann@EXAMPLE.COM")).await.unwrap();

    client.create(&path, b"").acl(&Acl::creator_all()).await.unwrap();

    assert_eq!(client.get_acl(&path).await.unwrap().0, [Acl::sasl(Perms::ALL, "ann@EXAMPLE.COM")]);
}

pub(crate) async fn expired_tickets_are_replaced_from_the_default_keytab(adapter: impl Adapter, realm: &Realm) {
    let (proxy, servers) = start_proxy(realm);
    let client = adapter.connect(&servers, Gssapi::new().principal("short@EXAMPLE.COM")).await.unwrap();
    let mut states = client.states();

    // Let the ticket expire, and force a new login, which must get a new ticket with the keytab.
    client.sleep(SHORT_LIFETIME + Duration::from_secs(1)).await.unwrap();
    proxy.cut();

    wait_until_resumed(&mut states).await;
    assert_eq!(client.auth_failure(), None);
}

pub(crate) async fn without_a_ticket_the_login_fails_and_names_the_cause(adapter: impl Adapter, realm: &Realm) {
    let text = expect_auth_failure(adapter.connect(&realm.servers, Gssapi::new()).await);

    assert!(text.starts_with("SASL: GSSAPI: no tickets: "), "{text}");
    assert!(text.ends_with("(as the default principal, with zookeeper@localhost)"), "{text}");
}

pub(crate) async fn an_expired_ticket_fails_a_first_login_but_a_reconnect_retries(
    adapter: impl Adapter,
    realm: &Realm,
) {
    realm.kinit("short");
    let (proxy, servers) = start_proxy(realm);
    let client = adapter.connect(&servers, Gssapi::new()).await.unwrap();

    client.sleep(SHORT_LIFETIME + Duration::from_secs(1)).await.unwrap();
    client.exists("/").await.expect("an open connection needs no valid ticket");
    let text = expect_auth_failure(adapter.connect(&servers, Gssapi::new()).await);
    assert!(text.contains("expired"), "{text}");

    proxy.cut();
    // This client has logged in before, so it retries until `kinit` provides a new ticket.
    wait_for_retries(&client).await;
    realm.kinit("short");
    client.exists("/").await.unwrap();
}

pub(crate) async fn the_error_names_an_unknown_principal(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");
    let no_server = expect_auth_failure(adapter.connect(&realm.servers, Gssapi::new().service("nonsuch")).await);
    assert!(no_server.contains("not found in Kerberos database"), "{no_server}");
    assert!(no_server.contains("with nonsuch@localhost"), "{no_server}");

    let no_client =
        expect_auth_failure(adapter.connect(&realm.servers, Gssapi::new().principal("nobody@EXAMPLE.COM")).await);
    assert!(no_client.contains("(as nobody@EXAMPLE.COM, with "), "{no_client}");

    let no_host = expect_auth_failure(adapter.connect(&realm.servers, Gssapi::new().host("nowhere")).await);
    assert!(no_host.contains("with zookeeper@nowhere"), "{no_host}");
}

pub(crate) async fn a_server_with_another_principals_key_fails_the_login(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");
    let elsewhere = Gssapi::new().service_principal("zookeeper/elsewhere@EXAMPLE.COM");

    let error = adapter.connect(&realm.servers, elsewhere).await.unwrap_err();

    // The server cannot decrypt the ticket.
    assert_eq!(error, AuthFailure::Refused(ErrorCode::SessionClosedRequireSaslAuth).into());
    let right = Gssapi::new().service_principal("zookeeper/localhost@EXAMPLE.COM");
    adapter.connect(&realm.servers, right).await.unwrap();
}

pub(crate) async fn without_a_kdc_the_client_keeps_retrying(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");
    let closed = ClosedPort::new();
    // Point `krb5.conf` at a closed port, so that Bob cannot get a ticket for the server.
    closed.set_as_kdc_in(&realm.directory.join("krb5.conf"));
    let builder = Builder::new(&realm.servers).unwrap().with_runtime(adapter);
    let builder = builder.sasl(Arc::new(Gssapi::new())).connect_timeout(Duration::from_secs(3));

    let error = builder.connect().await.unwrap_err();

    // The client has retried until its connect timeout, instead of failing with `AuthFailed`.
    // The error quotes a failed attempt, where "given up for now" marks a temporary SASL failure.
    assert_matches!(error.kind(), ErrorKind::Connect(_), "{error:?}");
    assert!(error.to_string().contains("given up for now: SASL: GSSAPI: "), "{error}");
}

pub(crate) async fn a_server_without_sasl_fails_the_login(adapter: impl Adapter, realm: &Realm) {
    realm.kinit("bob");

    let error = adapter.connect(&realm.without_sasl, Gssapi::new()).await.unwrap_err();

    // A server without SASL answers the client's first token with none of its own.
    assert_eq!(error, AuthFailure::NoToken.into());
}
