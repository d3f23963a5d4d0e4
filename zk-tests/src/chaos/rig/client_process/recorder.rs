//! Sends the records of a client process to the main process.

use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use super::ProcessConfig;
use crate::chaos::rig::clock;
use crate::chaos::rig::history::{Call, Observation, Op, OpId, Outcome, Record};

/// Writes records to the socket of the main process.
pub(super) struct Recorder {
    stream: Mutex<TcpStream>,
    next: AtomicU64,
}

impl Recorder {
    pub(super) fn new(stream: TcpStream, config: &ProcessConfig) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let recorder = Self {
            stream: Mutex::new(stream),
            next: AtomicU64::new((u64::from(config.process) + 1) << 48 | u64::from(config.incarnation) << 32 | 1),
        };
        recorder.write(format!("{}\n", config.process).as_bytes());
        Ok(recorder)
    }

    /// Returns the number of a new operation.
    pub(super) fn next(&self) -> OpId {
        self.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Records that an operation begins. When this returns, the record is sent, even if this
    /// process is killed next.
    pub(super) fn begin(&self, id: OpId, client_id: u32, session: i64, call: Call) {
        self.send(&Record::Began(Op { id, client_id, session, call, start_time: clock::now(), end: None }));
    }

    pub(super) fn end(&self, id: OpId, outcome: Outcome) {
        self.send(&Record::Ended(id, clock::now(), outcome));
    }

    pub(super) fn record_observation(&self, observation: Observation) {
        self.send(&Record::Observation(observation));
    }

    pub(super) fn send(&self, record: &Record) {
        let mut line = serde_json::to_vec(record).expect("a record is text and numbers");
        line.push(b'\n');
        self.write(&line);
    }

    fn write(&self, line: &[u8]) {
        if self.stream.lock().unwrap_or_else(PoisonError::into_inner).write_all(line).is_err() {
            // The main process has ended.
            std::process::exit(0);
        }
    }
}
