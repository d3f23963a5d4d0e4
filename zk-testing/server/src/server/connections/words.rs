//! Four-letter words, such as `ruok`. A client sends one as the first four bytes of a connection,
//! and the server answers in plain text.

use std::fmt::Write;

use zk_proto::SessionId;

use super::{Connection, ConnectionSlot};
use crate::server::{Server, Version, java};

/// The words that real servers know. Any other four bytes are the length of a connect request.
const KNOWN: [&str; 18] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst", "srvr", "stat",
    "stmk", "wchc", "wchp", "wchs",
];

/// Returns the four-letter word in the first four bytes, if they are one.
pub(crate) fn parse(first: [u8; 4]) -> Option<&'static str> {
    KNOWN.into_iter().find(|word| word.as_bytes() == first)
}

impl Server {
    /// Sends the answer to a word, and closes the connection.
    pub(crate) fn answer_word(&mut self, slot: ConnectionSlot, word: &'static str) {
        let answer = if self.options.answers_word(word) { self.execute_word(slot, word) } else { None };
        // A word that this server does not implement gets the same answer as a disabled one.
        let text = answer.unwrap_or_else(|| format!("{word} is not executed because it is not in the whitelist.\n"));
        if let Some(connection) = self.connections.get_mut(slot) {
            connection.out.extend_from_slice(text.as_bytes());
        }
        self.close_connection(slot);
    }

    /// Executes a word and returns its answer, or `None` if this server does not implement it.
    fn execute_word(&mut self, requester: ConnectionSlot, word: &str) -> Option<String> {
        let mut text = String::new();
        match word {
            "ruok" => text.push_str("imok"),
            "isro" => text.push_str(if self.is_read_only() { "ro" } else { "rw" }),
            "srvr" => self.write_status(&mut text, None).ok()?,
            "stat" => self.write_status(&mut text, Some(requester)).ok()?,
            "cons" => self.write_connections(&mut text, requester).ok()?,
            "conf" => self.write_configuration(&mut text).ok()?,
            "envi" => self.write_environment(&mut text).ok()?,
            "mntr" => self.write_metrics(&mut text).ok()?,
            "dump" => self.write_dump(&mut text).ok()?,
            "wchs" => self.write_watch_summary(&mut text).ok()?,
            "wchc" => self.write_watches_by_connection(&mut text).ok()?,
            "wchp" => self.write_watches_by_path(&mut text).ok()?,
            "dirs" => text.push_str("datadir_size: 0\nlogdir_size: 0\n"),
            // ZooKeeper's default trace mask.
            "gtmk" => text.push_str("306"),
            "crst" => {
                self.reset_connection_statistics();
                text.push_str("Connection stats reset.\n");
            }
            "srst" => {
                self.statistics.received = 0;
                self.statistics.sent = 0;
                text.push_str("Server stats reset.\n");
            }
            _ => return None,
        }
        Some(text)
    }

    fn reset_connection_statistics(&mut self) {
        for slot in self.connections.slots() {
            if let Some(connection) = self.connections.get_mut(slot) {
                let established_ms = connection.stats.established_ms;
                connection.stats = super::ConnectionStats { established_ms, ..Default::default() };
            }
        }
    }

