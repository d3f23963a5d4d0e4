//! The traits that an adapter, such as `zk-tokio`, implements to run the conformance suite.

use std::{future::Future, pin::Pin};

use zk_proto::client::{Driver, Runtime};

use super::faults::faulty_io::IoFault;

/// How an adapter's clients are driven, and how futures run beside them.
pub trait Adapter: Send + Sync + 'static {
    /// Returns the runtime that the adapter's own builder starts drivers on. The suite uses it
    /// inside [`block_on`](Self::block_on) and [`spawn`](Self::spawn) only.
    fn runtime(&self) -> &dyn Runtime;

    /// Runs a scenario to its end.
    ///
    /// The scenario has the thread to itself, and may block while it starts or stops a server.
    /// Clients and spawned futures must keep running meanwhile.
    fn block_on(&self, scenario: Pin<Box<dyn Future<Output = ()> + '_>>);

    /// Runs a future concurrently with the scenario.
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>);

    /// Returns the number of live tasks that drive clients or were [spawned](Self::spawn), if the
    /// runtime can count them. Threads and sockets are counted without an adapter's help.
    fn tasks(&self) -> usize {
        0
    }
}

/// An adapter that drives its clients through an `Io`, the trait for sockets, name lookups and
/// timers.
pub trait AdapterWithIo: Adapter {
    /// Runs a driver in a task of its own, on a *bent* `Io`: the adapter's own, with `fault`
    /// injected.
    ///
    /// Implement it as `spawn(drive(driver.with_clock(clock), FaultyIo::new(io, fault)))`, with a
    /// [`FaultyIo`](super::FaultyIo) and the clock of `io`. The suite cannot make this call itself:
    /// the compiler needs the concrete `Io` type to prove that the future is `Send`.
    fn start_bent(&self, driver: Driver, fault: IoFault);
}
