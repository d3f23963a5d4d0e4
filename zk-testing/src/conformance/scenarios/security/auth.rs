//! Conformance scenarios for `addAuth` credentials: set in the builder, added later, resent after a
//! reconnect, and refused.

use std::assert_matches;

use zk_proto::{
    AuthInfo,
    client::{Error, ErrorKind, WatchEnd},
    code::ErrorCode,
    record::Acl,
    session::{AuthFailure, End, Sent, State},
};

use crate::conformance::{
    Settings, TestContext, error_code, is_suspended, wait_for_resume, wait_for_state, with_timeout,
};

fn alice() -> AuthInfo {
    AuthInfo::digest("alice", "open sesame")
}

pub async fn credentials_added_later_apply_to_later_requests(context: TestContext) {
    let client = context.client().await;
    let acl = Acl::creator_all();

    // The server accepts `creator_all` only from a client that has authenticated. `send` and
    // `add_auth` queue their requests at once, so the order of the awaits does not matter.
    let before = client.create("/before", b"").acl(&acl).send();
    let added = client.add_auth(alice());
    let after = client.create("/behind", b"").acl(&acl).send();

    assert_eq!(error_code(with_timeout(before).await), ErrorCode::InvalidAcl);
    with_timeout(after).await.unwrap();
    with_timeout(added).await.unwrap();
    let bob = AuthInfo::digest("bob", "");
    with_timeout(client.add_auth(bob)).await.unwrap();
    let infos = client.who_am_i().await.unwrap();
    let users: Vec<_> = infos.iter().filter_map(|info| info.user.as_deref()).collect();
    assert!(users.contains(&"alice") && users.contains(&"bob"), "{users:?}");
}

/// A server keeps credentials per connection, not per session. So the client must resend both those
/// from the builder (alice) and those added later (bob), ahead of any waiting request.
pub async fn all_credentials_are_sent_again_after_a_reconnect(context: TestContext) {
    let line = context.line();
    let client = with_timeout(context.builder(&line.through).auth(alice()).connect()).await.unwrap();
    with_timeout(client.add_auth(AuthInfo::digest("bob", "secret"))).await.unwrap();
    // Only alice and bob have access, so a request that overtook the credentials gets `NoAuth`.
    client.create("/mine", b"").acl(&Acl::creator_all()).await.unwrap();
    let mut states = client.states();

    for _ in 0..3 {
        line.proxy.cut();
        // The request may go out on the old connection or on the new one.
        let read = with_timeout(client.get_data("/mine")).await;
        assert!(read.is_ok(), "{read:?}");
        wait_for_resume(&mut states).await;
        with_timeout(client.set_data("/mine", b"")).await.unwrap();
    }

    let infos = client.who_am_i().await.unwrap();
    let users: Vec<_> = infos.iter().filter_map(|info| info.user.as_deref()).collect();
    assert!(users.contains(&"alice") && users.contains(&"bob"), "{users:?}");
}

pub async fn credentials_added_while_disconnected_are_sent_on_the_next_connection(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let mut states = client.states();

    line.sever();
    wait_for_state(&mut states, is_suspended).await;
    let added = client.add_auth(alice());
    // With this ACL, the create succeeds only if the credentials reach the server first.
    let acl = Acl::creator_all();
    let created = client.create("/mine", b"").acl(&acl).send();
    line.mend();

    with_timeout(added).await.unwrap();
    with_timeout(created).await.unwrap();
}

pub async fn the_super_user_ignores_access_control_lists(context: TestContext) {
    let server = context.server_with(Settings::SuperUser);
    let owner = with_timeout(context.builder(&server.connect_string()).auth(alice()).connect()).await.unwrap();
    owner.create("/mine", b"secret").acl(&Acl::creator_all()).await.unwrap();
    let root = context.connect(&server.connect_string()).await;
    // Without credentials, `root` is still an ordinary client.
    assert_eq!(error_code(root.get_data("/mine").await), ErrorCode::NoAuth);

    with_timeout(root.add_auth(AuthInfo::digest("super", "test"))).await.unwrap();

    assert_eq!(root.get_data("/mine").await.unwrap().0, "secret");
    root.set_acl("/mine", &Acl::open()).await.unwrap();
}

fn is_refusal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::AuthFailed(failure) if matches!(&**failure, AuthFailure::Credentials { scheme, .. } if scheme == "no-such-scheme"))
}

pub async fn refused_credentials_end_the_session(context: TestContext) {
    let servers = context.servers();
    let unknown = AuthInfo::new("no-such-scheme", b"secret");

    let error = with_timeout(context.builder(&servers).auth(unknown.clone()).connect()).await.unwrap_err();
    assert!(is_refusal(&error), "{error:?}");

    let client = context.connect(&servers).await;
    let mut states = client.states();
    let watcher = client.exists("/node").watch().await.unwrap().1;
    let error = with_timeout(client.add_auth(unknown)).await.unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Ended { end: End::AuthFailed, .. }, "{error:?}");
    wait_for_state(&mut states, |state| *state == State::Ended(End::AuthFailed)).await;
    assert_eq!(with_timeout(states.next()).await, None);
    assert_eq!(with_timeout(watcher.changed()).await, Err(WatchEnd::Session(End::AuthFailed).into()));
    let error = with_timeout(client.exists("/")).await.unwrap_err();
    assert_eq!(error, ErrorKind::Ended { end: End::AuthFailed, sent: Sent::No }.into());
}

pub async fn a_server_that_requires_credentials_ends_sessions_without_any(context: TestContext) {
    let server = context.server_with(Settings::DigestRequired);
    let servers = server.connect_string();
    let authorized = with_timeout(context.builder(&servers).auth(alice()).connect()).await.unwrap();
    authorized.create("/node", b"").await.unwrap();

    let error = with_timeout(context.builder(&servers).connect()).await.unwrap_err();
    assert_eq!(error, AuthFailure::Required.into());

    // A lazy client's first request gets either the server's refusal or the end of the session.
    let unauthorized = context.builder(&servers).connect_lazy();
    let error = with_timeout(unauthorized.exists("/node")).await.unwrap_err();

    assert!(
        matches!(error.kind(), ErrorKind::Ended { end: End::AuthFailed, .. })
            || error == ErrorKind::Server(ErrorCode::SessionClosedRequireSaslAuth).into(),
        "{error:?}"
    );
    let mut states = unauthorized.states();
    wait_for_state(&mut states, |state| *state == State::Ended(End::AuthFailed)).await;
}
