//! Sends the history of a client process to the main process, one JSON record per line.

use std::io::{self, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use super::ProcessConfig;
use crate::chaos::history::{OpId, Record};

pub(super) struct Recorder {
    stream: Mutex<TcpStream>,
    next_op_id: AtomicU64,
}

impl Recorder {
    pub(super) fn new(stream: TcpStream, config: &ProcessConfig) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        // An id consists of the process (16 bits, from 1), its restart count (16 bits) and a
        // counter (32 bits, from 1), so ids are unique in the whole run.
        let process_bits = (u64::from(config.process) + 1) << 48;
        let restart_bits = u64::from(config.incarnation) << 32;
        let first_op_id = process_bits | restart_bits | 1;
        let recorder = Self { stream: Mutex::new(stream), next_op_id: AtomicU64::new(first_op_id) };
        // The first line tells the main process which child this is.
        recorder.write(format!("{}\n", config.process).as_bytes());
        Ok(recorder)
    }

    pub(super) fn next_op_id(&self) -> OpId {
        self.next_op_id.fetch_add(1, Ordering::Relaxed)
    }

    /// When this returns, the record is sent, even if this process is killed next.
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
