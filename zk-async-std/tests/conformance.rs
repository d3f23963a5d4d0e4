//! The suite that every adapter must pass, on async-std.

use std::{future::Future, pin::Pin, process::ExitCode};

use async_std::task;
use zk_async_std::{AsyncStd, AsyncStdIo};
use zk_proto::client::{Driver, Io, Runtime, drive};
use zk_testing::conformance::{Adapter, AdapterWithIo, FaultyIo, IoFault, Suite};

#[derive(Clone, Copy)]
struct OnAsyncStd;

impl Adapter for OnAsyncStd {
    fn runtime(&self) -> &dyn Runtime {
        &AsyncStd
    }

    fn block_on(&self, scenario: Pin<Box<dyn Future<Output = ()> + '_>>) {
        task::block_on(scenario);
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        task::spawn(task);
    }
}

impl AdapterWithIo for OnAsyncStd {
    /// Starts the driver on an `Io` that injects `fault`.
    fn start_bent(&self, driver: Driver, fault: IoFault) {
        let io = AsyncStdIo::new();
        task::spawn(drive(driver.with_clock(move || io.now()), FaultyIo::new(io, fault)));
    }
}

fn main() -> ExitCode {
    // `through_io` adds the scenarios that inject I/O faults with `start_bent`.
    Suite::new(|| OnAsyncStd).through_io().run()
}
