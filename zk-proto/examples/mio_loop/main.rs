//! A service with its own mio loop, which also runs a ZooKeeper client: one thread, no runtime.
//! `docs/embedding/event-loops.md` explains it. It shows the steps for any readiness-based loop;
//! with mio itself, `zk_blocking::MioDriver` does them for you.
//!
//! The service greets each *visitor* (a TCP peer) with the data of a node, sends changes of the
//! node to all visitors, and echoes their messages.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example mio_loop
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-proto --example mio_loop
//! ```

mod greeter;
mod zookeeper;

use std::{
    cell::RefCell,
    env,
    error::Error,
    future::Future,
    io::{self, BufRead, BufReader, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    pin::pin,
    sync::Arc,
    task::{self, Context},
    thread,
    time::Duration,
};

use bytes::Bytes;
use mio::{Events, Poll, Token, Waker};
use zk_blocking::mio_waker;
use zk_proto::{
    Next,
    client::{Builder, Client, Driver, Error as ClientError, ErrorKind},
    code::ErrorCode,
    session::End,
};
use zk_testing::TestServer;

use greeter::Greeter;
use zookeeper::ZooKeeper;

const WAKER: Token = Token(0);
const ZOOKEEPER: Token = Token(1);
const LISTENER: Token = Token(2);
/// The tokens of visitors start at this one.
const FIRST_VISITOR: usize = 3;

/// How long the visitor waits for a line. The service itself waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(10);

fn main() -> Result<(), Box<dyn Error>> {
    if let Ok(servers) = env::var("ZK_SERVERS") {
        return run(&servers);
    }
    run(&TestServer::start()?.connect_string())
}

fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let (client, driver) = Builder::new(servers)?.build(seed());

    let visitor = thread::spawn({
        let client = client.clone();
        move || {
            let visited = visit(address, &client);
            // `close` takes effect without being awaited, and the loop in `serve` completes it. The
            // server deletes the ephemeral node with the session.
            drop(client.close());
            visited
        }
    });
    let end = serve(client, driver, listener)?;
    visitor
        .join()
        .expect("the visitor does not panic")
        .map_err(|error| format!("no answer from the service: {error}"))?;
    println!("session   {end}");
    Ok(())
}

/// Serves visitors and drives the client until its session has ended. Returns how it ended.
pub(crate) fn serve(client: Client, driver: Driver, listener: TcpListener) -> Result<End, Box<dyn Error>> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(64);
    let mut greeter = Greeter::new(poll.registry(), listener)?;

    // This waker ends the loop's wait, from this thread or another one.
    let waker = mio_waker(Arc::new(Waker::new(poll.registry(), WAKER)?));
    let mut zookeeper = ZooKeeper::new(driver, waker.clone());
    let mut cx = Context::from_waker(&waker);

    let greeting = RefCell::new(Bytes::new());
    let mut updater = pin!(update_greeting(client, &greeting));
    let mut is_updating = true;
    loop {
        for event in &events {
            match event.token() {
                WAKER => {}
                // `zookeeper.turn` below checks the client's sockets itself.
                ZOOKEEPER => {}
                LISTENER => greeter.accept(poll.registry())?,
                Token(_) => greeter.handle_event(event),
            }
        }

        // Polls the future first, so that the `turn` call below sends its new requests.
        if is_updating && let task::Poll::Ready(outcome) = updater.as_mut().poll(&mut cx) {
            outcome?;
            is_updating = false;
        }
        // True if the visitors need another pass without waiting.
        let is_busy = greeter.serve(&greeting.borrow());
        let timeout = match zookeeper.turn(poll.registry()) {
            Next::End(end) => return Ok(end),
            Next::Wait { timeout, .. } if !is_busy => timeout,
            // The client or a visitor has more work, so collect events without blocking.
            _ => Some(Duration::ZERO),
        };
        match zookeeper.wait(&mut poll, &mut events, timeout) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error.into()),
            Ok(()) | Err(_) => {}
        }
    }
}

/// Updates the greeting from the node until the client is closed, even when connections are lost
/// and sessions expire.
async fn update_greeting(client: Client, greeting: &RefCell<Bytes>) -> Result<(), ClientError> {
    loop {
        match client.get_data("/greeting").watch().await {
            Ok((data, _, watcher)) => {
                *greeting.borrow_mut() = data;
                // Reads again when the node has changed, and when the watch has ended with its
                // session.
                _ = watcher.changed().await;
            }
            Err(error) if error.code() == Some(ErrorCode::NoNode) => {
                match client.create("/greeting", b"hello").ephemeral().await {
                    Ok(_) => {}
                    Err(error) if error.code() == Some(ErrorCode::NodeExists) => {}
                    Err(error) => return Err(error),
                }
            }
            Err(error) => match error.kind() {
                ErrorKind::Ended { end: End::Closed, .. } => return Ok(()),
                // The client replaces an expired session, and the next read uses the new one.
                ErrorKind::Ended { end: End::Expired, .. } => {}
                _ => return Err(error),
            },
        }
    }
}

/// Visits the service from another thread, with blocking calls, and changes its greeting.
fn visit(address: SocketAddr, client: &Client) -> io::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let mut read_line = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    println!("greeted   {:?}", read_line()?);

    stream.write_all(b"an echo\n")?;
    assert_eq!(read_line()?, "an echo");
    println!("echoed    \"an echo\"");

    // `send` queues the request at once, and wakes the loop in the other thread. Dropping its
    // future would withdraw an unsent request, so keep it until the new greeting has arrived.
    let written = client.set_data("/greeting", b"good evening").send();
    assert_eq!(read_line()?, "good evening");
    println!("told      \"good evening\"");
    drop(written);
    Ok(())
}

fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system provides randomness");
    seed
}
