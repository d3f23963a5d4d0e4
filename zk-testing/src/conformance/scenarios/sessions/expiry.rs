//! Sessions that end on the server, and what follows.

use std::time::Duration;

use zk_proto::{
    client::{Client, Error, OnExpiry, WatchEnd},
    code::AddWatchMode::Persistent,
    session::{End, Sent, State, WatchedEventKind::NodeDeleted, WatchedEventKind::Resync},
};

use crate::conformance::{
    TestContext, in_time, is_connected, is_suspended, next_event, received_events, wait_for_state,
};

/// Waits until a client has a new session.
async fn wait_for_new_session(client: &Client, states: &mut zk_proto::client::States) {
    let state = wait_for_state(states, is_connected).await;
    assert!(matches!(state, State::Connected { resumed: false, .. }), "{state:?}");
    assert!(client.session().is_some());
}

pub async fn a_session_that_is_cut_off_for_too_long_expires_and_a_new_one_begins(context: TestContext) {
    let line = context.line();
    let timeout = Duration::from_secs(2);
    let client = in_time(context.builder(&line.through).session_timeout(timeout).connect()).await.unwrap();
    let other = context.connect(&line.direct).await;
    let session = client.session().unwrap();
    client.create("/own", b"").ephemeral().await.unwrap();
    let (_, mut gone) = other.exists("/own").watch().await.unwrap();
    let mut states = client.states();
    assert!(is_connected(&in_time(states.next()).await.unwrap()));

    line.sever();
    let mut seen = vec![in_time(states.next()).await.unwrap(), in_time(states.next()).await.unwrap()];
    assert_eq!(next_event(&mut gone).await, (NodeDeleted, "/own".to_string()));
    assert_eq!(client.session(), Some(session), "only the server can say so");
    line.mend();
    while !is_connected(seen.last().unwrap()) {
        seen.push(in_time(states.next()).await.unwrap());
    }

    assert!(is_suspended(&seen[0]));
    assert_eq!(seen[1..4], [State::PresumedLost, State::Ended(End::Expired), State::Connecting]);
    let State::Connected { session: renewed, resumed, .. } = seen[4] else { panic!("{seen:?}") };
    assert_ne!(renewed, session);
    assert!(!resumed);
    assert_eq!(client.session(), Some(renewed));
    assert_eq!(client.exists("/own").await.unwrap(), None);
}

pub async fn queued_requests_and_watchers_learn_that_their_session_has_ended(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    client.create("/node", b"").await.unwrap();
    let (_, _, mut one_shot) = client.get_data("/node").watch().await.unwrap();
    let mut persistent = client.add_watch("/node", Persistent).await.unwrap();
    let mut states = client.states();

    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    let queued = client.create("/queued", b"").send();
    let watched = client.exists("/queued").watch().send();
    let auth = client.add_auth(zk_proto::AuthInfo::digest("user", "password"));
    line.mend();

    let ended = Error::Ended { end: End::Expired, sent: Sent::No };
    let error = in_time(queued).await.unwrap_err();
    assert_eq!(error, ended);
    assert!(error.is_certainly_not_applied());
    assert_eq!(in_time(watched).await.unwrap_err(), ended);
    assert_eq!(in_time(auth).await.unwrap_err(), ended);
    let end = WatchEnd::Session(End::Expired);
    for watcher in [&mut one_shot, &mut persistent] {
        assert_eq!(in_time(watcher.next()).await, Some(Err(end)));
        assert_eq!(in_time(watcher.next()).await, None);
        assert_eq!(in_time(watcher.changed()).await, Err(end));
    }
    wait_for_new_session(&client, &mut states).await;
    assert_eq!(client.exists("/queued").await.unwrap(), None);
}

