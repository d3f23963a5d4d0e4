//! The part to copy into your own mio loop. A [`Dialer`] opens the client's sockets, which share
//! the token `ZOOKEEPER`. A [`Pump`] moves bytes between them and the client's [`Driver`].

use std::{task::Waker, time::Instant as SystemInstant};

use mio::{Interest, Registry, net::TcpStream};
use zk_blocking::Dialer;
use zk_proto::{Instant, Next, Pump, client::Driver};

use super::ZOOKEEPER;

// The loop's part.

pub(crate) struct ZooKeeper {
    driver: Driver,
    pump: Pump<TcpStream>,
    dialer: Dialer,
    start: SystemInstant,
}

impl ZooKeeper {
    pub(crate) fn new(mut driver: Driver, waker: Waker) -> Self {
        let start = SystemInstant::now();
        // With a clock, lock guards expire on time, even while the loop is blocked.
        driver.set_clock(move || Instant::ORIGIN + start.elapsed());
        Self { driver, pump: Pump::new(waker), dialer: Dialer::new(), start }
    }

    /// Dials, reads, writes and handles timeouts. The loop may wait only after [`Next::Wait`].
    pub(crate) fn turn(&mut self, registry: &Registry) -> Next {
        let now = Instant::ORIGIN + self.start.elapsed();
        self.dialer.turn_with(&mut self.pump, &mut self.driver, now, |_, _, stream| {
            let mut stream = TcpStream::from_std(stream);
            registry.register(&mut stream, ZOOKEEPER, Interest::READABLE | Interest::WRITABLE)?;
            Ok(stream)
        })
    }
}
