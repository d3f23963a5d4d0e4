//! The part to copy into your own mio loop. A [`Dialer`] opens the client's sockets, which share
//! the token `ZOOKEEPER`. A [`Pump`] moves bytes between them and the client's [`Driver`].

use std::{io, task::Waker, time::Duration};

// Unlike the clock of `std`, this one counts a suspend, during which the session can expire.
use boot_time::Instant as SystemInstant;
use mio::{Events, Interest, Poll, Registry, event::Event, net::TcpStream};
use zk_blocking::Dialer;
use zk_proto::{
    Instant, Next, Pump,
    client::{ClockedDriver, Driver},
};

use super::ZOOKEEPER;

// The loop's part.

pub(crate) struct ZooKeeper {
    driver: ClockedDriver,
    pump: Pump<TcpStream>,
    dialer: Dialer,
    start: SystemInstant,
    is_write_blocked: bool,
}

impl ZooKeeper {
    pub(crate) fn new(driver: Driver, waker: Waker) -> Self {
        let start = SystemInstant::now();
        // With a clock, lock guards expire on time, even while the loop is blocked.
        let driver = driver.with_clock(move || Instant::ORIGIN + start.elapsed());
        Self { driver, pump: Pump::new(waker), dialer: Dialer::new(), start, is_write_blocked: false }
    }

    /// Dials, reads, writes and handles timeouts. The loop may wait only after [`Next::Wait`].
    pub(crate) fn turn(&mut self, registry: &Registry) -> Next {
        let next = self.turn_dialer(registry);
        self.is_write_blocked = matches!(next, Next::Wait { write: true, .. });
        next
    }

    fn turn_dialer(&mut self, registry: &Registry) -> Next {
        let now = Instant::ORIGIN + self.start.elapsed();
        self.dialer.turn_with(&mut self.pump, &mut self.driver, now, |_, _, stream| {
            let mut stream = TcpStream::from_std(stream);
            registry.register(&mut stream, ZOOKEEPER, Interest::READABLE | Interest::WRITABLE)?;
            Ok(stream)
        })
    }

    /// As [`Poll::poll`], but keeps waiting if there is only room that no write needs. On Windows,
    /// mio reports that room after every turn, so the loop would never sleep.
    pub(crate) fn wait(&self, poll: &mut Poll, events: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
        let start = SystemInstant::now();
        loop {
            poll.poll(events, timeout.map(|timeout| timeout.saturating_sub(start.elapsed())))?;
            if events.is_empty() || events.iter().any(|event| event.token() != ZOOKEEPER || self.wants(event)) {
                return Ok(());
            }
        }
    }

    fn wants(&self, event: &Event) -> bool {
        self.is_write_blocked || event.is_readable() || event.is_read_closed() || event.is_error()
    }
}
