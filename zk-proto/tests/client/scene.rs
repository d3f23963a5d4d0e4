//! [`Scene`]: clients and an in-memory server, in virtual time.
//!
//! A test passes an async closure, its *script*, to [`run`]. A fault filter between the first
//! client and the server can refuse requests, and lose requests, replies and sessions.

use std::{
    cell::{Cell, RefCell, RefMut},
    collections::BTreeMap,
    mem,
    pin::pin,
    rc::Rc,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use smol::{LocalExecutor, Task};
use zk_proto::{
    Config, Instant, Machine, Wants, Zxid,
    client::{Builder, Client, Driver},
    code::{ErrorCode, OpCode},
    record::Acl,
    session::State,
};
use zk_testing::server::{Options, ReadOnly, Version};

pub(crate) use crate::network::server::{Backup, Fault, Lost, Request};
use crate::{
    network::{Link, server::JournaledServer},
    scripted::WakeCounter,
};

/// A script that needs more virtual time than this is considered hung.
const TIME_LIMIT: Duration = Duration::from_secs(3_600);

/// Chooses the fault for a request of the first client, given its index among all of them.
type Filter = Box<dyn FnMut(usize, &Request) -> Option<Fault>>;

/// Two clients and their server, with controls for time and faults.
#[derive(Clone)]
pub(crate) struct Scene {
    /// The first client, which is under test. Faults affect only its requests.
    pub(crate) client: Client,
    /// A second client, for setup and for competing with the first.
    pub(crate) other: Client,
    shared: Rc<Shared>,
}

struct Shared {
    server: RefCell<JournaledServer>,
    /// The driver and connection of each client: `Scene::client` first, then `Scene::other`.
    processes: RefCell<Vec<Process>>,
    executor: LocalExecutor<'static>,
    now: Clock,
    filter: RefCell<Filter>,
    requests: RefCell<Vec<Request>>,
    /// The injected faults, each with the index of its request.
    faults: RefCell<Vec<(usize, Fault)>>,
    /// Whether the first client is kept from connecting.
    is_cut_off: Cell<bool>,
    /// Whether the first client's driver is kept from running.
    is_blocked: Cell<bool>,
    /// Clients with an index below this cannot connect. `restore` sets it to exclude all existing
    /// ones.
    excluded_clients: Cell<usize>,
    /// Whether clients get one frame per iteration, instead of all that are pending.
    delivers_singly: Cell<bool>,
    /// The minimum time between two frames for the first client.
    reply_interval: Cell<Option<Duration>>,
    /// When the first client may get its next frame.
    next_reply: Cell<Instant>,
}

/// The virtual time, which clients can read too.
#[derive(Clone)]
struct Clock(Arc<Mutex<Instant>>);

impl Clock {
    fn get(&self) -> Instant {
        *self.0.lock().unwrap()
    }

    fn set(&self, now: Instant) {
        *self.0.lock().unwrap() = now;
    }
}

impl Scene {
    pub(crate) fn server(&self) -> RefMut<'_, JournaledServer> {
        self.shared.server.borrow_mut()
    }

    pub(crate) fn set_fault_filter(&self, filter: impl FnMut(usize, &Request) -> Option<Fault> + 'static) {
        *self.shared.filter.borrow_mut() = Box::new(filter);
    }

    /// Refuses all requests of these operations, and no others.
    pub(crate) fn refuse_all(&self, ops: &'static [OpCode], code: ErrorCode) {
        self.set_fault_filter(move |_, request| ops.contains(&request.op).then_some(Fault::Refuse(code)));
    }

    /// Breaks the connection at the next request of this operation.
    pub(crate) fn lose_next(&self, op: OpCode, loss: Lost) {
        let mut fault = Some(Fault::Lose(loss));
        self.set_fault_filter(move |_, request| fault.take_if(|_| request.op == op));
    }

    pub(crate) fn clear_fault_filter(&self) {
        self.set_fault_filter(|_, _| None);
    }

    /// Returns the requests of the first client so far, without heartbeats.
    pub(crate) fn requests(&self) -> Vec<Request> {
        self.shared.requests.borrow().clone()
    }

    /// Returns how many requests of this operation the first client has sent.
    pub(crate) fn sent_count(&self, op: OpCode) -> usize {
        self.requests().iter().filter(|request| request.op == op).count()
    }

    /// Returns the faults so far.
    pub(crate) fn faults(&self) -> Vec<Fault> {
        self.shared.faults.borrow().iter().map(|(_, fault)| *fault).collect()
    }

    /// Returns whether a fault has broken a connection, so that an outcome may be unknown.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.faults().iter().any(|fault| matches!(fault, Fault::Lose(_)))
    }

    /// Returns whether a fault has ended a session.
    pub(crate) fn has_expired(&self) -> bool {
        self.faults().iter().any(|fault| matches!(fault, Fault::Lose(Lost::RequestAndSession | Lost::ReplyAndSession)))
    }

    pub(crate) async fn sleep_ms(&self, millis: u64) {
        self.other.sleep(Duration::from_millis(millis)).await.unwrap();
    }

    /// Waits for longer than any back-off after a single refusal.
    pub(crate) async fn settle(&self) {
        self.sleep_ms(12_000).await;
    }

    /// Runs `meanwhile` while the first client has no connection.
    pub(crate) fn offline<T>(&self, meanwhile: impl IntoFuture<Output = T>) -> impl Future<Output = T> {
        // Boxed, because an unoptimized build would fill the stack with copies of it.
        let meanwhile = Box::pin(meanwhile.into_future());
        async move {
            self.shared.is_cut_off.set(true);
            self.sleep_ms(1).await;
            let result = meanwhile.await;
            self.shared.is_cut_off.set(false);
            result
        }
    }

    /// Disconnects the first client. It may reconnect immediately.
    pub(crate) async fn drop_connection(&self) {
        self.offline(async {}).await;
    }

    /// Sets whether the first client is cut off from the server.
    pub(crate) fn set_cut_off(&self, is_cut_off: bool) {
        self.shared.is_cut_off.set(is_cut_off);
    }

    /// Keeps the first client's driver from running, as a blocked runtime does.
    pub(crate) fn set_driver_blocked(&self, is_blocked: bool) {
        self.shared.is_blocked.set(is_blocked);
    }

    /// Lets time pass while nothing runs, as blocking code does on a runtime with one thread.
    #[cfg(feature = "tracing")]
    pub(crate) fn block_for(&self, time: Duration) {
        self.shared.now.set(self.now() + time);
    }

    /// Lets each client react to a frame before it gets the next one.
    pub(crate) fn deliver_frames_singly(&self) {
        self.shared.delivers_singly.set(true);
    }

    /// Lets the first client get at most so many frames a second.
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

    /// Restores the server. Until [`admit_all`](Self::admit_all), only new clients reach it.
    pub(crate) fn restore(&self, backup: Backup) {
        let mut server = self.server();
        server.restore(backup, self.shared.now.get());
        self.shared.excluded_clients.set(self.shared.processes.borrow().len());
    }

    /// Lets all clients reach the server again.
    pub(crate) fn admit_all(&self) {
        self.shared.excluded_clients.set(0);
        self.shared.is_cut_off.set(false);
    }

    /// Sets the number of a node's next sequential child.
    pub(crate) fn set_sequence(&self, path: &'static str, next: i32) {
        assert!(self.server().apply(move |server| server.set_sequence(path, next)));
    }

    pub(crate) fn zxid(&self) -> Zxid {
        self.server().zxid()
    }

    /// Returns the transaction that created a node, as the server has it.
    pub(crate) fn czxid(&self, path: &str) -> Option<Zxid> {
        self.server().node(path).map(|node| node.stat.czxid)
    }

    /// Cuts the server off from its ensemble, and gives the first client a session there. It must
    /// not have had one yet, because a read-only server resumes no session of the ensemble.
    pub(crate) async fn lose_quorum(&self) {
        self.server().set_read_only(Some(ReadOnly::LocalSessions), self.shared.now.get());
        self.connect().await;
        assert!(matches!(self.client.state(), State::Connected { read_only: true, .. }));
    }

    pub(crate) fn regain_quorum(&self) {
        self.server().set_read_only(None, self.shared.now.get());
    }

    /// Lets the first client connect, and waits for that.
    pub(crate) async fn connect(&self) {
        self.shared.is_cut_off.set(false);
        self.client.connected().await.unwrap();
    }

    /// Returns the names of a node's children, as the server has them.
    pub(crate) fn children(&self, path: &str) -> Vec<String> {
        self.server().children(path).unwrap_or_default()
    }

    /// Returns a node's data, as the server has it.
    pub(crate) fn data(&self, path: &str) -> Option<Bytes> {
        self.server().node(path).map(|node| node.data.unwrap_or_default())
    }

    /// Returns all nodes but the server's own with their access control lists.
    pub(crate) fn acls(&self) -> BTreeMap<String, Vec<Acl>> {
        let nodes = self.server().dump("/").into_iter();
        let nodes = nodes.filter(|node| node.path != "/" && !node.path.starts_with("/zookeeper"));
        nodes.map(|node| (node.path, node.acl)).collect()
    }

    /// Deletes the node of a lock holder, and waits until the holder must have noticed. The first
    /// sleep lets the holder set its watch.
    pub(crate) async fn evict(&self, path: &str) {
        self.sleep_ms(1).await;
        assert!(self.other.delete(path).await.is_ok() || self.has_expired(), "{path} is gone");
        self.settle().await;
    }

    /// Returns the paths of all ephemeral nodes.
    pub(crate) fn ephemerals(&self) -> Vec<String> {
        self.server().sessions().into_iter().flat_map(|session| session.ephemerals).collect()
    }
}

