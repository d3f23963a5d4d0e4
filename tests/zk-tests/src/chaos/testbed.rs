//! The servers, the client processes, and the proxies between them.

use std::io;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process as send_signal};
use zk_testing::ensemble::{Builder, Ensemble, Proxy};

use super::client_process::{Adapter, CONFIG_VARIABLE, ProcessConfig, Writes};
use super::collector::Collector;
use super::faults::Fault;
use super::plan::Plan;

/// How long a client process may take to start, and to end.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(20);

/// Everything that faults affect.
pub(crate) struct Testbed {
    pub(crate) ensemble: Ensemble,
    pub(crate) processes: Vec<ClientProcess>,
    pub(crate) collector: Arc<Collector>,
}

/// A process with clients, and its own proxy to each server.
pub(crate) struct ClientProcess {
    /// Each adapter has one process.
    pub(crate) adapter: Adapter,
    pub(crate) proxies: Vec<Proxy>,
    config: ProcessConfig,
    child: Mutex<Option<Child>>,
    /// How many times the process has been started.
    incarnation: AtomicU32,
}

impl Testbed {
    /// Starts the servers and proxies, but not the client processes.
    pub(crate) fn build(plan: &Plan) -> io::Result<Self> {
        let builder = Builder::new().tick_time(Duration::from_millis(500));
        // Proxies between the servers need several loopback addresses, which only Linux has.
        let builder = if cfg!(target_os = "linux") { builder.proxied_peers() } else { builder };
        Self::around(builder.start_ensemble(plan.servers)?, plan)
    }

    /// Like [`build`](Self::build), for servers that already run.
    pub(crate) fn around(ensemble: Ensemble, plan: &Plan) -> io::Result<Self> {
        let collector = Collector::start(plan.adapters.len())?;
        let processes = (0..plan.adapters.len())
            .map(|index| ClientProcess::new(plan, index, &ensemble, &collector))
            .collect::<io::Result<_>>()?;
        Ok(Self { ensemble, processes, collector })
    }

    /// Starts a client process, by running this executable again with `CONFIG_VARIABLE` set.
    ///
    /// Where the system supports it, the child sets a parent-death signal when it starts. It then
    /// dies with the thread that calls this.
    pub(crate) fn start_process(&self, index: usize, writes: Writes) -> io::Result<()> {
        let process = &self.processes[index];
        let incarnation = process.incarnation.fetch_add(1, Ordering::Relaxed);
        // A different seed for each process and each restart.
        let seed = process.config.seed ^ (u64::from(incarnation) << 32) ^ (index as u64 + 1);
        let config = ProcessConfig { incarnation, seed, writes, ..process.config.clone() };
        let child = Command::new(std::env::current_exe()?)
            .env(CONFIG_VARIABLE, serde_json::to_string(&config)?)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()?;
        *process.child() = Some(child);
        if self.collector.wait_connected(index, PROCESS_TIMEOUT) {
            Ok(())
        } else {
            Err(io::Error::other(format!("the process on {} does not start", process.adapter.name())))
        }
    }

    /// Kills a client process, and waits until all of its records were read.
    pub(crate) fn kill_process(&self, index: usize) -> io::Result<()> {
        if let Some(mut child) = self.processes[index].child().take() {
            child.kill()?;
            child.wait()?;
        }
        if self.collector.wait_disconnected(index, PROCESS_TIMEOUT) {
            Ok(())
        } else {
            Err(io::Error::other("the records of a killed process do not end"))
        }
    }

    /// Repairs the network, and continues paused processes.
    pub(crate) fn heal(&self) -> io::Result<()> {
        self.processes.iter().try_for_each(ClientProcess::heal)?;
        self.ensemble.peers().map_or(Ok(()), |peers| peers.heal())
    }

