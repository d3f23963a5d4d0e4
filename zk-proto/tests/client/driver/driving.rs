//! The driver's loop: what it reads and writes, and when it is woken.

use std::time::Duration;

use zk_proto::code::EventType;

use super::{DrivenClient, Listener, one_host};
use crate::support::scripted::{ManualTask, TIMEOUT, config};

fn connected() -> DrivenClient {
    let mut driven = DrivenClient::new(one_host(), config());
    driven.run_until_idle();
    driven
}

/// Neither server replies. But the host of a `Silent` one still acknowledges TCP segments, while an
/// `Unreachable` one drops them. The client sees that in the socket's retransmission count.
#[test]
fn tcp_acks_distinguish_a_silent_server_from_an_unreachable_one() {
    for (listener, expected) in [(Listener::Silent, "server-silent"), (Listener::Unreachable, "server-unreachable")] {
        let mut driven = connected();
        driven.net.set_listener(&["10.0.0.1:1"], listener);

        // Any step that is much shorter than the timeout would do.
        while driven.is_connected() {
            driven.advance(TIMEOUT / 30);
        }

        let report = driven.client.last_loss().unwrap();
        assert_eq!(report.cause.name(), expected, "{report:#}");
        assert!(report.is_certain, "{report:#}");
    }
}

#[test]
fn requests_that_follow_a_batch_of_replies_are_sent_in_one_write() {
    let mut config = config();
    // Allow all 100 reads in flight from the start.
    config.limits.min_in_flight_requests = 100;
    let mut driven = DrivenClient::new(one_host(), config);
    driven.run_until_idle();
    let mut reads: Vec<_> = (0..100).map(|_| ManualTask::pending(driven.client.get_data("/").send())).collect();
    driven.poll();
    driven.net.serve();
    let before = driven.net.socket(0).borrow().writes;

    // The loop reads 100 replies, and yields so that all callers can queue their next request.
    let event_loop = &mut driven.event_loop;
    assert!(event_loop.poll().is_pending() && event_loop.wakes.take_count() > 0, "the loop yields and wakes itself");
    let client = &driven.client;
    let more: Vec<_> = reads.iter_mut().map(|read| read.result().map(|_| client.get_data("/").send())).collect();
    assert!(event_loop.poll().is_pending());
    assert_eq!(event_loop.wakes.take_count(), 0, "no further wake-up is needed");

    assert_eq!(driven.net.socket(0).borrow().writes, before + 1);
    assert!(more.iter().all(Result::is_ok));
}

/// After a read of 1 KiB or more, the loop yields to callers before it writes. It must not yield
/// twice in a row, or a steady stream of input would starve the writes.
#[test]
fn a_server_that_never_stops_sending_still_gets_requests() {
    let mut driven = connected();
    let request = driven.client.get_data("/").send();

    // Each poll finds enough new input to make the loop want to yield.
    for _ in 0..3 {
        // The event matches no watch. Only its size matters.
        let path = format!("/{}", "a".repeat(2000));
        driven.net.socket(0).borrow_mut().connection.send_event(EventType::NodeDataChanged, &path);
        assert!(driven.event_loop.poll().is_pending());
    }

    assert!(!driven.net.socket(0).borrow().connection.to_server.is_empty(), "the request was sent");
    // Kept until here, because dropping the future cancels an unsent request.
    drop(request);
}

#[test]
fn a_large_payload_is_written_at_once_and_its_reply_takes_few_reads() {
    let mut driven = connected();
    drop(driven.client.set_data("/", bytes::Bytes::from(vec![1; 1_000_000])).send());
    driven.poll();
    assert!(driven.net.socket(0).borrow().connection.to_server.len() > 1_000_000);
    driven.run_until_idle();
    let before = driven.net.socket(0).borrow().reads;

    let mut read = ManualTask::pending(driven.client.get_data("/").send());
    driven.run_until_idle();

    assert_eq!(read.result().unwrap().0.len(), 1_000_000);
    let reads = driven.net.socket(0).borrow().reads - before;
    // Once the session knows the frame's length, it reserves room for all of it. The exact bound
    // is not important. For comparison, a fixed buffer of 64 KiB would need 16 reads.
    assert!(reads <= 8, "{reads} reads");
}

/// Each request postpones the next ping, but the driver must not reset its timer each time.
#[test]
fn a_busy_session_does_not_set_its_timer_anew_for_every_request() {
    let mut driven = connected();
    let before = driven.net.state().deadlines.len();

    for _ in 0..100 {
        let mut read = ManualTask::pending(driven.client.get_data("/").send());
        driven.advance(Duration::from_millis(1));
        assert!(read.result().is_ok());
    }

    let timer_resets = driven.net.state().deadlines.len() - before;
    assert!(timer_resets <= 1, "the timer was reset {timer_resets} times");
    // The timer must still fire. The client disconnects after two thirds of the timeout without a
    // reply, so it stays connected only if the timer triggers a ping during the first `advance`
    // below.
    driven.advance(TIMEOUT / 3);
    driven.advance(TIMEOUT / 3);
    assert!(driven.is_connected(), "pings are still sent");
}
