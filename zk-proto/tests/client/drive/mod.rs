//! The library's loop on a [`Network`], from a server's name to replies.
//!
//! Begin with `driving`, which tests the loop. `dialling` tests how it finds a server that answers,
//! `services` how it follows DNS SRV records, and `losses` what it reports when connections fail.

mod dialling;
mod driving;
mod losses;
#[cfg(feature = "dns-srv")]
mod services;

use zk_proto::client::drive;

use crate::{
    network::io::{Listener, Network, address},
    prelude::*,
};

const ADDRESSES: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];

/// The steps in which time passes.
const STEP: Duration = Duration::from_millis(20);
const MOMENT: Duration = Duration::from_millis(50);

fn one_host() -> Network {
    Network::new(&[("h1", &ADDRESSES[..1])])
}

fn three_hosts() -> Network {
    Network::new(&[("h1", &ADDRESSES[..1]), ("h2", &ADDRESSES[1..2]), ("h3", &ADDRESSES[2..])])
}

/// A client, and its driver's loop on the network.
struct World {
    net: Network,
    client: Client,
    driving: Task<Pin<Box<dyn Future<Output = End>>>>,
}

impl World {
    fn new(net: Network, config: Config) -> Self {
        Self::seeded(net, config, 3)
    }

    fn seeded(net: Network, config: Config, seed: u8) -> Self {
        let (client, driver) = Builder::from_config(config).build([seed; 32]);
        let driving: Pin<Box<dyn Future<Output = End>>> = Box::pin(drive(driver, net.clone()));
        Self { net, client, driving: Task::new(driving) }
    }

    fn is_connected(&self) -> bool {
        self.client.state().is_connected()
    }

    /// Polls the loop and lets the servers answer, until nothing happens.
    fn run(&mut self) {
        loop {
            self.poll();
            if !self.net.serve() {
                return self.poll();
            }
        }
    }

    /// Polls only the loop, as often as it is woken.
    fn poll(&mut self) {
        self.driving.wakes.take();
        while self.driving.is_pending() && self.driving.wakes.take() > 0 {}
    }

    fn advance(&mut self, duration: Duration) {
        self.net.advance(duration);
        self.run();
    }

    /// Lets time pass until the client is connected. Returns how long that took.
    fn connect(&mut self) -> Duration {
        for step in 0..2_000 {
            if self.is_connected() {
                return MOMENT * step;
            }
            self.advance(MOMENT);
        }
        panic!("not connected in 100 s");
    }
}

/// Returns the result of `connect`, and how long it took. Polls it only when it was woken.
fn try_connect(net: &Network, builder: Builder) -> (Result<Client, Error>, Duration) {
    let runtime = HeldDriver::default();
    let mut connecting = Task::pending(builder.with_runtime(runtime.clone()).connect());
    let mut driving = Task::new(drive(runtime.take(), net.clone()));
    for step in 0..2_000 {
        _ = driving.poll();
        net.serve();
        if connecting.wakes.take() > 0 {
            if let Poll::Ready(result) = connecting.poll() {
                return (result, STEP * step);
            }
        }
        net.advance(STEP);
    }
    panic!("`connect` was not woken");
}
