//! [`TestEnv`]: clients and an in-memory server, in virtual time.
//!
//! A test passes an async closure, its *script*, to [`run`]. A fault filter between the first
//! client and the server can refuse requests, and lose requests, replies and sessions. Faults
//! affect only `env.client` (`ours`), never `env.other_client` (`theirs`, the rival).
//!
//! The script, the clients' drivers and the server run on one thread. Whenever all of them are
//! idle, virtual time jumps to the next deadline.

use std::{
    cell::{Cell, RefCell, RefMut},
    collections::BTreeMap,
    mem,
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use smol::{LocalExecutor, Task};
use zk_proto::{
    Config, Instant, Machine, Wants, Zxid,
    client::{Builder, Client, ClockedDriver},
    code::{ErrorCode, OpCode},
    record::Acl,
    session::State,
};
use zk_testing::{
    network::{Clock, Link, Network},
    server::{Options, ReadOnly, Server, Version},
};

use super::scripted::WakeCounter;

pub(crate) use zk_testing::{
    network::{Fault, Lost, Request},
    server::Backup,
};

/// A script that needs more virtual time than this is considered hung.
const TIME_LIMIT: Duration = Duration::from_hours(1);
/// More iterations than this without becoming idle are considered a busy loop.
const MAX_BUSY_ITERATIONS: u32 = 20_000;

/// Runs a script to completion.
///
/// Clients normally reread watched nodes periodically, in case an ACL has made the server withhold
/// an event. That is off here, because it could mask a lost watch.
pub(crate) fn run<F: Future>(script: impl FnOnce(TestEnv) -> F) -> F::Output {
    run_with(|builder| builder, script)
}

/// As [`run`], with options for the first client.
pub(crate) fn run_with<F: Future>(
    configure: impl FnOnce(Builder) -> Builder,
    script: impl FnOnce(TestEnv) -> F,
) -> F::Output {
    run_unconnected(Version::default(), configure, async |env| {
        env.connect().await;
        script(env).await
    })
}

/// As [`run`], with a session timeout of 10 s instead of 60 s for the first client.
pub(crate) fn run_with_short_session<F: Future>(script: impl FnOnce(TestEnv) -> F) -> F::Output {
    run_with(|builder| builder.session_timeout(Duration::from_secs(10)), script)
}

/// As [`run_with`], but the first client is cut off until the script admits it, usually with
/// `TestEnv::connect`. The second client is already connected.
pub(crate) fn run_unconnected<F: Future>(
    version: Version,
    configure: impl FnOnce(Builder) -> Builder,
    script: impl FnOnce(TestEnv) -> F,
) -> F::Output {
    let shared = Rc::new(Shared::new(version));
    let _report = ReportOnPanic(shared.clone());
    let client = shared.add_process(configure);
    let other_client = shared.add_process(with_open_nodes);
    let env = TestEnv { client, other_client, shared: shared.clone() };
    let script = pin!(shared.executor.run(async {
        env.other_client.connected().await.unwrap();
        script(env.clone()).await
    }));
    shared.run_to_completion(script)
}

/// Lets a client create open nodes even after it has added credentials.
pub(crate) fn with_open_nodes(builder: Builder) -> Builder {
    builder.default_acl(&Acl::open())
}

pub(crate) async fn timed(env: &TestEnv, future: impl IntoFuture) -> Duration {
    let began = env.now();
    future.await;
    env.now().saturating_since(began)
}

/// Two clients and their server, with controls for time and faults.
#[derive(Clone)]
pub(crate) struct TestEnv {
    /// The first client, which is under test.
    pub(crate) client: Client,
    /// A second client, for setup and for competing with the first.
    pub(crate) other_client: Client,
    shared: Rc<Shared>,
}

impl TestEnv {
    pub(crate) fn server(&self) -> RefMut<'_, Network> {
        self.shared.server.borrow_mut()
    }

    /// Replaces the fault filter. The filter gets each request of the first client with its index
    /// in `requests()`, and returns the fault to inject, if any. A new filter does not reset the
    /// index.
    pub(crate) fn set_fault_filter(&self, filter: impl FnMut(usize, &Request) -> Option<Fault> + 'static) {
        *self.shared.filter.borrow_mut() = Box::new(filter);
    }

    pub(crate) fn refuse_all(&self, ops: &'static [OpCode], code: ErrorCode) {
        self.set_fault_filter(move |_, request| ops.contains(&request.op).then_some(Fault::Refuse(code)));
    }

    pub(crate) fn disconnect_at_next(&self, op: OpCode, loss: Lost) {
        let mut fault = Some(Fault::Disconnect(loss));
        self.set_fault_filter(move |_, request| fault.take_if(|_| request.op == op));
    }

    pub(crate) fn clear_fault_filter(&self) {
        self.set_fault_filter(|_, _| None);
    }

    /// Returns the requests of the first client so far, without heartbeats.
    pub(crate) fn requests(&self) -> Vec<Request> {
        self.shared.requests.borrow().clone()
    }

    pub(crate) fn sent_count(&self, op: OpCode) -> usize {
        self.requests().iter().filter(|request| request.op == op).count()
    }

    pub(crate) fn faults(&self) -> Vec<Fault> {
        self.shared.faults.borrow().iter().map(|(_, fault)| *fault).collect()
    }

    /// Returns whether a fault has broken a connection, so that an outcome may be unknown.
    pub(crate) fn has_lost_connection(&self) -> bool {
        self.faults().iter().any(|fault| matches!(fault, Fault::Disconnect(_)))
    }

    /// Returns whether an injected fault has ended a session. `expire` does not count.
    pub(crate) fn has_lost_session(&self) -> bool {
        self.faults()
            .iter()
            .any(|fault| matches!(fault, Fault::Disconnect(Lost::RequestAndSession | Lost::ReplyAndSession)))
    }

    /// Sleeps on the second client's timer, which works even if the first driver is blocked.
    pub(crate) async fn sleep_ms(&self, millis: u64) {
        self.other_client.sleep(Duration::from_millis(millis)).await.unwrap();
    }

    /// Sleeps for 12 s, which outlasts any back-off after a single refusal (`Backoff::SHORT` is at
    /// most 10 s), so that background work can finish.
    pub(crate) async fn wait_for_retries(&self) {
        self.sleep_ms(12_000).await;
    }

    /// Runs `meanwhile` while the first client has no connection. Then allows the client to
    /// reconnect, but does not wait for that.
    pub(crate) fn while_disconnected<T>(&self, meanwhile: impl IntoFuture<Output = T>) -> impl Future<Output = T> {
        // Boxed, because an unoptimized build would fill the stack with copies of it.
        let meanwhile = Box::pin(meanwhile.into_future());
        async move {
            self.shared.is_cut_off.set(true);
            // Let the event loop close the connection.
            self.sleep_ms(1).await;
            let result = meanwhile.await;
            self.shared.is_cut_off.set(false);
            result
        }
    }

    /// Disconnects the first client. It may reconnect immediately.
    pub(crate) async fn drop_connection(&self) {
        self.while_disconnected(async {}).await;
    }

    /// Disconnects the first client, and keeps it from reconnecting.
    pub(crate) fn cut_network(&self) {
        self.shared.is_cut_off.set(true);
    }

    pub(crate) fn heal_network(&self) {
        self.shared.is_cut_off.set(false);
    }

    /// Keeps the first client's driver from running, as a blocked runtime does.
    pub(crate) fn block_driver(&self) {
        self.shared.is_driver_blocked.set(true);
    }

    pub(crate) fn unblock_driver(&self) {
        self.shared.is_driver_blocked.set(false);
    }

    /// Lets time pass while nothing runs, as blocking code does on a runtime with one thread.
    #[cfg(feature = "tracing")]
    pub(crate) fn block_for(&self, time: Duration) {
        self.shared.now.advance(time);
    }

    pub(crate) fn set_clock(&self, now: Instant) {
        self.shared.now.set(now);
    }

    /// Lets each client react to a frame before it gets the next one.
    pub(crate) fn deliver_frames_singly(&self) {
        self.shared.delivers_singly.set(true);
    }

    /// Lets the first client get at most `rate` frames a second.
    pub(crate) fn limit_replies_per_second(&self, rate: u32) {
        self.shared.reply_interval.set(Some(Duration::from_secs(1) / rate));
    }

    pub(crate) fn now(&self) -> Instant {
        self.shared.now.get()
    }

    /// Runs a future beside the script, until the task is dropped.
    pub(crate) fn spawn<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> Task<T> {
        self.shared.executor.spawn(future)
    }

    pub(crate) fn new_client(&self) -> Client {
        self.shared.add_process(|builder| builder)
    }

    pub(crate) fn new_client_with(&self, configure: impl FnOnce(Builder) -> Builder) -> Client {
        self.shared.add_process(configure)
    }

    /// Drops the first client's driver.
    pub(crate) fn drop_driver(&self) {
        let driver = self.shared.processes.borrow_mut()[0].driver.take();
        drop(driver);
    }

    pub(crate) fn expire(&self, client: &Client) {
        self.server().expire(client.session().unwrap());
    }

    pub(crate) fn backup(&self) -> Backup {
        self.server().backup()
    }

    /// Restores the server. Until [`let_old_clients_reconnect`](Self::let_old_clients_reconnect),
    /// only new clients reach it.
    pub(crate) fn restore(&self, backup: Backup) {
        self.server().restore(backup, self.now());
        self.shared.first_admitted_client.set(self.shared.processes.borrow().len());
    }

    /// Admits the clients from before a restore. Also undoes `cut_network`.
    pub(crate) fn let_old_clients_reconnect(&self) {
        self.shared.first_admitted_client.set(0);
        self.shared.is_cut_off.set(false);
    }

    /// Sets the sequence number of a node's next sequential child.
    pub(crate) fn set_sequence(&self, path: &str, next: i32) {
        assert!(self.server().set_sequence(path, next));
    }

    pub(crate) fn zxid(&self) -> Zxid {
        self.server().zxid()
    }

    pub(crate) fn czxid(&self, path: &str) -> Option<Zxid> {
        self.server().node(path).map(|node| node.stat.czxid)
    }

    /// Makes the server read-only, and connects the first client to it. That client must not have
    /// had a session yet, because a read-only server resumes no session of the ensemble.
    pub(crate) async fn lose_quorum(&self) {
        self.server().set_read_only(Some(ReadOnly::LocalSessions), self.shared.now.get());
        self.connect().await;
        std::assert_matches!(self.client.state(), State::Connected { read_only: true, .. });
    }

    pub(crate) fn regain_quorum(&self) {
        self.server().set_read_only(None, self.shared.now.get());
    }

    pub(crate) async fn connect(&self) {
        self.shared.is_cut_off.set(false);
        self.client.connected().await.unwrap();
    }

    pub(crate) fn children(&self, path: &str) -> Vec<String> {
        self.server().children(path).unwrap_or_default()
    }

    pub(crate) fn data(&self, path: &str) -> Option<Bytes> {
        self.server().node(path).map(|node| node.data.unwrap_or_default())
    }

    /// Returns the ACL of each node, except for `/` and the `/zookeeper` subtree.
    pub(crate) fn acls_by_path(&self) -> BTreeMap<String, Vec<Acl>> {
        let nodes = self.server().dump("/").into_iter();
        let nodes = nodes.filter(|node| node.path != "/" && !node.path.starts_with("/zookeeper"));
        nodes.map(|node| (node.path, node.acl)).collect()
    }

    /// Deletes the node of a lock holder, and waits until the holder must have noticed. The first
    /// sleep lets the holder set its watch. The second lets it retry a read that a fault refused.
    pub(crate) async fn delete_holder_node(&self, path: &str) {
        self.sleep_ms(1).await;
        assert!(
            self.other_client.delete(path).await.is_ok() || self.has_lost_session(),
            "cannot delete {path}, although no session was lost"
        );
        self.wait_for_retries().await;
    }

    pub(crate) fn ephemerals(&self) -> Vec<String> {
        self.server().sessions().into_iter().flat_map(|session| session.ephemerals).collect()
    }
}

