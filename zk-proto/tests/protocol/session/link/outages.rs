//! How soon and how often clients redial after a disconnect. Every client must reconnect before its
//! session expires, but not all at the same moment.
//!
//! By default, the back-off after each round doubles from 100 ms to 2 s. Jitter shortens it by up
//! to half.
//!
//! As expiry nears, the client shortens its back-offs and dial timeouts, so that two more rounds
//! fit into the time left. Rounds then start at most `(time left - reserve) / 2` apart:
//!
//! * The reserve allows for clock differences and delays. It is 1/16 of the session timeout.
//! * The interval stops shrinking at 1/20 of the session timeout.
//!
//! For example, with 6 s left of a 10 s timeout, the interval is (6 s - 625 ms) / 2 = 2.7 s. It
//! later shrinks to 500 ms.

use std::collections::BTreeMap;

use bytes::BytesMut;
use zk_testing::size::sized;

use crate::session::support::*;

/// How a server behaves when it is dialled. Only the first kind recovers when the outage ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Behavior {
    RefusesDuringOutage,
    /// Accepts connections and never sends anything.
    Silent,
    /// Drops all packets, so the TCP connection never opens.
    Unreachable,
}

#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Outage,
    Recovered,
}

/// An outage of all servers that could serve the session.
struct Outage {
    /// The server names, separated by commas.
    list: &'static str,
    /// The behaviour by the server's name. The default is `RefusesDuringOutage`.
    behaviors: BTreeMap<&'static str, Behavior>,
    /// The session timeout.
    timeout: Duration,
    configure: fn(&mut Config),
}

impl Outage {
    fn new(list: &'static str, timeout_ms: u64) -> Self {
        Self { list, behaviors: BTreeMap::new(), timeout: Duration::from_millis(timeout_ms), configure: |_| {} }
    }

    fn with(mut self, name: &'static str, behavior: Behavior) -> Self {
        self.behaviors.insert(name, behavior);
        self
    }

    fn behavior(&self, server: &Server) -> Behavior {
        self.behaviors.get(&*server.host).copied().unwrap_or(Behavior::RefusesDuringOutage)
    }

    /// Returns a client that has just connected, before the outage. Its handshake counts as its
    /// last heartbeat.
    fn connected(&self, seed: u32) -> Client<'_> {
        let mut config = Config::new(servers(self.list));
        config.session_timeout = self.timeout;
        (self.configure)(&mut config);
        let mut seed_bytes = [0; 32];
        seed_bytes[..4].copy_from_slice(&seed.to_le_bytes());
        let mut client =
            Client { outage: self, session: Session::new(config, seed_bytes), now: Instant::ORIGIN, link: None };
        client.run_until_connected(Instant::ORIGIN);
        client
    }

    /// Simulates the outage for one client, and returns the time of its reconnect. The result,
    /// `disconnected_at` and `outage_end` are all measured from the client's last heartbeat.
    fn reconnect_time(&self, seed: u32, disconnected_at: Duration, outage_end: Duration) -> Duration {
        let mut client = self.connected(seed);
        let last_heartbeat = client.now;
        client.now = last_heartbeat + disconnected_at;
        client.disconnect();
        client.run_until_connected(last_heartbeat + outage_end);
        client.now.saturating_since(last_heartbeat)
    }
}

struct Client<'a> {
    outage: &'a Outage,
    session: Session<(), ()>,
    now: Instant,
    /// The connection that was dialled last.
    link: Option<LinkId>,
}

