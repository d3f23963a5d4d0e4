//! The signal listener for the adapters' `stop_signal`.
//!
//! It has a thread of its own, so that a second signal ends even a process whose runtime is blocked.

use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

/// A signal that follows the first this soon is a copy of it. `timeout`, for example, signals its
/// child and then its process group.
const COPY_WINDOW: Duration = Duration::from_millis(500);

/// Expands to the documentation of an adapter's `stop_signal`. Not part of the API.
#[doc(hidden)]
#[macro_export]
macro_rules! stop_signal_docs {
    () => {
        "Returns a future that completes once the process has received SIGTERM or SIGINT (Ctrl-C). On
Windows, it waits for Ctrl-C or Ctrl-Break. Pass it to [`Client::run_until`].

From the first call on, the first such signal no longer ends the process, even if you drop the
future. You may call this several times: the signal completes all futures, including later ones.

**A second signal ends the process at once,** because [`close`](Client::close) waits for running work
without a limit. The exit code is 128 plus the signal's number, and the session stays until it
expires. Signals within half a second of the first count as one.

The first call starts a thread. On Unix, handlers that the program has set keep working.

# Errors

If the system cannot start the thread or install the handler. On Windows, also if the program has
set a handler with the crate `ctrlc`."
    };
}

/// Remembers the process's first stop signal. An adapter keeps it in a static variable.
#[derive(Debug)]
pub struct StopSignal {
    exit: fn(i32) -> !,
    state: Mutex<ListenerState>,
}

#[derive(Debug)]
struct ListenerState {
    is_listening: bool,
    first_signal: Option<Instant>,
    /// The wakers of the pending futures, by their keys.
    wakers: BTreeMap<u64, Waker>,
    next_key: u64,
}

impl StopSignal {
    /// Returns a listener that has installed nothing yet. A second signal calls `exit`.
    pub const fn new(exit: fn(i32) -> !) -> Self {
        let state = ListenerState { is_listening: false, first_signal: None, wakers: BTreeMap::new(), next_key: 0 };
        Self { exit, state: Mutex::new(state) }
    }

    /// Returns a future of the first signal.
    ///
    /// # Errors
    ///
    /// If the handler cannot be installed.
    pub fn listen(&'static self) -> io::Result<impl Future<Output = ()> + Send + Sync + Unpin + use<>> {
        let mut state = self.lock();
        if !state.is_listening {
            self.install()?;
            state.is_listening = true;
        }
        state.next_key += 1;
        Ok(Stopped { signal: self, key: state.next_key })
    }

    #[cfg(unix)]
    fn install(&'static self) -> io::Result<()> {
        use signal_hook::{consts, iterator::Signals};

        // A handler cannot be removed again, so install it only once the thread exists.
        let mut signals = Signals::new([0; 0])?;
        let handle = signals.handle();
        super::spawn("zk-signal", move || signals.forever().for_each(|number| self.handle_signal(number)))?;
        [consts::SIGTERM, consts::SIGINT].into_iter().try_for_each(|number| handle.add_signal(number))
    }

    #[cfg(windows)]
    fn install(&'static self) -> io::Result<()> {
        const SIGINT: i32 = 2;
        ctrlc::try_set_handler(move || self.handle_signal(SIGINT)).map_err(io::Error::other)
    }

    #[cfg(not(any(unix, windows)))]
    fn install(&'static self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn handle_signal(&self, number: i32) {
        let mut state = self.lock();
        if state.first_signal.get_or_insert_with(Instant::now).elapsed() > COPY_WINDOW {
            // As a shell reports a process that the signal has killed. Raising the signal again
            // would not end the first process of a container.
            (self.exit)(128 + number);
        }
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.into_values().for_each(Waker::wake);
    }

    fn lock(&self) -> MutexGuard<'_, ListenerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Stopped {
    signal: &'static StopSignal,
    key: u64,
}

impl Future for Stopped {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.signal.lock();
        if state.first_signal.is_some() {
            return Poll::Ready(());
        }
        let replaced = state.wakers.insert(self.key, cx.waker().clone());
        // Dropping a waker can drop its task, and with it another of these futures.
        drop(state);
        drop(replaced);
        Poll::Pending
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // The variable outlives the lock, for the reason given in `poll`.
        let _waker = self.signal.lock().wakers.remove(&self.key);
    }
}
