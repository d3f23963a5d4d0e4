//! One simulated run: its processes, network and ensemble, and the event loop that drives them.
//!
//! Begin with [`Simulation::run`]. `processes` starts and stops the clients, `transport` moves
//! bytes between them and the servers, `faults` and `refusals` inject failures, and `checks`
//! verifies the invariants. In a [`scripted`] run, a test decides what happens, not the seed.
//!
//! Each process has one client. In traces and messages, `P1` is a process, `S1` a server and `C1` a
//! connection.

mod checks;
mod faults;
mod processes;
mod recovery;
mod refusals;
pub mod scripted;
mod server_stall;
mod transport;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{Instant, SessionId, session::State};

use super::{
    Rng,
    check::{exceptions::Exception, sessions},
    config::Config,
    ensemble::{Ensemble, EnsembleOptions},
    executor::Executor,
    faults::{Fault, Faults},
    net::{Capacity, Net, NetworkConditions, SimEvent},
    oracle::Oracle,
    report::{Failure, Report, Violation},
    workload::{Application, Phase, RunState, Workload},
};
use crate::server::{self, ReadOnly, Version};
use processes::RunningProcess;
use refusals::RefusalInjector;
use server_stall::ServerStall;

/// How long clients may take to become idle once all faults have ended.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
/// How long it may take to close a session without faults. No session expires that soon.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);
/// How long sessions may exist after their clients have ended. It is well above the longest session
/// timeout that a process draws, 12 s.
const LEFTOVER_SESSION_LIMIT: Duration = Duration::from_secs(40);

/// The whole state of one run.
pub(super) struct Simulation {
    seed: u64,
    workload_name: &'static str,
    config: Config,
    /// A load test has slow connections and servers instead of faults.
    is_load_test: bool,
    pub(super) net: Rc<RefCell<Net>>,
    ensemble: Ensemble,
    executor: Executor,
    rng: Rng,
    refusals: RefusalInjector,
    /// The workload's program, which each process runs with its own client.
    application: Box<dyn Application>,
    run_state: Rc<RunState>,
    running: BTreeMap<u32, RunningProcess>,
    next_process: u32,
    concurrent_clients: usize,
    /// Sessions that a fault has expired early.
    expired_by_fault: BTreeSet<SessionId>,
    /// Until when faults follow each other quickly.
    burst_until: Instant,
    have_faults_ended: bool,
    crashed: BTreeSet<usize>,
    /// Servers that are cut off from the others.
    isolated: BTreeSet<usize>,
    /// The injected fault, if any, in which a server holds back one session's requests.
    server_stall: Option<ServerStall>,
}

impl Simulation {
    /// Creates a simulation whose size, speed and first events follow from the seed.
    pub(super) fn new(seed: u64, config: &Config, workload: &dyn Workload) -> Self {
        let is_load_test = workload.is_load_test();
        let config = Config { faults: if is_load_test { Faults::NONE } else { config.faults }, ..config.clone() };
        let mut rng = Rng::new(seed);
        // Server ids must fit in a byte.
        let servers = rng.between(*config.servers.start(), *config.servers.end()).clamp(1, 200);
        // A server's name may resolve to several addresses, of which the first does not answer.
        let has_dead_address = |rng: &mut Rng| rng.once_in(4) && config.faults.contains(Fault::DeadAddress);
        let conditions = NetworkConditions::new((0..servers).map(|_| has_dead_address(&mut rng)).collect());
        let mut options = draw_ensemble(servers, &mut rng);
        // Only at server 1 do clients check for a standalone server.
        if servers > 1 {
            options.server.server_id = 1;
        }
        options.server.jute_max_buffer = config.jute_max_buffer;
        if workload.runs_on_3_4() && rng.once_in(5) {
            options.server.version = Version::V3_4;
        }
        let server_version = options.server.version;
        let has_lagging_leader = servers > 1 && server_version >= Version::V3_8 && seed.is_multiple_of(2);
        options.has_lagging_leader = has_lagging_leader;
        // Servers send a zxid with each watch event only since 3.9.
        let events_have_zxid = server_version >= Version::V3_9;
        let ensemble = Ensemble::new(options, rng.number());
        let mut net = Net::new(conditions, config.trace, rng.fork());
        let capacity = draw_capacity(is_load_test, seed);
        net.capacity = capacity;
        net.checker.oracle = initial_oracle(&ensemble, events_have_zxid);

        let clients = rng.between(*config.clients.start(), *config.clients.end());
        let faults_end_at = Instant::ORIGIN + config.fault_phase;
        schedule_first_events(&mut net, clients, faults_end_at, &mut rng);
        let mut refusals = RefusalInjector::new(seed);
        if let Some(delay) = refusals.draw_delay() {
            net.event_queue.add(Instant::ORIGIN + delay, SimEvent::NextRefusal);
        }
        net.trace_line(|| format!("seed {seed}: {servers} servers, {clients} clients, {capacity:?}"));
        Self {
            seed,
            workload_name: workload.name(),
            config,
            is_load_test,
            net: Rc::new(RefCell::new(net)),
            ensemble,
            executor: Executor::default(),
            application: workload.begin(rng.fork()),
            rng,
            refusals,
            run_state: Rc::new(RunState::new(server_version, has_lagging_leader)),
            running: BTreeMap::new(),
            next_process: 1,
            concurrent_clients: clients,
            expired_by_fault: BTreeSet::new(),
            burst_until: Instant::ORIGIN,
            have_faults_ended: false,
            crashed: BTreeSet::new(),
            isolated: BTreeSet::new(),
            server_stall: None,
        }
    }

