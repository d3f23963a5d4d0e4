//! Checks a transcript of a connection: its frames, in the order in which they were sent and
//! received.
//!
//! As on a real connection, the frames have no types. The first frame of each direction belongs to
//! the handshake, the header of a request contains its operation, and a reply is decoded by the
//! operation of its request.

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
    json::{Json, buffer},
    required,
};

/// The size of a reply header. A server that refuses a client sends only a reply header instead of
/// a connect response.
const REPLY_HEADER_BYTES: usize = 16;

const NOTIFICATION_XID: i32 = -1;
const PING_XID: i32 = -2;

/// Returns all errors of a transcript.
pub(super) fn check(transcript: &Map<String, Json>) -> Vec<String> {
    let frames = match required(transcript, "frames", "a list", Json::as_array) {
        Ok(frames) => frames,
        Err(failure) => return vec![failure],
    };
    let mut failures = Vec::new();
    let mut connection = Connection::default();
    let mut frames_seen = 0;
    for (index, frame) in frames.iter().enumerate() {
        match check_frame(frame, &mut connection) {
            Ok(seen) => frames_seen += usize::from(seen),
            Err(failure) => failures.push(format!("frames[{index}]: {failure}")),
        }
    }
    failures.extend(connection.end());
    if frames_seen == 0 && failures.is_empty() {
        failures.push("frames: none".to_owned());
    }
    failures
}

/// Checks one entry of the transcript's `frames` list. Returns `Ok(true)` for a valid frame, and
/// `Ok(false)` for an entry that records the closing of the connection. Such an entry has no `hex`,
/// and its `direction` ends with `_closes`.
fn check_frame(step: &Json, connection: &mut Connection) -> Result<bool, String> {
    let step = step.as_object().ok_or("expected an object")?;
    let direction = required(step, "direction", "a string", Json::as_str)?;
    if !step.contains_key("hex") {
        if !direction.ends_with("_closes") {
            return Err(format!("hex: missing in a frame {direction}"));
        }
        // Reset the state: later frames belong to a new connection.
        let unexplained = std::mem::take(connection).end();
        return if unexplained.is_empty() { Ok(false) } else { Err(unexplained.join("; ")) };
    }
    let frame = only_frame(&required(step, "hex", "hex digits", buffer)?)?;
    if step.contains_key("record") {
        let failures = frame::check(step);
        if !failures.is_empty() {
            return Err(failures.join("; "));
        }
    }
    match direction {
        "client_to_server" => connection.client_frame(&frame),
        "server_to_client" => connection.server_frame(&frame),
        _ => Err(format!("direction: {direction:?} is neither client_to_server nor server_to_client")),
    }?;
    Ok(true)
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
    fn client_frame(&mut self, frame: &Bytes) -> Result<(), String> {
        if !self.has_connect_request {
            self.has_connect_request = true;
            return round_trip(frame, &["ConnectRequest"]);
        }
        let header: RequestHeader = Decoder::new(frame.clone()).get().map_err(|error| error.to_string())?;
        let decode_error = match header.op {
            OpCode::Unknown(_) => None,
            op => round_trip(frame, &names("RequestHeader", op.request_record())).err(),
        };
        // The reply to a ping has a fixed xid, whatever the request had.
        let xid = if header.op == OpCode::Ping { PING_XID } else { header.xid };
        self.in_flight.push(Request { xid, op: header.op, decode_error });
        Ok(())
    }

    fn server_frame(&mut self, frame: &Bytes) -> Result<(), String> {
        if !self.has_connect_request {
            return Err("a server's frame before the client's first".to_owned());
        }
        if !self.has_connect_response {
            self.has_connect_response = true;
            let refused = frame.len() == REPLY_HEADER_BYTES;
            return round_trip(frame, &[if refused { "ReplyHeader" } else { "ConnectResponse" }]);
        }
        let header: ReplyHeader = Decoder::new(frame.clone()).get().map_err(|error| error.to_string())?;
        let op = if header.xid == NOTIFICATION_XID { OpCode::Notification } else { self.take_request(&header)? };
        // The bytes after an error have to be ignored, and those of an unknown operation cannot be
        // decoded.
        if header.err != ErrorCode::Ok || matches!(op, OpCode::Unknown(_)) {
            let end = frame.len().min(REPLY_HEADER_BYTES);
            return round_trip(&frame.slice(..end), &["ReplyHeader"]);
        }
        round_trip(frame, &names("ReplyHeader", op.response_record()))
    }

    /// Removes the request that this reply answers from `in_flight`, and returns its operation.
    /// Fails if the reply is out of order, or if a malformed request did not get
    /// `MarshallingError`.
    fn take_request(&mut self, header: &ReplyHeader) -> Result<OpCode, String> {
        let index = self.in_flight.iter().position(|request| request.xid == header.xid);
        let index = index.ok_or_else(|| format!("reply to xid {}, but there is no such request", header.xid))?;
        let request = self.in_flight.remove(index);
        let overtaken = self.in_flight[..index].iter().find(|earlier| is_in_order(earlier.op));
        if let (true, Some(earlier)) = (is_in_order(request.op), overtaken) {
            return Err(format!("reply to xid {} before the reply to xid {}", request.xid, earlier.xid));
        }
        match request.decode_error {
            Some(decode_error) if header.err != ErrorCode::MarshallingError => {
                Err(format!("the request: {decode_error}"))
            }
            _ => Ok(request.op),
        }
    }

    /// Ends the connection. Returns the decode errors of unanswered requests: a malformed request
    /// passes only if the server's reply confirms that it is malformed.
    fn end(self) -> Vec<String> {
        self.in_flight.into_iter().filter_map(|request| request.decode_error).collect()
    }
}

/// Returns whether the server always answers this operation, and does so in request order.
fn is_in_order(op: OpCode) -> bool {
    !matches!(op, OpCode::Auth | OpCode::Sasl | OpCode::Check | OpCode::Unknown(_))
}

/// Returns the names of a frame's records: the header, and the body if the operation has one.
fn names(header: &'static str, body: Option<&'static str>) -> Vec<&'static str> {
    [Some(header), body].into_iter().flatten().collect()
}

/// Decodes the records, checks that no bytes are left over, and that they encode to the same bytes.
fn round_trip(frame: &Bytes, names: &[&str]) -> Result<(), String> {
    let find = |name: &&str| record_type(name).ok_or_else(|| format!("there is no record named {name}"));
    let records = names.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let (values, rest) = decode(frame, &records)?;
    if !rest.is_empty() {
        return Err(format!("{} bytes are left over after {}: {}", rest.len(), names.join("+"), hex(&rest)));
    }
    check_encoding(records.into_iter().zip(&values), frame)
}
