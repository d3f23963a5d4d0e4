//! Runs a ZooKeeper client and its futures inside a calloop event loop, on one thread and without
//! another runtime. `docs/embedding/event-loops.md` explains it.
//!
//! ```text
//! cargo run -q -p zk-tests --example calloop_loop # on an in-memory server
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-tests --example calloop_loop # on yours
//! ```
//!
//! The `Driver` is the client's state machine, and does no I/O. A `Pump` moves bytes between it and
//! the sockets, which a `Dialer` opens. A *link* is one connection to a server.
//!
//! "The program's part" below uses the client. "The loop's part" drives it, and is the one to copy.

use std::{
    env,
    error::Error,
    io,
    net::TcpStream,
    sync::Arc,
    task::{Wake, Waker},
    time::Duration,
};

// Unlike the clock of `std`, this one counts a suspend, during which the session can expire.
use boot_time::Instant as SystemInstant;
use calloop::{
    EventLoop, Interest, LoopHandle, LoopSignal, Mode, PostAction, RegistrationToken, futures::executor,
    generic::Generic,
};
use zk_blocking::Dialer;
use zk_proto::{
    Instant, Machine, Next, Pump,
    client::{Builder, Client, ClockedDriver, Driver, Error as ClientError},
    session::End,
};
use zk_testing::TestServer;

/// How long the work may take. Without a limit, a call waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The result of [`work`]. It is the shared data that calloop passes to every callback.
type Outcome = Result<(), ClientError>;

fn main() -> Result<(), Box<dyn Error>> {
    let end = match env::var("ZK_SERVERS") {
        Ok(servers) => run(&servers)?,
        Err(_) => run(&TestServer::start()?.connect_string())?,
    };
    println!("session   {end}");
    Ok(())
}

pub(crate) fn run(servers: &str) -> Result<End, Box<dyn Error>> {
    let mut events: EventLoop<'static, Outcome> = EventLoop::try_new()?;
    let (client, driver) = Builder::new(servers)?.build(seed());
    let mut zookeeper = ZooKeeper::new(driver, Waker::from(Arc::new(LoopWaker(events.get_signal()))));

    // calloop's executor polls `work`, and the callback stores its result in `outcome`.
    let (futures, scheduler) = executor()?;
    events.handle().insert_source(futures, |result, (), outcome| *outcome = result)?;
    scheduler.schedule(work(client))?;

    let mut outcome = Ok(());
    loop {
        let timeout = match zookeeper.turn(&events.handle()) {
            Next::End(end) => return outcome.map(|()| end).map_err(Into::into),
            Next::Wait { timeout, .. } => timeout,
            // More work is ready, so calloop must not block.
            _ => Some(Duration::ZERO),
        };
        events.dispatch(timeout, &mut outcome)?;
    }
}

// The program's part.

/// Creates a node, watches another thread change it, and closes the session.
async fn work(client: Client) -> Outcome {
    let outcome = client.timeout(TIMEOUT, create_and_watch(&client)).await;
    // Start closing, but do not await it: `run` stops polling this future when the session ends, so
    // it would not receive the outcome.
    drop(client.close());
    outcome
}

async fn create_and_watch(client: &Client) -> Outcome {
    let (path, _) = client.create("/calloop-", b"hello").ephemeral().sequential().await?;
    let (data, _, watcher) = client.get_data(&path).watch().await?;
    println!("read      {:?} from {path}", String::from_utf8_lossy(&data));

    // Another thread may block on its reply, because this thread keeps the loop running.
    let writing = smol::unblock({
        let client = client.clone();
        let path = path.clone();
        move || smol::block_on(async move { client.set_data(&path, b"hello, calloop").version(0).await })
    });
    let event = watcher.changed().await?;
    println!("heard     {:?} {}", event.kind, event.path);
    // Blocking here would stop the loop, which may still have to read the reply.
    writing.await?;
    Ok(())
}

fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system provides randomness");
    seed
}

// The loop's part.

/// Interrupts calloop's wait when the driver has new work.
pub(crate) struct LoopWaker(pub(crate) LoopSignal);

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        self.0.wakeup();
    }
}

/// The client's driver and its sockets.
pub(crate) struct ZooKeeper {
    driver: ClockedDriver,
    pump: Pump<TcpStream>,
    dialer: Dialer,
    /// The calloop registration of each connection, for one wait.
    tokens: Vec<RegistrationToken>,
    start: SystemInstant,
}

impl ZooKeeper {
    pub(crate) fn new(driver: Driver, waker: Waker) -> Self {
        let start = SystemInstant::now();
        // With a clock, lock guards expire on time, even while the loop is blocked.
        let driver = driver.with_clock(move || Instant::ORIGIN + start.elapsed());
        Self { driver, pump: Pump::new(waker), dialer: Dialer::new(), tokens: Vec::new(), start }
    }

    /// Reads, writes and runs due timers. The loop may block only after [`Next::Wait`].
    pub(crate) fn turn<D>(&mut self, events: &LoopHandle<'_, D>) -> Next {
        let now = Instant::ORIGIN + self.start.elapsed();
        // The turn may close a connection, which calloop's clone of the socket would keep open.
        self.tokens.drain(..).for_each(|token| events.remove(token));
        let next = self.dialer.turn(&mut self.pump, &mut self.driver, now);
        let Next::Wait { read, write, .. } = next else { return next };
        for (link, stream) in self.pump.streams() {
            match register(events, stream, Interest { readable: read, writable: write }) {
                Ok(token) => self.tokens.push(token),
                Err(error) => {
                    self.driver.handle_failure(link, &error, now);
                    return Next::Work;
                }
            }
        }
        next
    }
}

fn register<D>(events: &LoopHandle<'_, D>, stream: &TcpStream, interest: Interest) -> io::Result<RegistrationToken> {
    // On Windows, calloop has no edge-triggered mode.
    let source = Generic::new(stream.try_clone()?, interest, Mode::Level);
    // An event only needs to end the loop's wait, so the callback does nothing.
    events.insert_source(source, |_, _, _| Ok(PostAction::Continue)).map_err(io::Error::other)
}
