//! The suite that every adapter must pass, on blocking threads.

use std::{future::Future, pin::Pin, process::ExitCode, sync::Arc, thread};

use zk_blocking::{Blocking, Runtime, Wait};
use zk_testing::conformance::{Adapter, Suite};

/// Runs each scenario, and each future beside it, in a thread that [waits](Wait). Such a thread
/// sends and receives itself when no other thread does.
#[derive(Clone, Default)]
struct OnThreads {
    /// Counts the running tasks: each holds a weak reference to this.
    spawned: Arc<()>,
}

impl Adapter for OnThreads {
    fn runtime(&self) -> &dyn Runtime {
        &Blocking
    }

    fn block_on(&self, scenario: Pin<Box<dyn Future<Output = ()> + '_>>) {
        scenario.wait();
    }

    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let spawned = Arc::downgrade(&self.spawned);
        thread::spawn(move || {
            let _spawned = spawned;
            task.wait();
        });
    }

    fn tasks(&self) -> usize {
        Arc::weak_count(&self.spawned)
    }
}

fn main() -> ExitCode {
    Suite::new(OnThreads::default).run()
}
