//! Converts the frames of a server to lines that are equal exactly if two servers behave the same.
//!
//! Sessions are numbered in the order of their creation. Times are compared through their
//! transactions: everything that one transaction changed must have the same time, and both servers
//! must agree on the transaction.

use std::{collections::HashMap, fmt::Write};

use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, Value, record_type},
    wire::Decoder,
};

use crate::memory_client::{Frame, FrameStream, Received};

/// The xid of all events.
pub(crate) const EVENT_XID: i32 = -1;

#[derive(Default)]
pub(crate) struct Normalizer {
    /// The number of transactions of this server that the other one did not have.
    zxid_offset: i64,
    /// The number of each session, by its id.
    sessions: HashMap<i64, usize>,
    /// The time of each transaction, by its zxid.
    times: HashMap<i64, i64>,
}

impl Normalizer {
    pub(crate) fn new(zxid_offset: i64) -> Self {
        Self { zxid_offset, ..Self::default() }
    }

    pub(crate) fn number_session(&mut self, id: i64, number: usize) {
        self.sessions.insert(id, number);
    }

    /// Returns the session's number, if it is a session.
    pub(crate) fn session(&self, id: i64) -> Option<usize> {
        self.sessions.get(&id).copied()
    }

    /// Returns the next frame of a connection as a line.
    pub(crate) fn next_line(&mut self, stream: &mut FrameStream, op: Option<OpCode>) -> String {
        match stream.receive() {
            Received::Frame(frame) => self.line(&Frame::parse(frame), op),
            Received::Closed => "hung up".into(),
            Received::Timeout => "nothing".into(),
        }
    }

    pub(crate) fn line(&mut self, frame: &Frame, op: Option<OpCode>) -> String {
        let ReplyHeader { xid, zxid, err } = frame.header;
        let zxid = self.normalized_zxid(zxid.0);
        let mut line = match xid {
            EVENT_XID => format!("event {zxid} "),
            _ => format!("reply {xid} {zxid} {err:?} "),
        };
        let record = match op {
            _ if xid == EVENT_XID => Some("WatcherEvent"),
            Some(op) if err == ErrorCode::Ok || !frame.body.is_empty() => op.response_record(),
            Some(_) | None => None,
        };
        let value = record.map(|record| {
            let mut body = Decoder::new(frame.body.clone());
            let value = record_type(record).expect("there is such a record").decode(&mut body);
            (value, body.remaining())
        });
        match value {
            Some((Ok(value), left)) => {
                self.print(&value, "", &mut line);
                _ = write!(line, " +{left}");
            }
            Some((Err(_), _)) | None => _ = write!(line, "{:02x?}", &frame.body[..]),
        }
        line
    }

    /// Returns a zxid of this server without its offset. −1 and 0 mean none.
    fn normalized_zxid(&self, zxid: i64) -> i64 {
        if zxid > self.zxid_offset { zxid - self.zxid_offset } else { zxid }
    }

    /// Returns this server's zxid for a normalized one.
    pub(crate) fn server_zxid(&self, zxid: i64) -> i64 {
        self.zxid_offset + zxid
    }

    fn print(&mut self, value: &Value, field: &str, line: &mut String) {
        match value {
            Value::Number(id) if field == "ephemeralOwner" && *id != 0 => match self.session(*id) {
                Some(number) => _ = write!(line, "session {number}"),
                None => line.push_str("an unknown session"),
            },
            Value::Number(zxid) if field.ends_with("zxid") => _ = write!(line, "{}", self.normalized_zxid(*zxid)),
            Value::Number(number) => _ = write!(line, "{number}"),
            Value::Vector(items) => {
                let mut items: Vec<_> = items
                    .iter()
                    .map(|item| {
                        let mut line = String::new();
                        self.print(item, "", &mut line);
                        line
                    })
                    .collect();
                match field {
                    "children" | "ephemerals" | "clientInfo" => items.sort(),
                    "acl" => sort_digests(&mut items),
                    _ => {}
                }
                _ = write!(line, "[{}]", items.join(", "));
            }
            Value::Record(fields) => {
                self.check_times(value, line);
                line.push('{');
                for (field, value) in fields.iter().filter(|(field, _)| !matches!(*field, "ctime" | "mtime")) {
                    _ = write!(line, "{field}: ");
                    self.print(value, field, line);
                    line.push(' ');
                }
                line.push('}');
            }
            Value::Null | Value::Boolean(_) | Value::Text(_) | Value::Buffer(_) => _ = write!(line, "{value:?}"),
        }
    }

    /// Adds an error to the line if a time is not that of its transaction.
    fn check_times(&mut self, value: &Value, line: &mut String) {
        for (zxid, time) in [("czxid", "ctime"), ("mzxid", "mtime")] {
            if let (Some(Value::Number(zxid)), Some(Value::Number(found))) = (value.get(zxid), value.get(time)) {
                let known = *self.times.entry(*zxid).or_insert(*found);
                if known != *found {
                    _ = write!(line, "{time} is {found}, but transaction {zxid} was at {known} ");
                }
            }
        }
    }
}

/// Sorts neighbouring identities that may come from one `auth` entry: servers store those of a
/// connection in a hash set.
fn sort_digests(entries: &mut [String]) {
    let perms = |entry: &String| entry.split(" id: ").next().map(str::to_owned);
    let is_same_group = |one: &String, next: &String| {
        [one, next].iter().all(|entry| entry.contains("digest")) && perms(one) == perms(next)
    };
    for run in entries.chunk_by_mut(is_same_group) {
        run.sort();
    }
}
