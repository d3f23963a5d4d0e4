//! A proxy that decodes and prints the traffic between clients and a server.
//! `docs/embedding/bare-protocol.md` explains it.
//!
//! "The program's part" below accepts clients. "The loop's part" relays and decodes a connection.
//!
//! ```text
//! # With a demo client and an in-memory server:
//! cargo run -q -p zk-tests --example printing_proxy
//! # Listens on the first address, and relays to the second:
//! cargo run -q -p zk-tests --example printing_proxy -- 127.0.0.1:2182 zk1:2181
//! ```

use std::{
    env,
    error::Error,
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{
        Mutex,
        mpsc::{self, Sender},
    },
    thread,
};

use bytes::BytesMut;
use zk_blocking::Wait;
use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{ReplyHeader, RequestHeader, record_type},
    wire::{DecodeError, Decoder, split_frame},
};
use zk_testing::TestServer;

fn main() -> Result<(), Box<dyn Error>> {
    let (printer, lines) = mpsc::channel();
    let mut addresses = env::args().skip(1);
    if let (Some(listen_address), Some(server)) = (addresses.next(), addresses.next()) {
        let listener = TcpListener::bind(listen_address)?;
        thread::spawn(move || accept_clients(&listener, &server, &printer));
    } else {
        run_demo(printer)?;
    }
    lines.iter().for_each(|line| println!("{}", line.trim_end()));
    Ok(())
}

// The program's part.

/// Proxies each client in a thread of its own.
fn accept_clients(listener: &TcpListener, server: &str, printer: &Sender<String>) {
    for client in listener.incoming().flatten() {
        let server = server.to_owned();
        let printer = printer.clone();
        thread::spawn(move || {
            if let Err(error) = proxy_connection(&client, &server, &printer) {
                eprintln!("{server}: {error}");
            }
        });
    }
}

/// Creates and reads a node through a proxy, and fails to delete a missing one.
fn run_demo(printer: Sender<String>) -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let servers = listener.local_addr()?.to_string();
    let proxy = thread::spawn({
        let server = server.connect_string();
        move || proxy_connection(&listener.accept()?.0, &server, &printer)
    });
    let client = zk_blocking::connect(&servers)?;
    client.create("/proxy", b"hello").ephemeral().wait()?;
    client.get_data("/proxy").wait()?;
    client.delete("/nothing").wait().unwrap_err();
    client.close().wait()?;
    proxy.join().expect("the proxy does not panic")?;
    Ok(())
}

// The loop's part.

const MAX_FRAME_BYTES: usize = 64 * 1024 * 1024;

/// The xid and operation of each unanswered request. A reply does not name its operation.
type Pending = Mutex<Vec<(i32, OpCode)>>;
type Description = Result<String, DecodeError>;

/// Connects a client to the server, and prints their traffic until one side disconnects.
pub(crate) fn proxy_connection(client: &TcpStream, server: &str, printer: &Sender<String>) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    let pending = Pending::default();
    let print = |line: Description| _ = printer.send(line.unwrap_or_else(|error| error.to_string()));
    thread::scope(|scope| {
        scope.spawn(|| relay(client, &server, |index, frame| print(describe_request(index, frame, &pending))));
        relay(&server, client, |index, frame| print(describe_reply(index, frame, &pending)));
    });
    Ok(())
}

/// Forwards one direction unchanged, and calls `on_frame` with each frame's index and contents.
///
/// It does so before forwarding, so that a request is in [`Pending`] when its reply arrives.
fn relay(mut from: &TcpStream, mut to: &TcpStream, on_frame: impl Fn(u64, &mut Decoder)) {
    let mut buffer = [0; 16 * 1024];
    let mut unparsed = BytesMut::new();
    let mut frame_index = 0;
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        unparsed.extend_from_slice(&buffer[..count]);
        while let Ok(Some(frame)) = split_frame(&mut unparsed, MAX_FRAME_BYTES) {
            on_frame(frame_index, &mut Decoder::new(frame));
            frame_index += 1;
        }
        // Bound the memory for traffic that has no valid frames. 4 bytes are the length prefix.
        unparsed.truncate(MAX_FRAME_BYTES + 4);
        // If `to` is broken, the opposite `relay` fails to read it, and shuts down `from`.
        _ = to.write_all(&buffer[..count]);
    }
    _ = to.shutdown(Shutdown::Both);
}

/// Describes a client's frame, and remembers its operation. The first frame is the handshake.
fn describe_request(frame_index: u64, frame: &mut Decoder, pending: &Pending) -> Description {
    if frame_index == 0 {
        return describe_body(Some("ConnectRequest"), frame);
    }
    let RequestHeader { xid, op } = frame.get()?;
    pending.lock().unwrap().push((xid, op));
    Ok(format!("{xid} {op} {}", describe_body(op.request_record(), frame)?))
}

/// Describes a server's frame. After the handshake, one that matches no request is a watch event.
fn describe_reply(frame_index: u64, frame: &mut Decoder, pending: &Pending) -> Description {
    if frame_index == 0 {
        return describe_body(Some("ConnectResponse"), frame);
    }
    let ReplyHeader { xid, err, .. } = frame.get()?;
    let mut pending = pending.lock().unwrap();
    let position = pending.iter().position(|(request_xid, _)| *request_xid == xid);
    let op = if let Some(position) = position { pending.remove(position).1 } else { OpCode::Notification };
    let record_name = if err == ErrorCode::Ok { op.response_record() } else { None };
    Ok(format!("{xid} {op}: {err} {}", describe_body(record_name, frame)?))
}

/// Decodes the rest of the frame as the Jute record of this name. `None` means there is no body.
fn describe_body(record_name: Option<&str>, frame: &mut Decoder) -> Description {
    if let Some(record) = record_name.and_then(record_type) { record.describe(frame) } else { Ok(String::new()) }
}
