//! The sockets, timers and clock of one simulated client process. The types here are handles: the
//! state of all connections and timers is in the shared `Net`.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::DropGuard;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use bytes::BytesMut;
use zk_proto::{
    Instant,
    client::{ClockedDriver, Driver, Io},
};

use super::Net;

/// A client's [`Io`] on the simulated network, in virtual time.
#[derive(Clone)]
pub(crate) struct SimIo {
    pub(crate) net: Rc<RefCell<Net>>,
    pub(crate) process: u32,
    pub(crate) clock: Clock,
}

pub(crate) struct Stream {
    net: Rc<RefCell<Net>>,
    connection: u32,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.net.borrow_mut().close_by_client(self.connection);
    }
}

pub(crate) struct SimTimer {
    net: Rc<RefCell<Net>>,
    timer: u32,
}

impl Drop for SimTimer {
    fn drop(&mut self) {
        self.net.borrow_mut().timers.remove(&self.timer);
    }
}

impl SimIo {
    /// Lets a driver read the clock of its process, as runtime adapters such as `zk-tokio` do.
    pub(crate) fn add_clock(&self, driver: Driver) -> ClockedDriver {
        // The closure must be `Send`, so it reads an atomic copy of the time instead of `Net`.
        let now = self.net.borrow().shared_now.clone();
        let clock = self.clock;
        driver.with_clock(move || clock.local_time(Instant::from_nanos(now.load(Ordering::Relaxed))))
    }

    /// Waits until `at` by the simulation's clock, not by that of the process.
    pub(crate) async fn sleep_until(&self, at: Instant) {
        let sleep = self.timer();
        poll_fn(|cx| self.net.borrow_mut().poll_until(sleep.timer, at, cx.waker())).await;
    }
}

impl Io for SimIo {
    type Stream = Stream;
    type Timer = SimTimer;

    fn now(&self) -> Instant {
        self.clock.local_time(self.net.borrow().now)
    }

    async fn resolve(&self, host: &str, _port: u16) -> io::Result<Vec<SocketAddr>> {
        let (at, answer) = self.net.borrow_mut().look_up(self.process, host);
        self.sleep_until(at).await;
        Ok(answer?)
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Stream> {
        let dial = self.net.borrow_mut().dial(self.process, address);
        // Cancels a pending dial when this future is dropped.
        let _cancel = DropGuard::new(dial, |dial| self.net.borrow_mut().cancel_dial(dial));
        let connection = poll_fn(|cx| self.net.borrow_mut().poll_dial(dial, cx.waker())).await?;
        Ok(Stream { net: self.net.clone(), connection })
    }

    fn poll_read(&self, stream: &mut Stream, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        self.net.borrow_mut().read(stream.connection, input, cx.waker())
    }

    fn poll_write(&self, stream: &mut Stream, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        self.net.borrow_mut().write(stream.connection, chunks, cx.waker())
    }

    fn timer(&self) -> SimTimer {
        let timer = self.net.borrow_mut().next_id();
        SimTimer { net: self.net.clone(), timer }
    }

    fn poll_timer(&self, timer: &mut SimTimer, cx: &mut Context<'_>, deadline: Instant) -> Poll<()> {
        self.net.borrow_mut().poll_until(timer.timer, self.clock.simulated_time(deadline), cx.waker())
    }
}

/// The clock of a process. It has an offset from simulated time, and runs slightly faster or
/// slower.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// What it shows when the simulation starts, in nanoseconds.
    origin: u64,
    /// How many nanoseconds it advances in a million simulated nanoseconds.
    rate: u64,
}

impl Clock {
    /// The `rate` of a clock that is neither fast nor slow.
    pub(crate) const EXACT: u64 = 1_000_000;

    pub(crate) fn new(origin: u64, rate: u64) -> Self {
        Self { origin, rate: rate.max(1) }
    }

    /// Returns what the clock shows at a simulated time.
    pub(crate) fn local_time(self, at: Instant) -> Instant {
        let passed = u128::from(at.as_nanos()) * u128::from(self.rate) / u128::from(Self::EXACT);
        Instant::from_nanos(u64::try_from(u128::from(self.origin) + passed).unwrap_or(u64::MAX))
    }

    /// Returns the first simulated time at which the clock shows at least `shows`.
    pub(crate) fn simulated_time(self, shows: Instant) -> Instant {
        let scaled = u128::from(shows.as_nanos().saturating_sub(self.origin)) * u128::from(Self::EXACT);
        Instant::from_nanos(u64::try_from(scaled.div_ceil(u128::from(self.rate))).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Timers convert their deadlines with `simulated_time`. If it rounded down, a timer would fire
    /// before the clock of its process shows the deadline.
    #[test]
    fn simulated_time_is_the_first_instant_at_which_the_clock_reaches_a_deadline() {
        for rate in [920_000, 999_999, Clock::EXACT, 1_000_001, 1_080_000] {
            let clock = Clock::new(12_345, rate);
            for shows in [12_345, 12_346, 1_000_000_007, 86_400_000_000_000].map(Instant::from_nanos) {
                let when = clock.simulated_time(shows);
                assert!(clock.local_time(when) >= shows, "{rate}");
                // One nanosecond earlier, the clock has not reached the deadline yet.
                assert!(when == Instant::ORIGIN || clock.local_time(Instant::from_nanos(when.as_nanos() - 1)) < shows);
            }
        }
    }
}
