//! Conformance scenarios for sessions that are closed, dropped, or handed over to another client.
//! A handover uses the session's password, so one scenario checks that `Debug` hides secrets.

use std::{assert_matches, time::Duration};

use zk_proto::{
    client::{Client, ErrorKind, OnExpiry, OneShotWatcher, WatchEnd},
    code::AddWatchMode::Persistent,
    session::{End, Sent, State, WatchedEventKind::NodeDeleted},
};

use crate::conformance::{TestContext, event_so_far, next_event, with_timeout};

/// Creates the ephemeral node `/own`, and watches it with another client. The watch fires when the
/// owner's session ends on the server.
async fn create_watched_ephemeral(owner: &Client, observer: &Client) -> OneShotWatcher {
    owner.create("/own", b"").ephemeral().await.unwrap();
    observer.exists("/own").watch().await.unwrap().1
}

/// Connects with a session timeout that is longer than any scenario waits, so that an expiry cannot
/// be mistaken for a close.
async fn connect_with_long_timeout(context: &TestContext, servers: &str) -> Client {
    with_timeout(context.builder(servers).session_timeout(Duration::from_secs(60)).connect()).await.unwrap()
}

pub async fn closing_a_session_deletes_its_ephemeral_nodes_at_once(context: TestContext) {
    let servers = context.servers();
    let owner = connect_with_long_timeout(&context, &servers).await;
    let observer = context.connect(&servers).await;
    let clone = owner.clone();
    let deletion = create_watched_ephemeral(&owner, &observer).await;
    let mut watcher = owner.add_watch("/own", Persistent).await.unwrap();

    // A request that is queued before `close` must still succeed.
    let before = owner.create("/before", b"").send();
    with_timeout(owner.close()).await.unwrap();

    assert_eq!(observer.exists("/own").await.unwrap(), None);
    assert_eq!(next_event(deletion.changed()).await, (NodeDeleted, "/own".to_string()));
    with_timeout(before).await.unwrap();
    let ended = ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into();
    assert_eq!(with_timeout(clone.exists("/")).await.unwrap_err(), ended);
    assert_eq!(owner.state(), State::Ended(End::Closed));
    // The watcher's last item says why it ended. The deletion of `/own` may come before that.
    let end = loop {
        if let Err(error) = with_timeout(watcher.recv()).await {
            break error;
        }
    };
    assert_eq!(end, WatchEnd::Session(End::Closed).into());
    // A second `close` is harmless.
    with_timeout(clone.close()).await.unwrap();
}

pub async fn dropping_the_last_handle_closes_the_session(context: TestContext) {
    let servers = context.servers();
    let owner = connect_with_long_timeout(&context, &servers).await;
    let observer = context.connect(&servers).await;
    let deletion = create_watched_ephemeral(&owner, &observer).await;
    let clone = owner.clone();
    let chrooted = owner.chroot("/below").unwrap();
    let watcher = owner.add_watch("/node", Persistent).await.unwrap();

    drop((owner, clone));
    // This succeeds because a chrooted client keeps the session open too.
    chrooted.exists("/").await.unwrap();
    drop(chrooted);
    assert!(observer.exists("/own").await.unwrap().is_some(), "a watcher must keep the session open");
    drop(watcher);

    assert_eq!(next_event(deletion.changed()).await, (NodeDeleted, "/own".to_string()));
}

/// A second client resumes the session of the first. The ephemeral node must survive until the
/// second client closes, so dropping the detached client must not close the session.
pub async fn a_session_is_handed_over_with_its_nodes(context: TestContext) {
    let servers = context.servers();
    let first = context.connect(&servers).await;
    let observer = context.connect(&servers).await;
    let mut deletion = create_watched_ephemeral(&first, &observer).await.changed();
    let mut watcher = first.add_watch("/own", Persistent).await.unwrap();
    let session = first.session();

    let credentials = first.detach().unwrap();
    assert_eq!(Some(credentials.session), session);
    assert_eq!(with_timeout(watcher.recv()).await, Err(WatchEnd::Session(End::Closed).into()));
    let ended = ErrorKind::Ended { end: End::Closed, sent: Sent::No };
    assert_eq!(with_timeout(first.exists("/")).await, Err(ended.into()));
    // A client can hand its session over only once.
    assert!(first.detach().is_none());
    drop((first, watcher));
    let second = with_timeout(context.builder(&servers).resume(credentials).connect()).await.unwrap();

    assert_matches!(second.state(), State::Connected { resumed: true, .. });
    assert_eq!(second.session(), session);
    assert_eq!(second.get_ephemerals("/").await.unwrap(), ["/own"]);
    assert_eq!(event_so_far(&mut deletion), None);
    with_timeout(second.close()).await.unwrap();
    assert_eq!(next_event(deletion).await, (NodeDeleted, "/own".to_string()));
}

pub async fn a_closed_session_cannot_be_resumed(context: TestContext) {
    let servers = context.servers();
    let first = context.connect(&servers).await;
    let credentials = first.session_ticket().unwrap();
    with_timeout(first.close()).await.unwrap();

    // With `OnExpiry::End`, connecting fails. By default, the client starts a new session instead.
    let strict = context.builder(&servers).resume(credentials.clone()).on_expiry(OnExpiry::End);
    let error = with_timeout(strict.connect()).await.unwrap_err();
    let lenient = with_timeout(context.builder(&servers).resume(credentials.clone()).connect()).await.unwrap();

    assert_matches!(error.kind(), ErrorKind::Ended { end: End::Expired, .. }, "{error:?}");
    assert_ne!(lenient.session(), Some(credentials.session));
}

pub async fn secrets_are_not_printed(context: TestContext) {
    let servers = context.servers();
    let user = zk_proto::AuthInfo::digest("user", "open sesame");
    let builder = context.builder(&servers).auth(user.clone());
    let client = with_timeout(builder.clone().connect()).await.unwrap();

    let credentials = client.session_ticket().unwrap();
    let printed = format!("{builder:?} {client:?} {credentials:?} {user:?}");

    assert!(!printed.contains("open sesame"), "{printed}");
    let password = format!("{:?}", credentials.password.as_bytes());
    assert!(!printed.contains(&password), "{printed}");
}
