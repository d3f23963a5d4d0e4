//! The scenarios of the conformance suite that inject faults into the adapter's `Io`: names that
//! resolve to several addresses, and reads of one byte. A unit test runs them, because that `Io` is
//! private.

use std::{future::Future, pin::Pin, thread};

use zk_proto::client::drive;
use zk_testing::conformance::{Adapter, AdapterWithIo, FaultyIo, IoFault, Suite};

use crate::{Blocking, Driver, Runtime, Wait, client_thread::ClientThread};

#[derive(Clone, Copy)]
struct OnThreads;

impl Adapter for OnThreads {
    fn runtime(&self) -> &dyn Runtime {
        &Blocking
    }

    fn block_on(&self, scenario: Pin<Box<dyn Future<Output = ()> + '_>>) {
        scenario.wait();
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        thread::spawn(move || task.wait());
    }
}

impl AdapterWithIo for OnThreads {
    /// Starts the driver on an `Io` that injects `fault`.
    fn start_bent(&self, driver: Driver, fault: IoFault) {
        ClientThread::start(driver, |driver, io| Box::pin(drive(driver, FaultyIo::new(io, fault))));
    }
}

#[test]
fn the_scenarios_with_io_faults_pass() {
    Suite::assert_io_scenarios_pass(|| OnThreads);
}