/// Prints the faults and requests of a run that panics.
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

/// Runs a script to completion.
///
/// Clients normally reread watched nodes periodically, in case an ACL has made the server withhold
/// an event. That is off here, because it could mask a lost watch.
pub(crate) fn run<F: Future>(script: impl FnOnce(Scene) -> F) -> F::Output {
    run_with(|builder| builder, script)
}

/// As [`run`], with options for the first client.
pub(crate) fn run_with<F: Future>(
    configure: impl FnOnce(Builder) -> Builder,
    script: impl FnOnce(Scene) -> F,
) -> F::Output {
    run_unconnected(Version::default(), configure, async |scene| {
        scene.connect().await;
        script(scene).await
    })
}

/// As [`run`], with a session timeout of 10 s instead of 60 s for the first client.
pub(crate) fn run_with_short_session<F: Future>(script: impl FnOnce(Scene) -> F) -> F::Output {
    run_with(|builder| builder.session_timeout(Duration::from_secs(10)), script)
}

/// Returns how long a future takes.
pub(crate) async fn timed(scene: &Scene, future: impl IntoFuture) -> Duration {
    let began = scene.now();
    future.await;
    scene.now().saturating_since(began)
}

/// As [`run_with`], but the first client connects only when the script lets it.
pub(crate) fn run_unconnected<F: Future>(
    version: Version,
    configure: impl FnOnce(Builder) -> Builder,
    script: impl FnOnce(Scene) -> F,
) -> F::Output {
    let shared = Rc::new(Shared::new(version));
    let _report = ReportOnPanic(shared.clone());
    let client = shared.add_process(configure);
    let other = shared.add_process(|builder| builder);
    let scene = Scene { client, other, shared: shared.clone() };
    let mut script = pin!(shared.executor.run(async {
        scene.other.connected().await.unwrap();
        script(scene.clone()).await
    }));
    let wakes = Arc::new(WakeCounter::default());
    let waker = Waker::from(wakes.clone());
    let mut cx = Context::from_waker(&waker);
    let mut busy_iterations = 0;
    loop {
        if let Poll::Ready(output) = script.as_mut().poll(&mut cx) {
            return output;
        }
        let made_progress = shared.run_drivers_once(&mut cx);
        let was_woken = wakes.take() > 0;
        if made_progress || was_woken {
            busy_iterations += 1;
            assert!(busy_iterations < 20_000, "a client retries without a back-off");
        } else {
            busy_iterations = 0;
            shared.advance_to_next_deadline();
        }
    }
}

