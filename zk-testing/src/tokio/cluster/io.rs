//! Runs a client's driver on a [`Cluster`](super::Cluster): implements [`Io`] with in-memory
//! connections and tokio's timer. `ClusterState` lets idle clients skip their heartbeats.

use std::{
    future::{pending, poll_fn},
    io::{self, IoSlice},
    net::{Ipv4Addr, SocketAddr},
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use tokio::{
    runtime::Handle,
    time::{Sleep, sleep},
};
use zk_proto::{
    Instant, Server,
    client::{self, ClockedDriver, Driver, Io},
};

use super::{
    link::Peer,
    state::{Clock, Heartbeats, Shared},
};
use crate::server::ConnectionId;

/// When `Fault::Paused` ends, a simulated process's drivers resume this much later than its other
/// tasks. So those tasks first act on what they knew before the pause.
const DRIVER_RESUME_DELAY: Duration = Duration::from_millis(1);

/// Runs the driver of the client `peer`, except while its simulated process is *halted*: paused by
/// a fault, or ended.
pub(super) async fn drive(driver: Driver, shared: Arc<Shared>, peer: Arc<Peer>) {
    let (driver, any_thread_clock) = install_clock(driver, shared.clock);
    let io = ClusterIo { shared: shared.clone(), peer: peer.clone(), any_thread_clock };
    let driver_loop = pin!(client::drive(driver, io));
    let mut haltable_loop = pin!(peer.lifecycle.run_while_alive(driver_loop, DRIVER_RESUME_DELAY));
    let outcome = poll_fn(|cx| {
        // Record any skipped heartbeats as exchanged first, or the driver would find them overdue.
        shared.lock().resume_heartbeats(peer.number);
        haltable_loop.as_mut().poll(cx)
    });
    let has_process_ended = outcome.await.is_none();
    if has_process_ended {
        shared.lock().disconnect_client(peer.number);
        // Dropping the driver would fail the calls of tasks that have outlived their process. They
        // would then handle errors that a dead process never sees, so keep the driver forever.
        pending::<()>().await;
    }
}

/// Makes the driver use the cluster's clock. Also returns a function that reads it from any thread.
fn install_clock(mut driver: Driver, clock: Clock) -> (ClockedDriver, Arc<dyn Fn() -> Instant + Send + Sync>) {
    // An origin lets callers convert the driver's times, such as a guard's deadline, to another
    // `Instant` type. Set one for tokio's type and one for that of `std`.
    driver.set_origin(clock.origin());
    driver.set_origin(clock.origin().into_std());
    let runtime = Handle::current();
    let any_thread_clock = move || {
        // Tokio's clock panics in the destructor of a thread-local, which aborts the process. Fall
        // back to real time there.
        if Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
            return Instant::ORIGIN + clock.origin().into_std().elapsed();
        }
        // Virtual time belongs to the runtime, so another thread has to enter it first.
        let _runtime_guard = runtime.enter();
        clock.now()
    };
    (driver.with_clock(any_thread_clock.clone()), Arc::new(any_thread_clock))
}

struct ClusterIo {
    shared: Arc<Shared>,
    peer: Arc<Peer>,
    /// While the driver sleeps through heartbeats, the client's callers read the time from this.
    any_thread_clock: Arc<dyn Fn() -> Instant + Send + Sync>,
}

struct Stream {
    shared: Arc<Shared>,
    client: usize,
    id: ConnectionId,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.shared.lock().handle_client_close(self.client, self.id);
    }
}

impl Io for ClusterIo {
    type Stream = Stream;
    type Timer = Pin<Box<Sleep>>;

    fn now(&self) -> Instant {
        self.shared.clock.now()
    }

    /// Every host name leads to the cluster, because `connect` ignores the address.
    async fn resolve(&self, _: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![(Ipv4Addr::LOCALHOST, port).into()])
    }

    async fn resolve_service(&self, _: &str) -> io::Result<Vec<Server>> {
        Ok(vec![Server::new("cluster", 2181)])
    }

    async fn connect(&self, _: SocketAddr) -> io::Result<Stream> {
        let outage = self.peer.fault_state().outage;
        if let Some(outage) = outage.filter(|outage| self.now() < outage.until) {
            if !outage.is_silent {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            // A silent outage drops packets instead, so the attempt hangs until the outage ends.
            sleep(outage.until.saturating_since(self.now())).await;
        }
        let id = self.shared.lock().accept(&self.peer)?;
        Ok(Stream { shared: self.shared.clone(), client: self.peer.number, id })
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        // A write earlier in this poll may have triggered a pause or a crash. Yield, so that
        // the driver is halted before it reads the reply.
        if self.peer.lifecycle.is_halted() {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.shared.lock().read(stream.id, cx, input).map(Ok)
    }

    fn poll_write(&self, stream: &mut Stream, _: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.shared.lock().write(stream.id, chunks))
    }

    fn timer(&self) -> Self::Timer {
        Box::pin(sleep(Duration::ZERO))
    }

    fn poll_timer(&self, timer: &mut Self::Timer, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        let heartbeats = self.shared.lock().try_skip_heartbeats(&self.peer, &self.any_thread_clock);
        let deadline = match heartbeats {
            Heartbeats::Required => deadline,
            Heartbeats::SkippedUntil(non_heartbeat_deadline) => non_heartbeat_deadline,
            Heartbeats::SkippedIndefinitely => return Poll::Pending,
        };
        ready!(self.shared.clock.poll_until(timer.as_mut(), cx, deadline));
        // The timer is due, so the driver does not sleep after all. End any skipping that
        // `try_skip_heartbeats` has started.
        self.shared.lock().resume_heartbeats(self.peer.number);
        Poll::Ready(())
    }
}
