//! Checks a transcript of a connection: its frames, in the order in which they were sent and
//! received.
//!
//! As on a real connection, the frames have no types. The first frame of each direction belongs to
//! the handshake, the header of a request contains its operation, and a reply is decoded by the
//! operation of its request.
//!
//! A transcript may contain a malformed request. It passes only if the server answers it with
//! `MarshallingError`.

use bytes::Bytes;
use serde_json::Map;
use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, RequestHeader, record_type},
    wire::Decoder,
};

use super::{
    bytes::{check_encoding, decode, hex, only_frame},
    frame,
    json::{Json, hex_bytes},
    read_field,
};

/// The size of a reply header. A server that refuses a client sends only a reply header instead of
/// a connect response.
const REPLY_HEADER_BYTES: usize = 16;

const NOTIFICATION_XID: i32 = -1;
const PING_XID: i32 = -2;

pub(super) fn check(transcript: &Map<String, Json>) -> Vec<String> {
    let entries = match read_field(transcript, "frames", "a list", Json::as_array) {
        Ok(entries) => entries,
        Err(failure) => return vec![failure],
    };
    let mut failures = Vec::new();
    let mut connection = Connection::default();
    let mut has_frames = false;
    for (index, entry) in entries.iter().enumerate() {
        match check_entry(entry, &mut connection) {
            Ok(EntryKind::Frame) => has_frames = true,
            Ok(EntryKind::Close) => {}
            Err(failure) => failures.push(format!("frames[{index}]: {failure}")),
        }
    }
    failures.extend(connection.into_decode_errors());
    if !has_frames && failures.is_empty() {
        failures.push("frames: none".to_owned());
    }
    failures
}

/// What an entry of the transcript's `frames` list records.
enum EntryKind {
    Frame,
    /// One side closed the connection. Later frames belong to a new one.
    Close,
}

fn check_entry(entry: &Json, connection: &mut Connection) -> Result<EntryKind, String> {
    let entry = entry.as_object().ok_or("expected an object")?;
    let direction = read_field(entry, "direction", "a string", Json::as_str)?;
    if entry.contains_key("hex") {
        check_frame(entry, direction, connection)?;
        Ok(EntryKind::Frame)
    } else if direction.ends_with("_closes") {
        let closed = std::mem::take(connection);
        fail_if_any(&closed.into_decode_errors())?;
        Ok(EntryKind::Close)
    } else {
        Err(format!("hex: missing in a frame {direction}"))
    }
}

fn check_frame(entry: &Map<String, Json>, direction: &str, connection: &mut Connection) -> Result<(), String> {
    let bytes = read_field(entry, "hex", "hex digits", hex_bytes)?;
    let frame = only_frame(&bytes)?;
    // An entry that names its records is also a single-frame test vector.
    if entry.contains_key("record") {
        fail_if_any(&frame::check(entry))?;
    }
    match direction {
        "client_to_server" => connection.check_client_frame(&frame),
        "server_to_client" => connection.check_server_frame(&frame),
        _ => Err(format!("direction: {direction:?} is neither client_to_server nor server_to_client")),
    }
}

