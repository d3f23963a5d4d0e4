//! Checks that a session test catches an injected bug (`--cfg zk_broken`).
//!
//! The bug delivers a reply before an earlier watch event. The simulator rarely catches it, because
//! a client dispatches everything from one socket read together. By the time a caller sees the
//! reply, the event has usually arrived too.

use std::panic::catch_unwind;

use zk_proto::injected_bugs::{set, was_reached};

#[test]
fn the_tests_notice_a_reply_that_overtakes_its_event() {
    set(Some("delivers a reply before an earlier watch event"));
    let test_failed =
        catch_unwind(crate::session::watches::events::an_event_comes_before_the_reply_that_shows_the_change).is_err();
    let bug_was_reached = was_reached();
    set(None);

    assert!(bug_was_reached && test_failed, "bug_was_reached: {bug_was_reached}, test_failed: {test_failed}");
}
