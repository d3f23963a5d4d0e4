//! Two clients and the server in memory, in virtual time. A filter between the first client and the
//! server refuses requests and loses replies.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::{Future, IntoFuture},
    pin::pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use zk_proto::{
    Config, Instant, LinkId, Machine, Wants,
    client::{Builder, Client, Driver},
    code::{ErrorCode, OpCode},
    record::{Acl, MultiHeader, MultiRequest, ReplyHeader, RequestHeader},
    session::State,
    wire::{Decoder, Encoder, split_frame},
};
use zk_testing::server::{ConnectionId, Options, ReadOnly, Server};

use crate::support::Count;

/// A script that takes longer hangs.
const TIME_LIMIT: Duration = Duration::from_secs(3_600);

/// A request of the first client.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) op: OpCode,
    /// The operations of a multi.
    pub(crate) entries: Vec<OpCode>,
}

/// What happens to a request instead of its reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Refuse(ErrorCode),
    /// This operation of a multi fails.
    RefuseEntry(usize, ErrorCode),
    /// The server executes the request, and the connection breaks.
    LoseReply,
}

/// Decides on a request by its position among all requests of the first client.
type Filter = Box<dyn FnMut(usize, &Request) -> Option<Fault>>;

/// What a script acts on.
#[derive(Clone)]
pub(crate) struct Scene {
    /// The client whose requests meet faults.
    pub(crate) client: Client,
    pub(crate) other: Client,
    shared: Rc<Shared>,
}

struct Shared {
    server: RefCell<Server>,
    now: Cell<Instant>,
    filter: RefCell<Filter>,
    requests: RefCell<Vec<Request>>,
    /// With the positions of their requests.
    faults: RefCell<Vec<(usize, Fault)>>,
    /// Whether the first client is kept from connecting.
    is_cut_off: Cell<bool>,
}

impl Scene {
    pub(crate) fn set_filter(&self, filter: impl FnMut(usize, &Request) -> Option<Fault> + 'static) {
        *self.shared.filter.borrow_mut() = Box::new(filter);
    }

    /// Refuses all requests of these operations, and no others.
    pub(super) fn refuse_all(&self, ops: &'static [OpCode], code: ErrorCode) {
        self.set_filter(move |_, request| ops.contains(&request.op).then_some(Fault::Refuse(code)));
    }

    pub(super) fn stop_refusing(&self) {
        self.set_filter(|_, _| None);
    }

    /// Returns the requests of the first client so far, without heartbeats.
    pub(crate) fn requests(&self) -> Vec<Request> {
        self.shared.requests.borrow().clone()
    }

    /// Returns the faults so far.
    pub(super) fn faults(&self) -> Vec<Fault> {
        self.shared.faults.borrow().iter().map(|(_, fault)| *fault).collect()
    }

    pub(crate) async fn sleep(&self, millis: u64) {
        self.other.sleep(Duration::from_millis(millis)).await.unwrap();
    }

    /// Waits for longer than any back-off after a single refusal.
    pub(crate) async fn settle(&self) {
        self.sleep(12_000).await;
    }

    /// Runs `meanwhile` while the first client has no connection.
    pub(crate) async fn offline<T>(&self, meanwhile: impl IntoFuture<Output = T>) -> T {
        self.shared.is_cut_off.set(true);
        self.sleep(1).await;
        let result = meanwhile.await;
        self.shared.is_cut_off.set(false);
        result
    }

    /// Cuts the server off from its ensemble, and gives the first client a session there. It must
    /// not have had one yet, because a read-only server resumes no session of the ensemble.
    pub(super) async fn lose_quorum(&self) {
        self.shared.server.borrow_mut().set_read_only(Some(ReadOnly::LocalSessions), self.shared.now.get());
        self.connect().await;
        assert!(matches!(self.client.state(), State::Connected { read_only: true, .. }));
    }

    pub(super) fn regain_quorum(&self) {
        self.shared.server.borrow_mut().set_read_only(None, self.shared.now.get());
    }

    /// Lets the first client connect, and waits for that.
    pub(super) async fn connect(&self) {
        self.shared.is_cut_off.set(false);
        self.client.connected().await.unwrap();
    }

    /// Returns the names of a node's children, as the server has them.
    pub(crate) fn children(&self, path: &str) -> Vec<String> {
        self.shared.server.borrow().children(path).unwrap_or_default()
    }

    /// Returns a node's data, as the server has it.
    pub(crate) fn data(&self, path: &str) -> Option<Bytes> {
        self.shared.server.borrow().node(path).map(|node| node.data.unwrap_or_default())
    }

    /// Returns all nodes but the server's own with their access control lists, as the server has
    /// them.
    pub(crate) fn acls(&self) -> BTreeMap<String, Vec<Acl>> {
        let (mut acls, mut parents) = (BTreeMap::new(), vec!["/".to_string()]);
        while let Some(parent) = parents.pop() {
            let paths =
                self.children(&parent).into_iter().map(|name| format!("{}/{name}", parent.trim_end_matches('/')));
            for path in paths.filter(|path| path != "/zookeeper") {
                acls.insert(path.clone(), self.shared.server.borrow().node(&path).unwrap().acl);
                parents.push(path);
            }
        }
        acls
    }