fn fail_if_any(failures: &[String]) -> Result<(), String> {
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

/// The state of a connection that is needed to decode its frames.
#[derive(Default)]
struct Connection {
    has_connect_request: bool,
    has_connect_response: bool,
    in_flight: Vec<Request>,
}

/// A request that waits for its reply.
struct Request {
    /// The xid of the expected reply.
    xid: i32,
    op: OpCode,
    /// The error, if the request does not decode. The server must then refuse it.
    decode_error: Option<String>,
}

impl Connection {
    fn check_client_frame(&mut self, frame: &Bytes) -> Result<(), String> {
        if !self.has_connect_request {
            self.has_connect_request = true;
            return check_round_trip(frame, &["ConnectRequest"]);
        }
        let header: RequestHeader = Decoder::new(frame.clone()).get().map_err(|error| error.to_string())?;
        let decode_error = match header.op {
            OpCode::Unknown(_) => None,
            op => check_round_trip(frame, &record_names("RequestHeader", op.request_record())).err(),
        };
        // The reply to a ping has a fixed xid, whatever the request had.
        let xid = if header.op == OpCode::Ping { PING_XID } else { header.xid };
        self.in_flight.push(Request { xid, op: header.op, decode_error });
        Ok(())
    }

    fn check_server_frame(&mut self, frame: &Bytes) -> Result<(), String> {
        if !self.has_connect_request {
            return Err("a server's frame before the client's first".to_owned());
        }
        if !self.has_connect_response {
            self.has_connect_response = true;
            let refused = frame.len() == REPLY_HEADER_BYTES;
            return check_round_trip(frame, &[if refused { "ReplyHeader" } else { "ConnectResponse" }]);
        }
        let header: ReplyHeader = Decoder::new(frame.clone()).get().map_err(|error| error.to_string())?;
        let op = if header.xid == NOTIFICATION_XID { OpCode::Notification } else { self.take_request(&header)? };
        // The bytes after an error have to be ignored, and those of an unknown operation cannot be
        // decoded.
        if header.err != ErrorCode::Ok || matches!(op, OpCode::Unknown(_)) {
            let end = frame.len().min(REPLY_HEADER_BYTES);
            return check_round_trip(&frame.slice(..end), &["ReplyHeader"]);
        }
        check_round_trip(frame, &record_names("ReplyHeader", op.response_record()))
    }

    /// Removes the request that this reply answers from `in_flight`, and returns its operation.
    /// Fails if the reply is out of order, or if a malformed request did not get
    /// `MarshallingError`.
    fn take_request(&mut self, header: &ReplyHeader) -> Result<OpCode, String> {
        let index = self.in_flight.iter().position(|request| request.xid == header.xid);
        let index = index.ok_or_else(|| format!("reply to xid {}, but there is no such request", header.xid))?;
        let request = self.in_flight.remove(index);
        if is_answered_in_order(request.op) {
            let sent_earlier = &self.in_flight[..index];
            if let Some(overtaken) = sent_earlier.iter().find(|earlier| is_answered_in_order(earlier.op)) {
                return Err(format!("reply to xid {} before the reply to xid {}", request.xid, overtaken.xid));
            }
        }
        match request.decode_error {
            Some(decode_error) if header.err != ErrorCode::MarshallingError => {
                Err(format!("the request: {decode_error}"))
            }
            _ => Ok(request.op),
        }
    }

    /// Returns the decode errors of the requests that the server never answered.
    fn into_decode_errors(self) -> Vec<String> {
        self.in_flight.into_iter().filter_map(|request| request.decode_error).collect()
    }
}

/// Returns whether the server always answers this operation, and does so in request order.
///
/// Authentication bypasses the server's request queue, and so can the refusal of an unknown
/// operation. Some releases never answer a successful `check` outside of a multi.
fn is_answered_in_order(op: OpCode) -> bool {
    !matches!(op, OpCode::Auth | OpCode::Sasl | OpCode::Check | OpCode::Unknown(_))
}

fn record_names(header: &'static str, body: Option<&'static str>) -> Vec<&'static str> {
    [Some(header), body].into_iter().flatten().collect()
}

/// Decodes the records, checks that no bytes are left over, and that they encode to the same bytes.
fn check_round_trip(frame: &Bytes, names: &[&str]) -> Result<(), String> {
    let find = |name: &&str| record_type(name).ok_or_else(|| format!("there is no record named {name}"));
    let records = names.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let (values, rest) = decode(frame, &records)?;
    if !rest.is_empty() {
        return Err(format!("{} bytes are left over after {}: {}", rest.len(), names.join("+"), hex(&rest)));
    }
    check_encoding(records.into_iter().zip(&values), frame)
}
