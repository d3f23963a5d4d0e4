//! A program with its own mio loop, which runs a service and a ZooKeeper client in one thread.
//!
//! The service answers every line from a *visitor* (a TCP peer) with the data of `/greeting`. It
//! watches the node, so the answers follow its changes. The loop also polls the client's futures,
//! and only waits in the mio poll.
//!
//! Several processes may run the service, but only the holder of a lock greets. The others answer
//! `standby`.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-blocking --example own_loop
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-blocking --example own_loop
//! ```

use std::{
    env,
    error::Error,
    future::Future,
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex},
    task::{Context, Waker},
    thread,
    time::{Duration, Instant},
};

use mio::{
    Events, Interest, Poll, Token,
    net::{TcpListener, TcpStream},
};
use zk_blocking::{
    Background, Blocking, Client, End, MioDriver, Runtime, Wait, mio_waker,
    recipes::{Lock, LockGuard, LockStatus},
};
use zk_testing::TestServer;

const WAKER: Token = Token(0);
const LISTENER: Token = Token(1);
const FIRST_VISITOR: usize = 2;
/// The tokens of the client's sockets. The bounds are arbitrary: any non-empty range will do, as
/// long as the visitors' tokens never reach it.
const CLIENT: std::ops::Range<usize> = usize::MAX - 17..usize::MAX - 1;

/// How long the visitor waits for a write, and for its effect. The service itself waits through any
/// outage.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a failed attempt to acquire the lock.
const RETRY_DELAY: Duration = Duration::from_secs(1);

fn main() -> Result<(), Box<dyn Error>> {
    if let Ok(servers) = env::var("ZK_SERVERS") {
        return run(&servers);
    }
    run(&TestServer::start()?.connect_string())
}

pub(crate) fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let (service, address, client) = Service::new(servers)?;
    let serving = thread::spawn(move || service.run());

    let visited = visit(address, &client);
    let closed = client.close().wait();
    println!("ended     {:?}", serving.join().expect("the loop does not panic")?);
    visited?;
    Ok(closed?)
}

/// Writes two greetings, and checks that the service answers with each. This runs outside the
/// loop's thread, so it may block.
fn visit(address: SocketAddr, client: &Client) -> Result<(), Box<dyn Error>> {
    let mut stream = std::net::TcpStream::connect(address)?;
    let mut answers = BufReader::new(stream.try_clone()?).lines();
    let mut ask = || -> io::Result<String> {
        stream.write_all(b"what do you say?\n")?;
        answers.next().unwrap_or_else(|| Err(ErrorKind::UnexpectedEof.into()))
    };
    let (path, _) = client.create("/greeting", b"good morning").ephemeral().timeout(TIMEOUT).wait()?;
    for greeting in ["good morning", "good evening"] {
        // Writing the same data twice does no harm, so a lost write is retried.
        while let Err(error) = client.set_data(&path, greeting.as_bytes()).timeout(TIMEOUT).wait() {
            if *error.kind() != zk_blocking::ErrorKind::Lost {
                return Err(error.into());
            }
        }
        // Asks until the loop has received the change.
        let deadline = Instant::now() + TIMEOUT;
        while ask()? != greeting {
            if Instant::now() > deadline {
                return Err("the service has not received the change in time".into());
            }
            thread::sleep(Duration::from_millis(50));
        }
        println!("answered  {greeting:?}");
    }
    Ok(())
}

/// The loop, with the service and the client.
pub(crate) struct Service {
    poll: Poll,
    waker: Waker,
    driver: MioDriver,
    /// The future that watches `/greeting` and copies its data to `greeting`. `None` once it has
    /// ended.
    updater: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    greeting: Greeting,
    guard: GuardSlot,
    listener: TcpListener,
    /// Indexed by token, counted from `FIRST_VISITOR`. `None` for a closed connection.
    visitors: Vec<Option<TcpStream>>,
}

/// The answer. The future updates it, and the service reads it.
type Greeting = Arc<Mutex<String>>;

/// The guard of the lock. A background task fills the slot, and the service reads it.
type GuardSlot = Arc<Mutex<Option<Arc<LockGuard>>>>;

