//! One randomized run: a session, a model ensemble, unreliable connections, and random calls.
//!
//! `run` takes random steps: calls of the application (see `caller.rs`), partial I/O, faults, and
//! jumps in time. The `Ledger` checks every event. Then `settle` runs without faults, and `finish`
//! checks that nothing has leaked. A *link* is one connection.

use std::{
    collections::BTreeMap,
    fmt::{self, Write},
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, BytesMut};
use zk_proto::{
    AuthInfo, Backoff, Chroot, Config, Instant, LinkId, Machine, Session, Wants,
    request::WhoAmI,
    session::{End, Event, State},
    wire::split_frame,
};

use super::{
    ensemble::{Connection, Ensemble, HIDDEN},
    ledger::{Ledger, PendingRequest},
    rng::Rng,
    sasl::{self, Exchange},
};

pub(crate) const PATHS: [&str; 8] = ["/a", "/b", "/a/x", "/a/y", "/a/x/deep", "/b/z", "/", "/app"];
const STEPS: usize = 500;

/// A run has settled when the session has only sent pings for this long.
const SETTLE_TIME: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerBehaviour {
    Honest,
    /// The servers' output is corrupted, or mixed with garbage.
    Hostile,
}

pub(crate) struct RandomRun {
    pub(crate) rng: Rng,
    behaviour: ServerBehaviour,
    /// The session under test. Each request and watch has a `u32` tag, which its events repeat.
    pub(crate) session: Session<u32, u32>,
    ensemble: Ensemble,
    links: BTreeMap<LinkId, Link>,
    pub(crate) ledger: Ledger,
    now: Instant,
    pub(crate) next_tag: u32,
    /// Everything that the session has returned. `None` if no test compares it.
    transcript: Option<String>,
}

#[derive(Default)]
struct Link {
    is_open: bool,
    connection: Connection,
    /// Sent, and not yet at the server.
    sent: BytesMut,
    /// Arrived at the client.
    input: BytesMut,
}

impl RandomRun {
    pub(crate) fn new(mut rng: Rng, behaviour: ServerBehaviour) -> Self {
        let config = config(&mut rng);
        let session = Session::new(config, rng.seed());
        let ensemble = Ensemble::new(rng.once_in(2));
        let ledger = Ledger::new(behaviour == ServerBehaviour::Honest);
        // The transcript takes most of a run's time, and a fuzzer does not need it.
        let transcript = (!rng.is_fuzzed).then(String::new);
        let links = BTreeMap::new();
        let now = Instant::ORIGIN;
        let next_tag = 0;
        Self { rng, behaviour, session, ensemble, links, ledger, now, next_tag, transcript }
    }

    /// Takes random steps, lets the session settle, and closes it. Returns the transcript.
    pub(crate) fn run(mut self) -> String {
        for _ in 0..STEPS {
            // Under a fuzzer, `rng` reads the fuzzer's input. Stop when that is used up.
            if self.rng.is_fuzzed && self.rng.left() == 0 {
                break;
            }
            self.step();
            self.check_state();
        }
        self.settle();
        self.finish();
        self.transcript.unwrap_or_default()
    }