    fn version_text(&self) -> &'static str {
        match self.options.version {
            Version::Keeper => "v23.2-in-memory",
            Version::V3_4 => "3.4.14-in-memory, built on 03/06/2019 16:18 GMT",
            Version::V3_5 => "3.5.10-in-memory, built on 05/07/2022 01:57 GMT",
            Version::V3_8 => "3.8.0-in-memory, built on 2022-02-25 08:49 UTC",
            Version::Keeper26 => "v26.6-in-memory",
            Version::V3_9 => "3.9.3-in-memory, built on 2024-10-17 23:21 UTC",
            Version::V3_10 => "3.10.0-in-memory, built on 2026-11-10 00:00 UTC",
        }
    }

    fn mode_text(&self) -> &'static str {
        if self.is_read_only() { "read-only" } else { "standalone" }
    }

    /// Writes the answer to `srvr`. With a `requester`, writes the answer to `stat`, which also
    /// lists all connections.
    fn write_status(&self, text: &mut String, requester: Option<ConnectionSlot>) -> std::fmt::Result {
        let product = if self.options.version.is_keeper() { "ClickHouse Keeper" } else { "Zookeeper" };
        writeln!(text, "{product} version: {}", self.version_text())?;
        if self.is_read_only() {
            writeln!(text, "READ-ONLY mode; serving only read-only clients")?;
        }
        if let Some(requester) = requester {
            writeln!(text, "Clients:")?;
            for (slot, connection) in self.connections.iter() {
                writeln!(text, "{})", connection_line_start(connection, slot == requester))?;
            }
            writeln!(text)?;
        }
        writeln!(text, "Latency min/avg/max: 0/0.0/0")?;
        writeln!(text, "Received: {}", self.statistics.received)?;
        writeln!(text, "Sent: {}", self.statistics.sent)?;
        writeln!(text, "Connections: {}", self.connections.len())?;
        writeln!(text, "Outstanding: 0")?;
        writeln!(text, "Zxid: 0x{:x}", self.zxid.0)?;
        writeln!(text, "Mode: {}", self.mode_text())?;
        writeln!(text, "Node count: {}", self.reported_node_count())
    }

    /// Returns the number of nodes as real servers count them: the root counts twice, as `""` and
    /// as `"/"`.
    fn reported_node_count(&self) -> usize {
        self.tree.len() + 1
    }

    /// Writes the answer to `cons`.
    fn write_connections(&self, text: &mut String, requester: ConnectionSlot) -> std::fmt::Result {
        for (slot, connection) in self.connections.iter() {
            text.push_str(&connection_line_start(connection, slot == requester));
            if let Some((id, session)) = connection.session().and_then(|id| Some((id, self.sessions.get(id)?))) {
                let stats = connection.stats;
                let last_op = stats.last.map_or("NA", |last| short_name(last.op));
                let established = stats.established_ms;
                let timeout = session.timeout_ms;
                write!(text, ",sid={id},lop={last_op},est={established},to={timeout}")?;
                if let Some(last) = stats.last {
                    // Negative xids are reserved for special requests, such as pings.
                    if last.xid >= 0 {
                        write!(text, ",lcxid=0x{:x}", last.xid)?;
                    }
                    write!(text, ",lzxid=0x{:x},lresp={}", last.zxid.0, last.time_ms)?;
                }
                text.push_str(",llat=0,minlat=0,avglat=0,maxlat=0");
            }
            text.push_str(")\n");
        }
        text.push('\n');
        Ok(())
    }

    fn write_configuration(&self, text: &mut String) -> std::fmt::Result {
        writeln!(text, "clientPort={}\nsecureClientPort=-1", self.options.client_port)?;
        writeln!(text, "dataDir=(memory)\ndataDirSize=0\ndataLogDir=(memory)\ndataLogSize=0")?;
        writeln!(text, "tickTime={}", self.options.tick_ms())?;
        writeln!(text, "maxClientCnxns={}", self.options.max_connections_per_address)?;
        writeln!(text, "minSessionTimeout={}", self.options.min_timeout_ms())?;
        writeln!(text, "maxSessionTimeout={}", self.options.max_timeout_ms())?;
        writeln!(text, "clientPortListenBacklog=-1\nserverId=0")
    }

    fn write_environment(&self, text: &mut String) -> std::fmt::Result {
        writeln!(text, "Environment:\nzookeeper.version={}", self.version_text())?;
        writeln!(text, "host.name=localhost\nos.name={}\nos.arch={}", std::env::consts::OS, std::env::consts::ARCH)
    }

    fn write_metrics(&self, text: &mut String) -> std::fmt::Result {
        let statistics = &self.statistics;
        writeln!(text, "zk_version\t{}\nzk_server_state\t{}", self.version_text(), self.mode_text())?;
        let sessions = self.sessions.ids().into_iter().filter_map(|id| self.sessions.get(id));
        let locals = sessions.filter(|session| session.is_local).count();
        let values = [
            ("znode_count", self.reported_node_count()),
            ("ephemerals_count", self.tree.ephemerals()),
            ("watch_count", self.watches.len()),
            ("num_alive_connections", self.connections.len()),
            ("global_sessions", self.sessions.len() - locals),
            ("local_sessions", locals),
            ("outstanding_requests", 0),
            ("min_latency", 0),
            ("max_latency", 0),
        ];
        for (name, value) in values {
            writeln!(text, "zk_{name}\t{value}")?;
        }
        writeln!(text, "zk_avg_latency\t0.0\nzk_uptime\t{}", self.now_ms())?;
        writeln!(text, "zk_packets_received\t{}\nzk_packets_sent\t{}", statistics.received, statistics.sent)
    }

    fn write_dump(&self, text: &mut String) -> std::fmt::Result {
        self.write_session_sets(text)?;
        self.write_ephemeral_owners(text)?;
        self.write_connection_sets(text)
    }

    fn write_session_sets(&self, text: &mut String) -> std::fmt::Result {
        let by_expiry = self.sessions.ticks();
        writeln!(text, "SessionTracker dump:\nSession Sets ({})/({}):", by_expiry.len(), self.sessions.len())?;
        for (expires_ms, ids) in by_expiry {
            // Converts the expiry from the server's monotonic clock to the wall clock.
            let wall_ms = self.wall_ms() - signed(self.now_ms()) + signed(*expires_ms);
            writeln!(text, "{} expire at {}:", ids.len(), java::date(wall_ms))?;
            ids.iter().try_for_each(|id| writeln!(text, "\t{id}"))?;
        }
        Ok(())
    }

    fn write_ephemeral_owners(&self, text: &mut String) -> std::fmt::Result {
        let sessions = self.sessions.ids().into_iter().filter_map(|id| Some((id, self.sessions.get(id)?)));
        let owners: Vec<_> = sessions.filter(|(_, session)| !session.ephemerals.is_empty()).collect();
        writeln!(text, "ephemeral nodes dump:\nSessions with Ephemerals ({}):", owners.len())?;
        for (id, session) in owners {
            writeln!(text, "{id}:")?;
            session.ephemerals.iter().try_for_each(|path| writeln!(text, "\t{path}"))?;
        }
        Ok(())
    }

    fn write_connection_sets(&self, text: &mut String) -> std::fmt::Result {
        // Real servers group connections into sets by expiry time. This server reports one set.
        let count = self.connections.len();
        writeln!(text, "Connections dump:\nConnections Sets ({})/({count}):", usize::from(count > 0))?;
        if count > 0 {
            writeln!(text, "{count} expire at {}:", java::date(self.wall_ms()))?;
        }
        self.connections.iter().try_for_each(|(_, connection)| {
            let session = connection.session().unwrap_or_default();
            writeln!(text, "\tip: /{} sessionId: {session}", connection.peer)
        })
    }

    fn write_watch_summary(&self, text: &mut String) -> std::fmt::Result {
        let by_connection = self.watches.data_by_connection();
        let total: usize = by_connection.values().map(|paths| paths.len()).sum();
        let paths = self.watches.data_by_path().len();
        writeln!(text, "{} connections watching {paths} paths\nTotal watches:{total}", by_connection.len())
    }

    fn write_watches_by_connection(&self, text: &mut String) -> std::fmt::Result {
        for (slot, paths) in self.watches.data_by_connection() {
            writeln!(text, "{}", self.session_of(slot))?;
            paths.iter().try_for_each(|path| writeln!(text, "\t{path}"))?;
        }
        writeln!(text)
    }

    fn write_watches_by_path(&self, text: &mut String) -> std::fmt::Result {
        for (path, slots) in self.watches.data_by_path() {
            writeln!(text, "{path}")?;
            slots.iter().try_for_each(|slot| writeln!(text, "\t{}", self.session_of(*slot)))?;
        }
        writeln!(text)
    }

    fn session_of(&self, slot: ConnectionSlot) -> SessionId {
        self.connections.get(slot).and_then(Connection::session).unwrap_or_default()
    }
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// Returns the start of a connection's line in `stat` and `cons`. The caller closes the
/// parenthesis.
fn connection_line_start(connection: &Connection, is_requester: bool) -> String {
    let stats = connection.stats;
    // Real servers print the socket's Java NIO interest set: 1 (`OP_READ`) while they read from it.
    // They have stopped reading from the connection that sent the word, so it shows 0.
    let interest = if is_requester { 0 } else { 1 };
    format!(" /{}[{interest}](queued=0,recved={},sent={}", connection.peer, stats.received, stats.sent)
}