struct Shared {
    server: RefCell<Network>,
    /// The driver and connection of each client: `TestEnv::client` first, then
    /// `TestEnv::other_client`. Faults and rate limits apply only to index 0.
    processes: RefCell<Vec<Process>>,
    executor: LocalExecutor<'static>,
    now: Clock,
    filter: RefCell<Filter>,
    requests: RefCell<Vec<Request>>,
    /// The injected faults, each with the index of its request.
    faults: RefCell<Vec<(usize, Fault)>>,
    is_cut_off: Cell<bool>,
    is_driver_blocked: Cell<bool>,
    /// Clients with an index below this cannot connect. `restore` sets it to exclude all existing
    /// ones.
    first_admitted_client: Cell<usize>,
    /// Whether clients get one frame per iteration, instead of all that are pending.
    delivers_singly: Cell<bool>,
    /// The minimum time between two frames for the first client.
    reply_interval: Cell<Option<Duration>>,
    /// When the first client may get its next frame.
    next_reply: Cell<Instant>,
}

impl Shared {
    fn new(version: Version) -> Self {
        let mut options = Options::default();
        options.version = version;
        // ZooKeeper 3.9.6 applies ACLs to the events that it sends after a reconnect too.
        options.withhold_replayed_events = version == Version::V3_9;
        options.enforce_quota = true;
        options.server_id = 1;
        options.container_check_interval = Duration::from_secs(10);
        Self {
            server: RefCell::new(Network::new(Server::new(options, 1))),
            processes: RefCell::default(),
            executor: LocalExecutor::new(),
            now: Clock::new(Instant::ORIGIN),
            filter: RefCell::new(Box::new(|_, _| None)),
            requests: RefCell::default(),
            faults: RefCell::default(),
            // The first client stays offline until `TestEnv::connect`.
            is_cut_off: Cell::new(true),
            is_driver_blocked: Cell::new(false),
            first_admitted_client: Cell::new(0),
            delivers_singly: Cell::new(false),
            reply_interval: Cell::new(None),
            next_reply: Cell::new(Instant::ORIGIN),
        }
    }

