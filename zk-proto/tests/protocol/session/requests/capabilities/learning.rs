//! How the session learns what a server supports, and what it remembers.
//!
//! An *old* server is one that lacks an operation: for example, `create2` needs ZooKeeper 3.5, and
//! `whoAmI` needs 3.7. It refuses the operation and closes the connection. Any other write in
//! flight would then lose its reply, and fail with an unknown outcome.
//!
//! So during the *first use* of such an operation on a server, the session keeps other writes out
//! of flight. Two kinds of requests need not wait:
//!
//! * Resendable reads, because the session can send them again.
//! * Further uses of the same operation, because an old server applies none of them.

use super::{create_reply, create2_reply, on_server_before_3_5, set_data};
use crate::session::support::*;

/// Had the `setData` been in flight at the disconnect, it would have failed.
#[test]
fn no_request_is_lost_when_an_old_server_refuses_create2() {
    let mut pair = Pair::connected();
    pair.submit_resendable_read("/before", 'b');
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.submit_resendable_read("/a", 'r');
    pair.submit(&Create2::new("/c", b""), 'c');
    pair.submit(&set_data("/a"), 's');
    pair.submit_resendable_read("/a", 'l');
    // The `setData` waits for the first use of `create2`. The last read may not overtake it.
    let sent = pair.take_requests();
    let ops: Vec<_> = sent.iter().map(|request| request.op).collect();
    assert_eq!(ops, [OpCode::GetData, OpCode::Create2, OpCode::GetData, OpCode::Create2], "the write waits");

    // A server refuses immediately, even ahead of earlier replies. So `/before` is unanswered too.
    pair.refuse_as_unimplemented(&sent[1]);
    assert_eq!(pair.take_events(), ["Suspended(Left)"]);
    pair.connect(&Handshake::default());

    let again = pair.take_requests();
    let seen: Vec<_> = again.iter().map(|request| (request.op, request.path())).collect();
    let expected = [
        (OpCode::GetData, "/before"),
        (OpCode::Create, "/a"),
        (OpCode::GetData, "/a"),
        (OpCode::Create, "/c"),
        (OpCode::SetData, "/a"),
        (OpCode::GetData, "/a"),
    ];
    assert_eq!(seen, expected.map(|(op, path)| (op, path.to_owned())));
}

#[test]
fn the_first_create2_is_never_in_flight_with_another_write() {
    let mut pair = Pair::connected();
    pair.submit(&set_data("/1"), '1');
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.submit(&set_data("/2"), '2');
    pair.submit_resendable_read("/3", '3');

    pair.answer_next(&record(&Stat::default()));
    let sent = pair.expect_request(OpCode::Create2);
    pair.answer(&sent, &create2_reply("/a"));
    assert_eq!(pair.take_ops(), [OpCode::SetData, OpCode::GetData]);

    // Now `create2` is known to work, so all three writes are sent at once, even after a reconnect.
    for _ in 0..2 {
        pair.submit(&set_data("/1"), 'x');
        pair.submit(&Create2::new("/b", b""), 'x');
        pair.submit(&set_data("/2"), 'x');
        // Count only writes: the unanswered read of `/3` is resent after the reconnect.
        assert_eq!(pair.take_ops().iter().filter(|op| **op != OpCode::GetData).count(), 3);
        pair.reconnect();
    }
}

/// A server of 3.5 or 3.6 accepts `create2` and refuses `whoAmI`. Neither reply may change what the
/// session assumes about the other operation.
#[test]
fn support_for_one_operation_does_not_imply_newer_ones() {
    let mut pair = Pair::connected();
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.answer_next(&create2_reply("/a"));
    pair.take_events();

    pair.submit(&set_data("/a"), 's');
    pair.submit(&WhoAmI, 'w');
    // Only the write was sent: `whoAmI` is still a first use, and waits for this reply.
    pair.answer_next(&record(&Stat::default()));
    pair.submit_resendable_read("/a", 'r');
    let sent = pair.take_requests();
    assert_eq!(sent[0].op, OpCode::WhoAmI);
    pair.refuse_as_unimplemented(&sent[0]);

    assert_eq!(pair.take_events(), ["s: Ok", "w: Server(Unimplemented)", "Suspended(Left)"]);
    pair.connect(&Handshake::default());
    pair.submit(&Create2::new("/b", b""), 'b');
    pair.submit(&set_data("/b"), 's');
    // The read is resent. `create2` is still known to work, so the write after it does not wait.
    assert_eq!(pair.take_ops(), [OpCode::GetData, OpCode::Create2, OpCode::SetData]);
}

/// A 3.5 server would refuse `whoAmI`, but could apply a `create2` whose reply is then lost. So
/// whichever of the two operations is submitted second must wait.
#[test]
fn first_uses_of_operations_from_different_releases_do_not_overlap() {
    let create = Create2::new("/b", b"");
    let mut pair = Pair::connected();
    pair.submit(&WhoAmI, 'w');
    pair.submit(&create, 'b');
    let sent = pair.take_request();
    assert_eq!(pair.take_ops(), [], "a refused whoAmI would lose the create's reply");
    pair.refuse_as_unimplemented(&sent);
    assert_eq!(pair.take_events(), ["w: Server(Unimplemented)", "Suspended(Left)"]);
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_ops(), [OpCode::Create2]);

    // The opposite order, in a new session: both creates are sent, and `whoAmI` waits.
    let mut pair = Pair::connected();
    pair.submit(&create, '1');
    pair.submit(&create, '2');
    pair.submit(&WhoAmI, 'w');
    assert_eq!(pair.take_ops(), [OpCode::Create2, OpCode::Create2], "only whoAmI should wait");
}

