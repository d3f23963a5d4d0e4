//! A proxy that throttles chosen requests.

use std::{
    collections::{HashMap, HashSet},
    io,
    net::{Shutdown, TcpStream},
    sync::Mutex,
};

use zk_proto::code::ErrorCode;
use zk_testing::ensemble::{Proxy, read_frame};

use crate::prelude::*;

pub(crate) struct Request<'a> {
    pub(crate) op: OpCode,
    /// How many equal requests have arrived, including this one.
    pub(crate) attempt: usize,
    body: &'a [u8],
}

impl Request<'_> {
    /// Returns whether the request's path begins with `prefix`.
    pub(crate) fn has_path_prefix(&self, prefix: &str) -> bool {
        // The path follows its length.
        self.body.get(4..).is_some_and(|path| path.starts_with(prefix.as_bytes()))
    }
}

/// Answers some requests with `ThrottledOp`. The server never gets those.
pub(crate) struct Throttle {
    pub(crate) zk: Zk,
    state: Arc<Mutex<State>>,
    _proxy: Proxy,
}

struct State {
    should_throttle: Box<dyn Fn(&Request<'_>) -> bool + Send>,
    attempts: HashMap<Vec<u8>, usize>,
    throttled: usize,
}

/// The xids of one connection's throttled requests that have no reply yet.
type ThrottledXids = Mutex<HashSet<Vec<u8>>>;

impl Throttle {
    pub(crate) fn start(server: &TestServer, should_throttle: impl Fn(&Request<'_>) -> bool + Send + 'static) -> Self {
        let state = State { should_throttle: Box::new(should_throttle), attempts: HashMap::new(), throttled: 0 };
        let state = Arc::new(Mutex::new(state));
        let shared = Arc::clone(&state);
        let proxy = Proxy::start_with(server.address(), move |mut client, mut server| {
            // The handshake has no headers.
            server.write_all(&read_frame(client)?)?;
            client.write_all(&read_frame(server)?)?;
            let xids = ThrottledXids::default();
            thread::scope(|scope| {
                scope.spawn(|| forward_replies(server, client, &xids).or_else(|_| client.shutdown(Shutdown::Both)));
                forward_requests(client, server, &xids, &shared).or_else(|_| server.shutdown(Shutdown::Both))
            })
        })
        .unwrap();
        Self { zk: Zk::on(proxy.connect_string()), state, _proxy: proxy }
    }

    /// Returns how many requests have been throttled.
    pub(crate) fn count(&self) -> usize {
        self.state.lock().unwrap().throttled
    }
}

impl State {
    /// Records a request, from its opcode on. Returns whether to throttle it.
    fn handle_request(&mut self, request: &[u8]) -> bool {
        let attempt = self.attempts.entry(request.to_vec()).or_default();
        *attempt += 1;
        let (op, body) = request.split_first_chunk().unwrap();
        let request = Request { op: i32::from_be_bytes(*op).into(), attempt: *attempt, body };
        let is_throttled = (self.should_throttle)(&request);
        self.throttled += usize::from(is_throttled);
        is_throttled
    }
}

fn forward_requests(
    client: &TcpStream,
    mut server: &TcpStream,
    xids: &ThrottledXids,
    state: &Mutex<State>,
) -> io::Result<()> {
    loop {
        let mut request = read_frame(client)?;
        let (xid, rest) = request[4..].split_at(4);
        if state.lock().unwrap().handle_request(rest) {
            xids.lock().unwrap().insert(xid.to_vec());
            // A sync of `/` takes its place, so that the replies stay in order.
            request = with_length(&[xid, &i32::from(OpCode::Sync).to_be_bytes(), &with_length(&[b"/"])]);
        }
        server.write_all(&request)?;
    }
}

fn forward_replies(server: &TcpStream, mut client: &TcpStream, xids: &ThrottledXids) -> io::Result<()> {
    loop {
        let mut reply = read_frame(server)?;
        let (xid, zxid) = reply[4..16].split_at(4);
        if xids.lock().unwrap().remove(xid) {
            reply = with_length(&[xid, zxid, &i32::from(ErrorCode::ThrottledOp).to_be_bytes()]);
        }
        client.write_all(&reply)?;
    }
}

fn with_length(parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&u32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat()
}
