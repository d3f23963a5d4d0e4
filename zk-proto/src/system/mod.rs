//! The only module of this sans-IO crate that reads files or clocks, or starts threads.

#[cfg(feature = "tracing")]
pub(crate) mod log_thread;
#[cfg(feature = "recipes")]
pub(crate) mod parking;
#[cfg(feature = "client")]
pub(crate) mod sleep_time;
#[cfg(feature = "signal")]
pub(crate) mod stop_signal;

use core::time::Duration;
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::Path,
    sync::mpsc,
    thread,
};

pub(crate) fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(name.into()).spawn(work).map(drop)
}

#[cfg(feature = "client")]
pub(crate) fn is_panicking() -> bool {
    thread::panicking()
}

#[cfg(any(feature = "recipes", feature = "tracing"))]
pub(crate) use thread::ThreadId;

#[cfg(any(feature = "recipes", feature = "tracing"))]
pub(crate) fn thread_id() -> ThreadId {
    thread::current().id()
}

#[cfg(feature = "tracing")]
pub use log_thread::LogThread;

/// Without the feature `tracing`, there is nothing to write.
#[cfg(all(feature = "client", not(feature = "tracing")))]
#[derive(Debug)]
pub struct LogThread(());

#[cfg(all(feature = "client", not(feature = "tracing")))]
impl LogThread {
    /// Returns a value that does nothing.
    pub const fn new(_process_id: fn() -> u32) -> Self {
        Self(())
    }
}

/// Runs `emit`, which calls the `tracing` subscriber, and ignores a panic of that subscriber.
///
/// The usual subscriber panics if it can write to neither stdout nor stderr, as on a full disk.
/// That would end the driver or a recipe's task. Their destructors log too, and a second panic
/// aborts the process.
pub fn log_or_skip(emit: impl FnOnce()) {
    _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(emit));
}

#[cfg(feature = "tls")]
pub(crate) fn current_folder() -> io::Result<std::path::PathBuf> {
    fs::canonicalize(".")
}

/// Returns whether this is a regular file. Others, such as pipes and devices, can block a reader.
pub fn is_regular(path: &Path) -> io::Result<bool> {
    Ok(fs::metadata(path)?.is_file())
}

/// Reads at most `limit + 1` bytes. The extra byte tells the caller that the file is too large.
/// Waits no longer than `timeout` for a pipe or a device.
pub fn read_file(path: &Path, limit: usize, timeout: Duration) -> io::Result<Vec<u8>> {
    let owned = path.to_owned();
    let read = move || {
        let mut contents = Vec::new();
        File::open(owned)?.take(limit as u64 + 1).read_to_end(&mut contents)?;
        Ok(contents)
    };
    if is_regular(path)? { read() } else { wait_for_pipe(timeout, read)? }
}

/// Runs a function that opens or reads a pipe, or fails with [`ErrorKind::TimedOut`].
///
/// Even opening a pipe blocks until it has a writer, and nothing can interrupt that. So the
/// function runs in a thread, which keeps running after a timeout.
pub fn wait_for_pipe<T: Send + 'static>(timeout: Duration, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let (sender, receiver) = mpsc::channel();
    spawn("zk-pipe", move || _ = sender.send(work()))?;
    let timed_out = |_| io::Error::new(ErrorKind::TimedOut, format!("it did not end within {timeout:?}"));
    receiver.recv_timeout(timeout).map_err(timed_out)
}
