//! An executor for a single thread, which waits for sockets and timers in `poll(2)`.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::Future,
    io::{self, Read, Write},
    mem,
    net::TcpStream,
    os::unix::net::UnixStream,
    pin::Pin,
    rc::{Rc, Weak},
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Wake, Waker},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};

type Task = Pin<Box<dyn Future<Output = ()>>>;
type TaskId = usize;

/// The tasks, and the sockets and timers that they wait for.
pub(crate) struct Executor {
    tasks: RefCell<BTreeMap<TaskId, Task>>,
    next_id: Cell<TaskId>,
    run_queue: Arc<RunQueue>,
    /// Becomes readable when a task is queued, which ends the wait in `poll(2)`.
    wake_reader: UnixStream,
    socket_waiters: RefCell<Vec<SocketWaiter>>,
    timers: RefCell<Vec<Weak<Timer>>>,
}

/// A task that waits for a socket.
struct SocketWaiter {
    socket: Weak<TcpStream>,
    readiness: PollFlags,
    waker: Waker,
}

impl Executor {
    pub(crate) fn new() -> io::Result<Rc<Self>> {
        let (wake_writer, wake_reader) = UnixStream::pair()?;
        wake_writer.set_nonblocking(true)?;
        wake_reader.set_nonblocking(true)?;
        Ok(Rc::new(Self {
            tasks: RefCell::default(),
            next_id: Cell::new(0),
            run_queue: Arc::new(RunQueue { ids: Mutex::default(), wake_writer }),
            wake_reader,
            socket_waiters: RefCell::default(),
            timers: RefCell::default(),
        }))
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        self.tasks.borrow_mut().insert(id, Box::pin(task));
        self.run_queue.push(id);
    }

    /// Runs until all tasks have finished.
    pub(crate) fn run(&self) -> io::Result<()> {
        loop {
            for id in self.run_queue.take() {
                // Removed while it is polled, because it may call `spawn`, which borrows `tasks`.
                let Some(mut task) = self.tasks.borrow_mut().remove(&id) else { continue };
                let waker = Waker::from(Arc::new(TaskWaker { id, run_queue: self.run_queue.clone() }));
                if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                    self.tasks.borrow_mut().insert(id, task);
                }
            }
            if self.tasks.borrow().is_empty() {
                return Ok(());
            }
            self.wait()?;
        }
    }

    /// Wakes `waker` once when the socket is ready.
    pub(crate) fn wake_when_ready(&self, socket: &Rc<TcpStream>, readiness: PollFlags, waker: &Waker) {
        let socket = Rc::downgrade(socket);
        let mut waiters = self.socket_waiters.borrow_mut();
        // Replace an earlier waiter for the same socket and readiness.
        waiters.retain(|other| !(other.socket.ptr_eq(&socket) && other.readiness == readiness));
        waiters.push(SocketWaiter { socket, readiness, waker: waker.clone() });
    }

    pub(crate) fn timer(&self) -> Rc<Timer> {
        let timer = Rc::new(Timer::default());
        self.timers.borrow_mut().push(Rc::downgrade(&timer));
        timer
    }

    /// Waits for a socket, a timer or a wake-up, and wakes the tasks that wait for it.
    fn wait(&self) -> io::Result<()> {
        self.timers.borrow_mut().retain(|timer| timer.strong_count() > 0);
        let timers: Vec<_> = self.timers.borrow().iter().filter_map(Weak::upgrade).collect();
        let next_deadline = timers.iter().filter_map(|timer| timer.deadline.get()).min();
        let timeout = next_deadline.map(|deadline| timespec(deadline.saturating_duration_since(Instant::now())));

        self.poll_sockets(timeout)?;

        let now = Instant::now();
        for timer in timers {
            timer.wake_if_due(now);
        }
        self.drain_wake_reader()
    }

    /// Blocks in `poll(2)`, and wakes the tasks whose sockets are ready.
    fn poll_sockets(&self, timeout: Option<Timespec>) -> io::Result<()> {
        let mut waiters = self.socket_waiters.take();
        waiters.retain(|waiter| waiter.socket.strong_count() > 0);
        let sockets: Vec<_> = waiters.iter().filter_map(|waiter| waiter.socket.upgrade()).collect();

        let mut fds = Vec::new();
        for (waiter, socket) in waiters.iter().zip(&sockets) {
            fds.push(PollFd::new(&**socket, waiter.readiness));
        }
        fds.push(PollFd::new(&self.wake_reader, PollFlags::IN));
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }

        for (waiter, fd) in waiters.into_iter().zip(&fds) {
            if fd.revents().is_empty() {
                self.socket_waiters.borrow_mut().push(waiter);
            } else {
                waiter.waker.wake();
            }
        }
        Ok(())
    }

    fn drain_wake_reader(&self) -> io::Result<()> {
        loop {
            match (&self.wake_reader).read(&mut [0; 64]) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

/// The tasks that were spawned or woken. Other threads use only this part of the executor.
struct RunQueue {
    ids: Mutex<Vec<TaskId>>,
    /// The other end of `Executor::wake_reader`.
    wake_writer: UnixStream,
}

impl RunQueue {
    fn push(&self, id: TaskId) {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner).push(id);
        // If the socket is full, a wake-up is already pending.
        _ = (&self.wake_writer).write(&[1]);
    }

    fn take(&self) -> Vec<TaskId> {
        mem::take(&mut *self.ids.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

struct TaskWaker {
    id: TaskId,
    run_queue: Arc<RunQueue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.run_queue.push(self.id);
    }
}

/// Wakes a task at a deadline.
#[derive(Default)]
pub(crate) struct Timer {
    deadline: Cell<Option<Instant>>,
    waker: Cell<Option<Waker>>,
}

impl Timer {
    pub(crate) fn set(&self, deadline: Instant, waker: &Waker) {
        self.deadline.set(Some(deadline));
        self.waker.set(Some(waker.clone()));
    }

    fn wake_if_due(&self, now: Instant) {
        if self.deadline.get().is_some_and(|deadline| deadline <= now) {
            self.deadline.set(None);
            if let Some(waker) = self.waker.take() {
                waker.wake();
            }
        }
    }
}

fn timespec(duration: Duration) -> Timespec {
    Timespec::try_from(duration).unwrap_or(Timespec { tv_sec: i64::MAX, tv_nsec: 0 })
}
