//! Blocks a thread on a future.
//!
//! A waiting thread may drive the client itself, as `client_thread` explains. The background thread
//! may then not know of a request that the future has queued. So if the waiting thread does not
//! drive the client from `take_client_to_drive`, it must call `notify`, which makes another thread
//! send the request.

use std::{
    future::{Future, IntoFuture},
    panic::Location,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use zk_proto::client::Error;

use crate::{
    client_thread::{ClientThread, take_client_to_drive},
    role::ThreadRole,
};

/// Blocks the current thread until a future completes: a call of a [`Client`](crate::Client), or
/// any other future.
///
/// ```no_run
/// use zk_blocking::Wait;
///
/// # fn main() -> Result<(), zk_blocking::Error> {
/// let client = zk_blocking::connect("localhost:2181")?;
/// let (path, _) = client.create("/job-", b"x").sequential().wait()?;
/// let (data, _) = client.get_data(&path).wait()?;
/// # Ok(())
/// # }
/// ```
pub trait Wait: IntoFuture + Sized {
    /// Waits without a time limit. A request can have its own [time limit](crate::Call::timeout).
    ///
    /// # Panics
    ///
    /// When this crate is driving a client on this thread, as in a task of
    /// [`Background`](crate::Background), because the thread would wait for itself. If a loop of
    /// your own drives the client, as with a `Pump`, such a call hangs instead.
    fn wait(self) -> Self::Output {
        match block_on(self.into_future(), None) {
            Ok(output) => output,
            Err(Elapsed) => unreachable!("there is no limit"),
        }
    }

    /// Waits for the result of a future that can fail. After `limit`, drops the future. A request
    /// that was not sent yet is then withdrawn. One that was sent may be applied or not, as with
    /// [`timeout`](crate::Call::timeout).
    ///
    /// This call can overrun `limit` by 2 ms plus up to two kernel ticks. That can happen when
    /// another thread has so far been the client's only user. Such a thread waits for its replies
    /// in a short socket read that cannot be interrupted, and this call must wait until that read
    /// ends.
    ///
    /// # Errors
    ///
    /// The future's own error, or [`TimedOut`](crate::ErrorKind::TimedOut) when the time is up.
    /// That error names the caller's file and line.
    ///
    /// # Panics
    ///
    /// As [`wait`](Self::wait).
    #[track_caller]
    fn wait_timeout<T, E: From<Error>>(self, limit: Duration) -> Result<T, E>
    where
        Self: IntoFuture<Output = Result<T, E>>,
    {
        let caller = Location::caller();
        self.wait_or_none(limit).ok_or_else(|| Error::time_limit(limit, caller))?
    }

    /// As [`wait_timeout`](Self::wait_timeout), but returns `None` when the time is up. Use it for
    /// a future without a `Result`, such as a guard's `lost`, or to tell the limit from the
    /// future's own error.
    ///
    /// # Panics
    ///
    /// As [`wait`](Self::wait).
    #[must_use = "the time may be up"]
    fn wait_or_none(self, limit: Duration) -> Option<Self::Output> {
        block_on(self.into_future(), Instant::now().checked_add(limit)).ok()
    }
}

impl<F: IntoFuture> Wait for F {}

/// The time limit has passed.
struct Elapsed;

/// Blocks a thread until it is woken.
struct Parker {
    thread: Thread,
    is_woken: AtomicBool,
    /// The client that the thread drives meanwhile.
    driven_client: Mutex<Option<Arc<ClientThread>>>,
}

impl Parker {
    fn driven_client(&self) -> MutexGuard<'_, Option<Arc<ClientThread>>> {
        self.driven_client.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does the client's IO on this thread, until the thread is woken or `deadline` passes. Returns
    /// earlier if other requests are outstanding too, and leaves the IO to another thread.
    ///
    /// Returns the client if this thread still expects replies from it.
    fn drive_client(&self, client_thread: Arc<ClientThread>, deadline: Option<Instant>) -> Option<Arc<ClientThread>> {
        *self.driven_client() = Some(client_thread.clone());
        let has_timed_out = || deadline.is_some_and(|deadline| deadline <= Instant::now());
        let expects_more = client_thread.drive_until(|| self.is_woken.load(SeqCst) || has_timed_out(), deadline);
        *self.driven_client() = None;
        expects_more.then_some(client_thread)
    }

    /// Sleeps until this thread is woken.
    fn park(&self, deadline: Option<Instant>) -> Result<(), Elapsed> {
        while !self.is_woken.load(SeqCst) {
            match deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
                None => thread::park(),
                Some(Duration::ZERO) => return Err(Elapsed),
                Some(left) => thread::park_timeout(left),
            }
        }
        Ok(())
    }
}

impl Wake for Parker {
    fn wake(self: Arc<Self>) {
        if self.is_woken.swap(true, SeqCst) {
            return;
        }
        // A thread that drives a client waits for its sockets, where `unpark` would not reach it.
        match &*self.driven_client() {
            Some(client_thread) => client_thread.interrupt(),
            None => self.thread.unpark(),
        }
    }
}

fn block_on<F: Future>(future: F, deadline: Option<Instant>) -> Result<F::Output, Elapsed> {
    let is_driving = ThreadRole::current() == ThreadRole::InDriver;
    assert!(!is_driving, "a thread cannot wait for a client while it drives one: it would wait for itself");
    // Calls of `wait` can nest. The future of an outer call may have queued requests that `future`
    // depends on, so make another thread send them.
    if let Some(client_thread) = take_client_to_drive() {
        client_thread.notify();
    }
    let parker = Arc::new(Parker {
        thread: thread::current(),
        is_woken: AtomicBool::new(false),
        driven_client: Mutex::new(None),
    });
    let waker = Waker::from(parker.clone());
    let mut future = pin!(future);
    let mut unfinished_client: Option<Arc<ClientThread>> = None;
    loop {
        // Read the clock before polling, so that the future gets one last poll after the deadline.
        let has_timed_out = deadline.is_some_and(|deadline| deadline <= Instant::now());
        parker.is_woken.store(false, SeqCst);
        let polled = {
            let _role = ThreadRole::InWait.enter();
            // In this role, a client that the future wakes records itself in a thread-local, which
            // `take_client_to_drive` reads. So does one that still owes this thread replies.
            if let Some(client_thread) = unfinished_client.take() {
                client_thread.wake();
            }
            future.as_mut().poll(&mut Context::from_waker(&waker))
        };
        let client_to_drive = take_client_to_drive();
        if let Poll::Ready(output) = polled {
            // The future may have queued a request without awaiting it. Another thread must send
            // it.
            if let Some(client_thread) = client_to_drive {
                client_thread.notify();
            }
            return Ok(output);
        }
        // Queued work needs a thread even if the deadline has passed. `drive_client` then returns
        // promptly, and hands any remaining work to another thread.
        if let Some(client_thread) = client_to_drive {
            unfinished_client = parker.drive_client(client_thread, deadline);
        }
        // `park` does not check the deadline if the thread is already woken. Without this check,
        // a future that keeps waking itself would never time out.
        if has_timed_out {
            return Err(Elapsed);
        }
        parker.park(deadline)?;
    }
}
