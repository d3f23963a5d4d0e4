//! Tests a session with one random sequence of calls, partial I/O, faults and jumps in time.
//!
//! For example, a run may submit a read, deliver half of the reply, and break the connection. The
//! `Ledger` checks every event that the session reports. At the end, the session runs without
//! faults until it is idle, and must close without leaking anything.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    sync::Arc,
    time::Duration,
};

use zk_proto::{
    AuthInfo, Backoff, Chroot, Config, Instant, LinkId, Machine, Session, Wants,
    request::WhoAmI,
    session::{End, Event, State},
};

use super::{
    ensemble::{Connection, Ensemble, UNREADABLE_NAME},
    ledger::{Ledger, PendingRequest},
    network::Link,
    rng::Rng,
    sasl::{self, Exchange},
};

/// The paths that requests use. The last two are the roots: the real one, and the chroot `/app`.
pub(crate) const PATHS: [&str; 8] = ["/a", "/b", "/a/x", "/a/y", "/a/x/deep", "/b/z", "/", "/app"];
const NON_ROOT_PATH_COUNT: usize = PATHS.len() - 2;
const STEPS: usize = 500;
const MAX_ITERATIONS_UNTIL_IDLE: usize = 2_000;
const MAX_ITERATIONS_UNTIL_CLOSED: usize = 200;

/// How long the session must stay idle before the final checks. This is long enough for a
/// heartbeat, which shows that the link still works. One is due after 2.25 s, a quarter of the
/// session timeout.
const IDLE_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerBehaviour {
    Honest,
    /// The servers' output is corrupted, or mixed with garbage.
    Hostile,
}

/// A call that refers to something outdated. A session must tolerate all of them.
#[derive(Clone, Copy)]
enum StaleCall {
    Timeout,
    Connected,
    Disconnected,
    Transmit,
    Garbage,
    Unwatch,
}

pub(crate) struct RandomRun {
    pub(crate) rng: Rng,
    pub(crate) behaviour: ServerBehaviour,
    /// The session under test. Each request and watch has a `u32` tag, which its events repeat.
    pub(crate) session: Session<u32, u32>,
    pub(crate) ensemble: Ensemble,
    pub(crate) links: BTreeMap<LinkId, Link>,
    pub(crate) ledger: Ledger,
    pub(crate) now: Instant,
    pub(crate) last_tag: u32,
    /// Whether some steps are followed by [`check_wait`](Self::check_wait).
    pub(crate) checks_waits: bool,
    /// Everything that the session has returned. Tests run each seed twice and compare the
    /// transcripts, to check that the session is deterministic. `None` under a fuzzer.
    transcript: Option<String>,
}

impl RandomRun {
    pub(crate) fn new(mut rng: Rng, behaviour: ServerBehaviour) -> Self {
        let config = config(&mut rng);
        let session = Session::new(config, rng.seed());
        // Older servers keep only one watch mode for each path, and their events have no zxid.
        let is_before_3_9 = rng.once_in(2);
        let ensemble = Ensemble::new(is_before_3_9);
        let ledger = Ledger::new(behaviour == ServerBehaviour::Honest);
        // The transcript takes most of a run's time, and a fuzzer does not need it.
        let transcript = (!rng.is_fuzzed).then(String::new);
        Self {
            rng,
            behaviour,
            session,
            ensemble,
            links: BTreeMap::new(),
            ledger,
            now: Instant::ORIGIN,
            last_tag: 0,
            checks_waits: false,
            transcript,
        }
    }

    /// Takes random steps, lets the session become idle, and closes it. Returns the transcript.
    pub(crate) fn run(mut self) -> String {
        for _ in 0..STEPS {
            // Under a fuzzer, `rng` reads the fuzzer's input. Stop when that is used up.
            if self.rng.is_fuzzed && self.rng.left() == 0 {
                break;
            }
            self.step();
            self.check_state();
            if self.checks_waits && self.rng.once_in(8) {
                self.check_wait();
            }
        }
        self.run_until_idle();
        self.close_and_check_for_leaks();
        self.transcript.unwrap_or_default()
    }

    pub(crate) fn add_to_transcript(&mut self, line: fmt::Arguments<'_>) {
        if let Some(transcript) = &mut self.transcript {
            let _ = writeln!(transcript, "{line}");
        }
    }

