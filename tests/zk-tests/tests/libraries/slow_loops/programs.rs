//! The application code that runs inside the event loops under test. Each program watches a node,
//! writes to another node, and closes its session.

use std::{
    cell::{Cell, RefCell},
    pin::Pin,
    rc::Rc,
    sync::mpsc,
    task::Context,
};

use zk_proto::{
    Config, ConnectString, Machine, Session,
    client::{Builder, Client, ClockedDriver, Driver},
    code::AddWatchMode,
    recipes::{Lock, LockGuard, LockStatus},
    request::{AddWatch, SetData, Version},
    session::{End, Event, State, SubmitOptions},
    tls::{Secured, Tls},
};

use super::{
    Conditions, EVENT_QUEUE_CAPACITY,
    network::{Network, WATCHED_PATH, WRITTEN_PATH},
};

/// Seeds the session's random choices. Any value would do.
const SEED: [u8; 32] = [1; 32];

/// What a program has seen.
#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    /// Whether the watch is set.
    pub(super) is_ready: bool,
    /// The number of completed writes.
    pub(super) results: usize,
    /// The number of watch events.
    pub(super) events: usize,
    pub(super) has_closed: bool,
}

/// The application code that an event loop runs. It panics if a request fails.
pub(super) trait Program: Sized {
    /// The sans-IO state machine that the loop drives: a session with optional TLS, or a client's
    /// driver.
    type Machine: Machine;
    /// The machine before its loop has given it a clock.
    type Unclocked;

    fn new(network: &Network, conditions: Conditions, tls: Option<Tls>) -> (Self, Self::Unclocked);
    fn with_clock(machine: Self::Unclocked, network: &Network) -> Self::Machine;
    /// Starts a write of this size.
    fn write(&mut self, bytes: usize);
    fn close(&mut self);
    /// Handles events, or polls futures.
    fn work(&mut self, machine: &mut Self::Machine);
    fn progress(&self) -> Progress;
}

/// A program on a bare `Session`. Only `work` has the session, so `write` and `close` record what
/// to do and wake the loop.
pub(super) struct SessionProgram {
    network: Network,
    options: SubmitOptions,
    next_write: Option<Vec<u8>>,
    wants_close: bool,
    progress: Progress,
}

#[derive(Debug)]
pub(super) enum Tag {
    Watch,
    Write,
}

impl Program for SessionProgram {
    type Machine = Secured<Session<Tag, ()>>;
    type Unclocked = Self::Machine;

    fn with_clock(session: Self::Machine, _: &Network) -> Self::Machine {
        session
    }

    fn new(network: &Network, conditions: Conditions, tls: Option<Tls>) -> (Self, Self::Machine) {
        let mut config = Config::from(network.connect_string().parse::<ConnectString>().unwrap());
        config.limits.events = EVENT_QUEUE_CAPACITY;
        let mut session = Session::new(config, SEED);
        let options = SubmitOptions { timeout: conditions.request_timeout, ..SubmitOptions::default() };
        let watch = AddWatch { path: WATCHED_PATH, mode: AddWatchMode::Persistent };
        session.submit_watched(&watch, Tag::Watch, (), options.clone()).unwrap();
        let program = Self {
            network: network.clone(),
            options,
            next_write: None,
            wants_close: false,
            progress: Progress::default(),
        };
        (program, Secured::new(session, tls))
    }

    fn write(&mut self, bytes: usize) {
        self.next_write = Some(vec![0; bytes]);
        self.network.waker().wake();
    }

    fn close(&mut self) {
        self.wants_close = true;
        self.network.waker().wake();
    }

    fn work(&mut self, machine: &mut Self::Machine) {
        let session = machine.get_mut();
        while let Some(event) = session.poll_event() {
            match event {
                Event::State(State::Connected { resumed: false, .. }) => {}
                Event::Reply { tag: Tag::Watch, result: Ok(_) } => self.progress.is_ready = true,
                Event::Reply { tag: Tag::Write, result: Ok(_) } => self.progress.results += 1,
                Event::Watch { .. } => self.progress.events += 1,
                Event::State(State::Ended(End::Closed)) => self.progress.has_closed = true,
                // Other events are expected only after `close`. Any earlier, they mean a failed
                // call or a lost connection.
                other => assert!(self.wants_close, "{other:?}"),
            }
        }
        if let Some(data) = self.next_write.take() {
            let request = SetData { path: WRITTEN_PATH, data: data[..].into(), version: Version::Any };
            session.submit(&request, Tag::Write, self.options.clone()).unwrap();
        }
        if self.wants_close {
            session.close();
        }
    }

