//! A client's driver whose `poll_work` is never called still runs its background tasks.

use std::{
    future::poll_fn,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::BytesMut;
use zk_proto::{
    Instant, LinkId, Machine, Pump, Server, Transmit, Wants,
    client::{Builder, Client, ClockedDriver},
    recipes::{Lock, LockGuard, LockStatus, Loss},
};

use crate::virtual_server::{Stream, StreamBehaviour, VirtualServer};

const SECOND: Duration = Duration::from_secs(1);

/// A wrapper that implements only the required methods, and does not forward `poll_work`.
struct Wrapper(ClockedDriver);

impl Machine for Wrapper {
    fn handle_connected(&mut self, link: LinkId, now: Instant) {
        self.0.handle_connected(link, now);
    }
    fn handle_input(&mut self, link: LinkId, input: &mut BytesMut, now: Instant) {
        self.0.handle_input(link, input, now);
    }
    fn handle_disconnected(&mut self, link: LinkId, now: Instant) {
        self.0.handle_disconnected(link, now);
    }
    fn handle_timeout(&mut self, now: Instant) {
        self.0.handle_timeout(now);
    }
    fn wants(&self) -> Wants {
        self.0.wants()
    }
    fn wants_probe(&self) -> Option<(LinkId, Server)> {
        self.0.wants_probe()
    }
    fn wants_input(&self) -> bool {
        self.0.wants_input()
    }
    fn poll_timeout(&self) -> Option<Instant> {
        self.0.poll_timeout()
    }
    fn poll_transmit(&mut self, link: LinkId, now: Instant) -> Option<Transmit> {
        self.0.poll_transmit(link, now)
    }
    fn poll_work(&mut self, _: &mut Context<'_>, _: Instant) -> Poll<()> {
        Poll::Pending
    }
}

struct EventLoop {
    server: VirtualServer,
    machine: Wrapper,
    pump: Pump<Stream>,
    turns: u32,
}

impl EventLoop {
    /// Returns a loop whose client has held a lock for a second.
    fn with_lock() -> (Self, Client, LockGuard) {
        let (client, driver) = Builder::new("zk").unwrap().build([7; 32]);
        let server = VirtualServer::new();
        let machine = Wrapper(driver.with_clock(server.clock()));
        let mut this = Self { server, machine, pump: Pump::default(), turns: 0 };
        let guard = this.run_until(Lock::new(&client, "/lock").unwrap().acquire()).unwrap();
        this.run_for(SECOND);
        (this, client, guard)
    }

    fn step(&mut self) {
        self.turns += 1;
        assert!(self.turns < 10_000, "the loop spins or hangs");
        let behaviour = StreamBehaviour { blocks_at_random: false, ..StreamBehaviour::default() };
        self.server.step(&mut self.machine, &mut self.pump, behaviour);
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.server.now() + time;
        while self.server.now() < end {
            self.step();
        }
    }

    fn run_until<F: IntoFuture>(&mut self, future: F) -> F::Output {
        let mut future = pin!(future.into_future());
        loop {
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return output;
            }
            self.step();
        }
    }
}

#[test]
fn a_dropped_guard_is_released() {
    let (mut event_loop, _client, guard) = EventLoop::with_lock();
    let path = guard.path().to_owned();

    drop(guard);
    event_loop.run_for(SECOND);

    assert!(event_loop.server.state().node(&path).is_none());
}

#[test]
fn a_guard_whose_node_was_deleted_is_lost() {
    let (mut event_loop, client, guard) = EventLoop::with_lock();

    event_loop.run_until(client.delete(guard.path())).unwrap();
    event_loop.run_for(5 * SECOND);

    assert_eq!(guard.status(), LockStatus::Lost(Loss::Removed));
}

#[test]
fn the_loop_of_a_holder_can_wait() {
    let (mut event_loop, _client, guard) = EventLoop::with_lock();
    event_loop.turns = 0;

    event_loop.run_for(60 * SECOND);

    assert_eq!(guard.status(), LockStatus::Held);
    // The harness itself takes 600 steps of 100 ms, and a holder's heartbeats about 250.
    assert!(event_loop.turns < 1_000, "{} turns", event_loop.turns);
}

#[test]
fn a_task_that_always_wakes_itself_leaves_no_timer_due_and_starves_no_request() {
    let (mut event_loop, client, _guard) = EventLoop::with_lock();
    client.spawn(|_| {
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        })
    });

    let now = event_loop.server.now();
    event_loop.machine.handle_timeout(now);

    assert!(event_loop.machine.poll_timeout() > Some(now));
    event_loop.run_until(client.get_data("/")).unwrap();
}
