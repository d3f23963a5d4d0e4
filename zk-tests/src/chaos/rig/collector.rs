//! Collects the records of all client processes, and sends them commands.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use super::history::{History, Outcome, Record};

/// The history so far, and the sockets to the client processes.
pub(crate) struct Collector {
    address: SocketAddr,
    history: Mutex<History>,
    processes: Mutex<Vec<ProcessState>>,
    changed: Condvar,
    pub(crate) counts: Counts,
}

/// Counts over the whole run.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) done: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) unknown: AtomicU64,
}

/// The state of a client process.
#[derive(Default)]
struct ProcessState {
    control: Option<TcpStream>,
    /// How many phases it has finished.
    phases_done: usize,
    /// The number of operations that its present process has begun and not ended.
    outstanding: i64,
    /// The number of its present process.
    generation: u64,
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
            counts: Counts::default(),
        });
        let own = collector.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let collector = own.clone();
                // If the input breaks off in the middle of a line, the process was killed.
                thread::spawn(move || drop(collector.read_records(stream)));
            }
        });
        Ok(collector)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of operations that have begun and not ended.
    pub(crate) fn outstanding(&self) -> i64 {
        self.processes().iter().map(|seat| seat.outstanding).sum()
    }

    /// Sends a command to all client processes.
    pub(crate) fn send_command(&self, word: &str) {
        for control in self.processes().iter_mut().filter_map(|seat| seat.control.as_mut()) {
            // A client process that was killed gets no command.
            _ = control.write_all(format!("{word}\n").as_bytes());
        }
    }

    /// Forgets a process that was killed, once all of its records were read.
    pub(crate) fn forget_killed(&self, process: usize) {
        let deadline = Instant::now() + Duration::from_secs(10);
        let mut processes = self.processes();
        while processes[process].control.is_some() && Instant::now() < deadline {
            let waited = self.changed.wait_timeout(processes, Duration::from_millis(100));
            processes = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        let generation = processes[process].generation + 1;
        processes[process] = ProcessState { generation, ..ProcessState::default() };
    }

    /// Waits until a client process has connected.
    pub(crate) fn wait_for(&self, process: usize, timeout: Duration) -> bool {
        self.wait(timeout, |processes| processes[process].control.is_some())
    }

    /// Waits until each client process has finished this many phases. Returns those that have not.
    pub(crate) fn wait_phase_done(&self, times: usize, timeout: Duration) -> Vec<usize> {
        self.wait(timeout, |processes| processes.iter().all(|seat| seat.phases_done >= times));
        let processes = self.processes();
        processes.iter().enumerate().filter(|(_, seat)| seat.phases_done < times).map(|(process, _)| process).collect()
    }

    fn wait(&self, timeout: Duration, is_met: impl Fn(&[ProcessState]) -> bool) -> bool {
        let deadline = Instant::now() + timeout;
        let mut processes = self.processes();
        while !is_met(&processes) {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            processes = self.changed.wait_timeout(processes, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        true
    }

    /// Reads the records of a client process to their end.
    fn read_records(&self, stream: TcpStream) -> io::Result<()> {
        let control = stream.try_clone()?;
        let mut lines = BufReader::with_capacity(1 << 16, stream);
        let mut line = Vec::new();
        lines.by_ref().read_until(b'\n', &mut line)?;
        let process: usize = String::from_utf8_lossy(&line).trim().parse().map_err(io::Error::other)?;
        let generation = {
            let mut processes = self.processes();
            processes[process].control = Some(control);
            processes[process].generation
        };
        self.changed.notify_all();
        loop {
            line.clear();
            if lines.read_until(b'\n', &mut line)? == 0 || !line.ends_with(b"\n") {
                break;
            }
            let record: Record = serde_json::from_slice(&line)?;
            let (change, phases_done) = self.take(record);
            let mut processes = self.processes();
            if processes[process].generation == generation {
                processes[process].outstanding += change;
                processes[process].phases_done += phases_done;
            }
            drop(processes);
            if phases_done > 0 {
                self.changed.notify_all();
            }
        }
        let mut processes = self.processes();
        if processes[process].generation == generation {
            processes[process].control = None;
            processes[process].outstanding = 0;
        }
        drop(processes);
        self.changed.notify_all();
        Ok(())
    }

    /// Adds a record to the history. Returns the change in the number of running operations, and
    /// whether a phase has ended.
    fn take(&self, record: Record) -> (i64, usize) {
        match record {
            Record::Began(op) => {
                self.history().ops.insert(op.id, op);
                (1, 0)
            }
            Record::Ended(id, at, outcome) => {
                let counter = match &outcome {
                    Outcome::Done(_) => &self.counts.done,
                    Outcome::Refused(_) => &self.counts.refused,
                    Outcome::Unknown(_) => &self.counts.unknown,
                };
                counter.fetch_add(1, Ordering::Relaxed);
                if let Some(op) = self.history().ops.get_mut(&id) {
                    op.end = Some((at, outcome));
                }
                (-1, 0)
            }
            Record::Observation(observation) => {
                self.history().observations.push(observation);
                (0, 0)
            }
            Record::PhaseDone => (0, 1),
        }
    }

    fn processes(&self) -> MutexGuard<'_, Vec<ProcessState>> {
        self.processes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
