//! A session that describes what its server sends, without the values that may differ between
//! servers: times, session ids, zxids, and the order of children and of one request's events.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{ConnectResponse, RequestHeader, Value, WatcherEvent, record_type},
    wire::Decoder,
};

use super::request::Request;
use crate::memory_client::{Frame, FrameStream, Received, connect_request, encoded, framed};

const EVENT_XID: i32 = -1;
const AUTH_XID: i32 = -4;

/// What a server has sent because of one request.
#[derive(Debug, PartialEq)]
pub(super) struct Outcome {
    pub(super) error: ErrorCode,
    pub(super) body: String,
    pub(super) events: Vec<String>,
}

pub(super) struct Session {
    stream: FrameStream,
    id: i64,
    last_xid: i32,
    /// The xid of each successful write, by its zxid. Keeper also uses up zxids for other requests.
    writes: HashMap<i64, i32>,
}

impl Session {
    pub(super) fn open(server: SocketAddr) -> Self {
        let mut stream = FrameStream::connect(server, Duration::from_secs(20));
        stream.send(&framed(&encoded(&connect_request(30_000))));
        let Received::Frame(frame) = stream.receive() else { panic!("{server} opens no session") };
        let response: ConnectResponse = Decoder::new(frame).get().unwrap();
        Self { stream, id: response.session_id.0, last_xid: 0, writes: HashMap::new() }
    }

    pub(super) fn perform(&mut self, request: &Request) -> Outcome {
        use OpCode::{Create, Create2, Delete, Multi, SetAcl, SetData};
        let mut events = Vec::new();
        let Frame { header, body } = self.call(request, &mut events);
        // Collects the events that follow the reply. Keeper's reply to a ping could overtake them.
        self.call(&Request::read(OpCode::Exists, "/", false), &mut events);
        events.sort();

        let is_ok = header.err == ErrorCode::Ok;
        if is_ok && matches!(request.op, Create | Create2 | Delete | Multi | SetAcl | SetData) {
            self.writes.entry(header.zxid.0).or_insert(header.xid);
        }
        let mut input = Decoder::new(body);
        let record = request.op.response_record().filter(|_| is_ok && input.remaining() > 0).and_then(record_type);
        let value = record.map_or(Value::Null, |record| record.decode(&mut input).expect(&request.description));
        Outcome { error: header.err, body: format!("{} +{}", self.describe("", &value), input.remaining()), events }
    }

    fn call(&mut self, request: &Request, events: &mut Vec<String>) -> Frame {
        self.last_xid += 1;
        let xid = if request.op == OpCode::Auth { AUTH_XID } else { self.last_xid };
        self.stream.send(&framed(&[&encoded(&RequestHeader { xid, op: request.op })[..], &request.body].concat()));
        loop {
            let Received::Frame(frame) = self.stream.receive() else { panic!("no reply to {}", request.description) };
            let frame = Frame::parse(frame);
            if frame.header.xid != EVENT_XID {
                assert_eq!(frame.header.xid, xid);
                return frame;
            }
            let WatcherEvent { event_type, path, .. } = frame.decode();
            events.push(format!("{event_type:?} {}", path.unwrap()));
        }
    }

    fn describe(&self, field: &str, value: &Value) -> String {
        match value {
            Value::Number(id) if field == "ephemeralOwner" && *id == self.id => "this session".to_owned(),
            Value::Number(zxid) if field.ends_with("zxid") => format!("{:?}", self.writes.get(zxid)),
            Value::Number(number) => number.to_string(),
            Value::Vector(items) => {
                let mut items: Vec<_> = items.iter().map(|item| self.describe("", item)).collect();
                if field == "children" {
                    items.sort();
                }
                format!("[{}]", items.join(", "))
            }
            Value::Record(fields) => {
                let compared = fields.iter().filter(|(name, _)| !matches!(*name, "ctime" | "mtime"));
                let fields: Vec<_> =
                    compared.map(|(name, value)| format!("{name}: {}", self.describe(name, value))).collect();
                format!("{{{}}}", fields.join(", "))
            }
            Value::Null | Value::Boolean(_) | Value::Text(_) | Value::Buffer(_) => format!("{value:?}"),
        }
    }
}