impl Shared {
    fn new(version: Version) -> Self {
        let mut options = Options::default();
        options.version = version;
        options.withhold_replayed_events = version == Version::V3_9;
        options.enforce_quota = true;
        options.container_check_interval = Duration::from_secs(10);
        Self {
            server: RefCell::new(JournaledServer::new(options)),
            processes: RefCell::default(),
            executor: LocalExecutor::new(),
            now: Clock(Arc::new(Mutex::new(Instant::ORIGIN))),
            filter: RefCell::new(Box::new(|_, _| None)),
            requests: RefCell::default(),
            faults: RefCell::default(),
            is_cut_off: Cell::new(true),
            is_blocked: Cell::new(false),
            excluded_clients: Cell::new(0),
            delivers_singly: Cell::new(false),
            reply_interval: Cell::new(None),
            next_reply: Cell::new(Instant::ORIGIN),
        }
    }

    /// Returns the index of the first driver that may run. Only driver 0 can be blocked.
    fn first_unblocked(&self) -> usize {
        usize::from(self.is_blocked.get())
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
        let deadlines = unblocked.map(|process| process.running()?.poll_timeout());
        let is_reply_delayed = self.next_reply.get() > self.now.get();
        let next_reply = is_reply_delayed.then_some(self.next_reply.get());
        let next = deadlines.chain([server.poll_timeout(), next_reply]).flatten().min().expect("heartbeats are due");
        assert!(next < Instant::ORIGIN + TIME_LIMIT, "the script hangs");
        self.now.set(self.now.get().max(next));
        server.handle_timeout(self.now.get());
    }

