//! The thread that runs a driver while the program's runtime is blocked. `zk-proto` decides when.
//!
//! The thread has a runtime of its own. The socket and the timers follow the driver between the two
//! runtimes: see `task_io.rs`.

use std::{future::poll_fn, io, pin::pin, process, sync::Arc, task::Poll, time::Duration};

use tokio::{
    runtime::{self, Handle, Runtime},
    sync::oneshot,
    time::{Instant, sleep, sleep_until},
};
use zk_proto::{
    client::ClockedDriver,
    internal::standby::{self, PerProcess, Place, Side, Warnings},
};

use crate::{
    End, TokioIo,
    io::has_real_clock,
    task_io::{Runtimes, TaskIo},
};

/// Gives the future that `drive` makes a standby. Returns the task for the current runtime, or `None`
/// if the standby cannot start. The client has then ended with that error.
pub(crate) fn start<F, D>(
    driver: ClockedDriver,
    io: TokioIo,
    drive: D,
) -> Option<impl Future<Output = End> + Send + use<F, D>>
where
    D: FnOnce(ClockedDriver, TaskIo) -> F + 'static,
    F: Future<Output = End> + Send + 'static,
{
    static THREAD: PerProcess<Thread> = PerProcess::new();
    let home = Handle::current();
    let thread = THREAD.get_or_start(process::id(), Thread::start).map_err(driver.failure_reporter()).ok()?;
    driver.set_log_thread(&crate::LOG_THREAD);
    let runtimes = Arc::new(Runtimes::new(home, thread.runtime.clone()));
    let io = TaskIo::on(io, runtimes.clone());
    let host = Host { runtimes, started: thread.started, warnings: thread.warnings.clone() };
    let (at_home, on_standby) = standby::tasks(driver, host, |driver| drive(driver, io));
    // Only this task keeps the thread, so that it ends even while the program's runtime is blocked.
    thread.runtime.clone().spawn(async move {
        on_standby.await;
        drop(thread);
    });
    Some(at_home)
}

struct Host {
    runtimes: Arc<Runtimes>,
    started: std::time::Instant,
    warnings: Arc<Warnings>,
}

impl standby::Host for Host {
    fn place(&self) -> &Place {
        &self.runtimes.place
    }

    fn warnings(&self) -> &Warnings {
        &self.warnings
    }

    fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    async fn sleep_until(&self, uptime: Duration) {
        sleep_until(Instant::from_std(self.started + uptime)).await;
    }

    /// A runtime with a backlog of slow tasks can poll a task, and yet neglect its sockets and
    /// timers. So this waits for a timer, unless a test has paused the clock.
    async fn wait_for_home_io(&self) {
        let mut timer = pin!(self.enter_home(|| sleep(Duration::from_millis(1))));
        poll_fn(|cx| if self.has_real_clock() { timer.as_mut().poll(cx) } else { Poll::Ready(()) }).await;
    }

    fn has_real_clock(&self) -> bool {
        has_real_clock(self.runtimes.of(Side::Home))
    }

    fn enter_home<T>(&self, poll: impl FnOnce() -> T) -> T {
        let _entered = self.runtimes.of(Side::Home).enter();
        poll()
    }
}

/// The standby's thread, which ends when this is dropped.
struct Thread {
    runtime: Handle,
    started: std::time::Instant,
    warnings: Arc<Warnings>,
    _stop: oneshot::Sender<()>,
}

impl Thread {
    fn start() -> io::Result<Self> {
        let (_stop, stopped) = oneshot::channel();
        // The thread comes first: if it could not start, dropping its runtime in a task would
        // panic.
        let (sender, receiver) = oneshot::channel::<Runtime>();
        let run = move || _ = receiver.blocking_recv().map(|runtime| runtime.block_on(stopped));
        std::thread::Builder::new().name("zk-standby".into()).spawn(run)?;
        let runtime = runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        let handle = runtime.handle().clone();
        _ = sender.send(runtime);
        Ok(Self { runtime: handle, started: std::time::Instant::now(), warnings: Arc::default(), _stop })
    }
}
