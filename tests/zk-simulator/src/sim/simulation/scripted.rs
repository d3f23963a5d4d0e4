//! A simulation with one server, in which a script starts the clients and causes the faults.
//!
//! A script is an async closure that gets [`Controls`]. The tests in `tests/costs` and
//! `tests/bursts` use it. It is not part of the public API.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    Instant,
    client::{Builder, Client, Error, drive},
};

use super::Simulation;
pub use crate::sim::net::{Capacity, Traffic};
use crate::{
    Rng,
    sim::{
        Application, Config, Fault, Faults, Process, Violation, Workload,
        executor::SpawnQueue,
        net::{Clock, Close, Direction, Net, OPERATOR, SimIo},
    },
};

/// A script that takes longer is reported as hung.
const TIME_LIMIT: Duration = Duration::from_mins(10);

/// The simulated time between checks whether the script has ended.
const STEP: Duration = Duration::from_millis(100);

/// Three names that all resolve to the one server. A client takes them for three servers, and so
/// reconnects at the same pace as with a real ensemble.
const SERVERS: &str = "zk1,zk01,zk001";

/// Runs a script to its end. The script's second argument is a connected client, the *operator*,
/// whose requests take no time, meet no fault, and do not count as [`Traffic`].
///
/// # Errors
///
/// When the script hangs, or a check fails that applies to every run.
pub fn run<T: 'static>(seed: u64, script: impl AsyncFnOnce(Controls, Client) -> T + 'static) -> Result<T, Violation> {
    // `fault_phase` is the length of a run's first phase, after which the simulator ends all faults.
    // That phase must cover the whole script, so that the script's own faults stay in force.
    let config =
        Config { clients: 0..=0, servers: 1..=1, fault_phase: TIME_LIMIT, faults: Faults::NONE, ..Config::default() };
    let mut simulation = Simulation::new(seed, &config, &NoWorkload);
    // On an ensemble, guards pay for their proofs.
    simulation.ensemble.begin_first_epoch();
    // A real server reads requests as fast as they come.
    simulation.net.borrow_mut().send_buffer = usize::MAX;
    let peak_ephemeral_bytes = Rc::new(Cell::new(0));
    let controls = Controls {
        net: simulation.net.clone(),
        spawn_queue: simulation.executor.spawn_queue(),
        rng: simulation.rng.fork().into(),
        next_process: OPERATOR.into(),
        peak_ephemeral_bytes: peak_ephemeral_bytes.clone(),
    };
    let output = Rc::new(Cell::new(None));
    let slot = output.clone();
    let main = async move {
        // The first client gets the process number `OPERATOR`, and a connection without latency.
        // Later connections have no latency either, until the script sets a round trip.
        controls.set_round_trip(Duration::ZERO);
        let operator = controls.connect().await.expect("no fault has happened");
        slot.set(Some(script(controls, operator).await));
    };
    simulation.executor.spawn_queue().borrow_mut().push((OPERATOR, Box::pin(main)));
    while simulation.now() < Instant::ORIGIN + TIME_LIMIT {
        simulation.run_until(simulation.now() + STEP)?;
        peak_ephemeral_bytes.set(simulation.ensemble.peak_ephemeral_bytes());
        if let Some(output) = output.take() {
            return Ok(output);
        }
    }
    Err(Violation::new("progress", format!("the script has not ended after {TIME_LIMIT:?}")))
}

/// A script's handle to its simulation.
pub struct Controls {
    net: Rc<RefCell<Net>>,
    spawn_queue: SpawnQueue,
    rng: RefCell<Rng>,
    next_process: Cell<u32>,
    /// Copied from the server after each [`STEP`].
    peak_ephemeral_bytes: Rc<Cell<usize>>,
}

impl Controls {
    /// Connects a client with default options.
    ///
    /// # Errors
    ///
    /// Those of [`Client::connected`].
    pub async fn connect(&self) -> Result<Client, Error> {
        self.connect_with(|builder| builder).await
    }

