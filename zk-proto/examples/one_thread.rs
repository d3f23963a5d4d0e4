//! Drives a session in a single thread, with blocking sockets of the standard library.
//! `docs/embedding/event-loops.md` explains it.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example one_thread
//! # with your own server, as an argument or in ZK_SERVERS:
//! cargo run -q -p zk-proto --example one_thread -- localhost:2181
//! ```

use std::{
    env,
    error::Error,
    io,
    net::TcpStream,
    thread,
    time::{Duration, Instant as SystemInstant},
};

use zk_blocking::Dialer;
use zk_proto::{
    Config, ConnectString, Instant, LinkId, Next, Pump, Session,
    code::CreateMode,
    request::{Create2, Delete, GetData, SetData, Version},
    session::{End, Event, SubmitOptions, WatchedEventKind},
};
use zk_testing::TestServer;

/// How long to wait for a reply. Without a limit, a request waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The tag of a request, which is returned with the reply.
#[derive(Clone, Copy, Debug)]
enum Step {
    Create,
    Read,
    Write,
    Delete,
}

fn main() -> Result<(), Box<dyn Error>> {
    let end = match env::args().nth(1).or(env::var("ZK_SERVERS").ok()) {
        Some(servers) => run(&servers)?,
        None => run(&TestServer::start()?.connect_string())?,
    };
    println!("session {end}");
    Ok(())
}

/// Creates a session, and drives it until it has ended. Returns how it ended.
pub(crate) fn run(servers: &str) -> Result<End, Box<dyn Error>> {
    let config = Config::from(servers.parse::<ConnectString>()?);
    // Requests are tagged with a `Step`. The only watch needs no tag, hence `()`.
    let mut session: Session<Step, ()> = Session::new(config, seed());
    let mut path = String::new();
    let create = Create2::new("/one-thread-", b"hello").mode(CreateMode::EphemeralSequential);
    session.submit(&create, Step::Create, SubmitOptions { timeout: Some(TIMEOUT), ..SubmitOptions::default() })?;
    drive(session, |event, session| handle(event, session, &mut path))
}

// The loop's part.

/// Drives a session until it has ended, and handles its events.
pub(crate) fn drive<T, W: Clone>(
    mut session: Session<T, W>,
    mut handle: impl FnMut(Event<T, W>, &mut Session<T, W>) -> Result<(), Box<dyn Error>>,
) -> Result<End, Box<dyn Error>> {
    let start = SystemInstant::now();
    let now = || Instant::ORIGIN + start.elapsed();
    // The pump moves bytes between the session and its sockets, and the dialer opens those sockets.
    let mut pump = Pump::default();
    let mut dialer = Dialer::new();
    loop {
        // The `turn` call below sends the requests that the handler submits.
        while let Some(event) = session.poll_event() {
            handle(event, &mut session)?;
        }
        match dialer.turn(&mut pump, &mut session, now()) {
            Next::Wait { timeout, write: is_write_blocked, .. } => {
                // `wait` wakes up only for input, so retry a blocked write after a short time.
                let max_wait = if is_write_blocked { Duration::from_millis(10) } else { Duration::MAX };
                wait(pump.streams().next(), timeout.unwrap_or(max_wait).min(max_wait))?;
            }
            Next::End(end) => return Ok(end),
            _ => {}
        }
    }
}

/// Waits until there is something to read. The standard library cannot wait for a socket to become
/// ready, but it can wait for a byte without removing it.
fn wait(stream: Option<(LinkId, &TcpStream)>, timeout: Duration) -> io::Result<()> {
    // `set_read_timeout` rejects zero.
    let timeout = timeout.max(Duration::from_millis(1));
    let Some((_, stream)) = stream else {
        thread::sleep(timeout);
        return Ok(());
    };
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(timeout))?;
    // The pump handles errors of the connection.
    _ = stream.peek(&mut [0]);
    stream.set_nonblocking(true)
}

// The program's part.

/// The steps of the program: creates a node, reads and watches it, changes it, receives the event,
/// and deletes it.
fn handle(event: Event<Step, ()>, session: &mut Session<Step, ()>, path: &mut String) -> Result<(), Box<dyn Error>> {
    let options = SubmitOptions { timeout: Some(TIMEOUT), ..SubmitOptions::default() };
    match event {
        Event::State(state) => println!("state     {state:?}"),
        Event::Reply { tag: Step::Create, result } => {
            *path = result?.decode::<Create2>()?.path;
            println!("created   {path}");
            // A read changes nothing, so it may be sent again when the connection is lost.
            let options = SubmitOptions { resend: true, ..options };
            session.submit_watched(&GetData::new(path), Step::Read, (), options)?;
        }
        Event::Reply { tag: Step::Read, result } => {
            let read = result?.decode::<GetData>()?;
            println!("read      {:?}", read.data);
            assert_eq!(read.data.as_deref(), Some(&b"hello"[..]));
            let changed = SetData { path, data: b"hello again".into(), version: read.stat.version.into() };
            session.submit(&changed, Step::Write, options)?;
        }
        Event::Watch { event, .. } => {
            let event = event?;
            println!("heard     {:?} {}", event.kind, event.path);
            assert_eq!(event.kind, WatchedEventKind::NodeDataChanged);
            assert_eq!(&*event.path, path.as_str());
        }
        Event::Reply { tag: Step::Write, result } => {
            assert_eq!(result?.decode::<SetData>()?.version, 1);
            session.submit(&Delete { path, version: Version::Exactly(1) }, Step::Delete, options)?;
        }
        Event::Reply { tag: Step::Delete, result } => {
            result?.decode::<Delete>()?;
            println!("deleted   {path}");
            session.close();
        }
        Event::LinkFailed { server, cause } => println!("failed    {server}: {cause}"),
        // Events for SASL, which is not configured, and events of later versions.
        _ => {}
    }
    Ok(())
}

fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system provides randomness");
    seed
}
