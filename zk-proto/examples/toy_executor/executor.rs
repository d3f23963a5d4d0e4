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

/// The tasks, and the sockets and timers that they wait for.
pub(crate) struct Executor {
    tasks: RefCell<BTreeMap<usize, Task>>,
    next_key: Cell<usize>,
    queue: Arc<Queue>,
    /// The other end of `Queue::wake_socket`. It becomes readable when a task is woken.
    wake_socket: UnixStream,
    sockets: RefCell<Vec<SocketWaiter>>,
    timers: RefCell<Vec<Weak<Timer>>>,
}

/// The tasks to poll. Other threads only use this part of the executor.
struct Queue {
    /// The keys in `Executor::tasks` of the tasks that were spawned or woken.
    due: Mutex<Vec<usize>>,
    /// A byte written to this socket ends the wait.
    wake_socket: UnixStream,
}

/// A task that waits for a socket.
struct SocketWaiter {
    socket: Weak<TcpStream>,
    readiness: PollFlags,
    waker: Waker,
}

/// A timer, with the task that waits for it.
#[derive(Default)]
pub(crate) struct Timer(Cell<Option<(Instant, Waker)>>);

impl Executor {
    pub(crate) fn new() -> io::Result<Rc<Self>> {
        let (sender, wake_socket) = UnixStream::pair()?;
        sender.set_nonblocking(true)?;
        wake_socket.set_nonblocking(true)?;
        Ok(Rc::new(Self {
            tasks: RefCell::default(),
            next_key: Cell::new(0),
            queue: Arc::new(Queue { due: Mutex::default(), wake_socket: sender }),
            wake_socket,
            sockets: RefCell::default(),
            timers: RefCell::default(),
        }))
    }

    /// Adds a task.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let key = self.next_key.replace(self.next_key.get() + 1);
        self.tasks.borrow_mut().insert(key, Box::pin(task));
        self.queue.push(key);
    }

    /// Runs until all tasks have finished.
    pub(crate) fn run(&self) -> io::Result<()> {
        loop {
            for key in self.queue.take() {
                // Removed while it is polled, because it may spawn other tasks.
                let Some(mut task) = self.tasks.borrow_mut().remove(&key) else { continue };
                let waker = Waker::from(Arc::new(TaskWaker { key, queue: self.queue.clone() }));
                if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                    self.tasks.borrow_mut().insert(key, task);
                }
            }
            if self.tasks.borrow().is_empty() {
                return Ok(());
            }
            self.wait()?;
        }
    }

    /// Wakes `waker` once when the socket is ready.
    pub(crate) fn await_socket(&self, socket: &Rc<TcpStream>, readiness: PollFlags, waker: &Waker) {
        let socket = Rc::downgrade(socket);
        let mut sockets = self.sockets.borrow_mut();
        // Replace an earlier waiter for the same socket and readiness.
        sockets.retain(|other| !(other.socket.ptr_eq(&socket) && other.readiness == readiness));
        sockets.push(SocketWaiter { socket, readiness, waker: waker.clone() });
    }

    /// Creates a timer.
    pub(crate) fn timer(&self) -> Rc<Timer> {
        let timer = Rc::new(Timer::default());
        self.timers.borrow_mut().push(Rc::downgrade(&timer));
        timer
    }

    /// Waits for a socket, a timer or a wake-up, and wakes the tasks that wait for it.
    fn wait(&self) -> io::Result<()> {
        self.timers.borrow_mut().retain(|timer| timer.strong_count() > 0);
        let timers: Vec<_> = self.timers.borrow().iter().filter_map(Weak::upgrade).collect();
        let next_deadline = timers.iter().filter_map(|timer| timer.time()).min();
        let timeout = next_deadline.map(|time| timespec(time.saturating_duration_since(Instant::now())));

        // Forget the waiters whose sockets were dropped. `sockets`, `waiting` and `fds` share their
        // indices. Each waiter is in an `Option`, so that it can be taken out when it is woken.
        let (sockets, mut waiting): (Vec<_>, Vec<_>) = self
            .sockets
            .take()
            .into_iter()
            .filter_map(|waiting| waiting.socket.upgrade().map(|socket| (socket, Some(waiting))))
            .unzip();
        let readiness = waiting.iter().flatten().map(|waiting| waiting.readiness);
        let mut fds: Vec<_> =
            sockets.iter().zip(readiness).map(|(socket, flags)| PollFd::new(&**socket, flags)).collect();
        fds.push(PollFd::new(&self.wake_socket, PollFlags::IN));
        match poll(&mut fds, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }

        // Wake the waiters whose sockets are ready, and keep the rest for the next call.
        for (waiting, fd) in waiting.iter_mut().zip(&fds) {
            if !fd.revents().is_empty() {
                if let Some(ready) = waiting.take() {
                    ready.waker.wake();
                }
            }
        }
        self.sockets.borrow_mut().extend(waiting.into_iter().flatten());
        let now = Instant::now();
        timers.iter().for_each(|timer| timer.fire(now));
        self.drain_wake_socket()
    }

    /// Reads all bytes of the wake-up socket.
    fn drain_wake_socket(&self) -> io::Result<()> {
        loop {
            match (&self.wake_socket).read(&mut [0; 64]) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

impl Queue {
    fn push(&self, key: usize) {
        self.due.lock().unwrap_or_else(PoisonError::into_inner).push(key);
        // If the socket is full, a wake-up is already pending.
        _ = (&self.wake_socket).write(&[1]);
    }

    fn take(&self) -> Vec<usize> {
        mem::take(&mut *self.due.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The waker of a task.
struct TaskWaker {
    key: usize,
    queue: Arc<Queue>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.queue.push(self.key);
    }
}

impl Timer {
    /// Sets the deadline and the waker, replacing the previous ones.
    pub(crate) fn set(&self, time: Instant, waker: &Waker) {
        self.0.set(Some((time, waker.clone())));
    }

    fn time(&self) -> Option<Instant> {
        // A `Cell` cannot be borrowed, so take the contents out and put them back.
        let setting = self.0.take();
        let time = setting.as_ref().map(|(time, _)| *time);
        self.0.set(setting);
        time
    }

    /// Wakes the task and clears the timer, if the deadline has passed.
    fn fire(&self, now: Instant) {
        match self.0.take() {
            Some((time, waker)) if time <= now => waker.wake(),
            setting => self.0.set(setting),
        }
    }
}

fn timespec(duration: Duration) -> Timespec {
    Timespec::try_from(duration).unwrap_or(Timespec { tv_sec: i64::MAX, tv_nsec: 0 })
}
