//! Servers that break the protocol, in every phase of a connection. The client closes the
//! connection, loses nothing else, and reports the cause.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use zk_proto::{
    AuthInfo,
    client::{Builder, Error},
    sasl::DigestMd5,
    session::{DisconnectReason, State, Violation},
};

use crate::conformance::{
    Settings, TestContext,
    context::AdapterRuntime,
    faults::tampering_proxy::{Tampering, TamperingProxy},
    in_time, is_suspended, wait_for_state,
};

const SECOND: Duration = Duration::from_secs(1);

/// The numbers of frames from the server: the connect response, the next one, and one after the
/// client has connected. Clients wait for the last until a ping is answered.
const CONNECT_RESPONSE: usize = 0;
const FIRST_REPLY: usize = 1;
const AFTER_HANDSHAKE: usize = 2;

/// Returns a frame with its length.
fn frame(body: &[u8]) -> Vec<u8> {
    [&u32::try_from(body.len()).unwrap().to_be_bytes()[..], body].concat()
}

/// The header of a reply: number of the request, transaction and error.
fn header(xid: i32, error: i32) -> Vec<u8> {
    [&xid.to_be_bytes()[..], &7_i64.to_be_bytes(), &error.to_be_bytes()].concat()
}

/// An event of a node without a watch.
fn event(path: &str) -> Vec<u8> {
    let len = u32::try_from(path.len()).unwrap();
    let body = [&3_i32.to_be_bytes()[..], &3_i32.to_be_bytes(), &len.to_be_bytes(), path.as_bytes()].concat();
    frame(&[header(-1, 0), body].concat())
}

