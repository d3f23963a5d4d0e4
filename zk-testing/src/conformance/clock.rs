//! Timers for scenarios: one thread wakes all waiting tasks, so that the suite needs no timer of
//! the adapter.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    task::{Context, Poll, Waker},
    thread,
    time::{Duration, Instant},
};

/// Waits for a future for at most `limit`, and then drops it. Returns `None` on a timeout.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut timer = Timer::new(limit);
    std::future::poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Pin::new(&mut timer).poll(cx).map(|()| None),
    })
    .await
}

/// Waits for a duration. For scenarios that poll a condition, or in which time must pass.
pub fn pause(duration: Duration) -> impl Future<Output = ()> + Send {
    Timer::new(duration)
}

struct Timer {
    deadline: Instant,
    waker: Option<TimerWaker>,
}

/// The task to wake; `None` once it no longer waits.
type TimerWaker = Arc<Mutex<Option<Waker>>>;

impl Timer {
    fn new(duration: Duration) -> Self {
        Self { deadline: Instant::now() + duration, waker: None }
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if Instant::now() >= self.deadline {
            return Poll::Ready(());
        }
        match &self.waker {
            Some(waker) => *lock(waker) = Some(cx.waker().clone()),
            None => {
                let waker = Arc::new(Mutex::new(Some(cx.waker().clone())));
                self.waker = Some(waker.clone());
                start_timer(self.deadline, waker);
            }
        }
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if let Some(waker) = &self.waker {
            *lock(waker) = None;
        }
    }
}

fn lock(waker: &TimerWaker) -> std::sync::MutexGuard<'_, Option<Waker>> {
    waker.lock().unwrap_or_else(PoisonError::into_inner)
}

fn start_timer(deadline: Instant, waker: TimerWaker) {
    static TIMERS: OnceLock<Sender<(Instant, TimerWaker)>> = OnceLock::new();
    let timers = TIMERS.get_or_init(|| {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || run_timers(&receiver));
        sender
    });
    timers.send((deadline, waker)).expect("the timer thread never exits");
}

/// Wakes the tasks that are due, until all senders are dropped.
fn run_timers(timers: &Receiver<(Instant, TimerWaker)>) {
    // The id in the key keeps timers with the same deadline apart.
    let mut waiting: BTreeMap<(Instant, u64), TimerWaker> = BTreeMap::new();
    let mut last_id = 0;
    loop {
        let now = Instant::now();
        let next = waiting.first_key_value().map(|((deadline, _), _)| deadline.saturating_duration_since(now));
        // Without a timer, any long timeout will do, because a new timer ends the wait.
        match timers.recv_timeout(next.unwrap_or(Duration::from_hours(1))) {
            Ok((deadline, waker)) => {
                last_id += 1;
                waiting.insert((deadline, last_id), waker);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let later = waiting.split_off(&(Instant::now(), u64::MAX));
        let due = std::mem::replace(&mut waiting, later);
        for waker in due.into_values() {
            let waker = lock(&waker).take();
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }
}