    fn add_process(&self, configure: impl FnOnce(Builder) -> Builder) -> Client {
        let mut config = Config::new("server".parse().unwrap());
        config.recheck_interval = None;
        let builder = Builder::from_config(config).session_timeout(Duration::from_secs(60)).read_only();
        let mut processes = self.processes.borrow_mut();
        // Each client gets a different, fixed random seed.
        let (client, mut driver) = configure(builder).build([u8::try_from(processes.len() + 1).unwrap(); 32]);
        let clock = self.now.clone();
        driver.set_clock(move || clock.get());
        processes.push(Process { driver: Some(driver), link: Link::default() });
        client
    }

    /// Records a request, and returns the fault to inject.
    fn fault(&self, request: &Request) -> Option<Fault> {
        let position = self.requests.borrow().len();
        self.requests.borrow_mut().push(request.clone());
        let fault = self.filter.borrow_mut()(position, request)?;
        self.faults.borrow_mut().push((position, fault));
        Some(fault)
    }
}

/// A client's driver, and its connection.
struct Process {
    driver: Option<Driver>,
    link: Link,
}

impl Process {
    /// Returns the driver unless it has ended. An ended driver is not dropped, because a user's
    /// event loop may keep it too.
    fn running(&mut self) -> Option<&mut Driver> {
        self.driver.as_mut().filter(|driver| !matches!(driver.wants(), Wants::Nothing(_)))
    }

    /// Runs one iteration of this client's event loop. Returns whether it made progress.
    fn run_once(&mut self, index: usize, shared: &Shared, cx: &mut Context<'_>) -> bool {
        let server = &mut *shared.server.borrow_mut();
        let link = &mut self.link;
        let now = shared.now.get();
        let Some(driver) = &mut self.driver else {
            server.close(mem::take(&mut link.connection));
            return link.id.take().is_some();
        };
        let mut is_busy = driver.poll_timeout().is_some_and(|deadline| deadline <= now);
        if is_busy {
            driver.handle_timeout(now);
        }
        // Open or close the connection, as the driver wants. `former` is the previous one.
        if let Some(former) = link.follow_wants(driver, now) {
            server.close(former);
            is_busy = true;
        }
        if link.id.is_some() {
            is_busy |= link.transmit(driver, now);
            // Let the server answer. Faults and rate limits apply only to the first client.
            let is_first = index == 0;
            let is_cut_off = (is_first && shared.is_cut_off.get()) || index < shared.excluded_clients.get();
            let filter = |request: &Request| if is_first { shared.fault(request) } else { None };
            let mut is_open = !is_cut_off && server.serve(&mut link.connection, filter, now);

            // Deliver the server's output.
            let reply_interval = if is_first { shared.reply_interval.get() } else { None };
            match reply_interval {
                None if is_open && shared.delivers_singly.get() => is_busy |= link.deliver_frame(driver, now),
                None => is_busy |= link.deliver_all(driver, now),
                Some(interval) => {
                    if shared.next_reply.get() <= now && link.deliver_frame(driver, now) {
                        shared.next_reply.set(now + interval);
                        is_busy = true;
                    }
                    // The server's last frames arrive before the end of its connection.
                    is_open |= !is_cut_off && link.has_input();
                }
            }
            if !is_open {
                server.close(link.cut(driver, now));
                is_busy = true;
            }
        }
        driver.poll_work(cx, now).is_ready() || is_busy
    }
}