    pub(super) fn run(mut self) -> Result<Report, Failure> {
        match self.run_phases() {
            Ok(()) => {
                let mut net = self.net.borrow_mut();
                let mut coverage = std::mem::take(&mut net.coverage);
                net.checker.oracle.exceptions.add_to(&mut coverage, self.workload_name);
                Ok(Report {
                    simulated: net.now.saturating_since(Instant::ORIGIN),
                    coverage,
                    digest: net.trace.digest(),
                    trace: net.trace.take(),
                })
            }
            Err(violation) => Err(self.failure(violation)),
        }
    }

    fn failure(&self, violation: Violation) -> Failure {
        let mut net = self.net.borrow_mut();
        let at = net.now.saturating_since(Instant::ORIGIN);
        Failure { seed: self.seed, violation, at, faults: net.fault_count, trace: net.trace.take() }
    }

    /// Goes through each [`Phase`]: injects faults, lets the clients settle, and ends all
    /// processes.
    fn run_phases(&mut self) -> Result<(), Violation> {
        let faults_end_at = Instant::ORIGIN + self.config.fault_phase;
        // At `faults_end_at`, the scheduled event `EndAllFaults` moves the run to `Settling`.
        self.run_until(faults_end_at + RECOVERY_LIMIT)?;
        self.run_until_idle()?;
        let settled_at = self.now();
        self.check_at_rest()?;

        self.shut_down_processes(settled_at + CLOSE_LIMIT)?;
        self.run_until(settled_at + LEFTOVER_SESSION_LIMIT)?;
        self.check_at_end()
    }

    /// Tells all processes to exit. Each client that is connected now must have closed its session
    /// by `deadline`.
    fn shut_down_processes(&mut self, deadline: Instant) -> Result<(), Violation> {
        self.net.borrow_mut().trace_line(|| "all processes must leave".to_owned());
        let mut connected = self.connected_sessions();
        self.run_state.enter(Phase::Leaving);
        self.run_until(deadline)?;
        let oracle = &self.net.borrow().checker.oracle;
        connected.retain(|(_, session)| {
            let is_dropped = oracle.is_alive(*session) && self.may_drop_close(*session, oracle);
            !oracle.allow_if(is_dropped, Exception::DroppedClose)
        });
        sessions::check_closed(&connected, oracle)
    }

    /// Returns whether a server may drop the connection instead of executing a close request.
    fn may_drop_close(&self, session: SessionId, oracle: &Oracle) -> bool {
        // If an old handshake reaches server A after the client has connected to B, the session
        // moves to A. B then drops the connection, and the session lives until it expires.
        if self.ensemble.has_moved(session) {
            return true;
        }
        // 3.4 drops the connection at a client's first `removeWatches`, which a cache can send just
        // before the close. Only a session with ephemeral nodes then reconnects to close.
        self.run_state.server_version == Version::V3_4
            && oracle.session(session).is_none_or(|life| life.ephemerals.is_empty())
    }

    /// Returns each process whose client is connected, with its session.
    fn connected_sessions(&self) -> Vec<(u32, SessionId)> {
        let mut connected = Vec::new();
        for process in self.processes() {
            let Some(client) = self.inspect(process) else { continue };
            if let (State::Connected { .. }, Some(session)) = (&client.state, client.session) {
                connected.push((process, session));
            }
        }
        connected
    }

    /// Advances the time by up to a second, until all clients are idle. This lets their periodic
    /// background requests finish. A request that hangs is left for `check_at_rest` to report.
    fn run_until_idle(&mut self) -> Result<(), Violation> {
        let check_interval = Duration::from_millis(5);
        let limit = self.now() + Duration::from_secs(1);
        while self.check_all_idle().is_err() && self.now() < limit {
            self.run_until(self.now() + check_interval)?;
        }
        Ok(())
    }

