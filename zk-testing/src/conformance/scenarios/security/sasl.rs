//! Conformance scenarios for SASL with DIGEST-MD5: authentication on every connection, before all
//! requests, and wrong passwords.
//!
//! A server with `Settings::Sasl` knows the user `bob` with the password `secret`. One with
//! `SaslRequired` also rejects clients without SASL.

use std::sync::Arc;

use zk_proto::{
    AuthInfo,
    acl::Perms,
    client::{Builder, Error, ErrorKind},
    code::ErrorCode,
    record::Acl,
    sasl::DigestMd5,
    session::{AuthFailure, End, Sent, State, WatchedEventKind},
};

use crate::conformance::{
    Settings, TestContext,
    context::AdapterRuntime,
    error_code, next_event,
    servers::own_server::{NON_ASCII_PASSWORD, NON_ASCII_USER},
    wait_for_resume, wait_for_state, with_timeout,
};

fn builder_as_bob(context: &TestContext, servers: &str) -> Builder<AdapterRuntime> {
    context.builder(servers).sasl(Arc::new(DigestMd5::new("bob", "secret")))
}

/// Returns whether `error` is a refused login. Servers before 3.5.9 just close the connection,
/// which the client reports as `HungUp`.
fn is_refused(error: &Error) -> bool {
    [AuthFailure::Refused(ErrorCode::AuthFailed), AuthFailure::HungUp].map(Error::from).contains(error)
}

pub async fn a_client_with_the_right_password_is_authenticated(context: TestContext) {
    let server = context.server_with(Settings::Sasl);
    let servers = server.connect_string();
    let bob = with_timeout(builder_as_bob(&context, &servers).connect()).await.unwrap();
    let anonymous = context.connect(&servers).await;

    bob.create("/mine", b"secret").acl(&Acl::creator_all()).await.unwrap();
    // Bob may only read this node. All other permissions belong to another user.
    bob.create("/ours", b"").acl(&[Acl::sasl(Perms::READ, "bob"), Acl::digest(Perms::ALL, "ann:hash")]).await.unwrap();

    assert_eq!(bob.get_data("/mine").await.unwrap().0, "secret");
    assert_eq!(bob.get_acl("/mine").await.unwrap().0, [Acl::sasl(Perms::ALL, "bob")]);
    assert_eq!(error_code(anonymous.get_data("/mine").await), ErrorCode::NoAuth);
    assert!(bob.get_data("/ours").await.is_ok());
    assert_eq!(error_code(bob.set_data("/ours", b"").await), ErrorCode::NoAuth);
    let infos = bob.who_am_i().await;
    // Servers before 3.7 do not support `whoAmI`.
    assert!(infos.is_err() || infos.unwrap().iter().any(|info| info.user.as_deref() == Some("bob")));

    // Names and passwords may contain quotes, and text outside of ASCII.
    let login = DigestMd5::new(NON_ASCII_USER, NON_ASCII_PASSWORD);
    let non_ascii = with_timeout(context.builder(&servers).sasl(Arc::new(login)).connect()).await.unwrap();
    non_ascii.create("/odd", b"").acl(&Acl::creator_all()).await.unwrap();
    assert_eq!(non_ascii.get_acl("/odd").await.unwrap().0, [Acl::sasl(Perms::ALL, NON_ASCII_USER)]);
}

pub async fn a_client_with_a_wrong_password_is_refused_with_the_reason(context: TestContext) {
    let server = context.server_with(Settings::Sasl);
    let servers = server.connect_string();
    // The unknown user must not use bob's password: a real server would mistake that user for the
    // last known one, and accept the login.
    for login in [DigestMd5::new("bob", "wrong"), DigestMd5::new("nobody", "nothing")] {
        let error = with_timeout(context.builder(&servers).sasl(Arc::new(login)).connect()).await.unwrap_err();

        assert!(is_refused(&error), "{error:?}");
        let text = "session ended: authentication failed: the server refused SASL authentication";
        assert!(error.to_string().starts_with(text), "{error}");
    }
    let wrong_realm = DigestMd5::new("bob", "secret").realm("another");
    let error = with_timeout(context.builder(&servers).sasl(Arc::new(wrong_realm)).connect()).await.unwrap_err();
    assert!(error.to_string().contains("the server does not offer the realm"), "{error}");
}

pub async fn requests_of_a_refused_client_are_not_sent(context: TestContext) {
    let server = context.server_with(Settings::Sasl);
    let login = DigestMd5::new("bob", "wrong");
    let client = context.builder(&server.connect_string()).sasl(Arc::new(login)).connect_lazy();

    let error = with_timeout(client.create("/node", b"")).await.unwrap_err();

    assert_eq!(error, ErrorKind::Ended { end: End::AuthFailed, sent: Sent::No }.into());
    assert!(client.auth_failure().is_some_and(|failure| is_refused(&failure.into())));
    assert_eq!(client.state(), State::Ended(End::AuthFailed));
}

