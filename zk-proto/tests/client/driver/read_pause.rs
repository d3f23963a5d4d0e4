//! When the driver stops reading for a tick, and what goes on meanwhile.

use std::assert_matches;

use zk_proto::{
    client::{Io, ResponseFuture},
    internal::drive_with_read_pause,
    record::Stat,
};

use super::*;

const TIMER_TICK: Duration = Duration::from_millis(1);
/// The wait after which a pipeline of reads pauses.
const LONG_WAIT: Duration = Duration::from_millis(2);

/// A client with requests in flight, which the server answers only when the test says so.
struct Pipeline {
    driven: DrivenClient,
    calls: Vec<ResponseFuture<Option<Stat>>>,
}

fn builder() -> Builder {
    let mut config = config();
    config.limits.min_in_flight_requests = 1000;
    Builder::from_config(config)
}

fn pausing(builder: Builder) -> DrivenClient {
    let net = one_host();
    let (client, driver) = builder.build([3; 32]);
    let event_loop: Pin<Box<dyn Future<Output = End>>> =
        Box::pin(drive_with_read_pause(net.lend_clock(driver), net.clone(), |_, now| Some(now + TIMER_TICK)));
    DrivenClient { net, client, event_loop: ManualTask::new(event_loop) }
}

impl Pipeline {
    fn new(mut driven: DrivenClient, requests: usize, waited: Duration) -> Self {
        driven.run_until_idle();
        let calls = (0..requests).map(|_| driven.client.exists("/").send()).collect();
        driven.poll();
        driven.net.advance(waited);
        Self { driven, calls }
    }

    /// Returns a pipeline whose second reply is unread.
    fn paused() -> Self {
        let mut pipeline = Self::new(pausing(builder()), 500, LONG_WAIT);
        assert!(pipeline.pauses_after(1));
        pipeline
    }

    fn in_flight(&self) -> usize {
        self.driven.client.metrics().in_flight
    }

    fn answer(&mut self, frames: usize) {
        let socket = self.driven.net.socket(0);
        let mut later = socket.borrow().connection.to_server.clone();
        let all_bytes = later.len();
        for _ in 0..frames {
            zk_proto::wire::split_frame(&mut later, usize::MAX).unwrap().unwrap();
        }
        socket.borrow_mut().connection.to_server.truncate(all_bytes - later.len());
        self.driven.net.serve();
        socket.borrow_mut().connection.to_server = later;
        self.driven.poll();
    }

    /// Returns whether the driver reads these replies, but not the next one.
    fn pauses_after(&mut self, replies: usize) -> bool {
        let before = self.in_flight();
        self.answer(replies);
        let after = self.in_flight();
        assert!(after < before);
        self.answer(1);
        self.in_flight() == after
    }

    fn advance(&mut self, duration: Duration) {
        self.driven.net.advance(duration);
        self.driven.poll();
    }
}

#[test]
fn the_replies_of_one_tick_are_read_together() {
    let mut pipeline = Pipeline::paused();
    let net = pipeline.driven.net.clone();
    let end = net.now() + TIMER_TICK;
    assert!(net.state().deadlines.contains(&end), "a timer ends the pause");
    let reads = net.socket(0).borrow().reads;
    for _ in 0..4 {
        pipeline.answer(1);
    }

    pipeline.advance(TIMER_TICK);

    assert_eq!(pipeline.in_flight(), 494);
    assert_eq!(net.socket(0).borrow().reads, reads + 1);
}

#[test]
fn a_pause_needs_many_requests_a_long_wait_and_a_small_read() {
    let pauses = |requests, waited, replies| Pipeline::new(pausing(builder()), requests, waited).pauses_after(replies);

    assert!(pauses(130, LONG_WAIT, 1));
    assert!(!pauses(129, LONG_WAIT, 1));
    assert!(!pauses(500, LONG_WAIT - Duration::from_nanos(1), 1));
    // A reply has 88 bytes, so 94 of them exceed 8 KiB.
    assert!(pauses(500, LONG_WAIT, 93));
    assert!(!pauses(500, LONG_WAIT, 94));
}

#[test]
fn the_more_writes_are_in_flight_the_later_the_pause_begins() {
    // The counts are those after the first reply.
    let pauses = |reads: usize, writes, waited| {
        let mut pipeline = Pipeline::new(pausing(builder()), 1, Duration::ZERO);
        let client = pipeline.driven.client.clone();
        let _reads = Vec::from_iter((0..reads).map(|_| client.get_data("/").send()));
        let _writes = Vec::from_iter((0..writes).map(|_| client.set_data("/", b"").send()));
        pipeline.driven.poll();
        pipeline.driven.net.advance(waited);
        pipeline.pauses_after(1)
    };

    for (reads, writes, millis) in [(129, 0, 2), (128, 1, 4), (150, 50, 4), (299, 101, 8), (0, 257, 8)] {
        let waited = Duration::from_millis(millis);
        assert!(pauses(reads, writes, waited), "{reads} reads, {writes} writes");
        assert!(!pauses(reads, writes, waited - Duration::from_nanos(1)), "{reads} reads, {writes} writes");
    }
    for (reads, writes) in [(128, 0), (127, 1), (149, 51), (0, 256)] {
        assert!(!pauses(reads, writes, Duration::from_millis(50)), "{reads} reads, {writes} writes");
    }
}

