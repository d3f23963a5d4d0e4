//! Conformance scenarios for session expiry, and for client processes that are paused, for example
//! by a debugger, an overloaded machine, or a VM migration.

use std::{assert_matches, time::Duration};

use zk_proto::{
    client::{Client, ErrorKind, OnExpiry, WatchEnd},
    code::AddWatchMode::Persistent,
    session::{End, Sent, State, WatchedEventKind::NodeDeleted},
};

use crate::conformance::{
    SHORT_TIMEOUT, TestContext, assert_resync, events_so_far, is_connected, is_suspended, next_event, pause,
    process::Process, wait_for_state, with_timeout,
};

async fn wait_for_new_session(client: &Client, states: &mut zk_proto::client::States) {
    let state = wait_for_state(states, is_connected).await;
    assert_matches!(state, State::Connected { resumed: false, .. });
    assert!(client.session().is_some());
}

pub async fn a_session_that_is_cut_off_for_too_long_expires_and_a_new_one_begins(context: TestContext) {
    let line = context.line();
    let client = with_timeout(context.builder(&line.through).session_timeout(SHORT_TIMEOUT).connect()).await.unwrap();
    let other = context.connect(&line.direct).await;
    let session = client.session().unwrap();
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, deletion) = other.exists("/own").watch().await.unwrap();
    let mut states = client.states();
    assert!(is_connected(&with_timeout(states.next()).await.unwrap()));

    line.sever();
    assert!(is_suspended(&with_timeout(states.next()).await.unwrap()));
    assert_eq!(with_timeout(states.next()).await, Some(State::PresumedLost));
    assert_eq!(next_event(deletion.changed()).await, (NodeDeleted, "/own".to_string()));
    assert_eq!(client.session(), Some(session), "only the server can expire a session");

    line.mend();
    assert_eq!(with_timeout(states.next()).await, Some(State::Ended(End::Expired)));
    assert_eq!(with_timeout(states.next()).await, Some(State::Connecting));
    let state = with_timeout(states.next()).await.unwrap();
    let State::Connected { session: renewed, resumed, .. } = state else { panic!("{state:?}") };
    assert_ne!(renewed, session);
    assert!(!resumed);
    assert_eq!(client.session(), Some(renewed));
    assert_eq!(client.exists("/own").await.unwrap(), None);
}

pub async fn a_new_session_works_like_the_first(context: TestContext) {
    let line = context.line();
    let user = zk_proto::AuthInfo::digest("user", "password");
    let client = with_timeout(context.builder(&line.through).auth(user).connect()).await.unwrap();
    client.create("/mine", b"").acl(&zk_proto::record::Acl::creator_all()).await.unwrap();
    let mut states = client.states();
    let mut sessions = vec![client.session().unwrap()];

    for _ in 0..3 {
        line.expire(&client).await;
        line.mend();
        wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;
        wait_for_new_session(&client, &mut states).await;
        let session = client.session().unwrap();
        assert!(!sessions.contains(&session));
        sessions.push(session);

        // Ephemeral nodes, credentials, watches and reconnects all work in the new session.
        let (_, stat) = client.create("/own", b"").ephemeral().await.unwrap();
        assert_eq!(stat.ephemeral_owner, session);
        let mut watcher = client.add_watch("/own", Persistent).await.unwrap();
        client.set_data("/mine", b"the credentials are there again").await.unwrap();
        // Drops the connection once. After the reconnect, a persistent watch reports `Resync`,
        // because it may have missed events.
        line.proxy.cut();
        assert_resync(with_timeout(watcher.recv()).await, "/own");
        client.delete("/own").await.unwrap();
        assert_eq!(events_so_far(&mut watcher), [(NodeDeleted, "/own".to_string())]);
        // Consumes the states of that reconnect before the next round.
        while !is_connected(&with_timeout(states.next()).await.unwrap()) {}
    }
}

pub async fn a_client_can_end_with_its_session(context: TestContext) {
    let line = context.line();
    let client = with_timeout(context.builder(&line.through).on_expiry(OnExpiry::End).connect()).await.unwrap();
    let mut watcher = client.add_watch("/node", Persistent).await.unwrap();
    let mut states = client.states();

    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    // The client is disconnected, so this create stays in the send queue. Its error must say that
    // it was never sent (`Sent::No`).
    let queued = client.create("/node", b"").send();
    line.mend();

    let ended = ErrorKind::Ended { end: End::Expired, sent: Sent::No }.into();
    assert_eq!(with_timeout(queued).await.unwrap_err(), ended);
    wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;
    assert_eq!(with_timeout(states.next()).await, None);
    assert_eq!(with_timeout(watcher.recv()).await, Err(WatchEnd::Session(End::Expired).into()));
    assert_eq!(with_timeout(client.exists("/")).await.unwrap_err(), ended);
    assert_eq!(with_timeout(client.connected()).await.unwrap_err(), ended);
    assert_eq!(client.state(), State::Ended(End::Expired));
}

pub async fn a_process_halted_for_longer_than_a_ping_keeps_its_session(context: TestContext) {
    let observer = context.client().await;
    // The client pings after a quarter of the timeout, so pausing for half the timeout delays a
    // ping. The remaining quarter is the margin for a busy machine.
    let timeout = Duration::from_secs(8);
    let mut process = Process::hold_a_session(&context.servers(), timeout);
    let session = process.wait_for_line("connected ");
    let (_, stat) = observer.get_data("/own").await.unwrap();
    assert_eq!(stat.ephemeral_owner.to_string(), session);

    process.pause();
    observer.create("/watched", b"").await.unwrap();
    pause(timeout / 2).await;
    process.resume();

    process.wait_for_line("event NodeCreated");
    // Makes the child process print its current session id.
    observer.create("/ask", b"").await.unwrap();
    assert_eq!(process.wait_for_line("session "), session);
    assert_eq!(observer.exists("/own").await.unwrap(), Some(stat));
}

pub async fn a_process_halted_for_longer_than_its_session_learns_of_the_end_before_anything_else(context: TestContext) {
    let observer = context.client().await;
    let mut process = Process::hold_a_session(&context.servers(), SHORT_TIMEOUT);
    let session = process.wait_for_line("connected ");
    let (_, deletion) = observer.exists("/own").watch().await.unwrap();

    process.pause();
    assert_eq!(next_event(deletion.changed()).await, (NodeDeleted, "/own".to_string()));
    process.resume();

    // The deletion of `/own` has shown that the session expired during the pause. The child process
    // must print the expiry, and then connect with a new session.
    process.wait_for_line("ended expired");
    assert_ne!(process.wait_for_line("connected "), session);
}
