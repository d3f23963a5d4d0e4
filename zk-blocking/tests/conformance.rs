//! The suite that every adapter must pass, on blocking threads.

use std::{future::Future, pin::Pin, process::ExitCode, sync::Arc, thread};

use zk_blocking::{Blocking, Runtime, Wait};
use zk_testing::conformance::{Adapter, Suite};

/// Gives each scenario, and each task that it spawns, a thread that [waits](Wait) for it. A waiting
/// thread does the client's IO itself, unless another thread is already doing it.
#[derive(Clone, Default)]
struct OnThreads {
    /// Counts the running tasks: each holds a weak reference to this.
    /// Strong references would also count the clones of this adapter.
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