/// Frames that are invalid in any phase, with the errors that the client reports.
fn invalid_frames() -> Vec<(Tampering, &'static str)> {
    let say = |bytes: &[u8]| Tampering::Replace(bytes.to_vec());
    vec![
        (say(&i32::MAX.to_be_bytes()), "2147483647"),
        (say(&(-1_i32).to_be_bytes()), "-1"),
        (say(&frame(&[])), "protocol violation"),
        (say(&frame(&[0xA5; 3])), "protocol violation"),
        (say(&[0x16, 0x03, 0x03, 0x00, 0x2A]), "protocol violation"),
        (say(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"), "protocol violation"),
    ]
}

/// Connects through a proxy that always replaces the frame, and returns the client's error. Then
/// connects through one that replaces it once.
async fn assert_connect_error(
    (server, at): (SocketAddr, usize),
    (tampering, expected): (Tampering, &str),
    builder: impl Fn(SocketAddr) -> Builder<AdapterRuntime>,
) {
    let always = TamperingProxy::new(server, at, tampering.clone(), usize::MAX);
    let error = in_time(builder(always.address()).connect_timeout(SECOND).connect()).await.unwrap_err();
    let Error::Connect(failure) = &error else { panic!("{tampering:?}: {error:?}") };
    let (_, cause) = &failure.servers[0];
    assert!(cause.as_deref().is_some_and(|cause| cause.contains(expected)), "{tampering:?}: {cause:?}");
    assert!(always.tampered() >= 1);

    let once = TamperingProxy::new(server, at, tampering.clone(), 1);
    let client = in_time(builder(once.address()).connect()).await.unwrap();
    assert_eq!(once.tampered(), 1, "{tampering:?}");
    assert!(in_time(client.exists("/")).await.unwrap().is_some(), "{tampering:?}");
}

pub async fn an_invalid_connect_response_closes_the_connection(context: TestContext) {
    let builder = |proxy: SocketAddr| context.builder(&context.below(&proxy.to_string()));
    let other_version = frame(&[&[0, 0, 0, 9, 0, 0, 0x10, 0][..], &[0; 28]].concat());
    for tampering in invalid_frames().into_iter().chain([(Tampering::Replace(other_version), "protocol version 9")]) {
        assert_connect_error((context.address(), CONNECT_RESPONSE), tampering, builder).await;
    }
}

pub async fn an_endless_connect_response_is_given_up(context: TestContext) {
    let hurry = Duration::from_millis(400);
    let builder = |proxy: SocketAddr| context.builder(&context.below(&proxy.to_string())).link_timeout(hurry);
    assert_connect_error((context.address(), CONNECT_RESPONSE), (Tampering::Drip, "no answer in time"), builder).await;
}

pub async fn an_invalid_auth_response_closes_the_connection(context: TestContext) {
    let bob = || AuthInfo::digest("bob", "secret");
    let builder = |proxy: SocketAddr| context.builder(&context.below(&proxy.to_string())).auth(bob());
    for tampering in invalid_frames().into_iter().chain([unexpected_reply()]) {
        assert_connect_error((context.address(), FIRST_REPLY), tampering, builder).await;
    }
}

pub async fn an_invalid_sasl_response_closes_the_connection(context: TestContext) {
    let server = context.server_with(Settings::Sasl);
    let bob = || Arc::new(DigestMd5::new("bob", "secret"));
    let builder = |proxy: SocketAddr| context.builder(&proxy.to_string()).sasl(bob());
    let without_token = (Tampering::Replace(frame(&header(0, 0))), "SetSASLResponse.token");
    for tampering in invalid_frames().into_iter().chain([without_token]) {
        assert_connect_error((server.address(), FIRST_REPLY), tampering, builder).await;
    }
}

/// A reply to a request that was not made, with the error that the client reports.
fn unexpected_reply() -> (Tampering, &'static str) {
    (Tampering::Replace(frame(&header(77_777, 0))), "77777")
}

/// Replaces a frame after the session has begun, and returns why the client disconnects.
async fn disconnect_reason(context: &TestContext, tampering: Tampering) -> DisconnectReason {
    let proxy = TamperingProxy::new(context.address(), AFTER_HANDSHAKE, tampering.clone(), 1);
    let servers = context.below(&proxy.address().to_string());
    let client = in_time(context.builder(&servers).session_timeout(4 * SECOND).connect()).await.unwrap();
    let (session, mut states) = (client.session(), client.states());

    // The request may be lost with its connection, and then the client must say so.
    let outcome = in_time(client.get_data("/")).await;
    assert!(matches!(outcome, Ok(_) | Err(Error::Lost)), "{tampering:?}: {outcome:?}");
    let State::Suspended { cause, .. } = wait_for_state(&mut states, is_suspended).await else { unreachable!() };
    assert!(in_time(client.exists("/")).await.unwrap().is_some(), "{tampering:?}");
    assert_eq!((client.session(), proxy.tampered()), (session, 1), "{tampering:?}");
    cause
}

pub async fn an_invalid_reply_closes_the_connection_and_not_the_session(context: TestContext) {
    for (tampering, expected) in invalid_frames() {
        let cause = disconnect_reason(&context, tampering.clone()).await;
        assert!(
            matches!(cause, DisconnectReason::Violation(_)) && cause.to_string().contains(expected),
            "{tampering:?}: {cause}"
        );
    }
    // Replies in another order than the requests.
    let cause = disconnect_reason(&context, Tampering::Replace(frame(&header(77_777, 0)))).await;
    assert!(matches!(cause, DisconnectReason::Violation(Violation::OutOfOrder { found: 77_777, .. })), "{cause}");
    let twice = Tampering::Insert([frame(&header(77_777, 0)), frame(&header(77_778, 0))].concat());
    let cause = disconnect_reason(&context, twice).await;
    assert!(matches!(cause, DisconnectReason::Violation(_)), "{cause}");
}

pub async fn an_endless_reply_is_given_up(context: TestContext) {
    assert_eq!(disconnect_reason(&context, Tampering::Drip).await, DisconnectReason::Silence);
}

pub async fn an_invalid_event_closes_the_connection_and_not_the_session(context: TestContext) {
    let cut_short = frame(&[header(-1, 0), vec![0, 0, 0, 3, 0, 0]].concat());
    let claims = frame(&[header(-1, 0), vec![0, 0, 0, 3, 0, 0, 0, 3, 0x7F, 0xFF, 0xFF, 0xFF]].concat());
    for tampering in [cut_short, claims] {
        let cause = disconnect_reason(&context, Tampering::Insert(tampering)).await;
        assert!(matches!(cause, DisconnectReason::Violation(Violation::Decode(_))), "{cause}");
    }
}

pub async fn a_flood_of_events_without_watches_changes_nothing(context: TestContext) {
    const EVENTS: usize = 200_000;
    let flood = event("/nobody/watches/this").repeat(EVENTS);
    let proxy = TamperingProxy::new(context.address(), FIRST_REPLY, Tampering::Insert(flood), 1);
    let client = context.connect(&context.below(&proxy.address().to_string())).await;
    let session = client.session();
    client.create("/node", b"true").await.unwrap();
    let (_, _, mut watcher) = client.get_data("/node").watch().await.unwrap();

    client.set_data("/node", b"changed").await.unwrap();

    in_time(watcher.changed()).await.unwrap();
    assert_eq!(in_time(client.get_data("/node")).await.unwrap().0, "changed");
    assert_eq!((client.session(), proxy.tampered()), (session, 1));
}