pub async fn events_before_the_expiry_are_delivered_before_it(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    client.create("/node", b"").await.unwrap();
    let (_, _, mut one_shot) = client.get_data("/node").watch().await.unwrap();
    let mut persistent = client.add_watch("/other", Persistent).await.unwrap();
    client.set_data("/node", b"").await.unwrap();
    client.create("/other", b"").await.unwrap();
    let mut states = client.states();

    line.expire(&client).await;
    line.mend();
    wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;

    assert!(in_time(one_shot.next()).await.unwrap().is_ok());
    assert_eq!(in_time(one_shot.next()).await, None);
    assert!(in_time(persistent.next()).await.unwrap().is_ok());
    assert_eq!(in_time(persistent.next()).await, Some(Err(WatchEnd::Session(End::Expired))));
}

pub async fn a_new_session_works_like_the_first(context: TestContext) {
    let line = context.line();
    let user = zk_proto::AuthInfo::digest("user", "password");
    let client = in_time(context.builder(&line.through).auth(user).connect()).await.unwrap();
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

        let (_, stat) = client.create("/own", b"").ephemeral().await.unwrap();
        assert_eq!(stat.ephemeral_owner, session);
        let mut watcher = client.add_watch("/own", Persistent).await.unwrap();
        client.set_data("/mine", b"the credentials are there again").await.unwrap();
        line.proxy.cut();
        assert_eq!(next_event(&mut watcher).await, (Resync, "/own".to_string()));
        client.delete("/own").await.unwrap();
        assert_eq!(received_events(&mut watcher), [(NodeDeleted, "/own".to_string())]);
        while !is_connected(&in_time(states.next()).await.unwrap()) {}
    }
}

pub async fn requests_limited_to_the_old_session_are_not_sent_in_the_new_one(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let old = client.session().unwrap();
    client.create("/node", b"").in_session(old).await.unwrap();
    let mut states = client.states();

    line.expire(&client).await;
    line.mend();
    wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;
    wait_for_new_session(&client, &mut states).await;

    let error = in_time(client.delete("/node").in_session(old)).await.unwrap_err();
    assert_eq!(error, Error::SessionChanged);
    assert!(error.is_certainly_not_applied());
    assert_eq!(in_time(client.delete("/node").in_session(old).send()).await.unwrap_err(), Error::SessionChanged);
    in_time(client.delete("/node").in_session(client.session().unwrap())).await.unwrap();
}

pub async fn a_client_can_end_with_its_session(context: TestContext) {
    let line = context.line();
    let client = in_time(context.builder(&line.through).on_expiry(OnExpiry::End).connect()).await.unwrap();
    let mut watcher = client.add_watch("/node", Persistent).await.unwrap();
    let mut states = client.states();

    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    let queued = client.create("/node", b"").send();
    line.mend();

    let ended = Error::Ended { end: End::Expired, sent: Sent::No };
    assert_eq!(in_time(queued).await.unwrap_err(), ended);
    wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;
    assert_eq!(in_time(states.next()).await, None);
    assert_eq!(in_time(watcher.next()).await, Some(Err(WatchEnd::Session(End::Expired))));
    assert_eq!(in_time(client.exists("/")).await.unwrap_err(), ended);
    assert_eq!(in_time(client.connected()).await.unwrap_err(), ended);
    assert_eq!(client.state(), State::Ended(End::Expired));
}

pub async fn a_client_can_give_up_its_session_after_a_time_without_a_connection(context: TestContext) {
    let line = context.line();
    let limit = Duration::from_millis(200);
    let settings = context.builder(&line.through).on_expiry(OnExpiry::End).give_up_after(limit);
    let client = in_time(settings.connect()).await.unwrap();
    let mut states = client.states();

    line.sever();

    wait_for_state(&mut states, |state| *state == State::Ended(End::Expired)).await;
    assert!(matches!(in_time(client.exists("/")).await, Err(Error::Ended { end: End::Expired, .. })));
    line.mend();
}

pub async fn a_request_in_flight_at_the_end_is_in_doubt(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let other = context.connect(&line.direct).await;

    line.proxy.black_hole(crate::ensemble::Direction::ToClient);
    let written = client.create("/node", b"").send();
    while in_time(other.exists("/node")).await.unwrap().is_none() {}
    line.expire(&client).await;
    line.mend();

    let error = in_time(written).await.unwrap_err();
    assert!(!error.is_certainly_not_applied(), "{error}");
}