impl Client<'_> {
    fn disconnect(&mut self) {
        self.session.handle_disconnected(self.link.expect("it is connected"), self.now);
    }

    fn run_until_connected(&mut self, outage_end: Instant) {
        while !matches!(self.session.state(), State::Connected { .. }) {
            self.step(if self.now < outage_end { Phase::Outage } else { Phase::Recovered });
        }
    }

    /// Dials if the session wants a new connection, and otherwise advances to its next deadline.
    fn step(&mut self, phase: Phase) {
        while self.session.poll_event().is_some() {}
        if let Wants::Link { id, server } = self.session.wants()
            && self.link != Some(id)
        {
            self.link = Some(id);
            return self.dial(id, &server, phase);
        }
        let due = self.session.poll_timeout().expect("the session has a deadline");
        self.now = self.now.max(due);
        self.session.handle_timeout(self.now);
    }

    /// Advances until the session wants a new connection. Returns its link, without answering it.
    fn wait_for_dial(&mut self) -> LinkId {
        loop {
            while self.session.poll_event().is_some() {}
            match self.session.wants() {
                Wants::Link { id, .. } if self.link != Some(id) => {
                    self.link = Some(id);
                    return id;
                }
                _ => self.step(Phase::Outage),
            }
        }
    }

    fn dial(&mut self, link: LinkId, server: &Server, phase: Phase) {
        match self.outage.behavior(server) {
            Behavior::Unreachable => {}
            Behavior::Silent => self.accept(link),
            Behavior::RefusesDuringOutage if phase == Phase::Recovered => {
                self.accept(link);
                self.answer_handshake(link);
            }
            Behavior::RefusesDuringOutage => self.session.handle_disconnected(link, self.now),
        }
    }

    fn accept(&mut self, link: LinkId) {
        self.session.handle_connected(link, self.now);
        assert!(self.session.poll_transmit(link, self.now).is_some(), "the session sends a connect request");
    }

    fn answer_handshake(&mut self, link: LinkId) {
        let timeout_ms = i32::try_from(self.outage.timeout.as_millis()).unwrap();
        let handshake = Handshake { timeout_ms, ..Handshake::default() }.frame();
        self.session.handle_input(link, &mut BytesMut::from(&handshake[..]), self.now);
    }
}

/// Near expiry, rounds are a twentieth of the timeout apart, so two fit into the last tenth.
///
/// This holds even if some servers never answer. The client remembers which servers have timed out,
/// and divides a single dial timeout among them, so they cannot use up the time left.
#[test]
fn a_server_that_is_reachable_for_a_tenth_of_the_timeout_saves_the_session() {
    use Behavior::{Silent, Unreachable};
    for timeout_ms in [2_000, 10_000, 30_000] {
        let outages = [
            Outage::new("a", timeout_ms),
            Outage::new("a,b,c", timeout_ms),
            Outage::new("a,b", timeout_ms).with("a", Silent),
            Outage::new("a,b,c", timeout_ms).with("a", Silent).with("b", Unreachable),
            Outage::new("a,b,c,d,e", timeout_ms).with("a", Silent).with("c", Unreachable).with("e", Unreachable),
        ];
        for outage in &outages {
            for seed in 0..sized(35, 300) {
                // The connection breaks 0 to 32 % of the timeout after the last heartbeat. That
                // covers the whole heartbeat interval, which is 25 %.
                let disconnected_at = outage.timeout * (seed % 33) / 100;
                // The servers are back at one of seven evenly spaced times, the last at 90 % of the
                // timeout.
                let longest_outage = outage.timeout * 9 / 10 - disconnected_at;
                let outage_end = disconnected_at + longest_outage * (seed % 7 + 1) / 7;
                let reconnected_at = outage.reconnect_time(seed, disconnected_at, outage_end);
                // Reconnecting at the very moment of expiry is not enough, so require 1 % to spare.
                let deadline = outage.timeout - outage.timeout / 100;
                assert!(
                    reconnected_at <= deadline,
                    "{}, seed {seed}: outage {disconnected_at:?} to {outage_end:?}, reconnected {reconnected_at:?}",
                    outage.list
                );
            }
        }
    }
}

#[test]
fn dials_stay_frequent_shortly_after_the_session_timeout() {
    // The session may outlive its timeout: the server may have heard from the client later than the
    // client knows, and expires sessions only at the end of a tick. These outages end after 9 to
    // 13.5 s.
    let outage = Outage::new("a,b,c", 10_000);
    for seed in 0..300 {
        let outage_end = Duration::from_millis(9_000 + u64::from(seed) * 15);
        let reconnected_at = outage.reconnect_time(seed, Duration::from_secs(1), outage_end);
        // Rounds start at most 500 ms apart by now. The rest of the 900 ms is a margin.
        assert!(
            reconnected_at <= outage_end + Duration::from_millis(900),
            "seed {seed}: outage until {outage_end:?}, reconnected {reconnected_at:?}"
        );
    }
}