    fn progress(&self) -> Progress {
        self.progress
    }
}

/// A program on the async `Client`. It also holds a lock, which must still be held at `close`.
pub(super) struct ClientProgram {
    client: Client,
    network: Network,
    /// Whether writes start on another thread, in the middle of a loop iteration.
    calls_from_thread: bool,
    guard: Rc<Cell<Option<LockGuard>>>,
    tasks: Vec<Pin<Box<dyn Future<Output = ()>>>>,
    /// Passes the reply future of each write from the calling thread to `poll_tasks`.
    write_sender: mpsc::Sender<SentWrite>,
    sent_writes: mpsc::Receiver<SentWrite>,
    progress: Rc<RefCell<Progress>>,
}

type SentWrite = Pin<Box<dyn Future<Output = ()> + Send>>;

impl ClientProgram {
    pub(super) fn poll_tasks(&mut self) {
        for write in self.sent_writes.try_iter() {
            let progress = self.progress.clone();
            self.tasks.push(Box::pin(async move {
                write.await;
                progress.borrow_mut().results += 1;
            }));
        }
        let waker = self.network.waker();
        self.tasks.retain_mut(|task| task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    }

    fn lock_and_watch(&mut self) {
        let client = self.client.clone();
        let guard = self.guard.clone();
        let progress = self.progress.clone();
        self.tasks.push(Box::pin(async move {
            guard.set(Some(Lock::new(&client, "/lock").unwrap().acquire().await.unwrap()));
            let mut watcher = client.add_watch(WATCHED_PATH, AddWatchMode::Persistent).await.unwrap();
            progress.borrow_mut().is_ready = true;
            while watcher.changed().await.is_ok() {
                progress.borrow_mut().events += 1;
            }
        }));
    }
}

impl Program for ClientProgram {
    type Machine = ClockedDriver;
    type Unclocked = Driver;

    fn with_clock(driver: Driver, network: &Network) -> ClockedDriver {
        driver.with_clock(network.clock())
    }

    fn new(network: &Network, conditions: Conditions, tls: Option<Tls>) -> (Self, Driver) {
        let mut builder = Builder::new(&network.connect_string()).unwrap();
        if let Some(timeout) = conditions.request_timeout {
            builder = builder.request_timeout(timeout);
        }
        if let Some(tls) = tls {
            builder = builder.tls(tls);
        }
        let (client, driver) = builder.build(SEED);
        let (write_sender, sent_writes) = mpsc::channel();
        let mut program = Self {
            client: client.clone(),
            network: network.clone(),
            calls_from_thread: conditions.calls_from_thread,
            guard: Rc::default(),
            tasks: Vec::new(),
            write_sender,
            sent_writes,
            progress: Rc::default(),
        };
        program.lock_and_watch();
        // Sleeping for half of a loop iteration makes a timer due in every iteration.
        if conditions.has_ticker {
            program.tasks.push(Box::pin(async move { while client.sleep(conditions.pass_time / 2).await.is_ok() {} }));
        }
        (program, driver)
    }

    fn write(&mut self, bytes: usize) {
        let client = self.client.clone();
        let sender = self.write_sender.clone();
        let call = move || {
            let reply = client.set_data(WRITTEN_PATH, &vec![0; bytes][..]).send();
            sender.send(Box::pin(async { _ = reply.await.unwrap() })).unwrap();
        };
        if self.calls_from_thread { self.network.schedule_concurrent_call(call) } else { call() }
    }

    fn close(&mut self) {
        assert_eq!(self.guard.take().unwrap().status(), LockStatus::Held);
        let closed = self.client.close();
        let progress = self.progress.clone();
        self.tasks.push(Box::pin(async move {
            closed.await.unwrap();
            progress.borrow_mut().has_closed = true;
        }));
    }

    fn work(&mut self, _: &mut ClockedDriver) {
        self.poll_tasks();
    }

    fn progress(&self) -> Progress {
        *self.progress.borrow()
    }
}
