//! Formats the frames of a server as text, so that the in-memory server and a real one can be
//! compared line by line. Values that legitimately differ between servers are normalized.
//!
//! Session ids become numbers in the order of creation, a fixed offset is subtracted from zxids,
//! and unordered lists are sorted. `ctime` and `mtime` are left out; the only check is that one
//! zxid always comes with the same time.

use std::{collections::HashMap, fmt::Write};

use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, Value, record_type},
    wire::Decoder,
};

use crate::memory_client::{Frame, FrameStream, Received};

pub(crate) const EVENT_XID: i32 = -1;

#[derive(Default)]
pub(crate) struct Normalizer {
    /// How many transactions this server was ahead of the in-memory one when the comparison began.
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

    /// Returns the number of the session with this id, if it is known.
    pub(crate) fn session(&self, id: i64) -> Option<usize> {
        self.sessions.get(&id).copied()
    }

    pub(crate) fn receive_line(&mut self, stream: &mut FrameStream, op: Option<OpCode>) -> String {
        match stream.receive() {
            Received::Frame(frame) => self.line(&Frame::parse(frame), op),
            Received::Closed => "hung up".into(),
            Received::Timeout => "nothing".into(),
        }
    }

    /// Formats a frame. `op` is the request that it answers, if any. The line ends with the number
    /// of trailing bytes, such as `+0`. A body that cannot be decoded is shown in hex.
    pub(crate) fn line(&mut self, frame: &Frame, op: Option<OpCode>) -> String {
        let ReplyHeader { xid, zxid, err } = frame.header;
        let zxid = self.normalized_zxid(zxid.0);
        let mut line = match xid {
            EVENT_XID => format!("event {zxid} "),
            _ => format!("reply {xid} {zxid} {err:?} "),
        };
        let is_bare_error = err != ErrorCode::Ok && frame.body.is_empty();
        let record = if xid == EVENT_XID {
            Some("WatcherEvent")
        } else if is_bare_error {
            None
        } else {
            op.and_then(OpCode::response_record)
        };
        if let Some(record) = record {
            let mut body = Decoder::new(frame.body.clone());
            let decoded = record_type(record).expect("there is such a record").decode(&mut body);
            if let Ok(value) = decoded {
                self.write_value(&value, "", &mut line);
                _ = write!(line, " +{}", body.remaining());
                return line;
            }
        }
        _ = write!(line, "{:02x?}", &frame.body[..]);
        line
    }

    /// Subtracts this server's offset from a zxid. Values up to the offset stay unchanged,
    /// including −1 and 0, which mean "no zxid".
    fn normalized_zxid(&self, zxid: i64) -> i64 {
        if zxid > self.zxid_offset { zxid - self.zxid_offset } else { zxid }
    }

    /// Converts a normalized zxid back to this server's zxid, by adding the offset.
    pub(crate) fn server_zxid(&self, zxid: i64) -> i64 {
        self.zxid_offset + zxid
    }

    /// Returns by how much this server's zxids exceed those of the in-memory server.
    pub(crate) fn zxid_offset(&self) -> i64 {
        self.zxid_offset
    }

    /// Appends `value` to `line`. `field` is its name in the enclosing record, or empty.
    fn write_value(&mut self, value: &Value, field: &str, line: &mut String) {
        match value {
            Value::Number(id) if field == "ephemeralOwner" && *id != 0 => match self.session(*id) {
                Some(number) => _ = write!(line, "session {number}"),
                None => line.push_str("an unknown session"),
            },
            Value::Number(zxid) if field.ends_with("zxid") => _ = write!(line, "{}", self.normalized_zxid(*zxid)),
            Value::Number(number) => _ = write!(line, "{number}"),
            Value::Vector(items) => self.write_list(items, field, line),
            Value::Record(fields) => {
                self.check_times(value, line);
                line.push('{');
                for (field, value) in fields.iter().filter(|(field, _)| !matches!(*field, "ctime" | "mtime")) {
                    _ = write!(line, "{field}: ");
                    self.write_value(value, field, line);
                    line.push(' ');
                }
                line.push('}');
            }
            Value::Null | Value::Boolean(_) | Value::Text(_) | Value::Buffer(_) => _ = write!(line, "{value:?}"),
        }
    }

    fn write_list(&mut self, items: &[Value], field: &str, line: &mut String) {
        let mut texts = Vec::new();
        for item in items {
            let mut text = String::new();
            self.write_value(item, "", &mut text);
            texts.push(text);
        }
        match field {
            "children" | "ephemerals" | "clientInfo" => texts.sort(),
            "acl" => sort_digests(&mut texts),
            _ => {}
        }
        _ = write!(line, "[{}]", texts.join(", "));
    }

    /// Appends an error to the line if a `Stat` pairs a zxid with another time than an earlier
    /// `Stat` did. The line then differs from the other server's, which fails the comparison.
    fn check_times(&mut self, value: &Value, line: &mut String) {
        for (zxid_field, time_field) in [("czxid", "ctime"), ("mzxid", "mtime")] {
            if let (Some(Value::Number(zxid)), Some(Value::Number(found))) =
                (value.get(zxid_field), value.get(time_field))
            {
                let known = *self.times.entry(*zxid).or_insert(*found);
                if known != *found {
                    _ = write!(line, "{time_field} is {found}, but transaction {zxid} was at {known} ");
                }
            }
        }
    }
}

/// Sorts adjacent `digest` entries of a formatted ACL that have the same permissions. A server
/// expands an `auth` entry into one entry for each identity of the connection, in hash order.
fn sort_digests(entries: &mut [String]) {
    // A formatted entry looks like `{perms: 31 id: {…} }`.
    let perms = |entry: &String| entry.split(" id: ").next().map(str::to_owned);
    let is_same_group = |one: &String, next: &String| {
        [one, next].iter().all(|entry| entry.contains("digest")) && perms(one) == perms(next)
    };
    for run in entries.chunk_by_mut(is_same_group) {
        run.sort();
    }
}
