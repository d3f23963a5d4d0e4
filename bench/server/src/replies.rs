//! Answers requests with fixed data. A few paths, such as [`FIRE`] and [`PINGS`], instead control
//! the server or return its measurements.

use std::sync::atomic::Ordering::Relaxed;

use bench_harness::{DROP, FIRE, LARGE_BYTES, LARGE_NODE, PINGS, REWATCHED, SMALL_DATA};

use crate::state::State;

const NOTIFICATION_XID: i32 = -1;
const REPLY_HEADER_BYTES: usize = 16;

/// The zxid of all replies. Notifications have none.
const ZXID: i64 = 1;
const NO_ZXID: i64 = -1;

const NODE_DATA_CHANGED: i32 = 3;
const SYNC_CONNECTED: i32 = 3;

const OK: i32 = 0;
const UNIMPLEMENTED: i32 = -6;

/// The header of a result in a multi: opcode `getData`, not done, no error.
const MULTI_GET_DATA: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
/// The header that ends a multi: opcode -1, done, error -1.
const MULTI_END: [u8; 9] = [0xFF, 0xFF, 0xFF, 0xFF, 1, 0xFF, 0xFF, 0xFF, 0xFF];

mod op {
    pub(super) const CREATE: i32 = 1;
    pub(super) const EXISTS: i32 = 3;
    pub(super) const GET_DATA: i32 = 4;
    pub(super) const SET_DATA: i32 = 5;
    pub(super) const PING: i32 = 11;
    pub(super) const MULTI_READ: i32 = 22;
    pub(super) const SET_WATCHES: i32 = 101;
    pub(super) const SET_WATCHES_2: i32 = 105;
    pub(super) const CLOSE: i32 = -11;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Continue,
    Close,
}

/// Answers the requests of one connection.
pub(crate) struct Responder<'a> {
    state: &'a State,
    has_session: bool,
    /// The watched paths.
    watches: Vec<Vec<u8>>,
    /// The encoded `Stat` of every node.
    stat: [u8; 68],
}

