//! Collects the records of all client processes, and sends them commands.
//!
//! Each process has one TCP connection. It sends its index as the first line, and then one JSON
//! `Record` per line. Commands travel the other way, and each begins a *phase* of the run.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, thread};

use super::history::{History, Record};

pub(crate) struct Collector {
    address: SocketAddr,
    history: Mutex<History>,
    processes: Mutex<Vec<ProcessState>>,
    /// Signals a change in `processes`.
    changed: Condvar,
}

#[derive(Default)]
struct ProcessState {
    /// The socket for commands; `None` while the process is not connected.
    control: Option<TcpStream>,
    /// How many `Record::PhaseDone` it has sent: one for each command that it has completed.
    phases_done: usize,
}

impl Collector {
    /// Listens for this many client processes.
    pub(crate) fn start(processes: usize) -> io::Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let collector = Arc::new(Self {
            address: listener.local_addr()?,
            history: Mutex::default(),
            processes: Mutex::new((0..processes).map(|_| ProcessState::default()).collect()),
            changed: Condvar::new(),
        });
        let for_listener = collector.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let collector = for_listener.clone();
                thread::spawn(move || drop(collector.read_records(stream)));
            }
        });
        Ok(collector)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn lock_history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a command to all client processes.
    pub(crate) fn send_command(&self, command: &str) {
        for control in self.lock_processes().iter_mut().filter_map(|state| state.control.as_mut()) {
            // A client process that was killed gets no command.
            _ = control.write_all(format!("{command}\n").as_bytes());
        }
    }

    /// Waits until a client process has connected. Returns `false` on timeout.
    pub(crate) fn wait_connected(&self, process: usize, timeout: Duration) -> bool {
        self.wait(timeout, |processes| processes[process].control.is_some())
    }

    /// Waits until all records of an ended process were read. Returns `false` on timeout.
    pub(crate) fn wait_disconnected(&self, process: usize, timeout: Duration) -> bool {
        self.wait(timeout, |processes| processes[process].control.is_none())
    }

    /// Waits until each client process has finished this many phases. Returns those that have not.
    pub(crate) fn wait_phase_done(&self, phases: usize, timeout: Duration) -> Vec<usize> {
        self.wait(timeout, |processes| processes.iter().all(|state| state.phases_done >= phases));
        let processes = self.lock_processes();
        processes
            .iter()
            .enumerate()
            .filter(|(_, state)| state.phases_done < phases)
            .map(|(process, _)| process)
            .collect()
    }

    fn wait(&self, timeout: Duration, is_met: impl Fn(&[ProcessState]) -> bool) -> bool {
        let waited = self.changed.wait_timeout_while(self.lock_processes(), timeout, |processes| !is_met(processes));
        is_met(&waited.unwrap_or_else(PoisonError::into_inner).0)
    }

    /// Reads the index of a client process, and then its records to their end.
    fn read_records(&self, stream: TcpStream) -> io::Result<()> {
        let control = stream.try_clone()?;
        let mut lines = BufReader::with_capacity(1 << 16, stream).lines().map_while(Result::ok);
        let process: usize = lines.next().unwrap_or_default().parse().map_err(io::Error::other)?;
        self.update_process(process, |state| state.control = Some(control));
        // The last line is incomplete if the process was killed while it wrote it.
        for record in lines.map_while(|line| serde_json::from_str(&line).ok()) {
            match record {
                Record::Began(op) => {
                    self.lock_history().ops.insert(op.id, op);
                }
                Record::Ended(id, at, outcome) => {
                    self.lock_history().ops.entry(id).and_modify(|op| op.end = Some((at, outcome)));
                }
                Record::Observation(observation) => self.lock_history().observations.push(observation),
                Record::PhaseDone => self.update_process(process, |state| state.phases_done += 1),
            }
        }
        self.update_process(process, |state| state.control = None);
        Ok(())
    }

    fn update_process(&self, process: usize, change: impl FnOnce(&mut ProcessState)) {
        change(&mut self.lock_processes()[process]);
        self.changed.notify_all();
    }

    fn lock_processes(&self) -> MutexGuard<'_, Vec<ProcessState>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