    /// Connects a client with the options that `configure` sets.
    ///
    /// # Errors
    ///
    /// Those of [`Client::connected`].
    pub async fn connect_with(&self, configure: impl FnOnce(Builder) -> Builder) -> Result<Client, Error> {
        let process = self.next_process.get();
        self.next_process.set(process + 1);
        let (client, driver) = configure(Builder::new(SERVERS)?).build(self.rng.borrow_mut().seed());
        let io = self.io(process);
        let driver = io.add_clock(driver);
        self.spawn_queue.borrow_mut().push((process, Box::pin(async move { _ = drive(driver, io).await })));
        client.connected().await?;
        Ok(client)
    }

    /// Runs a future beside the script.
    pub fn spawn(&self, future: impl Future<Output = ()> + 'static) {
        self.spawn_queue.borrow_mut().push((OPERATOR, Box::pin(future)));
    }

    /// Returns the simulated time.
    pub fn now(&self) -> Instant {
        self.net.borrow().now
    }

    /// Waits for some time.
    pub async fn sleep(&self, time: Duration) {
        self.io(OPERATOR).sleep_until(self.now() + time).await;
    }

    /// Sets the round trip of new connections.
    pub fn set_round_trip(&self, time: Duration) {
        // The minimum and maximum one-way latency.
        self.net.borrow_mut().conditions.latency = (time / 2, time / 2);
    }

    /// Sets how fast the server and all connections are.
    pub fn set_capacity(&self, capacity: Capacity) {
        self.net.borrow_mut().capacity = Some(capacity);
    }

    /// Returns the traffic since the last call.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.net.borrow_mut().traffic)
    }

    /// Returns the peak total size of any one session's ephemeral paths on the server.
    pub async fn peak_ephemeral_bytes(&self) -> usize {
        // `run` copies the value from the server after each step. Two steps include a whole one.
        self.sleep(2 * STEP).await;
        self.peak_ephemeral_bytes.get()
    }

    /// Imitates a restart of the server: resets all connections but the operator's, and refuses new
    /// ones for `downtime`. Returns when the downtime is over.
    pub async fn restart(&self, downtime: Duration) {
        self.for_each_connection(|net, id| net.cut(id, Close::Reset));
        self.net.borrow_mut().conditions.failure_percents.insert(Fault::RefusedDial, 100);
        self.sleep(downtime).await;
        self.net.borrow_mut().conditions.failure_percents.clear();
    }

    /// Imitates a pause of the server: it reads nothing from its connections for some time.
    pub fn pause(&self, time: Duration) {
        self.for_each_connection(|net, id| net.hold_traffic(id, Direction::ToServer, net.now + time));
    }

    /// Imitates a host that dies without closing its connections: they lose all bytes from now on.
    /// New connections work, as if they reached another server.
    pub fn silence(&self) {
        self.for_each_connection(|net, id| {
            net.black_hole(id, Direction::ToServer);
            net.black_hole(id, Direction::ToClient);
        });
    }

    /// Applies `fault` to each open connection except the operator's.
    fn for_each_connection(&self, fault: impl Fn(&mut Net, u32)) {
        let net = &mut *self.net.borrow_mut();
        let operator_connections = net.established_connections_of(OPERATOR);
        let all_connections = net.established_connections();
        for id in all_connections {
            if !operator_connections.contains(&id) {
                fault(net, id);
            }
        }
    }

    fn io(&self, process: u32) -> SimIo {
        SimIo { net: self.net.clone(), process, clock: Clock::new(0, Clock::EXACT) }
    }
}

/// The workload of a run that starts no process by itself.
struct NoWorkload;

impl Workload for NoWorkload {
    fn name(&self) -> &'static str {
        "scripted"
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(Self)
    }
}

impl Application for NoWorkload {
    fn start(&mut self, _: Process, _: Client) {}
}
