//! Runs the conformance suite on tokio. An *adapter* provides the client's sockets and timers on
//! one runtime. All adapters must pass the same scenarios, so `zk-testing` defines those, and this
//! file only tells the suite how to run them on tokio.

use std::{future::Future, pin::Pin, process::ExitCode};

use tokio::runtime::{self, Handle};
use zk_proto::client::{Driver, Io, Runtime, drive};
use zk_testing::conformance::{Adapter, AdapterWithIo, FaultyIo, IoFault, Suite};
use zk_tokio::{Tokio, TokioIo};

#[derive(Clone, Copy)]
struct OnTokio;

impl Adapter for OnTokio {
    fn runtime(&self) -> &dyn Runtime {
        &Tokio
    }

    fn block_on(&self, scenario: Pin<Box<dyn Future<Output = ()> + '_>>) {
        let runtime = runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        runtime.block_on(scenario);
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        tokio::spawn(task);
    }

    fn tasks(&self) -> usize {
        Handle::current().metrics().num_alive_tasks()
    }
}

impl AdapterWithIo for OnTokio {
    /// Starts `driver` on tokio's I/O, wrapped so that it injects `fault`.
    fn start_bent(&self, driver: Driver, fault: IoFault) {
        let io = TokioIo::new();
        tokio::spawn(drive(driver.with_clock(move || io.now()), FaultyIo::new(io, fault)));
    }
}

fn main() -> ExitCode {
    Suite::new(|| OnTokio)
        // Also test against in-memory imitations of older ZooKeeper versions and ClickHouse Keeper.
        .on_imitations()
        .on_real_keeper()
        // Also test with I/O faults, such as reads and writes of a single byte.
        .through_io()
        // The scenarios for recipes and real servers do not depend on the adapter. So by default
        // only one adapter, the *reference*, runs them. Make tokio that adapter.
        .as_reference()
        .run()
}
