//! The thread that runs a driver while async-std's workers are blocked. `zk-proto` decides when.
//!
//! Sockets and timers need not follow the driver, because async-std serves them in a thread that
//! runs none of the program's tasks.

use std::{
    io, process,
    sync::Arc,
    time::{Duration, Instant},
};

use async_executor::Executor;
use async_std::{channel, task};
use zk_proto::{
    client::ClockedDriver,
    internal::standby::{self, PerProcess, Place, Warnings},
};

use crate::End;

/// Gives the future that `drive` makes a standby. Returns the task for the program's executor, or
/// `None` if the standby cannot start. The client has then ended with that error.
pub(crate) fn start<F, D>(driver: ClockedDriver, drive: D) -> Option<impl Future<Output = End> + Send + use<F, D>>
where
    D: FnOnce(ClockedDriver) -> F + 'static,
    F: Future<Output = End> + Send + 'static,
{
    static THREAD: PerProcess<Thread> = PerProcess::new();
    let thread = THREAD.get_or_start(process::id(), Thread::start).map_err(driver.failure_reporter()).ok()?;
    driver.set_log_thread(&crate::LOG_THREAD);
    let host = Host { place: Place::default(), started: thread.started, warnings: thread.warnings.clone() };
    let (at_home, on_standby) = standby::tasks(driver, host, drive);
    // Only this task keeps the thread, so that it ends even while the program's runtime is blocked.
    thread
        .executor
        .clone()
        .spawn(async move {
            on_standby.await;
            drop(thread);
        })
        .detach();
    Some(at_home)
}

struct Host {
    place: Place,
    started: Instant,
    warnings: Arc<Warnings>,
}

impl standby::Host for Host {
    fn place(&self) -> &Place {
        &self.place
    }

    fn warnings(&self) -> &Warnings {
        &self.warnings
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    async fn sleep_until(&self, uptime: Duration) {
        task::sleep(uptime.saturating_sub(self.uptime())).await;
    }
}

/// The standby's thread, which ends when this is dropped.
struct Thread {
    executor: Arc<Executor<'static>>,
    started: Instant,
    warnings: Arc<Warnings>,
    _stop: channel::Sender<()>,
}

impl Thread {
    fn start() -> io::Result<Self> {
        let (_stop, stopped) = channel::bounded(1);
        let executor = Arc::new(Executor::new());
        let running = executor.clone();
        // With async-std's `block_on`, this thread would compete for the process's sockets, and
        // add a thread switch to their events.
        let run = move || _ = futures_lite::future::block_on(running.run(stopped.recv()));
        std::thread::Builder::new().name("zk-standby".into()).spawn(run)?;
        Ok(Self { executor, started: Instant::now(), warnings: Arc::default(), _stop })
    }
}