#[test]
fn a_sync_delays_the_pause_like_a_write() {
    let mut pipeline = Pipeline::new(pausing(builder()), 500, Duration::ZERO);
    let _sync = pipeline.driven.client.sync("/").send();
    pipeline.driven.poll();
    pipeline.driven.net.advance(LONG_WAIT);

    assert!(!pipeline.pauses_after(1));
}

#[test]
fn the_round_trip_to_a_distant_server_does_not_count_as_a_wait() {
    let round_trip = Duration::from_millis(50);
    for (waited, expected) in [(Duration::ZERO, false), (LONG_WAIT, true)] {
        let mut driven = pausing(builder());
        while !driven.is_connected() || driven.client.metrics().in_flight > 0 {
            driven.poll();
            driven.net.advance(round_trip);
            driven.net.serve();
            driven.poll();
        }

        assert_eq!(Pipeline::new(driven, 500, round_trip + waited).pauses_after(1), expected);
    }
}

#[test]
fn batched_reads_count_as_one_request() {
    let mut pipeline = Pipeline::new(pausing(builder()), 0, Duration::ZERO);
    let client = pipeline.driven.client.with_small_nodes(64 << 10);
    let read_many = || (0..500).map(|n| client.get_data(&format!("/{n}")).send()).collect::<Vec<_>>();
    // The first batch shows that the server supports batches.
    let _first = read_many();
    pipeline.driven.run_until_idle();
    let _reads = read_many();
    pipeline.driven.poll();
    pipeline.advance(LONG_WAIT);

    assert!(!pipeline.pauses_after(1));
    assert!(pipeline.in_flight() > 256);
}

#[test]
fn the_builder_turns_the_pause_off() {
    assert!(!Pipeline::new(pausing(builder().read_pause(false)), 500, LONG_WAIT).pauses_after(1));
}

#[test]
fn the_loop_of_other_adapters_never_pauses() {
    assert!(!Pipeline::new(DrivenClient::new(one_host(), config()), 500, LONG_WAIT).pauses_after(1));
}

#[test]
fn requests_are_written_during_a_pause() {
    let mut pipeline = Pipeline::paused();
    let socket = pipeline.driven.net.socket(0);
    let writes = socket.borrow().writes;

    let _call = pipeline.driven.client.set_data("/", b"").send();
    pipeline.driven.poll();

    assert_eq!(socket.borrow().writes, writes + 1);
    assert_eq!(pipeline.in_flight(), 500, "the second reply is still unread");
}

#[test]
fn a_reply_that_arrived_during_a_pause_does_not_time_out() {
    let builder = builder().request_timeout(LONG_WAIT + TIMER_TICK / 2);
    let mut pipeline = Pipeline::new(pausing(builder), 500, LONG_WAIT);
    assert!(pipeline.pauses_after(1));

    pipeline.advance(TIMER_TICK / 2);

    assert!(expect_ready(&mut pipeline.calls[1]).is_ok());
    let error = expect_ready(&mut pipeline.calls[2]).unwrap_err();
    assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
}

#[test]
fn a_failed_write_loses_no_reply_that_arrived_during_a_pause() {
    let mut pipeline = Pipeline::paused();
    pipeline.driven.net.socket(0).borrow_mut().fails_writes = true;

    let _call = pipeline.driven.client.exists("/").send();
    pipeline.driven.poll();

    assert!(!pipeline.driven.is_connected());
    assert!(expect_ready(&mut pipeline.calls[1]).is_ok());
}

#[test]
fn a_tick_without_input_starts_no_further_pause() {
    let mut pipeline = Pipeline::new(pausing(builder()), 500, LONG_WAIT);
    pipeline.answer(1);
    pipeline.advance(TIMER_TICK);

    pipeline.answer(1);

    assert_eq!(pipeline.in_flight(), 498);
    pipeline.answer(498);
    pipeline.advance(TIMER_TICK);
    let next_tick = pipeline.driven.net.now() + TIMER_TICK;
    assert_eq!(pipeline.in_flight(), 0);
    assert!(!pipeline.driven.net.state().deadlines.contains(&next_tick));
}
