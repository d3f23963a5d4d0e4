//! The case that fills a `TreeCache` from prepared replies, without a network.

use std::{
    hint::black_box,
    pin::pin,
    task::{Context, Poll, Waker},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use zk_proto::{
    Instant, Machine, Zxid,
    client::Builder,
    code::OpCode,
    recipes::TreeCache,
    record::{GetDataResponse, Stat},
    wire::Encoder,
};

use crate::{
    codec::{DATA, body, framed, header},
    in_memory::{SEED, handshake},
};

const ROOT: &str = "/bench/tree";

/// The header that ends a multi: opcode -1, done, error -1.
const MULTI_END: [u8; 9] = [0xFF, 0xFF, 0xFF, 0xFF, 1, 0xFF, 0xFF, 0xFF, 0xFF];

/// Fills a cache with a root node and its children. Each child is one iteration of the benchmark.
pub(crate) fn cache_nodes(iterations: usize) {
    let (client, driver) = Builder::new("server").expect("the host name is valid").build(SEED);
    let mut driver = driver.with_clock(|| Instant::ORIGIN);
    let link = handshake(&mut driver);
    let server = Server::new(iterations);
    let cache = TreeCache::new(&client, ROOT).expect("the path is valid");
    let mut synced = pin!(cache.synced());
    let cx = &mut Context::from_waker(Waker::noop());
    loop {
        // Runs the cache's background task. The clock stays at zero throughout.
        while driver.poll_work(cx, Instant::ORIGIN).is_ready() {}
        if let Poll::Ready(view) = synced.as_mut().poll(cx) {
            assert_eq!(black_box(view).expect("the client is open").len(), iterations + 1);
            return;
        }
        // Once the cache has loaded, `synced` needs one more turn of its task.
        if driver.poll_work(cx, Instant::ORIGIN).is_ready() {
            continue;
        }
        let mut sent = Vec::new();
        while let Some(transmit) = driver.poll_transmit(link, Instant::ORIGIN) {
            sent.put(transmit);
        }
        assert!(!sent.is_empty(), "the cache waits for replies, but has sent nothing");
        driver.handle_input(link, &mut server.replies(&sent), Instant::ORIGIN);
    }
}

/// The encoded reply bodies for a root node and its children, which are leaves.
struct Server {
    root: Bytes,
    child: Bytes,
    names: Bytes,
    names_and_stat: Bytes,
}

impl Server {
    fn new(children: usize) -> Self {
        let stat =
            |num_children| Stat { czxid: Zxid(1), mzxid: Zxid(1), pzxid: Zxid(1), num_children, ..Stat::default() };
        let node = |children| body(&GetDataResponse { data: Some(DATA.to_vec().into()), stat: stat(children) });
        let count = i32::try_from(children).expect("the count fits an i32");
        let mut names = BytesMut::new();
        let mut out = Encoder::new(&mut names);
        out.int(count);
        (0..children).for_each(|number| out.text(&format!("{number:09}")));
        let names_and_stat = [&names[..], &body(&stat(count))].concat().into();
        Self { root: node(count), child: node(0), names: names.freeze(), names_and_stat }
    }

    /// Returns a reply frame for each request frame in `sent`.
    fn replies(&self, mut sent: &[u8]) -> BytesMut {
        let mut replies = BytesMut::new();
        while sent.has_remaining() {
            let len = usize::try_from(sent.get_i32()).expect("the length is not negative");
            let (mut request, rest) = sent.split_at(len);
            sent = rest;
            let xid = request.get_i32();
            let mut reply = Vec::new();
            match OpCode::from(request.get_i32()) {
                // The body of this reply is an error code, 0 for success.
                OpCode::AddWatch => reply.put_i32(0),
                OpCode::MultiRead => {
                    while let Some(op) = next_multi_op(&mut request) {
                        reply.put_i32(op);
                        // The rest of the multi header: `done` (1 byte) and `err` (4 bytes).
                        reply.put_slice(&[0; 5]);
                        reply.put_slice(self.read(OpCode::from(op), &mut request));
                    }
                    reply.put_slice(&MULTI_END);
                }
                op => reply.put_slice(self.read(op, &mut request)),
            }
            replies.extend_from_slice(&framed(&[&header(xid), &reply]));
        }
        replies
    }

    /// Takes a path and a watch flag off the request, and returns the result.
    fn read(&self, op: OpCode, request: &mut &[u8]) -> &[u8] {
        let len = usize::try_from(request.get_i32()).expect("the length is not negative");
        let is_root = request[..len] == *ROOT.as_bytes();
        request.advance(len + 1);
        match op {
            OpCode::GetData if is_root => &self.root,
            OpCode::GetData => &self.child,
            OpCode::GetChildren if is_root => &self.names,
            OpCode::GetChildren2 if is_root => &self.names_and_stat,
            op => panic!("unexpected request from the cache: {op:?}"),
        }
    }
}

/// Takes a multi header off the request. Returns its opcode, or `None` at the end of the multi.
fn next_multi_op(request: &mut &[u8]) -> Option<i32> {
    let op = request.get_i32();
    let is_done = request.get_u8() != 0;
    let _error = request.get_i32();
    (!is_done).then_some(op)
}
