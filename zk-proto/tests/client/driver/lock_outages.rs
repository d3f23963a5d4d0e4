//! How many seconds of outage a lock survives with the default options, as `docs/guarantees.md`
//! states them.

use super::{ADDRESSES, DrivenClient, Listener, Network, address};
use crate::prelude::*;

const STEP: Duration = Duration::from_millis(10);

/// An address that never answers, to which a test moves the connections that do not recover.
const BLACK_HOLE: &str = "10.0.0.9:1";

/// What happens to the open connections in an outage.
#[derive(Clone, Copy, Debug)]
enum Connections {
    /// The servers close them when the outage begins.
    Closed,
    /// They continue when it ends.
    Recover,
    /// They stay silent for ever, as do those that were opened during the outage.
    StaySilent,
}

#[derive(Clone, Copy)]
struct Outage {
    name: &'static str,
    listener: Listener,
    connections: Connections,
}

const OUTAGES: [Outage; 6] = [
    Outage { name: "restart", listener: Listener::Refusing, connections: Connections::Closed },
    Outage { name: "election", listener: Listener::WithoutQuorum, connections: Connections::Closed },
    Outage { name: "paused servers", listener: Listener::Silent, connections: Connections::Recover },
    Outage { name: "lost packets", listener: Listener::Unreachable, connections: Connections::Recover },
    Outage { name: "hung servers", listener: Listener::Silent, connections: Connections::StaySilent },
    Outage { name: "lost connections", listener: Listener::Unreachable, connections: Connections::StaySilent },
];

fn acquire(driven: &mut DrivenClient) -> LockGuard {
    let lock = Lock::new(&driven.client, "/l").unwrap();
    let mut acquiring = ManualTask::new(lock.acquire());
    loop {
        driven.run_until_idle();
        if let Poll::Ready(guard) = acquiring.poll() {
            return guard.unwrap();
        }
    }
}

/// Returns a holder at the moment when an outage of all `servers` ends. The seed also decides when
/// the outage begins: seeds 0 to 25 cover the 1.25 s between two of the holder's `sync` requests.
fn hold_through(outage: Outage, length: Duration, servers: &str, seed: u8) -> (DrivenClient, LockGuard) {
    let names = [("h1", &ADDRESSES[..1]), ("h2", &ADDRESSES[1..2]), ("h3", &ADDRESSES[2..])];
    let net = Network::with_max_timeout(&names, 40 * SECOND);
    net.set_listener(&[BLACK_HOLE], Listener::Unreachable);
    let mut driven = DrivenClient::seeded(net.clone(), Config::new(servers.parse().unwrap()), seed);
    let guard = acquire(&mut driven);
    let offset = Duration::from_millis((u64::from(seed) * 50).saturating_sub(10));
    driven.advance_in_steps(SECOND * 5 / 2 + offset, STEP);

    net.set_listener(&ADDRESSES, outage.listener);
    if let Connections::Closed = outage.connections {
        net.socket(0).borrow_mut().is_closed_by_server = true;
    }
    driven.advance_in_steps(length, STEP);
    if let Connections::StaySilent = outage.connections {
        for socket in &net.state().sockets {
            socket.borrow_mut().address = Some(address(BLACK_HOLE));
        }
    }
    net.set_listener(&ADDRESSES, Listener::Answering);
    (driven, guard)
}

#[test]
fn a_lock_survives_an_outage_of_five_seconds() {
    for outage in OUTAGES {
        for servers in ["h1", "h1,h2,h3"] {
            for seed in 0..=25 {
                let (mut driven, guard) = hold_through(outage, 5 * SECOND, servers, seed);

                // Go past the time at which the guard would lapse.
                driven.advance_in_steps(3 * SECOND, STEP);

                assert_eq!(guard.status(), LockStatus::Held, "{} of {servers}, seed {seed}", outage.name);
            }
        }
    }
}

#[test]
fn a_lock_is_lost_after_an_outage_of_seven_and_a_half_seconds() {
    for outage in OUTAGES {
        for seed in [0, 12, 25] {
            let (_driven, guard) = hold_through(outage, SECOND * 15 / 2, "h1,h2,h3", seed);

            assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed), "{}, seed {seed}", outage.name);
        }
    }
}
