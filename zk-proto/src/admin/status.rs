//! The status of a server, as in `srvr` and `stat`.

use alloc::{
    string::{String, ToString},
    vec::Vec,
};
use core::fmt;

use super::connection::{self, Connection, parse_hex};
use crate::ids::Zxid;

const VERSION_PREFIXES: [&str; 2] = ["Zookeeper version: ", "ClickHouse Keeper version: "];

/// The answer to `srvr` and `stat`.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Status {
    /// Version and build of the server.
    pub version: String,
    /// Whether the server has no quorum and only serves read-only clients.
    pub is_read_only: bool,
    /// The connections, with fewer values than `cons` reports. Only `stat` returns them.
    pub connections_in_short: Vec<Connection>,
    /// How long requests took.
    pub latency: Option<Latency>,
    /// How many packets were received.
    pub received: Option<u64>,
    /// How many packets were sent.
    pub sent: Option<u64>,
    /// How many connections there are.
    pub connections: Option<u64>,
    /// How many requests are not answered yet.
    pub outstanding: Option<u64>,
    /// The last transaction.
    pub zxid: Option<Zxid>,
    /// The server's role in the ensemble.
    pub mode: Option<Mode>,
    /// The number of nodes, as the server reports it. ZooKeeper counts the root twice.
    pub node_count: Option<u64>,
    /// Unknown fields: names and values.
    pub others: Vec<(String, String)>,
}

/// Milliseconds from a request's arrival to its answer, since the start or the last reset.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Latency {
    /// The shortest.
    pub min_ms: f64,
    /// The mean.
    pub avg_ms: f64,
    /// The longest.
    pub max_ms: f64,
}

/// The role of a server in its ensemble.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// There is no ensemble.
    Standalone,
    /// The leader.
    Leader,
    /// A follower, which votes.
    Follower,
    /// An observer, which does not vote.
    Observer,
    /// The server has no quorum.
    ReadOnly,
    /// A role that this version does not know.
    Unknown(String),
}

impl Status {
    /// Parses an answer. Returns `None` when it does not begin with a version.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let first = lines.next()?;
        let version = VERSION_PREFIXES.iter().find_map(|prefix| first.strip_prefix(prefix))?.to_string();
        let mut status = Self { version, ..Self::default() };
        for line in lines {
            if line.starts_with("READ-ONLY mode") {
                status.is_read_only = true;
            } else if line.starts_with(' ') {
                status.connections_in_short.extend(connection::parse(line));
            } else if let Some((name, value)) = line.split_once(':') {
                // Older releases of ClickHouse Keeper write `Sent : 1`.
                status.set_field(name.trim_end(), value.trim());
            }
        }
        Some(status)
    }

    fn set_field(&mut self, name: &str, value: &str) {
        match name {
            "Latency min/avg/max" => self.latency = Latency::parse(value),
            "Received" => self.received = value.parse().ok(),
            "Sent" => self.sent = value.parse().ok(),
            "Connections" => self.connections = value.parse().ok(),
            "Outstanding" => self.outstanding = value.parse().ok(),
            "Zxid" => self.zxid = zxid(value),
            "Mode" => self.mode = Some(Mode::from(value)),
            "Node count" => self.node_count = value.parse().ok(),
            // The heading above the connection lines of `stat`.
            "Clients" => {}
            name => self.others.push((name.to_string(), value.to_string())),
        }
    }
}

/// Parses a transaction id. ClickHouse Keeper writes zero as `0x`, and decimal digits in older
/// releases.
fn zxid(value: &str) -> Option<Zxid> {
    if value == "0x" {
        return Some(Zxid(0));
    }
    parse_hex(value).or_else(|| value.parse().ok()).map(Zxid)
}

impl Latency {
    fn parse(value: &str) -> Option<Self> {
        let mut parts = value.split('/').map(|part| part.parse::<f64>().ok());
        Some(Self { min_ms: parts.next()??, avg_ms: parts.next()??, max_ms: parts.next()?? })
    }
}

impl From<&str> for Mode {
    fn from(text: &str) -> Self {
        match text {
            "standalone" => Self::Standalone,
            "leader" => Self::Leader,
            "follower" => Self::Follower,
            "observer" => Self::Observer,
            "read-only" => Self::ReadOnly,
            other => Self::Unknown(other.to_string()),
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Standalone => "standalone",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Observer => "observer",
            Self::ReadOnly => "read-only",
            Self::Unknown(text) => text,
        })
    }
}

#[cfg(test)]
mod tests;