/// Returns the real servers' short name of an operation.
fn short_name(op: zk_proto::code::OpCode) -> &'static str {
    use zk_proto::code::OpCode;
    match op {
        OpCode::Ping => "PING",
        OpCode::Create | OpCode::Create2 | OpCode::CreateContainer | OpCode::CreateTtl => "CREA",
        OpCode::Delete => "DELE",
        OpCode::Exists => "EXIS",
        OpCode::GetData => "GETD",
        OpCode::SetData => "SETD",
        OpCode::GetAcl => "GETA",
        OpCode::SetAcl => "SETA",
        OpCode::GetChildren | OpCode::GetChildren2 => "GETC",
        OpCode::Sync => "SYNC",
        OpCode::Multi => "MULT",
        OpCode::MultiRead => "MLTR",
        OpCode::Reconfig => "RECO",
        OpCode::CheckWatches => "CHKW",
        OpCode::RemoveWatches => "REMW",
        OpCode::SetWatches => "SETW",
        OpCode::SetWatches2 => "STW2",
        OpCode::AddWatch => "ADDW",
        OpCode::GetEphemerals => "GETE",
        OpCode::GetAllChildrenNumber => "GETACN",
        OpCode::WhoAmI => "HOMI",
        _ => "NA",
    }
}

#[cfg(test)]
mod tests {
    use crate::server::{ReadOnly, testing::Harness};

