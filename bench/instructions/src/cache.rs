//! A cache that reads a tree, with memory in place of a network.

use std::{
    hint::black_box,
    pin::pin,
    task::{Context, Poll, Waker},
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use zk_proto::{
    Instant, Machine, Zxid,
    client::{Builder, Client, Driver},
    code::OpCode,
    recipes::TreeCache,
    record::{GetDataResponse, Stat},
    wire::Encoder,
};

use crate::{
    codec::{DATA, body, framed, header},
    through_memory::handshake,
};

const ROOT: &str = "/bench/tree";

/// Fills a cache with a node and so many children.
pub(crate) fn cache_nodes(iterations: usize) {
    let (client, mut driver): (Client, Driver) = Builder::new("server").expect("a good name").build([7; 32]);
    let link = handshake(&mut driver);
    let server = Server::new(iterations);
    let cache = TreeCache::new(&client, ROOT).expect("a good path");
    let mut synced = pin!(cache.synced());
    let cx = &mut Context::from_waker(Waker::noop());
    loop {
        while driver.poll_work(cx, Instant::ORIGIN).is_ready() {}
        if let Poll::Ready(view) = synced.as_mut().poll(cx) {
            assert_eq!(black_box(view).expect("the client is there").len(), iterations + 1);
            return;
        }
        let mut sent = Vec::new();
        while let Some(transmit) = driver.poll_transmit(link, Instant::ORIGIN) {
            sent.put(transmit);
        }
        assert!(!sent.is_empty(), "the cache waits for replies, but has sent nothing");
        driver.handle_input(link, &mut server.replies(&sent), Instant::ORIGIN);
    }
}

/// Knows a node and its children, none of which has children.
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
        let count = i32::try_from(children).expect("a reasonable number");
        let mut names = BytesMut::new();
        let mut out = Encoder::new(&mut names);
        out.int(count);
        (0..children).for_each(|number| out.text(&format!("{number:09}")));
        let names_and_stat = [&names[..], &body(&stat(count))].concat().into();
        Self { root: node(count), child: node(0), names: names.freeze(), names_and_stat }
    }

    fn replies(&self, mut sent: &[u8]) -> BytesMut {
        let mut replies = BytesMut::new();
        while sent.has_remaining() {
            let len = usize::try_from(sent.get_i32()).expect("a length");
            let (mut request, rest) = sent.split_at(len);
            sent = rest;
            let xid = request.get_i32();
            let mut reply = Vec::new();
            match OpCode::from(request.get_i32()) {
                OpCode::AddWatch => reply.put_i32(0),
                OpCode::MultiRead => {
                    while let (op, false, _) = (request.get_i32(), request.get_u8() != 0, request.get_i32()) {
                        reply.put_i32(op);
                        reply.put_slice(&[0; 5]);
                        reply.put_slice(self.read(OpCode::from(op), &mut request));
                    }
                    reply.put_slice(&[0xFF, 0xFF, 0xFF, 0xFF, 1, 0xFF, 0xFF, 0xFF, 0xFF]);
                }
                op => reply.put_slice(self.read(op, &mut request)),
            }
            replies.extend_from_slice(&framed(&[&header(xid), &reply]));
        }
        replies
    }

    /// Takes a path and a watch flag off the request, and returns the result.
    fn read(&self, op: OpCode, request: &mut &[u8]) -> &[u8] {
        let len = usize::try_from(request.get_i32()).expect("a length");
        let is_root = request[..len] == *ROOT.as_bytes();
        request.advance(len + 1);
        match op {
            OpCode::GetData if is_root => &self.root,
            OpCode::GetData => &self.child,
            OpCode::GetChildren if is_root => &self.names,
            OpCode::GetChildren2 if is_root => &self.names_and_stat,
            op => panic!("the cache makes no request {op:?}"),
        }
    }
}