#[test]
fn no_request_is_lost_when_an_old_server_refuses_to_remove_a_watch() {
    let mut pair = Pair::connected();
    let watch = pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data_body(b""));
    pair.take_events();

    // `unwatch` queues a `removeWatches`, which needs 3.5. The write must wait for this first use.
    pair.with_session(|session| session.unwatch(watch));
    pair.submit(&set_data("/a"), 's');
    let sent = pair.expect_request(OpCode::RemoveWatches);
    pair.refuse_as_unimplemented(&sent);
    pair.connect(&Handshake::default());

    assert_eq!(pair.take_ops(), [OpCode::SetData]);
    assert_eq!(pair.take_events(), ["Suspended(Left)", "Connected resumed"]);
}

/// The session restores persistent watches with `setWatches2`, which needs 3.6. That request can be
/// a first use too, so a write must wait for its reply.
#[test]
fn no_write_is_lost_when_an_old_server_refuses_to_restore_a_persistent_watch() {
    let mut pair = Pair::connected();
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "w");
    pair.answer_next(&record(&ErrorCode::Ok));
    pair.disconnect();
    // After a failed dial, the session assumes that the server may come back with another
    // release.
    pair.connect_after_failed_dial();
    pair.take_events();

    pair.submit(&set_data("/a"), 's');
    let sent = pair.expect_request(OpCode::SetWatches2);
    pair.refuse_as_unimplemented(&sent);
    assert_eq!(pair.take_events(), ["w: Unsupported", "Suspended(Left)"]);

    // The refusal has ended the watch, so there is nothing to restore before the write.
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_ops(), [OpCode::SetData]);
}

#[test]
fn a_write_also_waits_for_a_first_use_that_is_sent_again() {
    let mut pair = Pair::connected();
    pair.submit_with(&WhoAmI, 'w', with_resend()).unwrap();
    assert_eq!(pair.take_ops(), [OpCode::WhoAmI]);

    // `whoAmI` gets no reply, so it is still a first use when the session resends it.
    pair.reconnect();
    pair.submit(&set_data("/a"), 's');

    assert_eq!(pair.take_ops(), [OpCode::WhoAmI]);
}

#[test]
fn an_operation_that_the_server_lacks_is_refused_without_sending_it() {
    let mut pair = on_server_before_3_5();

    pair.submit(&GetData::new("/a"), 'a');
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "w");
    pair.submit(&WhoAmI, 'w');
    pair.submit(&Create2::new("/c", b"").mode(CreateMode::Container), 'c');
    pair.submit(&GetData::new("/b"), 'b');

    // Persistent watches (3.6), `whoAmI` (3.7) and containers (3.5) are all too new for the server.
    assert_eq!(pair.take_ops(), [OpCode::GetData, OpCode::GetData]);
    // These are the tags of the three requests. `w` is `whoAmI`, not the watch.
    let refused = ["p", "w", "c"].map(|tag| format!("{tag}: Server(Unimplemented)"));
    assert_eq!(pair.take_events(), refused);
    assert_eq!(pair.session().watch_count(), 0);
    assert_eq!(pair.session().backlog_len(), 0);
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}

/// Releases may differ within an ensemble.
#[test]
fn capabilities_are_tracked_per_server() {
    let mut pair = Pair::connected_with(config_with(|config| config.servers = servers("a,b")));
    let old = pair.session().server().cloned().unwrap();
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.refuse_next_as_unimplemented();

    // A server that refuses an operation is healthy, so the session dials it again.
    assert_eq!(pair.wait_for_dial().host, old.host, "the same server gets a plain create");
    pair.connect(&Handshake::default());
    pair.answer_next(&create_reply("/a"));

    // After an ordinary disconnect, the session moves to the other server.
    pair.disconnect();
    assert_ne!(pair.wait_for_dial().host, old.host);
    pair.connect(&Handshake::default());
    pair.submit(&Create2::new("/b", b""), 'b');
    assert_eq!(pair.take_ops(), [OpCode::Create2]);

    pair.disconnect();
    assert_eq!(pair.wait_for_dial().host, old.host);
    pair.connect(&Handshake::default());
    pair.submit(&Create2::new("/c", b""), 'c');
    assert_eq!(pair.take_ops(), [OpCode::Create], "the first server's refusal must be remembered");
}

/// Otherwise the session would keep sending `create` after an upgrade.
#[test]
fn create2_is_tried_again_after_the_server_was_down() {
    let mut pair = on_server_before_3_5();
    pair.disconnect();
    pair.connect_after_failed_dial();

    pair.submit(&Create2::new("/a", b""), 'a');
    assert_eq!(pair.take_ops(), [OpCode::Create2]);
}