impl<'a> Responder<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        let mut stat = [0; 68];
        // Created and modified by transaction 1; some clients look at the length of the data.
        stat[7] = 1; // low byte of czxid
        stat[15] = 1; // low byte of mzxid
        stat[55] = 100; // low byte of dataLength: the size of `SMALL_DATA`
        Self { state, has_session: false, watches: Vec::new(), stat }
    }

    pub(crate) fn answer(&mut self, frame: &[u8], output: &mut Vec<u8>) -> Next {
        if !self.has_session {
            self.has_session = true;
            return self.handshake(frame, output);
        }
        let mut input = Input(frame);
        let xid = input.int();
        let op = input.int();
        match op {
            op::GET_DATA => {
                self.get_data(&mut input, |data, stat| reply(output, xid, OK, &[&length(data), data, stat]));
            }
            op::MULTI_READ => self.multi_read(xid, input, output),
            op::SET_DATA => return self.set_data(xid, input, output),
            op::PING => {
                self.state.pings.fetch_add(1, Relaxed);
                reply(output, xid, OK, &[]);
            }
            op::EXISTS => {
                self.take_path_and_set_watch(&mut input);
                reply(output, xid, OK, &[&self.stat]);
            }
            op::CREATE => {
                let path = input.buffer();
                reply(output, xid, OK, &[&length(path), path]);
            }
            op::SET_WATCHES | op::SET_WATCHES_2 => {
                self.set_watches(input);
                reply(output, xid, OK, &[]);
            }
            op::CLOSE => {
                reply(output, xid, OK, &[]);
                return Next::Close;
            }
            _ => reply(output, xid, UNIMPLEMENTED, &[]),
        }
        Next::Continue
    }

    /// Grants the requested timeout, and resumes the session if there is one.
    fn handshake(&self, frame: &[u8], output: &mut Vec<u8>) -> Next {
        let mut input = Input(frame);
        input.skip(12); // protocol version and last zxid
        let timeout = input.int();
        let requested = input.long();
        let session = if requested == 0 { self.state.new_session() } else { requested };
        output.extend(37_i32.to_be_bytes()); // frame length
        output.extend([0; 4]); // protocol version
        output.extend(timeout.to_be_bytes());
        output.extend(session.to_be_bytes());
        output.extend(16_i32.to_be_bytes()); // password length
        output.extend([1; 16]); // password
        output.push(0); // not read-only
        Next::Continue
    }

    /// Answers a `multiRead` that has only `getData` operations.
    fn multi_read(&mut self, xid: i32, mut input: Input<'_>, output: &mut Vec<u8>) {
        let mut results = Vec::new();
        // The header that ends the request has the opcode -1.
        while input.int() == op::GET_DATA {
            input.skip(5); // rest of the multi header
            self.get_data(&mut input, |data, stat| {
                results.extend_from_slice(&MULTI_GET_DATA);
                results.extend_from_slice(&length(data));
                results.extend_from_slice(data);
                results.extend_from_slice(stat);
            });
        }
        results.extend_from_slice(&MULTI_END);
        reply(output, xid, OK, &[&results]);
    }

    /// Sets the watch if the request asks for one, and passes the data and `Stat` to `answer`.
    fn get_data(&mut self, input: &mut Input<'_>, answer: impl FnOnce(&[u8], &[u8])) {
        let path = self.take_path_and_set_watch(input);
        let measurement;
        let data: &[u8] = match path {
            path if path == LARGE_NODE.as_bytes() => &[b'y'; LARGE_BYTES],
            // The milliseconds from the last forced disconnect until all watches were set again.
            path if path == REWATCHED.as_bytes() => {
                let time = self.state.rewatch_time();
                measurement = time.map_or(String::new(), |time| (time.as_secs_f64() * 1e3).to_string());
                measurement.as_bytes()
            }
            path if path == PINGS.as_bytes() => {
                measurement = self.state.pings.load(Relaxed).to_string();
                measurement.as_bytes()
            }
            _ => &SMALL_DATA,
        };
        answer(data, &self.stat);
    }

    /// Acknowledges a write without storing it. A write to `FIRE` then triggers all watches, and a
    /// write to `DROP` closes the connection.
    fn set_data(&mut self, xid: i32, mut input: Input<'_>, output: &mut Vec<u8>) -> Next {
        let path = input.buffer();
        reply(output, xid, OK, &[&self.stat]);
        if path == FIRE.as_bytes() {
            for path in self.watches.drain(..) {
                let event = [NODE_DATA_CHANGED.to_be_bytes(), SYNC_CONNECTED.to_be_bytes()].concat();
                notify(output, &[&event, &length(&path), &path]);
            }
        }
        if path == DROP.as_bytes() {
            self.state.record_disconnect(self.watches.len());
            return Next::Close;
        }
        Next::Continue
    }

    fn set_watches(&mut self, mut input: Input<'_>) {
        let _relative_zxid = input.long();
        // The rest is one list of paths for each kind of watch.
        while !input.0.is_empty() {
            for _ in 0..input.int() {
                self.watches.push(input.buffer().to_vec());
            }
        }
        self.state.record_watches_set(self.watches.len());
    }

    /// Sets a watch only if the flag after the path asks for one.
    fn take_path_and_set_watch<'frame>(&mut self, input: &mut Input<'frame>) -> &'frame [u8] {
        let path = input.buffer();
        let wants_watch = input.boolean();
        if wants_watch {
            self.watches.push(path.to_vec());
        }
        path
    }
}

fn reply(output: &mut Vec<u8>, xid: i32, error: i32, body: &[&[u8]]) {
    write(output, xid, ZXID, error, body);
}

fn notify(output: &mut Vec<u8>, body: &[&[u8]]) {
    write(output, NOTIFICATION_XID, NO_ZXID, OK, body);
}

fn write(output: &mut Vec<u8>, xid: i32, zxid: i64, error: i32, body: &[&[u8]]) {
    let bytes = REPLY_HEADER_BYTES + body.iter().map(|part| part.len()).sum::<usize>();
    output.reserve(4 + bytes);
    output.extend(i32::try_from(bytes).expect("replies are below the limit").to_be_bytes());
    output.extend(xid.to_be_bytes());
    output.extend(zxid.to_be_bytes());
    output.extend(error.to_be_bytes());
    body.iter().for_each(|part| output.extend_from_slice(part));
}

fn length(bytes: &[u8]) -> [u8; 4] {
    i32::try_from(bytes.len()).expect("the length fits an i32").to_be_bytes()
}

/// The rest of a request. Missing bytes read as zero, because only working clients are measured.
#[derive(Clone, Copy)]
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        taken
    }

    fn skip(&mut self, count: usize) {
        self.take(count);
    }

    fn boolean(&mut self) -> bool {
        matches!(self.take(1), [1])
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().unwrap_or_default())
    }

    fn long(&mut self) -> i64 {
        i64::from_be_bytes(self.take(8).try_into().unwrap_or_default())
    }

    fn buffer(&mut self) -> &'a [u8] {
        let length = self.int();
        self.take(usize::try_from(length).unwrap_or(0))
    }
}