/// Refused dials must not lengthen the time limit of later dials. Otherwise one hanging dial would
/// use up much of the time that the session has left.
#[test]
fn a_connection_that_hangs_after_refused_ones_is_soon_replaced() {
    // A restarting server first refuses connections. It may then leave some unanswered, because all
    // of its clients connect at once.
    let outage = Outage::new("a", 30_000);
    for refused in 0..8 {
        let seed = refused;
        let mut client = outage.connected(seed);
        client.disconnect();
        for _ in 0..refused {
            let link = client.wait_for_dial();
            client.session.handle_disconnected(link, client.now);
        }

        // The test never answers this dial, so the next one follows its timeout and any back-off.
        let _hanging = client.wait_for_dial();
        let hangs_since = client.now;
        let _replacement = client.wait_for_dial();

        // Expect the normal dial timeout of 7.5 s (a quarter of the session timeout), plus a
        // back-off. The extended timeout of 15 s is only for servers that were silent before, and
        // would exceed this bound.
        let hung = client.now.saturating_since(hangs_since);
        assert!(hung <= Duration::from_secs(10), "after {refused} refused connections, one hung for {hung:?}");
    }
}

#[test]
fn thousands_of_clients_do_not_reconnect_at_the_same_moment() {
    let outage = Outage::new("a,b,c", 10_000);
    // Each row has the length of the outage, and how soon after it all clients must be back. That
    // window is about the longest back-off at the time:
    //
    // * After 1 s, the back-off has grown to 800 ms.
    // * After 4 s, it has reached its maximum of 2 s.
    // * After 7 s, it is cut to about 1.2 s, which is (3 s left - 625 ms reserve) / 2.
    // * After 60 s, it is 2 s again, because the client stops hurrying once expiry is long past.
    for (outage_secs, window_ms) in [(1, 1_000), (4, 2_000), (7, 1_300), (60, 2_000)] {
        let outage_end = Duration::from_secs(outage_secs);
        // How many clients reconnect in each tenth of `window_ms`.
        let mut arrivals = [0; 10];
        let clients = sized(400, 4_000);
        for seed in 0..clients {
            let lag_ms =
                outage.reconnect_time(seed, Duration::ZERO, outage_end).saturating_sub(outage_end).as_millis() as usize;
            assert!(lag_ms <= window_ms, "an outage of {outage_end:?}, seed {seed}: back after {lag_ms} ms");
            arrivals[(lag_ms * 10 / window_ms).min(9)] += 1;
        }
        println!("an outage of {outage_end:?}: {clients} clients in tenths of {window_ms} ms: {arrivals:?}");
        // An even spread would put 10 % of the clients into each tenth. Allow peaks of 25 %.
        assert!(arrivals.iter().all(|count| *count <= clients / 4), "an outage of {outage_end:?}: {arrivals:?}");
    }
}

#[test]
fn dials_slow_down_after_the_latest_time_of_expiry() {
    let mut dial_times_secs = Vec::new();
    let outage = Outage::new("a", 10_000);
    let mut client = outage.connected(1);
    client.disconnect();
    let begin = client.now;
    while client.now < begin + Duration::from_secs(60) {
        let before = client.link;
        client.step(Phase::Outage);
        if client.link != before {
            dial_times_secs.push(client.now.saturating_since(begin).as_secs());
        }
    }
    let dials_between_secs = |from, to| dial_times_secs.iter().filter(|at| (from..to).contains(*at)).count();

    // Back-offs of 0.1, 0.2, 0.4, 0.8, 1.6 and 2 s give about seven dials, depending on jitter.
    assert!((5..=9).contains(&dials_between_secs(0, 5)), "{dial_times_secs:?}");
    // A session can outlive its timeout by one server tick, which is at most half the timeout. So
    // until 15 s, dials are at most 500 ms apart.
    assert!(dials_between_secs(10, 15) >= 10, "too few dials near expiry: {dial_times_secs:?}");
    // Afterwards, the back-off averages 1.5 s, which gives about 27 dials in 40 s.
    assert!(dials_between_secs(20, 60) <= 30, "too many dials after expiry: {dial_times_secs:?}");
}

