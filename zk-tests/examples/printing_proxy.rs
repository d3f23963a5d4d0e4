//! A proxy between clients and a server that prints what both say. `docs/embedding/bare-protocol.md`
//! explains it.
//!
//! ```text
//! cargo run -q -p zk-tests --example printing_proxy                                 # a client and a server in memory
//! cargo run -q -p zk-tests --example printing_proxy -- 127.0.0.1:2182 zk1:2181    # listens on the first for the second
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
    if let (Some(here), Some(server)) = (addresses.next(), addresses.next()) {
        let listener = TcpListener::bind(here)?;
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
        converse(printer)?;
    }
    lines.iter().for_each(|line| println!("{}", line.trim_end()));
    Ok(())
}

// The program's part.

/// Has a client make and read a node through a proxy, and fail to delete another one.
pub(crate) fn converse(printer: Sender<String>) -> Result<(), Box<dyn Error>> {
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

const FRAME_BYTES: usize = 1 << 26;

/// The requests that wait for a reply, by their xids.
type Asked = Mutex<Vec<(i32, OpCode)>>;
type Text = Result<String, DecodeError>;

/// Connects a client to the server, and prints what they say until one of them leaves.
pub(crate) fn pass_on(client: &TcpStream, server: &str, printer: &Sender<String>) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    let asked = Asked::default();
    thread::scope(|scope| {
        scope.spawn(|| relay(client, &server, printer, "ConnectRequest", |frame| request(frame, &asked)));
        relay(&server, client, printer, "ConnectResponse", |frame| reply(frame, &asked));
    });
    Ok(())
}

/// Passes on what one side says, and prints it.
fn relay(
    mut from: &TcpStream,
    mut to: &TcpStream,
    printer: &Sender<String>,
    greeting: &str,
    text: impl Fn(&mut Decoder) -> Text,
) {
    let mut input = BytesMut::new();
    let mut buffer = [0; 16 * 1024];
    let mut greeting = Some(greeting);
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        input.extend_from_slice(&buffer[..count]);
        // Printed before it is passed on, so that no reply overtakes its request.
        while let Some(frame) = split_frame(&mut input, FRAME_BYTES).unwrap_or_default() {
            let mut frame = Decoder::new(frame);
            let text = if greeting.is_some() { record(greeting.take(), &mut frame) } else { text(&mut frame) };
            _ = printer.send(text.unwrap_or_else(|error| error.to_string()));
        }
        // What is no frame, such as a four-letter word, is passed on unread.
        input.truncate(FRAME_BYTES + 4);
        // If this fails, the other direction ends, and this one with it.
        _ = to.write_all(&buffer[..count]);
    }
    _ = to.shutdown(Shutdown::Both);
}

fn request(frame: &mut Decoder, asked: &Asked) -> Text {
    let RequestHeader { xid, op } = frame.get()?;
    asked.lock().unwrap().push((xid, op));
    Ok(format!("{xid} {op} {}", record(op.request_record(), frame)?))
}

fn reply(frame: &mut Decoder, asked: &Asked) -> Text {
    let ReplyHeader { xid, err, .. } = frame.get()?;
    let mut asked = asked.lock().unwrap();
    let index = asked.iter().position(|(asked, _)| *asked == xid);
    let op = index.map_or(OpCode::Notification, |index| asked.remove(index).1);
    Ok(format!("{xid} {op}: {err} {}", record(op.response_record().filter(|_| err == ErrorCode::Ok), frame)?))
}

/// Returns what follows the header, where anything does.
fn record(name: Option<&str>, frame: &mut Decoder) -> Text {
    name.and_then(record_type).map_or(Ok(String::new()), |record| record.describe(frame))
}
