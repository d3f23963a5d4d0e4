//! Runs a scenario again and again, with a lost reply at each of its writes in turn.
//!
//! When the reply to a write is lost, the write was applied, but its client does not know that.
//! Code that makes several writes must handle that at each of them. So a proxy drops the reply to
//! the first write and cuts the connection, in the next run it does so at the second write, and so
//! on.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering},
    },
    thread,
};

use zk_proto::{client::Client, code::OpCode};

use crate::conformance::{TestContext, in_time};

/// The most writes that a scenario may make.
const MAX_WRITES: usize = 100;

/// The state of one run.
#[derive(Default)]
struct ProxiedRun {
    /// How many writes the proxy has forwarded.
    writes: AtomicUsize,
    /// The xid of the request whose reply the proxy must drop, once it is known.
    xid_to_drop: AtomicI32,
    is_closed: AtomicBool,
    has_dropped: AtomicBool,
    sockets: Mutex<Vec<TcpStream>>,
}

/// A proxy that drops one reply. Dropping this closes all connections.
struct ReplyDropper {
    address: SocketAddr,
    run: Arc<ProxiedRun>,
}

/// Runs a scenario with a lost reply at each of its writes in turn, until every write had its turn.
/// The scenario gets a client behind the proxy, the path of an existing node that no other run
/// uses, and the number of the run.
///
/// # Panics
///
/// When the scenario makes no write, or more than 100.
pub async fn losing_replies(context: &TestContext, mut scenario: impl AsyncFnMut(Client, String, usize)) {
    for number in 0..MAX_WRITES {
        let path = format!("/lost-reply-{number}");
        let direct = context.connect(&context.below(&context.address().to_string())).await;
        direct.create(&path, b"").await.unwrap();
        in_time(direct.close()).await;

        let proxy = ReplyDropper::start(context.address(), number).unwrap();
        let client = context.connect(&context.below(&proxy.address.to_string())).await;
        scenario(client, path, number).await;

        // The scenario may make its last writes in the background, without waiting for their
        // replies.
        let has_written = proxy.run.writes.load(Ordering::Acquire) > number;
        if !proxy.run.has_dropped.load(Ordering::Acquire) && !has_written {
            assert!(number > 0, "there was no write whose reply could be lost");
            return;
        }
    }
    panic!("the scenario makes more than {MAX_WRITES} writes");
}

impl ReplyDropper {
    /// Starts a proxy that forwards the replies to `forwarded` writes and drops the next one.
    fn start(server: SocketAddr, forwarded: usize) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let (address, run) = (listener.local_addr()?, Arc::new(ProxiedRun::default()));
        let shared = run.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                if shared.is_closed.load(Ordering::Acquire) {
                    return;
                }
                // The client handles failed connections.
                _ = client.and_then(|client| shared.forward(client, server, forwarded));
            }
        });
        Ok(Self { address, run })
    }
}

impl Drop for ReplyDropper {
    fn drop(&mut self) {
        self.run.is_closed.store(true, Ordering::Release);
        self.run.cut();
        // Wakes the listener, which then sees that the proxy has ended.
        _ = TcpStream::connect(self.address);
    }
}

impl ProxiedRun {
    fn cut(&self) {
        for socket in self.sockets.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            _ = socket.shutdown(Shutdown::Both);
        }
    }

    /// Forwards bytes between a client and a server, in threads that end with the connection.
    fn forward(self: &Arc<Self>, client: TcpStream, server: SocketAddr, forwarded: usize) -> io::Result<()> {
        let server = TcpStream::connect(server)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let both = [client.try_clone()?, server.try_clone()?];
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner).extend(both);
        let (requests, replies) = ((client.try_clone()?, server.try_clone()?), (server, client));
        let (for_requests, for_replies) = (self.clone(), self.clone());
        thread::spawn(move || {
            for_requests.forward_requests(requests.0, &requests.1, forwarded);
            _ = requests.1.shutdown(Shutdown::Both);
        });
        thread::spawn(move || {
            for_replies.forward_replies(replies.0, &replies.1);
            _ = replies.1.shutdown(Shutdown::Both);
        });
        Ok(())
    }

    fn forward_requests(&self, from: TcpStream, mut to: &TcpStream, forwarded: usize) {
        // The first frame is the connect request.
        let (mut reader, mut is_handshake) = (io::BufReader::new(from), true);
        while let Ok(frame) = read_frame(&mut reader) {
            if !std::mem::take(&mut is_handshake) && is_write(&frame) {
                let earlier = self.writes.fetch_add(1, Ordering::AcqRel);
                if earlier == forwarded {
                    self.xid_to_drop.store(xid(&frame), Ordering::Release);
                }
            }
            if to.write_all(&frame).is_err() {
                return;
            }
        }
    }

    fn forward_replies(&self, from: TcpStream, mut to: &TcpStream) {
        let (mut reader, mut is_handshake) = (io::BufReader::new(from), true);
        while let Ok(frame) = read_frame(&mut reader) {
            let xid_to_drop = self.xid_to_drop.load(Ordering::Acquire);
            if !std::mem::take(&mut is_handshake) && xid_to_drop > 0 && xid(&frame) == xid_to_drop {
                self.xid_to_drop.store(0, Ordering::Release);
                self.has_dropped.store(true, Ordering::Release);
                self.cut();
                return;
            }
            if to.write_all(&frame).is_err() {
                return;
            }
        }
    }
}

/// Reads a frame, with its length in front.
fn read_frame(from: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; 4];
    from.read_exact(&mut frame)?;
    let length = usize::try_from(field(&frame, 0)).map_err(io::Error::other)?;
    frame.resize(4 + length, 0);
    from.read_exact(&mut frame[4..])?;
    Ok(frame)
}

fn field(frame: &[u8], at: usize) -> i32 {
    frame.get(at..at + 4).and_then(|bytes| bytes.try_into().ok()).map_or(0, i32::from_be_bytes)
}

/// Returns the xid of a request or a reply.
fn xid(frame: &[u8]) -> i32 {
    field(frame, 4)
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
    xid(request) > 0 && WRITES.contains(&OpCode::from(field(request, 8)))
}
