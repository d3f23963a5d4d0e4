//! A proxy that decodes and prints the traffic between clients and a server.
//! `docs/embedding/bare-protocol.md` explains it.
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
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = server.clone();
                let printer = printer.clone();
                thread::spawn(move || {
                    if let Err(error) = pass_on(&client, &server, &printer) {
                        eprintln!("{server}: {error}");
                    }
                });
            }
        });
    } else {
        run_demo(printer)?;
    }
    lines.iter().for_each(|line| println!("{}", line.trim_end()));
    Ok(())
}

// The program's part.

/// Creates and reads a node through a proxy, and fails to delete a missing one.
fn run_demo(printer: Sender<String>) -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let servers = listener.local_addr()?.to_string();
    let proxy = thread::spawn({
        let server = server.connect_string();
        move || pass_on(&listener.accept()?.0, &server, &printer)
    });
    let client = zk_blocking::connect(&servers)?;
    client.create("/proxy", b"hello").ephemeral().wait()?;
    client.get_data("/proxy").wait()?;
    client.delete("/nothing").wait().unwrap_err();
    client.close().wait();
    proxy.join().expect("the proxy does not panic")?;
    Ok(())
}

// The loop's part.

const MAX_FRAME_BYTES: usize = 1 << 26;

/// The requests that wait for a reply, by their xids.
type Pending = Mutex<Vec<(i32, OpCode)>>;
type Description = Result<String, DecodeError>;

/// Connects a client to the server, and prints their traffic until one side disconnects.
pub(crate) fn pass_on(client: &TcpStream, server: &str, printer: &Sender<String>) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    let pending = Pending::default();
    thread::scope(|scope| {
        scope.spawn(|| relay(client, &server, printer, "ConnectRequest", |frame| request(frame, &pending)));
        relay(&server, client, printer, "ConnectResponse", |frame| reply(frame, &pending));
    });
    Ok(())
}

/// Forwards and prints one direction. Its first frame is the record that `handshake` names.
fn relay(
    mut from: &TcpStream,
    mut to: &TcpStream,
    printer: &Sender<String>,
    handshake: &str,
    describe: impl Fn(&mut Decoder) -> Description,
) {
    let mut input = BytesMut::new();
    let mut buffer = [0; 16 * 1024];
    let mut handshake = Some(handshake);
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        input.extend_from_slice(&buffer[..count]);
        // Printed before it is passed on, so that no reply overtakes its request.
        while let Some(frame) = split_frame(&mut input, MAX_FRAME_BYTES).unwrap_or_default() {
            let mut frame = Decoder::new(frame);
            let text = if handshake.is_some() { record(handshake.take(), &mut frame) } else { describe(&mut frame) };
            _ = printer.send(text.unwrap_or_else(|error| error.to_string()));
        }
        // Bytes that are not frames, such as a four-letter word, are forwarded but never leave
        // `input`. Cap it at the largest frame plus its length field.
        input.truncate(MAX_FRAME_BYTES + 4);
        // If this fails, the other direction ends, and this one with it.
        _ = to.write_all(&buffer[..count]);
    }
    _ = to.shutdown(Shutdown::Both);
}

/// Describes a request, and remembers its operation for the reply.
fn request(frame: &mut Decoder, pending: &Pending) -> Description {
    let RequestHeader { xid, op } = frame.get()?;
    pending.lock().unwrap().push((xid, op));
    Ok(format!("{xid} {op} {}", record(op.request_record(), frame)?))
}

/// Describes a reply. A frame that matches no request is a watch event.
fn reply(frame: &mut Decoder, pending: &Pending) -> Description {
    let ReplyHeader { xid, err, .. } = frame.get()?;
    let mut pending = pending.lock().unwrap();
    let index = pending.iter().position(|(sent, _)| *sent == xid);
    let op = index.map_or(OpCode::Notification, |index| pending.remove(index).1);
    // Only a successful reply has a body.
    Ok(format!("{xid} {op}: {err} {}", record(op.response_record().filter(|_| err == ErrorCode::Ok), frame)?))
}

/// Describes the record after the header, if the operation has one.
fn record(name: Option<&str>, frame: &mut Decoder) -> Description {
    name.and_then(record_type).map_or(Ok(String::new()), |record| record.describe(frame))
}
