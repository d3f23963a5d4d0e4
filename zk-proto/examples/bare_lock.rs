//! Holds a lock with a bare session, in a loop that also does the work. It can share the lock with
//! the recipe `Lock`. `docs/embedding/bare-protocol.md` explains it.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example bare_lock
//! # with your own server, as an argument or in ZK_SERVERS:
//! cargo run -q -p zk-proto --example bare_lock -- localhost:2181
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
    Config, ConnectString, CreateMode, End, ErrorCode, Instant, Next, Pump, Session, State, path,
    request::{Children, Create2, GetChildren, GetData},
    session::{CloseProgress, Event, RequestError, SubmitErrorKind, SubmitOptions, WatchId},
};
use zk_testing::TestServer;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

const TICK: Duration = Duration::from_millis(10);
const PIECES_OF_WORK: u32 = 20;
const TIME_LIMIT: Duration = Duration::from_secs(10);

fn main() -> Result {
    match env::args().nth(1).or(env::var("ZK_SERVERS").ok()) {
        Some(servers) => run(&servers),
        None => run(&TestServer::start()?.connect_string()),
    }
}

fn run(servers: &str) -> Result {
    let mut process = Process::new(Config::from(servers.parse::<ConnectString>()?), "/bare-lock")?;
    let mut done = 0;
    while process.turn()?.is_none() {
        if done == PIECES_OF_WORK {
            process.session.close();
        } else if process.is_holder() {
            done += 1;
        } else if process.start.elapsed() > TIME_LIMIT {
            return Err(format!("no lock within {TIME_LIMIT:?}; the session is {}", process.session.state()).into());
        }
        thread::sleep(TICK);
    }
    if process.session.close_progress() != CloseProgress::Confirmed {
        return Err(
            format!("the session has {}, and no server has confirmed the release", process.session.state()).into()
        );
    }
    println!("did {done} pieces of work under the lock, and released it");
    Ok(())
}

// The loop's part.

pub(crate) struct Process {
    pub(crate) session: Session<Step, ()>,
    lock: Lock,
    pump: Pump<TcpStream>,
    dialer: Dialer,
    start: SystemInstant,
}

impl Process {
    pub(crate) fn new(config: Config, path: &str) -> Result<Self> {
        let mut seed = [0; 32];
        getrandom::fill(&mut seed)?;
        let session = Session::new(config, seed);
        Ok(Self {
            session,
            lock: Lock::new(path),
            pump: Pump::default(),
            dialer: Dialer::new(),
            start: SystemInstant::now(),
        })
    }

    /// Does all that needs no waiting. Returns how the session has ended, if it has.
    pub(crate) fn turn(&mut self) -> Result<Option<End>> {
        loop {
            while let Some(event) = self.session.poll_event() {
                self.lock.handle(event, &mut self.session)?;
            }
            let now = self.now();
            match self.dialer.turn(&mut self.pump, &mut self.session, now) {
                Next::Wait { .. } => return Ok(None),
                Next::End(end) => return Ok(Some(end)),
                _ => {}
            }
        }
    }

    /// Reads the clock again, because the process may have been paused since its last turn.
    pub(crate) fn is_holder(&self) -> bool {
        self.lock.is_held(&self.session, self.now())
    }

    /// If the host can be suspended, read a clock that keeps running then, such as `CLOCK_BOOTTIME`.
    fn now(&self) -> Instant {
        Instant::ORIGIN + self.start.elapsed()
    }
}

// The program's part.

/// The tag of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    List,
    Create,
    WatchPredecessor,
    WatchOwn,
}

/// Contends for a lock in one session after another. Closing the session releases the lock.
pub(crate) struct Lock {
    path: String,
    watch: Option<WatchId>,
    /// Whether the current connection has shown that the session's node is the first.
    is_first: bool,
}