pub async fn a_client_with_sasl_refuses_a_server_without_it(context: TestContext) {
    let error = with_timeout(builder_as_bob(&context, &context.servers()).connect()).await.unwrap_err();

    // A server without SASL answers without a challenge token.
    assert_eq!(error, AuthFailure::NoToken.into());
}

/// Authentication belongs to a connection, so the client must log in again after each reconnect.
/// This server ends the session if a request such as `setWatches` or a resent read comes first.
pub async fn every_connection_is_authenticated_before_credentials_watches_and_requests(context: TestContext) {
    let server = context.server_with(Settings::SaslRequired);
    let proxy = context.proxy_to(server.address());
    let client =
        with_timeout(builder_as_bob(&context, &proxy.connect_string()).auth(AuthInfo::digest("ann", "1")).connect())
            .await
            .unwrap();
    let other = with_timeout(builder_as_bob(&context, &server.connect_string()).connect()).await.unwrap();
    client.create("/mine", b"").acl(&[Acl::sasl(Perms::ALL, "bob")]).await.unwrap();
    let mut states = client.states();

    for _ in 0..3 {
        let (_, _, watcher) = client.get_data("/mine").watch().await.unwrap();
        // Breaks the connection. On the next one, the client has a watch to restore and a read to
        // send, both for a node that only bob may read.
        proxy.cut();
        let read = with_timeout(client.get_data("/mine")).await;
        assert!(read.is_ok(), "{read:?}");
        wait_for_resume(&mut states).await;

        other.set_data("/mine", b"new").await.unwrap();

        assert_eq!(next_event(watcher.changed()).await, (WatchedEventKind::NodeDataChanged, "/mine".to_owned()));
    }
    // The server expands a creator ACL to all identities of the connection. After the reconnects,
    // these must still include bob (SASL) and ann (digest).
    let acl = [Acl::creator(Perms::ALL)];
    client.create("/both", b"").acl(&acl).await.unwrap();
    let (stored, _) = client.get_acl("/both").await.unwrap();
    let schemes: Vec<_> = stored.iter().filter_map(|acl| acl.id.scheme.as_deref()).collect();
    assert!(schemes.contains(&"sasl") && schemes.contains(&"digest"), "{stored:?}");
}

pub async fn a_server_that_requires_sasl_ends_sessions_without_it(context: TestContext) {
    let server = context.server_with(Settings::SaslRequired);
    let servers = server.connect_string();
    // The `digest` scheme of `addAuth` is not SASL, even with the right password.
    let by_digest = context.builder(&servers).auth(AuthInfo::digest("bob", "secret")).connect_lazy();
    let anonymous = context.builder(&servers).connect_lazy();
    for client in [by_digest, anonymous] {
        let mut states = client.states();

        let error = with_timeout(client.create("/node", b"")).await.unwrap_err();

        // The server refuses the first request that it gets. If that is the create, the caller sees
        // the refusal. If it is an internal request of the client, the caller sees the session end.
        assert!(
            matches!(error.kind(), ErrorKind::Ended { end: End::AuthFailed, .. })
                || error == ErrorKind::Server(ErrorCode::SessionClosedRequireSaslAuth).into(),
            "{error:?}"
        );
        wait_for_state(&mut states, |state| *state == State::Ended(End::AuthFailed)).await;
        assert_eq!(client.auth_failure(), Some(AuthFailure::Required));
    }

    let error = with_timeout(context.builder(&servers).connect()).await.unwrap_err();
    assert_eq!(error, AuthFailure::Required.into(), "`connect` itself must report that SASL is required");

    let wrong = DigestMd5::new("bob", "wrong");
    let error = with_timeout(context.builder(&servers).sasl(Arc::new(wrong)).connect()).await.unwrap_err();
    assert_eq!(error, AuthFailure::Refused(ErrorCode::SessionClosedRequireSaslAuth).into());
    let authorized = with_timeout(builder_as_bob(&context, &servers).connect()).await.unwrap();
    authorized.create("/node", b"").await.unwrap();
}

pub async fn a_session_is_resumed_with_sasl(context: TestContext) {
    let server = context.server_with(Settings::SaslRequired);
    let servers = server.connect_string();
    let first = with_timeout(builder_as_bob(&context, &servers).connect()).await.unwrap();
    first.create("/own", b"").ephemeral().await.unwrap();
    let session = first.session();
    let credentials = first.detach().unwrap();

    let second = with_timeout(builder_as_bob(&context, &servers).resume(credentials).connect()).await.unwrap();

    assert_eq!(second.session(), session);
    assert!(second.exists("/own").await.unwrap().is_some());
}