    /// Returns the paths of all ephemeral nodes.
    pub(crate) fn ephemerals(&self) -> Vec<String> {
        self.shared.server.borrow().sessions().into_iter().flat_map(|session| session.ephemerals).collect()
    }
}

/// Names the run that has failed.
struct Report(Rc<Shared>);

impl Drop for Report {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let requests = self.0.requests.borrow();
            let ops: Vec<_> = requests.iter().map(|request| request.op).enumerate().take(100).collect();
            eprintln!("faults: {:?}\nrequests: {ops:?}", self.0.faults.borrow());
        }
    }
}

/// Runs a script to its end, without checks for withheld events, which could make up for a watch
/// that a refusal has cost.
pub(super) fn run<F: Future>(script: impl FnOnce(Scene) -> F) -> F::Output {
    run_unconnected(None, async |scene| {
        scene.connect().await;
        script(scene).await
    })
}

/// Runs a script to its end. The first client connects when the script lets it, and checks for
/// withheld events at this interval.
pub(super) fn run_unconnected<F: Future>(interval: Option<Duration>, script: impl FnOnce(Scene) -> F) -> F::Output {
    run_configured(|builder| builder.recheck_interval(interval), script)
}

/// As [`run`], with options for the first client.
pub(crate) fn run_with<F: Future>(
    configure: impl FnOnce(Builder) -> Builder,
    script: impl FnOnce(Scene) -> F,
) -> F::Output {
    run_configured(configure, async |scene| {
        scene.connect().await;
        script(scene).await
    })
}

fn run_configured<F: Future>(configure: impl FnOnce(Builder) -> Builder, script: impl FnOnce(Scene) -> F) -> F::Output {
    let mut options = Options::default();
    options.enforce_quota = true;
    options.container_check_interval = Duration::from_secs(10);
    let shared = Rc::new(Shared {
        server: RefCell::new(Server::new(options, 1)),
        now: Cell::new(Instant::ORIGIN),
        filter: RefCell::new(Box::new(|_, _| None)),
        requests: RefCell::default(),
        faults: RefCell::default(),
        is_cut_off: Cell::new(true),
    });
    let _report = Report(shared.clone());
    let (client, first) = Process::new(1, true, configure);
    let (other, second) = Process::new(2, false, |builder| builder);
    let mut processes = [first, second];
    let scene = Scene { client, other, shared: shared.clone() };
    let mut script = pin!(async {
        scene.other.connected().await.unwrap();
        script(scene.clone()).await
    });
    let wakes = Arc::new(Count::default());
    let waker = Waker::from(wakes.clone());
    let mut cx = Context::from_waker(&waker);
    let mut turns_at_once = 0;
    loop {
        if let Poll::Ready(output) = script.as_mut().poll(&mut cx) {
            return output;
        }
        let mut is_busy = false;
        for process in &mut processes {
            is_busy |= process.turn(&shared, &mut cx);
        }
        if wakes.take() > 0 || is_busy {
            turns_at_once += 1;
            assert!(turns_at_once < 20_000, "a client retries without a back-off");
            continue;
        }
        turns_at_once = 0;
        let mut server = shared.server.borrow_mut();
        let deadlines = processes.iter_mut().map(|process| process.driver.poll_timeout());
        let next = deadlines.chain([server.poll_timeout()]).flatten().min().expect("heartbeats are due");
        assert!(next < Instant::ORIGIN + TIME_LIMIT, "the script hangs");
        shared.now.set(shared.now.get().max(next));
        server.handle_timeout(shared.now.get());
    }
}

/// A client's driver, and its connection.
struct Process {
    driver: Driver,
    is_filtered: bool,
    link: Option<Link>,
}

struct Link {
    id: LinkId,
    connection: ConnectionId,
    has_handshake: bool,
    to_server: BytesMut,
    to_client: BytesMut,
}

impl Process {
    fn new(seed: u8, is_filtered: bool, configure: impl FnOnce(Builder) -> Builder) -> (Client, Self) {
        let mut config = Config::new("server".parse().unwrap());
        // Each read is a request of its own, so that it can be refused alone.
        config.limits.bundled_reads = 1;
        config.recheck_interval = None;
        let builder = Builder::from_config(config).session_timeout(Duration::from_secs(60)).read_only();
        let (client, driver) = configure(builder).build([seed; 32]);
        (client, Self { driver, is_filtered, link: None })
    }

