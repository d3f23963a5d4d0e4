//! Holds a lock with a bare session, in a loop that also does the work. It can share the lock with
//! the recipe `Lock`. `docs/embedding/bare-protocol.md` explains it.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example bare_lock
//! # with your own server, as an argument or in ZK_SERVERS:
//! cargo run -q -p zk-proto --example bare_lock -- localhost:2181
//! ```

use std::{env, error::Error, net::TcpStream, thread, time::Duration};

// Unlike the clock of `std`, this one counts a suspend, during which the session can expire.
use boot_time::Instant as SystemInstant;
use zk_blocking::Dialer;
use zk_proto::{
    Config, ConnectString, CreateMode, End, ErrorCode, Instant, Next, Pump, Session, State, path,
    request::{Children, Create2, GetChildren, GetData},
    session::{CloseProgress, Event, Reply, RequestError, SubmitErrorKind, SubmitOptions, WatchId},
};
use zk_testing::TestServer;

type Result<T = (), E = Box<dyn Error>> = std::result::Result<T, E>;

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
    CreatePath,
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
    /// Two lists may show that the node is missing, but only one may create it.
    is_creating: bool,
}

impl Lock {
    /// The parent of `path` must exist.
    pub(crate) fn new(path: &str) -> Self {
        Self { path: path.to_owned(), watch: None, is_first: false, is_creating: false }
    }

    /// Call it before each piece of work, once the session's events are handled.
    pub(crate) fn is_held(&self, session: &Session<Step, ()>, now: Instant) -> bool {
        self.is_first && session.may_hold(now)
    }

    /// Fails if the server refuses a request, as when an ACL forbids it.
    pub(crate) fn handle(&mut self, event: Event<Step, ()>, session: &mut Session<Step, ()>) -> Result {
        let result = match event {
            Event::State(State::Connected { read_only: false, .. }) | Event::Watch { .. } => self.list(session),
            Event::State(state) => {
                self.is_first = false;
                if matches!(state, State::Ended(_)) && session.close_progress() == CloseProgress::NotRequested {
                    session.set_holding(false);
                    session.renew();
                }
                Ok(())
            }
            Event::Reply { tag, result } => self.handle_reply(tag, result, session),
            _ => Ok(()),
        };
        match result {
            // The next session starts over.
            Err(error) if matches!(error.downcast_ref(), Some(SubmitErrorKind::Ended(_))) => Ok(()),
            result => result,
        }
    }

    fn handle_reply(
        &mut self,
        step: Step,
        result: Result<Reply, RequestError>,
        session: &mut Session<Step, ()>,
    ) -> Result {
        use ErrorCode::{NoNode, NodeExists, ThrottledOp};
        use RequestError::{Ended, Lost, Server};

        self.is_creating &= !matches!(step, Step::CreatePath | Step::Create);
        match (step, result) {
            (Step::List, Ok(reply)) => self.handle_list(&reply.decode::<GetChildren>()?, session),
            (Step::List, Err(Server(NoNode))) => self.create(Step::CreatePath, &self.path.clone(), session),
            (Step::CreatePath, Err(error @ Server(NoNode))) => Err(error.into()),
            (Step::WatchPredecessor, Ok(_)) => Ok(()),
            (Step::WatchOwn, Ok(_)) => {
                self.is_first = true;
                Ok(())
            }
            (_, Ok(_) | Err(Server(NoNode | NodeExists | ThrottledOp))) => self.list(session),
            // The next connection begins with a list.
            (_, Err(Lost | Ended { .. })) => Ok(()),
            (_, Err(error)) => Err(error.into()),
        }
    }

    fn list(&mut self, session: &mut Session<Step, ()>) -> Result {
        self.is_first = false;
        session.submit(&GetChildren::new(&self.path), Step::List, urgent()).map_err(|refused| refused.reason)?;
        Ok(())
    }

    /// A lost create can leave the session with a second node. Only the first counts.
    fn handle_list(&mut self, names: &Children, session: &mut Session<Step, ()>) -> Result {
        let Some(id) = session.id() else { return Ok(()) };
        let prefix = format!("{id}-lock-");
        let mut contenders = Vec::from_iter(names.into_iter().filter_map(|name| Some((path::sequence(name)?, name))));
        contenders.sort_unstable();
        let position = contenders.iter().position(|(_, name)| name.starts_with(&prefix));
        session.set_holding(position == Some(0));
        let (step, (_, name)) = match position {
            None => return self.create(Step::Create, &path::join(&self.path, &prefix), session),
            // The numbers no longer show the order of the nodes.
            Some(own) if contenders[own].0 >= i32::MAX.unsigned_abs() => {
                return Err(format!("the sequence counter of {} is used up; delete that node", self.path).into());
            }
            Some(0) => (Step::WatchOwn, contenders[0]),
            Some(own) => (Step::WatchPredecessor, contenders[own - 1]),
        };
        let node = path::join(&self.path, name);
        let (_, watch) =
            session.submit_watched(&GetData::new(&node), step, (), urgent()).map_err(|refused| refused.reason)?;
        if let Some(earlier) = self.watch.replace(watch) {
            session.unwatch(earlier);
        }
        Ok(())
    }

    fn create(&mut self, step: Step, path: &str, session: &mut Session<Step, ()>) -> Result {
        if self.is_creating {
            return Ok(());
        }
        let mode = if matches!(step, Step::Create) { CreateMode::EphemeralSequential } else { CreateMode::Persistent };
        let options = SubmitOptions { independent: true, overfill: true, ..SubmitOptions::default() };
        session.submit(&Create2::new(path, b"").mode(mode), step, options).map_err(|refused| refused.reason)?;
        self.is_creating = true;
        Ok(())
    }
}

/// The lock's reads must not wait behind the program's requests.
fn urgent() -> SubmitOptions {
    SubmitOptions { priority: true, overfill: true, ..SubmitOptions::default() }
}