    fn add_process(&self, configure: impl FnOnce(Builder) -> Builder) -> Client {
        let mut config = Config::new("server".parse().unwrap());
        config.recheck_interval = None;
        // `read_only` only permits a read-only server, which `lose_quorum` needs.
        let builder = Builder::from_config(config).session_timeout(Duration::from_secs(60)).read_only();
        let mut processes = self.processes.borrow_mut();
        // Each client gets a different, fixed random seed.
        let (client, driver) = configure(builder).build([u8::try_from(processes.len() + 1).unwrap(); 32]);
        processes.push(Process { driver: Some(self.now.lend_to(driver)), link: Link::default() });
        client
    }

    /// Polls the script and the drivers until the script ends. Panics if they stay busy while no
    /// virtual time passes, or if the script exceeds `TIME_LIMIT`.
    fn run_to_completion<F: Future>(&self, mut script: Pin<&mut F>) -> F::Output {
        let wakes = Arc::new(WakeCounter::default());
        let waker = Waker::from(wakes.clone());
        let mut cx = Context::from_waker(&waker);
        let mut busy_iterations = 0;
        loop {
            if let Poll::Ready(output) = script.as_mut().poll(&mut cx) {
                return output;
            }
            let made_progress = self.run_drivers_once(&mut cx);
            let was_woken = wakes.take_count() > 0;
            if made_progress || was_woken {
                busy_iterations += 1;
                assert!(busy_iterations < MAX_BUSY_ITERATIONS, "a client retries without a back-off");
            } else {
                busy_iterations = 0;
                self.advance_to_next_deadline();
            }
        }
    }

