//! Runs a scenario again and again, with a lost reply at each of its writes in turn.
//!
//! When the reply to a write is lost, the write was applied, but its client does not know that.
//! Code that makes several writes must handle that at each of them. So a proxy drops the reply to
//! the first write and cuts the connection, in the next run it does so at the second write, and so
//! on.

use std::{
    io::{self, Write},
    net::{Shutdown, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicI32, AtomicUsize, Ordering},
    },
    thread,
};

use zk_proto::{client::Client, code::OpCode};

use crate::{
    conformance::{TestContext, with_timeout},
    ensemble::{Proxy, read_frame},
};

const MAX_WRITES: usize = 100;

/// A request's frame begins with its length, xid and opcode, of four bytes each.
const XID_OFFSET: usize = 4;
const OPCODE_OFFSET: usize = 8;

#[derive(Default)]
struct ProxiedRun {
    writes: AtomicUsize,
    /// The xid of the request whose reply the proxy must drop, or 0 if there is none at present.
    xid_to_drop: AtomicI32,
}

/// Runs a scenario once for each of its writes, and drops the reply to that write.
/// The scenario gets a client behind the proxy, the path of an existing node that no other run
/// uses, and the number of the run.
///
/// # Panics
///
/// When the scenario makes no write, or 100 or more.
pub async fn losing_replies(context: &TestContext, mut scenario: impl AsyncFnMut(Client, String, usize)) {
    for target_write in 0..MAX_WRITES {
        let path = format!("/lost-reply-{target_write}");
        // Creates the run's node without the proxy.
        let direct = context.connect(&context.below(&context.address().to_string())).await;
        direct.create(&path, b"").await.unwrap();
        with_timeout(direct.close()).await.unwrap();

        let run = Arc::new(ProxiedRun::default());
        let shared = Arc::clone(&run);
        let proxy =
            Proxy::start_with(context.address(), move |client, server| shared.forward(client, server, target_write));
        let proxy = proxy.unwrap();
        let client = context.connect(&context.below(&proxy.connect_string())).await;
        scenario(client, path, target_write).await;

        // If the run ended before `target_write`, all writes have been tested. This counts writes,
        // not dropped replies, because a scenario may end without awaiting its last replies.
        if run.writes.load(Ordering::Acquire) <= target_write {
            assert!(target_write > 0, "there was no write whose reply could be lost");
            return;
        }
    }
    panic!("the scenario makes more than {MAX_WRITES} writes");
}

impl ProxiedRun {
    /// Forwards both directions of a connection, until one of them ends.
    fn forward(&self, client: &TcpStream, server: &TcpStream, target_write: usize) -> io::Result<()> {
        thread::scope(|scope| {
            scope.spawn(|| {
                // Ignore IO errors: the client under test sees them as a disconnect.
                _ = self.forward_requests(client, server, target_write);
                _ = server.shutdown(Shutdown::Both);
            });
            let outcome = self.forward_replies(server, client);
            _ = client.shutdown(Shutdown::Both);
            outcome
        })
    }

    /// Forwards requests, and records the xid of write number `target_write`, counted from 0.
    fn forward_requests(&self, from: &TcpStream, mut to: &TcpStream, target_write: usize) -> io::Result<()> {
        let mut from = io::BufReader::new(from);
        // The first frame is the connect request.
        to.write_all(&read_frame(&mut from)?)?;
        loop {
            let frame = read_frame(&mut from)?;
            if is_write(&frame) && self.writes.fetch_add(1, Ordering::AcqRel) == target_write {
                self.xid_to_drop.store(xid(&frame), Ordering::Release);
            }
            to.write_all(&frame)?;
        }
    }

    /// Forwards replies, and returns at the one to drop. The caller then cuts the connection.
    fn forward_replies(&self, from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let mut from = io::BufReader::new(from);
        // The first frame is the connect response.
        to.write_all(&read_frame(&mut from)?)?;
        loop {
            let frame = read_frame(&mut from)?;
            // Only ordinary requests have positive xids; pings and watch events have negative ones.
            if xid(&frame) > 0 && xid(&frame) == self.xid_to_drop.load(Ordering::Acquire) {
                self.xid_to_drop.store(0, Ordering::Release);
                return Ok(());
            }
            to.write_all(&frame)?;
        }
    }
}

fn read_i32(frame: &[u8], offset: usize) -> i32 {
    frame.get(offset..offset + 4).and_then(|bytes| bytes.try_into().ok()).map_or(0, i32::from_be_bytes)
}

fn xid(frame: &[u8]) -> i32 {
    read_i32(frame, XID_OFFSET)
}

fn is_write(request: &[u8]) -> bool {
    const WRITES: [OpCode; 8] = [
        OpCode::Create,
        OpCode::Create2,
        OpCode::CreateContainer,
        OpCode::CreateTtl,
        OpCode::Delete,
        OpCode::Multi,
        OpCode::SetAcl,
        OpCode::SetData,
    ];
    xid(request) > 0 && WRITES.contains(&OpCode::from(read_i32(request, OPCODE_OFFSET)))
}
