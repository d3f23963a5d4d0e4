//! Two requirements for every loop that drives a `Client`: steady input does not starve writes or
//! timers, and lock guards expire on time while the loop is blocked.

use std::{
    net::{Ipv4Addr, TcpListener},
    pin::pin,
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
        mpsc,
    },
    task::{Context, Wake, Waker},
    thread,
    time::Duration,
};

use smol::{
    Timer,
    future::{block_on, or},
};
use zk_blocking::{MioDriver, mio_waker};
use zk_proto::{
    client::{Builder, Client, Driver, Watcher, drive},
    code::AddWatchMode,
    recipes::{Lock, LockStatus, Loss},
};
use zk_testing::TestServer;

use super::{
    SHORT_SESSION_TIMEOUT,
    by_hand::run_calloop,
    compio_io::OnCompio,
    mio_loop,
    smol_io::OnSmol,
    toy_executor::{executor::Executor, io::ToyIo},
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The node that changes all the time.
pub(super) const BUSY: &str = "/busy";

/// How many watch events a test waits for, to be sure that they keep arriving.
pub(super) const WARM_UP_EVENTS: u32 = 5;

/// How long handling an event blocks the loop. The next event arrives during that time.
const WORK_PER_EVENT: Duration = Duration::from_millis(5);

/// A loop that handles this many events before it sends a request has starved the request. A
/// correct loop handles about twenty; the higher limit allows for a busy machine.
pub(super) const STARVATION_LIMIT: u32 = 500;

/// Starts a client whose loop runs in another thread until the client has ended.
type StartClient = fn(servers: &str, session_timeout: Duration) -> Client;

/// The three runtime adapters, and then the example programs that drive a `Client`, by name.
const LOOPS: &[(&str, StartClient)] = &[
    ("zk-tokio", |servers, timeout| {
        static RUNTIME: LazyLock<tokio::runtime::Runtime> = LazyLock::new(|| tokio::runtime::Runtime::new().unwrap());
        RUNTIME.block_on(zk_tokio::builder(servers).unwrap().session_timeout(timeout).connect()).unwrap()
    }),
    ("zk-async-std", |servers, timeout| {
        block_on(zk_async_std::builder(servers).unwrap().session_timeout(timeout).connect()).unwrap()
    }),
    ("zk-blocking", |servers, timeout| {
        block_on(zk_blocking::builder(servers).unwrap().session_timeout(timeout).connect()).unwrap()
    }),
    ("own_loop", |servers, timeout| spawn_loop_thread(servers, timeout, |_, driver| run_mio_driver(driver))),
    ("mio_loop", |servers, timeout| {
        spawn_loop_thread(servers, timeout, |client, driver| {
            mio_loop::serve(client, driver, TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()).unwrap();
        })
    }),
    ("calloop_loop", |servers, timeout| spawn_loop_thread(servers, timeout, |_, driver| _ = run_calloop(driver))),
    ("toy_executor", |servers, timeout| {
        spawn_loop_thread(servers, timeout, |_, driver| {
            let executor = Executor::new().unwrap();
            let io = ToyIo::new(&executor);
            executor.spawn(async { _ = drive(driver.with_clock(io.clock()), io).await });
            executor.run().unwrap();
        })
    }),
    ("smol_io", |servers, timeout| {
        block_on(Builder::new(servers).unwrap().session_timeout(timeout).with_runtime(OnSmol).connect()).unwrap()
    }),
    ("compio_io", |servers, timeout| {
        spawn_loop_thread(servers, timeout, |client, driver| {
            compio::runtime::Runtime::new().unwrap().block_on(async {
                zk_proto::client::Runtime::start(&OnCompio, driver);
                // Keeps the runtime running until the client has ended.
                let mut states = client.states();
                while states.next().await.is_some() {}
            });
        })
    }),
];

fn spawn_loop_thread(servers: &str, session_timeout: Duration, run: fn(Client, Driver)) -> Client {
    let (client, driver) = Builder::new(servers).unwrap().session_timeout(session_timeout).build([7; 32]);
    let loop_client = client.clone();
    thread::spawn(move || run(loop_client, driver));
    client
}

/// Runs the loop that the documentation of [`MioDriver`] shows.
fn run_mio_driver(driver: Driver) {
    let mut poll = mio::Poll::new().unwrap();
    let waker = mio_waker(Arc::new(mio::Waker::new(poll.registry(), mio::Token(0)).unwrap()));
    // Token 0 is the waker's. The driver may use the tokens 1 to 16 for its sockets.
    let mut driver = MioDriver::new(driver, poll.registry(), 1..17, waker).unwrap();
    let mut events = mio::Events::with_capacity(64);
    while driver.turn().is_none() {
        _ = poll.poll(&mut events, driver.timeout());
        events.iter().for_each(|event| _ = driver.handle(event));
    }
}

/// The timeout does not depend on the client's loop.
fn block_on_with_timeout<T>(name: &str, future: impl Future<Output = T>) -> T {
    block_on(or(future, async {
        Timer::after(TIMEOUT).await;
        panic!("{name} hangs");
    }))
}

/// Another client, which changes [`BUSY`].
pub(super) struct BusyNodeWriter(Client);

impl BusyNodeWriter {
    pub(super) fn new(server: &TestServer) -> Self {
        let client = zk_blocking::connect(&server.connect_string()).unwrap();
        block_on(client.create(BUSY, b"").send()).unwrap();
        Self(client)
    }

    /// Writes to the node, which fires its watches, and then sleeps for [`WORK_PER_EVENT`].
    pub(super) fn trigger_event(&self) {
        block_on(self.0.set_data(BUSY, b"").send()).unwrap();
        thread::sleep(WORK_PER_EVENT);
    }
}

/// Keeps a client's loop busy with watch events. The loop receives an event for `BUSY`, and calls
/// this waker. The waker writes to `BUSY` again, so the next event is ready when it returns.
struct FloodingWaker {
    writer: BusyNodeWriter,
    watcher: Mutex<Watcher>,
    events: AtomicU32,
    is_stopped: AtomicBool,
}

impl Wake for FloodingWaker {
    fn wake(self: Arc<Self>) {
        if self.is_stopped.load(SeqCst) {
            return;
        }
        let waker = Waker::from(self.clone());
        let mut watcher = self.watcher.lock().unwrap();
        // Count the queued events. The last poll is pending, which registers this waker again.
        while pin!(watcher.changed()).poll(&mut Context::from_waker(&waker)).is_ready() {
            self.events.fetch_add(1, SeqCst);
        }
        drop(watcher);
        self.writer.trigger_event();
    }
}

impl FloodingWaker {
    async fn wait_for_more_events(&self) {
        let goal = self.events.load(SeqCst) + WARM_UP_EVENTS;
        while self.events.load(SeqCst) < goal {
            Timer::after(Duration::from_millis(1)).await;
        }
    }
}

#[test]
fn the_loops_of_clients_write_and_run_timers_under_steady_input() {
    for (name, start) in LOOPS {
        let server = TestServer::start().unwrap();
        let client = start(&server.connect_string(), TIMEOUT);
        let watcher =
            block_on_with_timeout(name, client.add_watch(BUSY, AddWatchMode::Persistent).into_future()).unwrap();
        let flood = Arc::new(FloodingWaker {
            writer: BusyNodeWriter::new(&server),
            watcher: Mutex::new(watcher),
            events: AtomicU32::new(0),
            is_stopped: AtomicBool::new(false),
        });
        // Registers the waker, and causes the first event.
        flood.clone().wake();

        block_on_with_timeout(name, async {
            flood.wait_for_more_events().await;
            // During the flood, the loop must still write a request and fire a timer.
            client.create("/written", b"").await.unwrap();
            client.sleep(Duration::from_millis(10)).await.unwrap();
            flood.wait_for_more_events().await;
        });

        flood.is_stopped.store(true, SeqCst);
        assert!(flood.events.load(SeqCst) < STARVATION_LIMIT, "{name}");
        block_on_with_timeout(name, client.close()).unwrap();
    }
}

#[test]
fn a_guard_ends_in_time_while_its_loop_is_blocked() {
    let server = TestServer::builder().tick_time(Duration::from_millis(100)).start().unwrap();
    let check = |name: &str, start: StartClient| {
        let client = start(&server.connect_string(), SHORT_SESSION_TIMEOUT);
        let guard = block_on_with_timeout(name, Lock::new(&client, &format!("/{name}")).unwrap().acquire()).unwrap();
        let (unblock, blocked) = mpsc::channel::<()>();
        // The task runs in the client's loop, and blocks that loop until `unblock` is dropped.
        client.spawn(|_| async move { _ = blocked.recv() });

        // Without heartbeats the session expires, and another client gets the lock. By then the
        // first guard must report the loss. The loss is `Presumed`, because the blocked client
        // infers it from the time alone.
        let successor = zk_blocking::connect(&server.connect_string()).unwrap();
        let _next = block_on_with_timeout(name, Lock::new(&successor, &format!("/{name}")).unwrap().acquire()).unwrap();

        assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed), "{name}");
        drop(unblock);
        block_on_with_timeout(name, client.close()).unwrap();
    };
    // async-std and smol are left out: the task would block an executor that other tests share.
    let own_threads = LOOPS.iter().filter(|(name, _)| !matches!(*name, "zk-async-std" | "smol_io"));
    thread::scope(|scope| {
        for (name, start) in own_threads {
            scope.spawn(|| check(name, *start));
        }
    });
}