#[test]
fn a_client_reaches_a_restarted_ensemble_within_the_session_timeout() {
    // After a restart, the ensemble keeps old sessions for one more timeout, however long it was
    // down. To get two chances in that time, the client starts a round every half timeout, even if
    // its configured back-off (60 s) is far longer. The bound of three quarters adds a margin.
    for timeout_ms in [2_000, 4_000, 10_000] {
        let mut outage = Outage::new("a,b,c", timeout_ms);
        outage.configure = |config| config.backoff = Backoff { max: Duration::from_secs(60), ..Backoff::default() };
        for seed in 0..sized(10, 100) {
            let outage_end = Duration::from_mins(5);
            let reconnected_at = outage.reconnect_time(seed, Duration::ZERO, outage_end);
            assert!(
                reconnected_at <= outage_end + outage.timeout * 3 / 4,
                "{timeout_ms} ms, seed {seed}: reconnected {reconnected_at:?}"
            );
        }
    }
}

#[test]
fn a_configured_back_off_of_zero_is_respected() {
    let mut outage = Outage::new("a", 10_000);
    outage.configure = |config| config.backoff = Backoff { initial: Duration::ZERO, ..Backoff::default() };
    let outage_end = Duration::from_secs(3);

    // Without a back-off, a refused client dials again at once, so the clock never advances.
    let mut client = outage.connected(1);
    client.disconnect();
    for _ in 0..100 {
        client.step(Phase::Outage);
    }

    assert_eq!(client.now, Instant::ORIGIN);

    // The test must therefore advance the clock itself. The client then reconnects without delay.
    client.now = Instant::ORIGIN + outage_end;
    client.run_until_connected(client.now);
    assert_eq!(client.now, Instant::ORIGIN + outage_end);
}

#[test]
fn a_running_client_reaches_a_slow_server_about_as_soon_as_a_new_one() {
    // A client that has lost its connection uses short dial timeouts while its session may still be
    // alive. A slow server misses those, so this client may need up to one session timeout (30 s)
    // longer than a new one.
    //
    // Each case has the server list, and the seconds that each server takes to answer. The dial
    // timeout starts at 7.5 s or less, and is 15 or 30 s in some later rounds. All delays exceed
    // 15 s, so both clients must reach a round with 30 s.
    let cases = [("a", 16), ("a", 29), ("a,b,c", 16), ("a,b,c,d,e", 20)];
    for (list, delay_secs) in cases {
        let delay = delay_secs * SECOND;
        // Idle for 60 to 67 s, so that the disconnect falls at each second of the 7.5 s ping
        // interval.
        for idle in 60..68 {
            let config = config_with(|config| config.servers = servers(list));
            let mut running = Pair::connected_with(config.clone());
            running.advance_answering_pings(idle * SECOND);
            running.disconnect();

            let new_took = time_to_connect(Pair::new(config), delay);
            let running_took = time_to_connect(running, delay);

            assert!(running_took <= new_took + 30 * SECOND, "{list}, {delay:?}: {running_took:?} against {new_took:?}");
        }
    }
}

/// The client shortens only its default time limits, never a `link_timeout` that the program set.
#[test]
fn a_running_client_gives_a_slow_server_the_whole_link_timeout() {
    let mut pair = Pair::connected_with(config_with(|config| config.link_timeout = Some(16 * SECOND)));
    pair.disconnect();

    pair.wait_for_dial();

    assert_eq!(pair.session().link_deadline(pair.link_id()), Some(pair.now + 16 * SECOND));
}

/// Returns how long it takes to connect if every server needs `delay` to answer. Dials with a
/// shorter time limit fail.
fn time_to_connect(mut pair: Pair, delay: Duration) -> Duration {
    let began = pair.now;
    for _ in 0..100 {
        pair.wait_for_dial();
        let limit = pair.session().link_deadline(pair.link_id()).unwrap().saturating_since(pair.now);
        if limit > delay {
            return pair.now.saturating_since(began) + delay;
        }
        pair.advance(limit);
    }
    panic!("no dial had a timeout above {delay:?}");
}