impl Lock {
    /// The parent of `path` must exist.
    pub(crate) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), watch: None, is_first: false }
    }

    /// Call it before each piece of work, once the session's events are handled.
    pub(crate) fn is_held(&self, session: &Session<Step, ()>, now: Instant) -> bool {
        self.is_first
            && session.close_progress() == CloseProgress::NotRequested
            && session.validity().is_some_and(|validity| now < validity.lapses_at)
    }

    /// Fails if the server refuses a request, as when an ACL forbids it.
    pub(crate) fn handle(&mut self, event: Event<Step, ()>, session: &mut Session<Step, ()>) -> Result {
        let submitted = match event {
            Event::State(State::Connected { read_only: false, .. }) | Event::Watch { .. } => self.list(session),
            Event::State(state) => {
                self.is_first = false;
                if matches!(state, State::Ended(_)) && session.close_progress() == CloseProgress::NotRequested {
                    session.set_holding(false);
                    session.renew();
                }
                Ok(())
            }
            Event::Reply { tag, result } => match (tag, result) {
                (Step::List, Ok(reply)) => self.handle_list(&reply.decode::<GetChildren>()?, session),
                (Step::List, Err(RequestError::Server(ErrorCode::NoNode))) => {
                    create(session, Create2::new(&self.path, b""))
                }
                (Step::WatchPredecessor, Ok(_)) => Ok(()),
                (Step::WatchOwn, Ok(_)) => {
                    self.is_first = true;
                    Ok(())
                }
                (Step::Create, Err(error @ RequestError::Server(ErrorCode::NoNode))) => return Err(error.into()),
                (Step::Create, Ok(_)) | (_, Err(RequestError::Server(ErrorCode::NoNode | ErrorCode::NodeExists))) => {
                    self.list(session)
                }
                // The next connection begins with a list, which shows whether a lost create was applied.
                (_, Err(RequestError::Lost | RequestError::Ended { .. })) => Ok(()),
                (_, Err(error)) => return Err(error.into()),
            },
            _ => Ok(()),
        };
        match submitted {
            Ok(()) | Err(SubmitErrorKind::Ended(_)) => Ok(()),
            Err(reason) => Err(reason.into()),
        }
    }

    fn list(&mut self, session: &mut Session<Step, ()>) -> Submitted {
        self.is_first = false;
        session.submit(&GetChildren::new(&self.path), Step::List, urgent()).map(drop).map_err(|refused| refused.reason)
    }

    /// A lost create can leave the session with a second node. Only the first counts.
    fn handle_list(&mut self, names: &Children, session: &mut Session<Step, ()>) -> Submitted {
        let Some(id) = session.id() else { return Ok(()) };
        let prefix = format!("{id}-lock-");
        let mut contenders = Vec::from_iter(names.into_iter().filter_map(|name| Some((path::sequence(name)?, name))));
        contenders.sort_unstable();
        let position = contenders.iter().position(|(_, name)| name.starts_with(&prefix));
        session.set_holding(position == Some(0));
        if let Some(watch) = self.watch.take() {
            session.unwatch(watch);
        }
        let (step, (_, name)) = match position {
            Some(0) => (Step::WatchOwn, contenders[0]),
            Some(position) => (Step::WatchPredecessor, contenders[position - 1]),
            None => {
                let node = path::join(&self.path, &prefix);
                return create(session, Create2::new(&node, b"").mode(CreateMode::EphemeralSequential));
            }
        };
        let node = path::join(&self.path, name);
        let (_, watch) =
            session.submit_watched(&GetData::new(&node), step, (), urgent()).map_err(|refused| refused.reason)?;
        self.watch = Some(watch);
        Ok(())
    }
}

type Submitted = std::result::Result<(), SubmitErrorKind>;

fn create(session: &mut Session<Step, ()>, create: Create2<'_>) -> Submitted {
    let options = SubmitOptions { independent: true, overfill: true, ..SubmitOptions::default() };
    session.submit(&create, Step::Create, options).map(drop).map_err(|refused| refused.reason)
}

/// The lock's reads must not wait behind the program's requests.
fn urgent() -> SubmitOptions {
    SubmitOptions { priority: true, overfill: true, ..SubmitOptions::default() }
}