    fn note(&mut self, line: fmt::Arguments<'_>) {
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
            33..40 => self.write(),
            40..44 => self.serve(),
            44..52 => self.read(),
            52..55 => self.connect(),
            55..80 => self.run_once(),
            80..86 => self.advance_randomly(),
            86..94 => self.write_as_other_client(),
            94..95 => self.break_link(),
            95..97 => self.make_stale_call(),
            _ => self.take_rare_step(),
        }
    }

    /// Fetches some events, or all.
    fn poll_some_events(&mut self) {
        for _ in 0..self.rng.choose(&[1, 3, usize::MAX]) {
            let Some(event) = self.session.poll_event() else { return self.ledger.on_drained() };
            self.on_event(event);
        }
    }

    fn on_event(&mut self, event: Event<u32, u32>) {
        self.note(format_args!("{event:?}"));
        // A SASL step that the session leaves to its caller.
        if let Event::Challenge { link, .. } = event {
            self.session.answer(link, sasl::answer());
        }
        self.ledger.on_event(event);
    }

    /// Writes some of the session's output.
    fn write(&mut self) {
        let Some(link) = self.wanted_link() else { return };
        for _ in 0..self.rng.choose(&[1, 10]) {
            let Some(mut written) = self.session.poll_transmit(link, self.now) else { break };
            let bytes = written.copy_to_bytes(written.remaining());
            self.note(format_args!("{link:?} {bytes:?}"));
            self.links.entry(link).or_default().sent.extend_from_slice(&bytes);
        }
    }

    /// Lets the server handle some frames.
    fn serve(&mut self) {
        let Some(link) = self.wanted_link() else { return };
        let link = self.links.entry(link).or_default();
        for _ in 0..self.rng.choose(&[1, 3, 100]) {
            let Some(frame) = split_frame(&mut link.sent, usize::MAX).expect("good lengths") else { break };
            self.ensemble.handle_frame(&mut link.connection, frame);
        }
    }

    /// Lets some bytes arrive.
    fn read(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        let max_bytes = self.rng.choose(&[1, 20, 100, 10_000]).min(link.connection.outgoing.len());
        let mut piece = link.connection.outgoing.split_to(max_bytes);
        if self.behaviour == ServerBehaviour::Hostile && !piece.is_empty() && self.rng.once_in(8) {
            let at = self.rng.below(piece.len());
            piece[at] ^= 1 << self.rng.below(8);
        }
        link.input.extend_from_slice(&piece);
        self.ledger.on_input(&link.input);
        if link.is_open && (self.session.wants_input() || self.rng.once_in(4)) {
            self.session.handle_input(id, &mut link.input, self.now);
        }
        if link.connection.is_closed() && link.connection.outgoing.is_empty() && self.rng.once_in(3) {
            self.session.handle_disconnected(id, self.now);
        }
    }

    /// Completes a pending dial, which fails one time in five.
    fn connect(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        if !link.is_open {
            link.is_open = !self.rng.once_in(5);
            if link.is_open {
                self.session.handle_connected(id, self.now);
            } else {
                self.session.handle_disconnected(id, self.now);
            }
        }
    }

    fn advance_randomly(&mut self) {
        let wait = match self.rng.below(6) {
            0 => 0,
            1..4 => self.rng.below(100),
            4 => self.rng.below(3_000),
            _ => self.rng.below(20_000),
        };
        self.now = self.now + Duration::from_millis(wait as u64);
        self.tick();
    }

    fn tick(&mut self) {
        self.session.handle_timeout(self.now);
        let next = self.session.poll_timeout();
        assert!(next.is_none_or(|next| next > self.now), "due at {next:?} although it is {:?}", self.now);
    }

    /// Lets another client change something.
    fn write_as_other_client(&mut self) {
        // The last two of `PATHS` are the roots, which this client leaves alone.
        let [path, other] = [(); 2].map(|()| {
            let root = self.rng.choose(&["", "/app"]);
            format!("{root}{}", self.rng.choose(&PATHS[..6]))
        });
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
                let _ = self.ensemble.set_data(connection, &path, b"both");
                self.ensemble.same_transaction();
                self.ensemble.set_data(connection, &other, b"both")
            }
            _ => {
                // Create or delete a child that the session may not read.
                let hidden = format!("{path}/{HIDDEN}");
                let changed = self.ensemble.create(connection, &hidden, b"secret");
                let changed = changed.or_else(|_| self.ensemble.delete(connection, &hidden));
                self.ledger.hidden_zxids.insert(self.ensemble.zxid());
                changed
            }
        };
    }

    fn break_link(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        self.session.handle_disconnected(id, self.now);
    }

    /// Makes calls at the wrong time, or for the wrong link.
    fn make_stale_call(&mut self) {
        let known: Vec<_> = self.links.keys().copied().collect();
        if known.is_empty() {
            return;
        }
        let id = self.rng.choose(&known);
        let is_old = self.wanted_link() != Some(id);
        let earlier = Instant::from_nanos(self.now.as_nanos() / 2);
        let ended_watches = self.ledger.ended_watches.clone();
        match self.rng.below(6) {
            0 => self.session.handle_timeout(earlier),
            1 if is_old => self.session.handle_connected(id, earlier),
            2 if is_old => self.session.handle_disconnected(id, earlier),
            3 if is_old => assert!(self.session.poll_transmit(id, earlier).is_none(), "bytes for an old link"),
            5 if !ended_watches.is_empty() => assert!(
                self.session.unwatch(self.rng.choose(&ended_watches)).is_none(),
                "removed a watch that had ended"
            ),
            _ if is_old || self.behaviour == ServerBehaviour::Hostile => {
                let garbage: Vec<u8> = (0..self.rng.below(40)).map(|_| self.rng.below(256) as u8).collect();
                // A plausible length field, which the garbage may fall short of or exceed.
                let mut input = BytesMut::from(&[&[0, 0, 0, 30][..], &garbage].concat()[..]);
                self.ledger.on_input(&input);
                self.session.handle_input(id, &mut input, earlier);
            }
            _ => {}
        }
    }

    fn take_rare_step(&mut self) {
        match self.rng.below(100) {
            0..3 => self.session.close(),
            3..12 => self.session.set_servers(servers(self.rng.choose(&["a", "a,b", "b,c,d", "a,b,c,d,e"]))),
            12..20 => {
                let tag = self.new_tag();
                if self.session.add_auth(AuthInfo::digest("bob", "secret"), tag).is_ok() {
                    self.ledger.on_submit(tag, PendingRequest::default());
                }
            }
            20..30 => self.ensemble.expire(),
            30..40 => self.submit(&WhoAmI, None),
            40..55 => {
                // Start or end a partition, but only if the client accepts read-only servers.
                if self.session.config().read_only {
                    self.ensemble.is_partitioned = !self.ensemble.is_partitioned;
                }
                self.break_link();
            }
            55..65 => self.move_session(),
            _ if matches!(self.session.wants(), Wants::Nothing(End::Expired)) => {
                self.drain_events();
                assert!(self.session.renew(), "an expired session is renewed");
            }
            _ => {}
        }
    }

    /// Detaches the session and resumes it, as another process would.
    fn move_session(&mut self) {
        let mut config = self.session.config().clone();
        config.credentials = self.session.detach();
        self.drain_events();
        self.session = Session::new(config, self.rng.seed());
        self.ledger.on_session_moved();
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
            self.note(format_args!("{wants:?} {probe:?} {deadline:?} {numbers:?} {valid_until:?}"));
        }
        let limits = &self.session.config().limits;
        // The slack allows for the session's own requests, such as setWatches.
        assert!(in_flight <= limits.in_flight_requests + 100, "{in_flight} in flight");
        assert!(watches <= limits.watches);
    }

    /// Runs one iteration of a correct event loop, without faults.
    fn run_once(&mut self) {
        if let Some(id) = self.wanted_link() {
            let link = self.links.entry(id).or_default();
            if !link.is_open {
                link.is_open = true;
                self.session.handle_connected(id, self.now);
            }
        }
        self.write();
        if let Some(id) = self.wanted_link() {
            let link = self.links.entry(id).or_default();
            while let Some(frame) = split_frame(&mut link.sent, usize::MAX).expect("good lengths") {
                self.ensemble.handle_frame(&mut link.connection, frame);
            }
            let outgoing = link.connection.outgoing.split();
            link.input.extend_from_slice(&outgoing);
            self.ledger.on_input(&link.input);
            self.session.handle_input(id, &mut link.input, self.now);
            if link.connection.is_closed() && link.input.is_empty() {
                self.session.handle_disconnected(id, self.now);
            }
        }
        self.probe();
        self.now = self.now + Duration::from_millis(20);
        self.tick();
    }

    /// Answers the session's `isro` probe for a writable server.
    fn probe(&mut self) {
        let Some((probe, _)) = self.session.wants_probe() else { return };
        self.session.handle_connected(probe, self.now);
        if self.session.poll_transmit(probe, self.now).is_some() {
            let partition_heals = !self.rng.once_in(2);
            if partition_heals {
                self.ensemble.is_partitioned = false;
            }
            let answer = if self.ensemble.is_partitioned { "ro" } else { "rw" };
            self.session.handle_input(probe, &mut BytesMut::from(answer), self.now);
        }
    }

    /// Runs without faults until the session is idle, up to a limit.
    fn settle(&mut self) {
        if self.behaviour == ServerBehaviour::Hostile {
            self.break_link();
        }
        let mut last_idle_link = None;
        let mut idle_since = self.now;
        for _ in 0..2_000 {
            self.drain_events();
            if let Wants::Nothing(_) = self.session.wants() {
                return;
            }
            let idle_link = if self.is_idle() { self.wanted_link() } else { None };
            // Any activity or reconnect restarts the idle time.
            if idle_link != last_idle_link {
                last_idle_link = idle_link;
                idle_since = self.now;
            }
            if idle_link.is_some() {
                if self.now.saturating_since(idle_since) >= SETTLE_TIME {
                    return;
                }
                // An idle session does nothing until its next deadline, so skip ahead.
                if let Some(deadline) = self.session.poll_timeout() {
                    self.now = deadline;
                    self.tick();
                }
            }
            self.run_once();
        }
    }

    /// Returns whether a writable server serves the session, and no request is open.
    fn is_idle(&self) -> bool {
        matches!(self.session.state(), State::Connected { read_only: false, .. })
            && self.ledger.pending.is_empty()
            && self.session.backlog_len() + self.session.in_flight_len() == 0
            && !self.session.has_output()
    }

    /// Closes the session, and checks that no request, watch or timer remains.
    fn finish(&mut self) {
        if !matches!(self.session.wants(), Wants::Nothing(_)) {
            if self.behaviour == ServerBehaviour::Honest {
                assert!(self.ledger.pending.is_empty(), "unanswered: {:?}", self.ledger.pending);
                self.compare_watches();
            }
            self.session.close();
            for _ in 0..200 {
                self.run_once();
                self.drain_events();
                if let Wants::Nothing(_) = self.session.wants() {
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
        let link = self.wanted_link().expect("a settled session has a link");
        let connection = &self.links[&link].connection;
        assert_eq!(self.ledger.watched(), connection.watched(), "watched paths differ");
        for watch in self.ledger.watches.values() {
            assert!(connection.has_watch(&watch.path, watch.kind), "the server has forgotten {watch:?}");
        }
        assert_eq!(self.session.watch_count(), self.ledger.watches.len());
        assert!(
            self.ledger.overdue_watches.is_empty(),
            "no event for hidden children: {:?}",
            self.ledger.overdue_watches
        );
    }

    /// Returns the link that the session wants open.
    fn wanted_link(&self) -> Option<LinkId> {
        match self.session.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        }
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