impl Service {
    pub(crate) fn new(servers: &str) -> Result<(Self, SocketAddr, Client), Box<dyn Error>> {
        let poll = Poll::new()?;
        let waker = mio_waker(Arc::new(mio::Waker::new(poll.registry(), WAKER)?));
        let (client, driver) = zk_blocking::builder(servers)?.build(Blocking.seed());
        let driver = MioDriver::new(driver, poll.registry(), CLIENT, waker.clone())?;

        let mut listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let address = listener.local_addr()?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;

        let greeting = Greeting::default();
        let updater: Pin<Box<dyn Future<Output = ()> + Send>> = Box::pin({
            let client = client.clone();
            let greeting = greeting.clone();
            async move {
                if let Err(error) = update_greeting(client, greeting).await {
                    println!("followed  until {error}");
                }
            }
        });

        // The driver polls this task, so it needs no executor.
        let guard = GuardSlot::default();
        let lock = Lock::new(&client, "/greeter")?;
        client.spawn(|client| hold_lock(client, lock, guard.clone()));

        let service =
            Self { poll, waker, driver, updater: Some(updater), greeting, guard, listener, visitors: Vec::new() };
        Ok((service, address, client))
    }

    /// Serves until the client has ended.
    pub(crate) fn run(mut self) -> io::Result<End> {
        let mut events = Events::with_capacity(64);
        loop {
            // Polls the future first, so that the `turn` call below sends its requests.
            let mut cx = Context::from_waker(&self.waker);
            if let Some(updater) = &mut self.updater
                && updater.as_mut().poll(&mut cx).is_ready()
            {
                self.updater = None;
            }
            if let Some(end) = self.driver.turn() {
                return Ok(end);
            }
            match self.poll.poll(&mut events, self.driver.timeout()) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(()) | Err(_) => {}
            }
            for event in &events {
                let is_client_socket = self.driver.handle(event);
                if is_client_socket {
                    continue;
                }
                match event.token() {
                    WAKER => {}
                    LISTENER => self.accept()?,
                    Token(token) => {
                        let answer = self.answer();
                        serve(&mut self.visitors[token - FIRST_VISITOR], &answer);
                    }
                }
            }
        }
    }

    fn answer(&self) -> String {
        if !self.holds_lock() {
            return "standby".into();
        }
        self.greeting.lock().expect("the mutex is not poisoned").clone()
    }

    /// Asks the guard each time, because it notices a loss even if the loop has been blocked.
    fn holds_lock(&self) -> bool {
        let guard = self.guard.lock().expect("the mutex is not poisoned").clone();
        guard.is_some_and(|guard| guard.status() == LockStatus::Held)
    }

    fn accept(&mut self) -> io::Result<()> {
        loop {
            match self.listener.accept() {
                Ok((mut stream, _)) => {
                    let token = Token(FIRST_VISITOR + self.visitors.len());
                    self.poll.registry().register(&mut stream, token, Interest::READABLE)?;
                    self.visitors.push(Some(stream));
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

/// Answers every line of a visitor, until the connection ends.
fn serve(visitor: &mut Option<TcpStream>, answer: &str) {
    let mut buffer = [0; 1024];
    while let Some(stream) = visitor {
        match stream.read(&mut buffer) {
            Ok(0) => *visitor = None,
            Ok(count) => {
                let lines = buffer[..count].iter().filter(|byte| **byte == b'\n').count();
                let answers = format!("{answer}\n").repeat(lines);
                // A visitor that does not read the answers is disconnected.
                if stream.write_all(answers.as_bytes()).is_err() {
                    *visitor = None;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Err(_) => *visitor = None,
        }
    }
}

/// Acquires the lock, and again after each loss, until the client is closed.
async fn hold_lock(client: Background, lock: Lock, slot: GuardSlot) {
    loop {
        match lock.acquire().await {
            Ok(guard) => {
                let guard = Arc::new(guard);
                *slot.lock().expect("the mutex is not poisoned") = Some(guard.clone());
                guard.lost().await;
                *slot.lock().expect("the mutex is not poisoned") = None;
            }
            Err(error) if matches!(error.kind(), zk_blocking::ErrorKind::Ended { .. }) => return,
            Err(error) => {
                eprintln!("cannot lock: {error}");
                _ = client.sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Updates the greeting from the node, until the node is deleted.
async fn update_greeting(client: Client, greeting: Greeting) -> Result<(), zk_blocking::Error> {
    // `get_data` cannot watch a missing node, so first wait for its creation. Whatever ends that
    // wait, `get_data` then returns the data or an error.
    let (found, watcher) = client.exists("/greeting").watch().await?;
    if found.is_none() {
        _ = watcher.changed().await;
    }
    loop {
        let (data, _, watcher) = client.get_data("/greeting").watch().await?;
        *greeting.lock().expect("the mutex is not poisoned") = String::from_utf8_lossy(&data).into_owned();
        if watcher.changed().await.is_err() {
            return Ok(());
        }
    }
}