    /// Starts stopped servers, and waits until all servers have a leader.
    pub(crate) fn restore_servers(&self, timeout: Duration) -> io::Result<()> {
        let deadline = Instant::now() + timeout;
        loop {
            for server in self.ensemble.servers() {
                if server.process_id().is_none() {
                    server.start_again()?;
                } else if server.resume().is_err() {
                    // `resume` succeeds on any live process, paused or not, so this server has
                    // exited by itself. `kill` clears its stale process handle, which would prevent
                    // the restart.
                    _ = server.kill();
                    server.start_again()?;
                }
            }
            // Wait in slices, so that the next pass restarts a server that exits in the meantime.
            let left = deadline.saturating_duration_since(Instant::now());
            match self.ensemble.wait_quorum(left.min(Duration::from_secs(10))) {
                Ok(_) => return Ok(()),
                Err(error) if left.is_zero() => return Err(error),
                Err(_) => {}
            }
        }
    }

    /// Waits for the client processes to exit. Kills those that still run after `PROCESS_TIMEOUT`,
    /// and returns their adapter names.
    pub(crate) fn wait_for_exit_or_kill(&self) -> Vec<&'static str> {
        let deadline = Instant::now() + PROCESS_TIMEOUT;
        let mut killed = Vec::new();
        for process in &self.processes {
            let Some(mut child) = process.child().take() else { continue };
            while is_running(&mut child) && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(20));
            }
            if is_running(&mut child) {
                killed.push(process.adapter.name());
            }
            _ = child.kill();
            _ = child.wait();
        }
        killed
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        for process in &self.processes {
            if let Some(mut child) = process.child().take() {
                _ = child.kill();
                _ = child.wait();
            }
        }
    }
}

impl ClientProcess {
    /// Configures the plan's process number `index`, and starts its proxies.
    fn new(plan: &Plan, index: usize, ensemble: &Ensemble, collector: &Collector) -> io::Result<Self> {
        let adapter = plan.adapters[index];
        let proxies: Vec<_> =
            ensemble.servers().iter().map(|server| Proxy::start(server.address())).collect::<io::Result<_>>()?;
        let servers: Vec<_> = proxies.iter().map(Proxy::connect_string).collect();
        let index = u32::try_from(index).map_err(io::Error::other)?;
        let config = ProcessConfig {
            address: collector.address(),
            process: index,
            incarnation: 0,
            adapter,
            servers: servers.join(","),
            session_timeout: plan.session_timeout,
            seed: plan.seed,
            clients: plan.clients,
            rate: plan.rate / u32::try_from(plan.adapters.len()).map_err(io::Error::other)?,
            pause_factor: plan.pause_factor,
            writes: Writes::Default,
            has_rounds: plan.has_rounds,
            has_idle_holders: plan.server_faults().contains(&Fault::LeaderDeposed) && !plan.has_rounds,
            injected_bug: plan.injected_bug.clone(),
        };
        let child = Mutex::new(None);
        let incarnation = AtomicU32::new(0);
        Ok(Self { adapter, proxies, config, child, incarnation })
    }

    /// Pauses the process. None of its clients runs or handles a timer until `heal`.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Makes the clients use this server and no other, until `heal`.
    pub(crate) fn confine_to(&self, server: usize) {
        for (_, proxy) in self.proxies.iter().enumerate().filter(|(index, _)| *index != server) {
            proxy.refuse();
            proxy.cut();
        }
    }

    /// Continues the process, and repairs its network.
    pub(crate) fn heal(&self) -> io::Result<()> {
        self.signal(Signal::CONT);
        self.proxies.iter().try_for_each(Proxy::allow)
    }

    /// Returns whether the process has ended by itself.
    pub(crate) fn has_ended(&self) -> bool {
        self.child().as_mut().is_some_and(|child| !is_running(child))
    }

    fn signal(&self, signal: Signal) {
        if let Some(child) = self.child().as_ref() {
            // Ignore errors: `has_ended` detects a process that has exited. Until it is reaped, no
            // other process can have its pid.
            _ = send_signal(Pid::from_child(child), signal);
        }
    }

    fn child(&self) -> MutexGuard<'_, Option<Child>> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn is_running(child: &mut Child) -> bool {
    matches!(child.try_wait(), Ok(None))
}