    #[test]
    fn a_word_is_answered_and_ends_the_connection() {
        assert_eq!(ask(&mut Harness::new(), b"ruok"), "imok");
        assert_eq!(ask(&mut Harness::new(), b"ruok and whatever follows"), "imok");
        assert_eq!(ask(&mut Harness::new(), b"isro"), "rw");
        let mut read_only = Harness::with(|options| options.read_only = Some(ReadOnly::NoSessions));
        assert_eq!(ask(&mut read_only, b"isro"), "ro");
    }

    #[test]
    fn a_word_may_arrive_in_two_pieces() {
        let mut harness = Harness::new();
        let connection = harness.dial();
        let mut input = bytes::BytesMut::from(&b"ru"[..]);
        harness.server.handle_input(connection, &mut input, harness.now);
        assert!(!harness.wants_close(connection));
        input.extend_from_slice(b"ok");
        harness.server.handle_input(connection, &mut input, harness.now);

        assert_eq!(harness.server.poll_transmit(connection).as_deref(), Some(&b"imok"[..]));
        assert!(harness.wants_close(connection));
    }

    fn ask(harness: &mut Harness, word: &[u8]) -> String {
        let connection = harness.dial();
        harness.input(connection, word);
        let answer = harness.server.poll_transmit(connection).unwrap_or_default();
        assert!(harness.wants_close(connection));
        String::from_utf8(answer.to_vec()).unwrap()
    }
}
