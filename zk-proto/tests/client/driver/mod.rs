//! Tests of [`drive`], the library's event loop, on a fake [`Network`].
//!
//! `driving` tests its reads, writes and wake-ups, `dialling` how it picks an address, `dns_srv`
//! how it follows SRV records, `losses` what it reports when connections fail, and `lock_outages`
//! which outages a lock survives.

mod balancers;
mod dialling;
#[cfg(feature = "dns-srv")]
mod dns_srv;
mod driving;
mod lock_outages;
mod losses;
mod own_machine;
mod read_pause;

use zk_proto::client::drive;

use crate::{
    prelude::*,
    support::fake_io::{Listener, Network, address},
};

const ADDRESSES: [&str; 3] = ["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1"];

/// The time step of [`try_connect`] and of simulated outages.
const STEP: Duration = Duration::from_millis(20);
/// The time step of [`DrivenClient::run_until_connected`] and of the dialling tests.
const TICK: Duration = Duration::from_millis(50);
/// A wait that takes more time steps than this fails the test.
const MAX_STEPS: u32 = 2_000;

fn one_host() -> Network {
    Network::new(&[("h1", &ADDRESSES[..1])])
}

fn three_hosts() -> Network {
    Network::new(&[("h1", &ADDRESSES[..1]), ("h2", &ADDRESSES[1..2]), ("h3", &ADDRESSES[2..])])
}

/// A client, and its driver's loop on the network.
struct DrivenClient {
    net: Network,
    client: Client,
    event_loop: ManualTask<Pin<Box<dyn Future<Output = End>>>>,
}

impl DrivenClient {
    fn new(net: Network, config: Config) -> Self {
        let any_seed = 3;
        Self::seeded(net, config, any_seed)
    }

    fn seeded(net: Network, config: Config, seed: u8) -> Self {
        let (client, driver) = Builder::from_config(config).build([seed; 32]);
        let event_loop: Pin<Box<dyn Future<Output = End>>> = Box::pin(drive(net.lend_clock(driver), net.clone()));
        Self { net, client, event_loop: ManualTask::new(event_loop) }
    }

    fn is_connected(&self) -> bool {
        self.client.state().is_connected()
    }

    /// Polls the loop and lets the servers answer, until nothing happens.
    fn run_until_idle(&mut self) {
        loop {
            self.poll();
            if !self.net.serve() {
                self.poll();
                return;
            }
        }
    }

    /// Polls the event loop until it stops waking itself. The servers do not answer meanwhile.
    fn poll(&mut self) {
        // Discard earlier wake-ups, so that only those during a poll count.
        self.event_loop.wakes.take_count();
        while self.event_loop.poll().is_pending() {
            let has_woken_itself = self.event_loop.wakes.take_count() > 0;
            if !has_woken_itself {
                break;
            }
        }
    }

    fn advance(&mut self, duration: Duration) {
        self.net.advance(duration);
        self.run_until_idle();
    }

    fn advance_in_steps(&mut self, duration: Duration, step: Duration) {
        for _ in 0..duration.as_millis() / step.as_millis() {
            self.advance(step);
        }
    }

    /// Lets time pass until the client is connected. Returns how long that took.
    fn run_until_connected(&mut self) -> Duration {
        for step in 0..MAX_STEPS {
            if self.is_connected() {
                return TICK * step;
            }
            self.advance(TICK);
        }
        panic!("not connected after {:?}", TICK * MAX_STEPS);
    }
}

/// Returns the result of `connect`, and how long it took. Polls `connect` again only after a
/// wake-up, so that a missing wake-up fails the test.
fn try_connect(net: &Network, builder: Builder) -> (Result<Client, Error>, Duration) {
    let runtime = ManualRuntime::default();
    let mut connecting = ManualTask::pending(builder.with_runtime(runtime.clone()).connect());
    let mut event_loop = ManualTask::new(drive(net.lend_clock(runtime.take_driver()), net.clone()));
    for step in 0..MAX_STEPS {
        _ = event_loop.poll();
        net.serve();
        if connecting.wakes.take_count() > 0
            && let Poll::Ready(result) = connecting.poll()
        {
            return (result, STEP * step);
        }
        net.advance(STEP);
    }
    panic!("`connect` did not finish, or was not woken");
}