    /// Returns the index of the first driver that may run. Only driver 0 can be blocked.
    fn first_unblocked(&self) -> usize {
        if self.is_driver_blocked.get() { 1 } else { 0 }
    }

    /// Returns whether any driver made progress.
    fn run_drivers_once(&self, cx: &mut Context<'_>) -> bool {
        let mut made_progress = false;
        let mut processes = self.processes.borrow_mut();
        for (index, process) in processes.iter_mut().enumerate().skip(self.first_unblocked()) {
            made_progress |= process.run_once(index, self, cx);
        }
        made_progress
    }

    fn advance_to_next_deadline(&self) {
        let mut processes = self.processes.borrow_mut();
        let mut server = self.server.borrow_mut();
        let unblocked = processes.iter_mut().skip(self.first_unblocked());
        let deadlines = unblocked.map(|process| process.running_driver()?.poll_timeout());
        let is_reply_delayed = self.next_reply.get() > self.now.get();
        let next_reply = is_reply_delayed.then_some(self.next_reply.get());
        let next = deadlines
            .chain([server.poll_timeout(), next_reply])
            .flatten()
            .min()
            .expect("even an idle session has a heartbeat deadline");
        assert!(next < Instant::ORIGIN + TIME_LIMIT, "the script hangs");
        self.now.set(self.now.get().max(next));
        server.handle_timeout(self.now.get());
    }

