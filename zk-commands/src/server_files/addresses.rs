//! Finds each session's client addresses in the servers' text logs. Transaction logs lack them.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    path::PathBuf,
};

use zk_proto::SessionId;

use crate::failure::{About, Failure};

/// The client addresses of each session, from servers' logs or audit logs.
#[derive(Debug, Default)]
pub(crate) struct Addresses(BTreeMap<SessionId, Vec<String>>);

impl Addresses {
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, Failure> {
        let mut addresses = Self::default();
        for path in paths {
            let log = BufReader::new(crate::input::file::open(path).about(path.display())?);
            for line in log.split(b'\n') {
                addresses.add_line(&String::from_utf8_lossy(&line.about(path.display())?));
            }
        }
        Ok(addresses)
    }

    /// Returns the addresses of a session, in the order of the log.
    pub(crate) fn of(&self, session: SessionId) -> &[String] {
        self.0.get(&session).map(Vec::as_slice).unwrap_or_default()
    }

    /// Adds the session and address of a line, if it contains both. The format depends on the
    /// release:
    ///
    /// * `Established session 0x1 with negotiated timeout 30000 for client /10.0.0.7:40370`
    /// * `Client attempting to renew session: session = 0x1, zxid = 0x0, timeout = 30000, address =
    ///   /10.0.0.7:40370`
    /// * `session=0x1 user=… ip=10.0.0.7 operation=delete znode=/a result=success`, with tabs
    fn add_line(&mut self, line: &str) {
        let Some(session) = find_session_id(line) else { return };
        let words = || line.split([' ', '\t', ',']);
        let socket_address = words().find_map(|word| word.strip_prefix('/').filter(|word| word.contains(':')));
        let audit_log_ip = words().find_map(|word| word.strip_prefix("ip="));
        // Prefer `ip=`: in an audit log, a word that looks like an address may be part of a path.
        let Some(address) = audit_log_ip.or(socket_address) else { return };
        let known = self.0.entry(session).or_default();
        if !address.is_empty() && !known.iter().any(|known| known == address) {
            known.push(address.to_string());
        }
    }
}

/// Returns the first session id in a line.
fn find_session_id(line: &str) -> Option<SessionId> {
    let mut rest = line;
    while let Some((_, after)) = rest.split_once("session") {
        let number = after.trim_prefix("id").trim_start_matches([' ', ':', '=']);
        if let Some(number) = number.strip_prefix("0x") {
            let digits = number.find(|character: char| !character.is_ascii_hexdigit()).unwrap_or(number.len());
            return u64::from_str_radix(&number[..digits], 16).ok().map(|id| SessionId(id as i64));
        }
        rest = after;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_formats_of_all_releases_are_parsed() {
        let mut addresses = Addresses::default();
        for line in [
            "2026-11-22 10:00:00,123 [myid:] - INFO  [SyncThread:0:ZooKeeperServer@694] - Established session 0x1 with \
             negotiated timeout 30000 for client /10.0.0.7:40370",
            "Client attempting to renew session: session = 0x8200000000000002, zxid = 0x0, timeout = 1, address = /[::1]:5",
            "INFO audit.Log4jAuditLogger: session=0x3\tuser=10.0.0.9\tip=10.0.0.9\toperation=delete\tznode=/a:b\tresult=success",
            "Closed socket connection for client /10.0.0.8:1 which had sessionid 0x1",
            "Closed socket connection for client /10.0.0.8:1 which had sessionid 0x1",
            "Processing srvr command from /127.0.0.1:59264",
            "session expired",
        ] {
            addresses.add_line(line);
        }

        assert_eq!(addresses.of(SessionId(1)), ["10.0.0.7:40370", "10.0.0.8:1"]);
        assert_eq!(addresses.of(SessionId(0x8200_0000_0000_0002_u64 as i64)), ["[::1]:5"]);
        assert_eq!(addresses.of(SessionId(3)), ["10.0.0.9"]);
        assert_eq!(addresses.0.len(), 3);
    }
}
