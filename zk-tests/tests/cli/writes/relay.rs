//! Passes requests to a server one at a time, so that a test can act between any two.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use zk_proto::code::OpCode;

/// What happens to the reply to a request that the server has applied.
pub(super) enum Reply {
    Pass,
    /// Closes the connection instead.
    Cut,
    /// Also closes all later connections at once.
    CutForGood,
}

type Hook = Mutex<Box<dyn FnMut(OpCode) -> Reply + Send>>;

pub(super) struct Relay {
    pub(super) address: SocketAddr,
    is_ended: Arc<AtomicBool>,
}

impl Relay {
    /// Calls `after` when the server has answered a request, before the client has the reply. The
    /// server must send no events.
    pub(super) fn start(server: SocketAddr, after: impl FnMut(OpCode) -> Reply + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let relay = Self { address: listener.local_addr().unwrap(), is_ended: Arc::default() };
        let is_ended = relay.is_ended.clone();
        let shared: Arc<(Hook, AtomicBool)> = Arc::new((Mutex::new(Box::new(after)), AtomicBool::new(false)));
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !is_ended.load(Ordering::Acquire)) {
                let shared = shared.clone();
                thread::spawn(move || pass(client, server, &shared.0, &shared.1));
            }
        });
        relay
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.is_ended.store(true, Ordering::Release);
        // Wakes the listener.
        _ = TcpStream::connect(self.address);
    }
}

fn pass(mut client: TcpStream, server: SocketAddr, after: &Hook, is_down: &AtomicBool) -> io::Result<()> {
    let mut server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    for number in 0.. {
        let request = frame(&mut client)?;
        let mut after = after.lock().unwrap();
        if is_down.load(Ordering::Acquire) {
            break;
        }
        server.write_all(&request)?;
        let reply = frame(&mut server)?;
        let op = OpCode::from(i32::from_be_bytes(request[8..12].try_into().unwrap()));
        // The first frame is the handshake.
        match if number == 0 || op == OpCode::Ping { Reply::Pass } else { after(op) } {
            Reply::Pass => client.write_all(&reply)?,
            Reply::Cut => break,
            Reply::CutForGood => {
                is_down.store(true, Ordering::Release);
                break;
            }
        }
    }
    Ok(())
}

/// Reads a frame, with its length.
fn frame(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(4 + u32::from_be_bytes(length) as usize, 0);
    stream.read_exact(&mut frame[4..])?;
    Ok(frame)
}
