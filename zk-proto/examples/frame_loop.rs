//! A loop that never waits for a socket, as in a game or a simulation: it drives the session in
//! each frame, and the server cannot delay a frame. `docs/embedding/event-loops.md` explains it.
//!
//! A game piece moves, and the program publishes its position in an ephemeral node as often as the
//! server replies.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example frame_loop
//! # with your own server, as an argument or in ZK_SERVERS:
//! cargo run -q -p zk-proto --example frame_loop -- localhost:2181
//! ```

use std::{
    env,
    error::Error,
    net::TcpStream,
    thread,
    time::{Duration, Instant as SystemInstant},
};

use zk_blocking::Dialer;
use zk_proto::{
    Config, ConnectString, Instant, Next, Pump, Session,
    code::CreateMode,
    request::{Create2, SetData, Version},
    session::{End, Event, SubmitOptions},
};
use zk_testing::TestServer;

const FRAME: Duration = Duration::from_millis(16);
const FRAMES: u32 = 60;

/// Bounds the calls of [`Dialer::turn`], so that a busy connection cannot delay a frame.
const MAX_TURNS_PER_FRAME: usize = 16;

fn main() -> Result<(), Box<dyn Error>> {
    match env::args().nth(1).or(env::var("ZK_SERVERS").ok()) {
        Some(servers) => run(&servers),
        None => run(&TestServer::start()?.connect_string()),
    }
}

fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let mut network = Network::new(servers.parse()?);
    let mut game = Game::default();
    create_piece(&mut network.session)?;
    loop {
        let frame_start = SystemInstant::now();
        game.position += 1;
        if let Some(end) = network.turn(&mut game)? {
            println!("session {end}; {} of {} places were published", game.published, game.position);
            return Ok(());
        }
        if game.position == FRAMES {
            network.session.close();
        }
        thread::sleep(FRAME.saturating_sub(frame_start.elapsed()));
    }
}

// The program's part.

/// Queues the creation of the node that holds the piece's position.
pub(crate) fn create_piece(session: &mut Session<Request, ()>) -> Result<(), Box<dyn Error>> {
    let create = Create2::new("/piece-", b"0").mode(CreateMode::EphemeralSequential);
    session.submit(&create, Request::Create, SubmitOptions::default())?;
    Ok(())
}

#[derive(Default)]
pub(crate) struct Game {
    /// Advances by one in each frame, so it also counts the frames.
    position: u32,
    /// The node's path, once it was created.
    path: String,
    pub(crate) published: u32,
}

/// The tag of a request, which is returned with the reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    Create,
    Publish,
}

impl Game {
    /// Publishes the next position as soon as the last one was written.
    fn handle(&mut self, event: Event<Request, ()>, session: &mut Session<Request, ()>) -> Result<(), Box<dyn Error>> {
        match event {
            Event::Reply { tag: Request::Create, result } => self.path = result?.decode::<Create2>()?.path,
            Event::Reply { tag: Request::Publish, result: Ok(_) } => self.published += 1,
            // A lost position need not be resent, because the next one replaces it.
            Event::Reply { tag: Request::Publish, .. } => {}
            _ => return Ok(()),
        }
        if self.position < FRAMES {
            let position = self.position.to_string();
            let publish = SetData { path: &self.path, data: position.as_bytes().into(), version: Version::Any };
            session.submit(&publish, Request::Publish, SubmitOptions::default())?;
        }
        Ok(())
    }
}

// The loop's part.

/// The session and its IO. `dialer` opens sockets, and `pump` moves bytes between them and the
/// session.
pub(crate) struct Network {
    pub(crate) session: Session<Request, ()>,
    pump: Pump<TcpStream>,
    dialer: Dialer,
    start: SystemInstant,
}

impl Network {
    pub(crate) fn new(servers: ConnectString) -> Self {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed).expect("the system provides randomness");
        let session = Session::new(Config::from(servers), seed);
        Self { session, pump: Pump::default(), dialer: Dialer::new(), start: SystemInstant::now() }
    }

    /// Reads, writes and handles timeouts, without waiting. Returns how the session has ended, if
    /// it has.
    pub(crate) fn turn(&mut self, game: &mut Game) -> Result<Option<End>, Box<dyn Error>> {
        // The session reads no clock. Its `Instant` counts from an origin that the caller chooses.
        let now = Instant::ORIGIN + self.start.elapsed();
        for _ in 0..MAX_TURNS_PER_FRAME {
            while let Some(event) = self.session.poll_event() {
                game.handle(event, &mut self.session)?;
            }
            match self.dialer.turn(&mut self.pump, &mut self.session, now) {
                Next::Wait { .. } => break,
                Next::End(end) => return Ok(Some(end)),
                // There is more to do, such as new events to handle.
                _ => {}
            }
        }
        Ok(None)
    }
}