    /// Advances the time, event by event.
    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        loop {
            self.run_tasks()?;
            let next_event_at = self.net.borrow().event_queue.next_at();
            let next_server_timeout = self.ensemble.poll_timeout();
            let next = [next_event_at, next_server_timeout].into_iter().flatten().min();
            let Some(next) = next.filter(|next| *next <= end) else {
                self.net.borrow_mut().advance_to(end);
                return Ok(());
            };
            self.net.borrow_mut().advance_to(next);
            let now = self.now();
            let event = self.net.borrow_mut().event_queue.take_due(now);
            match event {
                Some(event) => self.handle_event(event),
                None => self.ensemble.handle_timeout(now),
            }
            self.deliver_output()?;
        }
    }

    fn now(&self) -> Instant {
        self.net.borrow().now
    }

    fn schedule(&mut self, after: Duration, event: SimEvent) {
        let at = self.now() + after;
        self.net.borrow_mut().event_queue.add(at, event);
    }

    fn handle_event(&mut self, event: SimEvent) {
        match event {
            SimEvent::ArriveAtServer(id) => self.arrive_at_server(id),
            SimEvent::ArriveAtClient(id) => self.net.borrow_mut().arrive_at_client(id),
            SimEvent::DialArrived(id) => self.complete_dial(id),
            SimEvent::Timer(timer) => self.net.borrow_mut().fire_timer(timer),
            SimEvent::NextFault => self.inject_next_fault(),
            SimEvent::NextRefusal => self.inject_next_refusal(),
            SimEvent::EndOfRefusal(id) => self.end_refusal(id),
            SimEvent::HideMarkers => self.hide_markers(),
            SimEvent::FaultStep(step) => self.apply_fault_step(step),
            SimEvent::StartProcess => self.start_process(),
            SimEvent::CheckSilence => {
                self.net.borrow_mut().check_silence();
                self.check_all_reconnected();
            }
            SimEvent::EndAllFaults => {
                self.end_all_faults();
                self.run_state.enter(Phase::Settling);
            }
        }
    }
}

/// Creates the record of the committed history, starting with the servers' initial nodes.
fn initial_oracle(ensemble: &Ensemble, events_have_zxid: bool) -> Oracle {
    let mut oracle = Oracle::new(events_have_zxid);
    for path in ensemble.paths() {
        if let Some(node) = ensemble.node(&path) {
            oracle.add_initial_node(&path, node.data, &node.stat);
        }
    }
    oracle
}

/// Schedules the start of each client, the first fault and check, and the end of all faults.
fn schedule_first_events(net: &mut Net, clients: usize, faults_end_at: Instant, rng: &mut Rng) {
    for _ in 0..clients {
        net.event_queue.add(Instant::ORIGIN + rng.millis(0, 3_000), SimEvent::StartProcess);
    }
    net.event_queue.add(Instant::ORIGIN + rng.millis(500, 5_000), SimEvent::NextFault);
    net.event_queue.add(Instant::ORIGIN, SimEvent::CheckSilence);
    net.event_queue.add(faults_end_at, SimEvent::EndAllFaults);
}

/// Draws how fast connections and servers are. `None` means unlimited speed, which tests that
/// clients can handle many frames arriving at once.
fn draw_capacity(is_load_test: bool, seed: u64) -> Option<Capacity> {
    // A separate generator, so that these draws do not affect the others of the run.
    // Unforked, it would repeat the main generator's numbers. Changing the number of forks would
    // change the run of each seed.
    let rng = &mut Rng::new(seed).fork().fork();
    if is_load_test {
        Some(Capacity::slow(rng))
    } else if rng.once_in(2) {
        Some(Capacity::fast(rng))
    } else {
        None
    }
}

fn draw_ensemble(servers: usize, rng: &mut Rng) -> EnsembleOptions {
    let mut server = server::Options::default();
    server.version = if rng.once_in(4) { Version::V3_8 } else { Version::V3_9 };
    server.container_max_never_used = rng.once_in(2).then_some(Duration::from_secs(5));
    server.enforce_quota = true;
    EnsembleOptions {
        servers,
        server,
        lag: rng.millis(1, 20),
        has_lagging_leader: false,
        // A follower that has lost its leader still answers pings for this long, so its clients
        // overestimate how long their sessions live. Keep this well below their safety margin.
        sync_limit: Duration::from_millis(300),
        election: rng.millis(50, 2_000),
        // Half of all ensembles have no read-only mode.
        read_only: rng.choose(&[None, None, Some(ReadOnly::LocalSessions), Some(ReadOnly::NoSessions)]),
    }
}