    /// Sends a client's requests, lets the server answer, and delivers the replies. Returns whether
    /// that made progress.
    fn exchange_frames(&self, client_index: usize, driver: &mut ClockedDriver, link: &mut Link) -> bool {
        let mut server = self.server.borrow_mut();
        let now = self.now.get();
        let is_under_test = client_index == 0;
        let predates_restore = client_index < self.first_admitted_client.get();
        let is_cut_off = (is_under_test && self.is_cut_off.get()) || predates_restore;

        // A client that is cut off still writes, but the server never handles those requests.
        let has_sent = link.transmit(driver, now);

        let filter = |request: &Request| if is_under_test { self.record_and_choose_fault(request) } else { None };
        let is_open = !is_cut_off && server.serve_with_faults(&mut link.connection, filter, now);

        let reply_interval = if is_under_test { self.reply_interval.get() } else { None };
        let has_received = if let Some(interval) = reply_interval {
            self.deliver_frame_if_due(driver, link, interval)
        } else if is_open && self.delivers_singly.get() {
            // The test wants the client to react to each frame before the next. That requires an
            // open connection, because `link.cut` below would discard the remaining frames.
            link.deliver_frame(driver, now)
        } else {
            link.deliver_all(driver, now)
        };

        // If the server has closed the connection, let rate-limited frames arrive before the cut.
        let has_delayed_frames = reply_interval.is_some() && !is_cut_off && link.has_input();
        if !is_open && !has_delayed_frames {
            server.close(&link.cut(driver, now));
            return true;
        }
        has_sent || has_received
    }

    /// Returns whether a frame was delivered.
    fn deliver_frame_if_due(&self, driver: &mut ClockedDriver, link: &mut Link, interval: Duration) -> bool {
        let now = self.now.get();
        if now < self.next_reply.get() {
            return false;
        }
        let has_delivered = link.deliver_frame(driver, now);
        if has_delivered {
            self.next_reply.set(now + interval);
        }
        has_delivered
    }

    fn record_and_choose_fault(&self, request: &Request) -> Option<Fault> {
        let position = self.requests.borrow().len();
        self.requests.borrow_mut().push(request.clone());
        let fault = self.filter.borrow_mut()(position, request)?;
        self.faults.borrow_mut().push((position, fault));
        Some(fault)
    }
}

struct Process {
    /// `None` once the test has dropped it.
    driver: Option<ClockedDriver>,
    link: Link,
}

impl Process {
    /// Returns the driver unless it has ended. An ended driver is not dropped, because a user's
    /// event loop may keep it too.
    fn running_driver(&mut self) -> Option<&mut ClockedDriver> {
        self.driver.as_mut().filter(|driver| !matches!(driver.wants(), Wants::Nothing(_)))
    }

    /// Runs one iteration of this client's event loop. Returns whether it made progress.
    fn run_once(&mut self, index: usize, shared: &Shared, cx: &mut Context<'_>) -> bool {
        let link = &mut self.link;
        let now = shared.now.get();
        let Some(driver) = &mut self.driver else {
            shared.server.borrow_mut().close(&mem::take(&mut link.connection));
            let was_connected = link.id.take().is_some();
            return was_connected;
        };
        let mut made_progress = false;
        if driver.poll_timeout().is_some_and(|deadline| deadline <= now) {
            driver.handle_timeout(now);
            made_progress = true;
        }
        if let Some(old_connection) = link.open_or_close_as_wanted(driver, now) {
            shared.server.borrow_mut().close(&old_connection);
            made_progress = true;
        }
        if link.id.is_some() {
            made_progress |= shared.exchange_frames(index, driver, link);
        }
        driver.poll_work(cx, now).is_ready() || made_progress
    }
}

/// Chooses the fault for a request of the first client, given its index among all of them.
type Filter = Box<dyn FnMut(usize, &Request) -> Option<Fault>>;

/// Prints the injected faults and the first 100 requests when a test fails.
struct ReportOnPanic(Rc<Shared>);

impl Drop for ReportOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let requests = self.0.requests.borrow();
            let ops: Vec<_> = requests.iter().map(|request| request.op).enumerate().take(100).collect();
            eprintln!("faults: {:?}\nrequests: {ops:?}", self.0.faults.borrow());
        }
    }
}