    /// Does what is due. Returns whether there was anything.
    fn turn(&mut self, shared: &Shared, cx: &mut Context<'_>) -> bool {
        let (server, now) = (&mut *shared.server.borrow_mut(), shared.now.get());
        let mut is_busy = self.driver.poll_timeout().is_some_and(|deadline| deadline <= now);
        if is_busy {
            self.driver.handle_timeout(now);
        }
        is_busy |= self.follow_wants(server, now);
        if let Some(link) = &mut self.link {
            while let Some(mut transmit) = self.driver.poll_transmit(link.id, now) {
                link.to_server.extend_from_slice(&transmit.copy_to_bytes(transmit.remaining()));
                is_busy = true;
            }
            let filter = self.is_filtered.then_some(shared);
            let is_open = !(self.is_filtered && shared.is_cut_off.get()) && link.serve(server, filter, now);
            if !link.to_client.is_empty() {
                self.driver.handle_input(link.id, &mut link.to_client, now);
                is_busy = true;
            }
            if !is_open || server.wants_close(link.connection) {
                server.handle_disconnected(link.connection);
                self.driver.handle_disconnected(link.id, now);
                self.link = None;
                is_busy = true;
            }
        }
        self.driver.poll_work(cx, now).is_ready() || is_busy
    }

    /// Opens the connection that the driver wants. Returns whether that is another one.
    fn follow_wants(&mut self, server: &mut Server, now: Instant) -> bool {
        let wanted = match self.driver.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if wanted == self.link.as_ref().map(|link| link.id) {
            return false;
        }
        if let Some(link) = self.link.take() {
            server.handle_disconnected(link.connection);
        }
        if let Some(id) = wanted {
            let connection = server.connect(([127, 0, 0, 1], 50_000).into(), now);
            let (to_server, to_client) = (BytesMut::new(), BytesMut::new());
            self.link = Some(Link { id, connection, has_handshake: false, to_server, to_client });
            self.driver.handle_connected(id, now);
        }
        true
    }
}

impl Link {
    /// Passes requests to the server, and collects its output. Returns false when the connection is
    /// to break.
    fn serve(&mut self, server: &mut Server, filter: Option<&Shared>, now: Instant) -> bool {
        loop {
            while let Some(output) = server.poll_transmit(self.connection) {
                self.to_client.extend_from_slice(&output);
            }
            let Some(frame) = split_frame(&mut self.to_server, usize::MAX).unwrap() else { return true };
            let is_request = std::mem::replace(&mut self.has_handshake, true);
            let fault = filter.filter(|_| is_request).and_then(|shared| shared.fault(&frame));
            let zxid = server.zxid();
            match fault {
                None => server.handle_input(self.connection, &mut framed(&frame), now),
                Some((Fault::LoseReply, ..)) => {
                    server.handle_input(self.connection, &mut framed(&frame), now);
                    return false;
                }
                Some((Fault::Refuse(err), xid, _)) => {
                    self.refuse(server, now, |out| out.put(&ReplyHeader { xid, zxid, err }));
                }
                Some((Fault::RefuseEntry(failed, code), xid, request)) => self.refuse(server, now, |out| {
                    out.put(&ReplyHeader { xid, zxid, err: ErrorCode::Ok });
                    for index in 0..request.entries.len() {
                        let err = match index.cmp(&failed) {
                            std::cmp::Ordering::Less => ErrorCode::Ok,
                            std::cmp::Ordering::Equal => code,
                            std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency,
                        };
                        out.put(&MultiHeader { op: OpCode::Error, done: false, err });
                        out.put(&err);
                    }
                    out.put(&MultiHeader::END);
                }),
            }
        }
    }

    /// Answers in the server's place. A refused request keeps the session alive, so the server gets
    /// a heartbeat instead.
    fn refuse(&mut self, server: &mut Server, now: Instant, write: impl FnOnce(&mut Encoder<'_>)) {
        let mut ping = BytesMut::new();
        Encoder::new(&mut ping).put(&RequestHeader { xid: -2, op: OpCode::Ping });
        server.handle_input(self.connection, &mut framed(&ping), now);
        while server.poll_transmit(self.connection).is_some() {}
        let mut body = BytesMut::new();
        write(&mut Encoder::new(&mut body));
        self.to_client.extend_from_slice(&framed(&body));
    }
}

impl Shared {
    /// Notes a request, and returns the fault that it meets, with the request and its number.
    fn fault(&self, frame: &Bytes) -> Option<(Fault, i32, Request)> {
        let mut decoder = Decoder::new(frame.clone());
        let RequestHeader { xid, op } = decoder.get().unwrap();
        if matches!(op, OpCode::Ping | OpCode::CloseSession) {
            return None;
        }
        let multi: MultiRequest = if op == OpCode::Multi { decoder.get().unwrap() } else { MultiRequest::default() };
        let request = Request { op, entries: multi.entries.iter().map(|entry| entry.header.op).collect() };
        let position = self.requests.borrow().len();
        self.requests.borrow_mut().push(request.clone());
        let fault = self.filter.borrow_mut()(position, &request)?;
        self.faults.borrow_mut().push((position, fault));
        Some((fault, xid, request))
    }
}

fn framed(body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_u32(body.len().try_into().unwrap());
    frame.put_slice(body);
    frame
}
