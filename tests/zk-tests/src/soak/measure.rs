//! Samples the resource use of the soak test's process and of its server.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// One measurement of the process and the server, between two rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    /// Seconds since the start.
    pub(crate) at: f64,
    pub(crate) resident_bytes: f64,
    pub(crate) allocated_bytes: f64,
    pub(crate) descriptors: f64,
    pub(crate) threads: f64,
    pub(crate) watches: f64,
    pub(crate) sessions: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ServerCounters {
    pub(crate) sessions: u64,
    pub(crate) watches: u64,
    pub(crate) connections: u64,
}

pub(crate) fn measure(at: Duration, allocated: usize, counters: ServerCounters) -> Sample {
    Sample {
        at: at.as_secs_f64(),
        resident_bytes: resident_bytes() as f64,
        allocated_bytes: allocated as f64,
        descriptors: count_entries("/proc/self/fd"),
        threads: count_entries("/proc/self/task"),
        watches: counters.watches as f64,
        sessions: counters.sessions as f64,
    }
}

fn resident_bytes() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) * 1024
}

fn count_entries(path: &str) -> f64 {
    fs::read_dir(path).map_or(0.0, |entries| entries.count() as f64)
}

/// Reads the counters of a server with the four-letter word `mntr`.
pub(crate) fn server_counters(server: SocketAddr) -> io::Result<ServerCounters> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"mntr")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let counter = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let value = line.and_then(|value| value.trim().parse().ok());
        value.ok_or_else(|| io::Error::other(format!("no {name} in what mntr says")))
    };
    Ok(ServerCounters {
        sessions: counter("zk_global_sessions\t")?,
        watches: counter("zk_watch_count\t")?,
        connections: counter("zk_num_alive_connections\t")?,
    })
}