    /// Takes one random action. The width of each range is its probability in percent.
    fn step(&mut self) {
        match self.rng.below(100) {
            0..18 => self.submit_random(),
            18..21 => self.withdraw_random(),
            21..25 => self.unwatch_random(),
            25..33 => self.poll_some_events(),
            33..40 => self.send_some_output(),
            40..44 => self.serve_some_frames(),
            44..52 => self.receive_some_bytes(),
            52..55 => self.complete_dial(),
            55..80 => self.run_event_loop_once(),
            80..86 => self.advance_randomly(),
            86..94 => self.write_as_other_client(),
            94..95 => self.break_link(),
            95..97 => self.make_stale_call(),
            _ => self.take_rare_step(),
        }
    }

    /// Takes up to one, up to three, or all events, so that the event queue sometimes fills up.
    pub(crate) fn poll_some_events(&mut self) {
        for _ in 0..self.rng.choose(&[1, 3, usize::MAX]) {
            let Some(event) = self.session.poll_event() else {
                // The queue is empty. With honest servers, the ledger now checks that no watch
                // still awaits its resync event.
                self.ledger.on_drained();
                return;
            };
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: Event<u32, u32>) {
        self.add_to_transcript(format_args!("{event:?}"));
        // A SASL step that the session leaves to its caller.
        if let Event::Challenge { link, .. } = event {
            self.session.answer(link, sasl::answer());
        }
        self.ledger.on_event(event);
    }

    fn advance_randomly(&mut self) {
        let wait_ms = match self.rng.below(6) {
            0 => 0,
            1..4 => self.rng.below(100),
            4 => self.rng.below(3_000),
            _ => self.rng.below(20_000),
        };
        self.now = self.now + Duration::from_millis(wait_ms as u64);
        self.run_timers();
    }

    /// Fires the timers, and checks that none is still due, which would make an event loop spin.
    fn run_timers(&mut self) {
        self.session.handle_timeout(self.now);
        let next = self.session.poll_timeout();
        assert!(next.is_none_or(|next| next > self.now), "the timer for {next:?} is still due at {:?}", self.now);
    }

    /// Returns the server-side path of a random node, inside or outside the chroot.
    fn random_non_root_path(&mut self) -> String {
        let root = self.rng.choose(&["", "/app"]);
        format!("{root}{}", self.rng.choose(&PATHS[..NON_ROOT_PATH_COUNT]))
    }

    /// Changes the tree, so that the session's watches fire. It does not matter if the write fails.
    fn write_as_other_client(&mut self) {
        let path = self.random_non_root_path();
        let second_path = self.random_non_root_path();
        // Watch events go to the session's connection, or to a dummy if it has none.
        let mut dummy = Connection::default();
        let link = self.wanted_link();
        let connection =
            link.and_then(|link| self.links.get_mut(&link)).map_or(&mut dummy, |link| &mut link.connection);
        let _ = match self.rng.below(6) {
            0 | 1 => self.ensemble.set_data(connection, &path, b"other"),
            2 => self.ensemble.create(connection, &path, b"other"),
            3 => self.ensemble.delete(connection, &path),
            4 => {
                // Two changes in one transaction.
                let _ = self.ensemble.set_data(connection, &path, b"both");
                self.ensemble.reuse_last_zxid();
                self.ensemble.set_data(connection, &second_path, b"both")
            }
            _ => {
                // Create or delete a child that the session may not read.
                let hidden = format!("{path}/{UNREADABLE_NAME}");
                let changed = self.ensemble.create(connection, &hidden, b"secret");
                let changed = changed.or_else(|_| self.ensemble.delete(connection, &hidden));
                // Let the ledger accept a late event for this change. Before 3.9, a recursive watch
                // replaces a child watch on the same path, but misses unreadable children. The
                // event then comes only once the session has set the child watch again.
                self.ledger.unreadable_children.zxids.insert(self.ensemble.zxid());
                changed
            }
        };
    }

    /// Makes a call with an outdated time, link or watch.
    fn make_stale_call(&mut self) {
        let known: Vec<_> = self.links.keys().copied().collect();
        if known.is_empty() {
            return;
        }
        let id = self.rng.choose(&known);
        let is_old_link = self.wanted_link() != Some(id);
        let past_time = Instant::from_nanos(self.now.as_nanos() / 2);
        // With honest servers, the current link must carry only valid replies.
        let allows_garbage = is_old_link || self.behaviour == ServerBehaviour::Hostile;
        match self.choose_stale_call(is_old_link) {
            StaleCall::Timeout => self.session.handle_timeout(past_time),
            StaleCall::Connected => self.session.handle_connected(id, past_time),
            StaleCall::Disconnected => self.session.handle_disconnected(id, past_time),
            StaleCall::Transmit => {
                assert!(self.session.poll_transmit(id, past_time).is_none(), "the session wrote to an old link");
            }
            StaleCall::Garbage if allows_garbage => self.receive_garbage(id, past_time),
            StaleCall::Garbage => {}
            StaleCall::Unwatch => {
                let ended_watch = self.rng.choose(&self.ledger.ended_watches);
                assert!(self.session.unwatch(ended_watch).is_none(), "removed a watch that had ended");
            }
        }
    }

    /// Draws a call. Falls back to `Garbage` if there is no old link or ended watch to make it on.
    fn choose_stale_call(&mut self, is_old_link: bool) -> StaleCall {
        let (call, is_possible) = match self.rng.below(6) {
            0 => (StaleCall::Timeout, true),
            1 => (StaleCall::Connected, is_old_link),
            2 => (StaleCall::Disconnected, is_old_link),
            3 => (StaleCall::Transmit, is_old_link),
            4 => (StaleCall::Garbage, true),
            _ => (StaleCall::Unwatch, !self.ledger.ended_watches.is_empty()),
        };
        if is_possible { call } else { StaleCall::Garbage }
    }

    fn take_rare_step(&mut self) {
        match self.rng.below(100) {
            0..3 => self.session.close(),
            3..12 => self.session.set_servers(servers(self.rng.choose(&["a", "a,b", "b,c,d", "a,b,c,d,e"]))),
            12..20 => self.add_auth(),
            20..30 => self.ensemble.expire(),
            // `None`: the reply shows no node whose state the ledger could check.
            30..40 => self.submit(&WhoAmI, None),
            40..55 => self.toggle_partition(),
            55..65 => self.take_over_session(),
            _ => self.renew_if_expired(),
        }
    }

    fn add_auth(&mut self) {
        let tag = self.new_tag();
        if self.session.add_auth(AuthInfo::digest("bob", "secret"), tag).is_ok() {
            self.ledger.on_submit(tag, PendingRequest::default());
        }
    }

    /// Disconnects. If the client accepts read-only servers, also starts or ends a partition.
    /// Partitioned servers are read-only, so a client that refuses them could not reconnect.
    fn toggle_partition(&mut self) {
        if self.session.config().read_only {
            self.ensemble.is_partitioned = !self.ensemble.is_partitioned;
        }
        self.break_link();
    }

    fn renew_if_expired(&mut self) {
        if matches!(self.session.wants(), Wants::Nothing(End::Expired)) {
            self.drain_events();
            assert!(self.session.renew(), "an expired session is renewed");
        }
    }

    fn has_ended(&self) -> bool {
        matches!(self.session.wants(), Wants::Nothing(_))
    }

    /// Detaches the session and resumes it, as another process would.
    fn take_over_session(&mut self) {
        let mut config = self.session.config().clone();
        config.credentials = self.session.detach();
        self.drain_events();
        self.session = Session::new(config, self.rng.seed());
        self.ledger.on_takeover();
        // The other process numbers its links from the beginning.
        self.links.clear();
    }

    fn drain_events(&mut self) {
        while let Some(event) = self.session.poll_event() {
            self.on_event(event);
        }
        self.ledger.on_drained();
    }

    /// Records the session's visible state, and checks that it is within bounds.
    fn check_state(&mut self) {
        let in_flight = self.session.in_flight_len();
        let watches = self.session.watch_count();
        if self.transcript.is_some() {
            let numbers = (self.session.backlog_len(), in_flight, watches);
            let wants = self.session.wants();
            let probe = self.session.wants_probe();
            let deadline = self.session.poll_timeout();
            let valid_until = self.session.valid_until();
            self.add_to_transcript(format_args!("{wants:?} {probe:?} {deadline:?} {numbers:?} {valid_until:?}"));
        }
        let limits = &self.session.config().limits;
        // The session's own requests, such as `setWatches`, may exceed the limit. The allowance for
        // them is generous, not exact.
        let internal_request_allowance = 100;
        assert!(in_flight <= limits.in_flight_requests + internal_request_allowance, "{in_flight} in flight");
        assert!(watches <= limits.watches);
    }

    /// Runs one iteration of a correct event loop, without faults.
    fn run_event_loop_once(&mut self) {
        self.open_link();
        self.send_some_output();
        self.serve_and_receive_all();
        // A session on a read-only server probes for a writable one. This may end the partition.
        self.answer_probe();
        self.now = self.now + Duration::from_millis(20);
        self.run_timers();
    }

    /// Runs without faults until the session has been idle on one link for `IDLE_TIME`.
    ///
    /// Gives up silently after `MAX_ITERATIONS_UNTIL_IDLE`. If that leaves a request to an honest
    /// server unanswered, `close_and_check_for_leaks` reports it.
    fn run_until_idle(&mut self) {
        if self.behaviour == ServerBehaviour::Hostile {
            // No more bytes are corrupted from here on. Reconnect to discard any corrupted bytes
            // that are still buffered on the current link.
            self.break_link();
        }
        let mut last_idle_link = None;
        let mut idle_since = self.now;
        for _ in 0..MAX_ITERATIONS_UNTIL_IDLE {
            self.drain_events();
            if self.has_ended() {
                return;
            }
            let idle_link = if self.is_idle() { self.wanted_link() } else { None };
            // Restart the wait whenever the session becomes idle, becomes busy or changes its link.
            if idle_link != last_idle_link {
                last_idle_link = idle_link;
                idle_since = self.now;
            }
            if idle_link.is_some() {
                if self.now.saturating_since(idle_since) >= IDLE_TIME {
                    return;
                }
                // An idle session does nothing until its next deadline, so skip ahead.
                if let Some(deadline) = self.session.poll_timeout() {
                    self.now = deadline;
                    self.run_timers();
                }
            }
            self.run_event_loop_once();
        }
    }

    /// Returns whether a writable server serves the session, and no request is pending.
    fn is_idle(&self) -> bool {
        matches!(self.session.state(), State::Connected { read_only: false, .. })
            && self.ledger.pending.is_empty()
            && self.session.backlog_len() + self.session.in_flight_len() == 0
            && !self.session.has_output()
    }

    /// Closes the session, and checks that no request, watch or timer remains.
    fn close_and_check_for_leaks(&mut self) {
        if !self.has_ended() {
            if self.behaviour == ServerBehaviour::Honest {
                assert!(self.ledger.pending.is_empty(), "unanswered: {:?}", self.ledger.pending);
                self.compare_watches();
            }
            self.session.close();
            for _ in 0..MAX_ITERATIONS_UNTIL_CLOSED {
                self.run_event_loop_once();
                self.drain_events();
                if self.has_ended() {
                    break;
                }
            }
        }
        self.drain_events();
        assert!(self.ledger.ended && self.ledger.pending.is_empty(), "pending after close: {:?}", self.ledger.pending);
        assert_eq!(self.session.watch_count(), 0);
        assert_eq!(self.session.poll_timeout(), None);
    }

    /// Checks that the server has every watch that the session needs, and no other.
    fn compare_watches(&self) {
        let link = self.wanted_link().expect("an idle session has a link");
        let connection = &self.links[&link].connection;
        assert_eq!(self.ledger.watched(), connection.watched(), "watched paths differ");
        for watch in self.ledger.watches.values() {
            assert!(connection.has_watch(&watch.path, watch.kind), "the server has forgotten {watch:?}");
        }
        assert_eq!(self.session.watch_count(), self.ledger.watches.len());
        // The event for an unreadable child may follow a reply that shows the change. By now, it
        // must have arrived.
        assert!(
            self.ledger.unreadable_children.overdue_watches.is_empty(),
            "watches got no event for an unreadable child: {:?}",
            self.ledger.unreadable_children.overdue_watches
        );
    }
}

/// Returns a configuration with limits that are usually low enough to be reached.
fn config(rng: &mut Rng) -> Config {
    let mut config = Config::new(servers(rng.choose(&["a", "a,b,c"])));
    config.session_timeout = Duration::from_secs(9);
    config.backoff = Backoff { initial: Duration::from_millis(10), max: Duration::from_secs(1) };
    if rng.once_in(3) {
        config.root = Chroot::new("/app").expect("a path");
    }
    config.read_only = rng.once_in(3);
    if rng.once_in(4) {
        let exchange = rng.choose(&[Exchange::Tokens(0), Exchange::Tokens(1), Exchange::Tokens(3), Exchange::Deferred]);
        config.sasl = Some(Arc::new(exchange));
    }
    if rng.once_in(4) {
        config.auth.push(AuthInfo::digest("bob", "secret"));
    }
    let limits = &mut config.limits;
    limits.events = rng.choose(&[1, 3, 4096]);
    limits.bundled_reads = rng.choose(&[1, 3, 128]);
    // The size of a write batch.
    limits.helping_bytes = rng.choose(&[1, 100, 100_000]);
    limits.in_flight_requests = rng.choose(&[1, 5, 1000]);
    limits.backlog_requests = rng.choose(&[5, 1000]);
    limits.backlog_bytes = rng.choose(&[500, 1_000_000]);
    limits.watch_chunk_bytes = rng.choose(&[1, 60, 100_000]);
    limits.watches = rng.choose(&[5, 1000]);
    config
}

fn servers(list: &str) -> zk_proto::Servers {
    list.parse().expect("a list of servers")
}
