//! Tests of the client under thousands of thread schedules.
//!
//! Built with `--cfg zk_shuttle`, the client's lock is shuttle's, which chooses the next thread at
//! each step. Time stands still in these tests, so a task that is not woken sleeps for ever, and
//! shuttle reports a deadlock. `.ci/nightly interleavings` runs them.

mod net;
mod server;

use std::{
    future::{Future, IntoFuture, poll_fn},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Poll, Waker},
    time::Duration,
};

use shuttle::{
    Runner, future,
    scheduler::{PctScheduler, RandomScheduler},
    sync::Mutex,
    thread,
};

use self::{
    net::{FrozenClockIo, Net},
    server::{ServerOptions, serve},
};
use super::{Builder, Client, ErrorKind, drive};
use crate::{
    Config, Instant,
    session::{End, WatchedEventKind},
};

/// The number of schedules that each scenario runs under, unless `ZK_INTERLEAVINGS` says otherwise.
/// Half are random, and half come from shuttle's PCT scheduler, which finds bugs that need a few
/// thread switches in the right places.
const SCHEDULES: usize = 2_000;

/// The number of thread switches that the PCT scheduler makes.
const SWITCHES: usize = 4;

fn schedules() -> usize {
    let wanted = std::env::var("ZK_INTERLEAVINGS").ok();
    wanted.map_or(SCHEDULES, |wanted| wanted.parse().expect("ZK_INTERLEAVINGS is a number"))
}

/// Runs a scenario under many schedules. A failure prints how to repeat it.
fn in_many_schedules(scenario: impl Fn() + Clone + Send + Sync + 'static) {
    Runner::new(RandomScheduler::new(schedules().div_ceil(2)), shuttle::Config::new()).run(scenario.clone());
    Runner::new(PctScheduler::new(SWITCHES, schedules().div_ceil(2)), shuttle::Config::new()).run(scenario);
}

/// Runs callers against a server until the client and everything made from it is dropped. Returns
/// how many requests the server has answered. On that server, a node's data is its path.
fn run(builder: Builder, options: ServerOptions, callers: impl FnOnce(Client)) -> usize {
    let net = Arc::new(Net::default());
    let seed = [7; 32];
    let (client, driver) = builder.build(seed);
    let serving = thread::spawn({
        let net = net.clone();
        move || serve(&net, options)
    });
    let driving = thread::spawn({
        let net = net.clone();
        move || future::block_on(drive(driver.with_clock(|| Instant::ORIGIN), FrozenClockIo(net)))
    });
    callers(client);
    assert_eq!(driving.join().unwrap(), End::Closed);
    net.end();
    serving.join().unwrap()
}

/// Enables an injected bug, and asserts that one of the schedules finds it. `bug` is the name
/// of a deliberate bug that `--cfg zk_broken` compiles into the client.
#[cfg(zk_broken)]
fn assert_bug_is_found(bug: &'static str, scenario: fn()) {
    crate::injected_bugs::set(Some(bug));
    let found = std::panic::catch_unwind(scenario);
    let was_reached = crate::injected_bugs::was_reached();
    crate::injected_bugs::set(None);
    assert!(was_reached && found.is_err(), "{bug}: not found, reached: {was_reached}");
}

fn builder() -> Builder {
    Builder::new("zk:2181").unwrap()
}

fn wait<F: IntoFuture>(future: F) -> F::Output {
    future::block_on(future.into_future())
}

fn poll_once<F: Future>(mut future: Pin<&mut F>) -> Option<F::Output> {
    let polled = poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx)));
    match wait(polled) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Runs callers in threads of their own, each with its own clone of the client and its own path:
/// `/0`, `/1` and so on.
fn in_threads(client: Client, callers: usize, caller: fn(&Client, &str)) {
    let threads: Vec<_> = (0..callers)
        .map(|number| {
            let client = client.clone();
            thread::spawn(move || caller(&client, &format!("/{number}")))
        })
        .collect();
    drop(client);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
}

/// A signal that one thread waits for and another one gives.
#[derive(Default)]
struct Signal(Mutex<SignalState>);

#[derive(Default)]
struct SignalState {
    is_given: bool,
    waker: Option<Waker>,
}

impl Signal {
    fn give(&self) {
        let waker = {
            let mut signal = self.0.lock().unwrap();
            signal.is_given = true;
            signal.waker.take()
        };
        waker.into_iter().for_each(Waker::wake);
    }

    async fn wait(&self) {
        poll_fn(|cx| {
            let mut signal = self.0.lock().unwrap();
            if signal.is_given {
                return Poll::Ready(());
            }
            signal.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
}

#[test]
fn each_caller_gets_the_reply_to_its_own_request() {
    in_many_schedules(|| {
        let answered = run(builder(), ServerOptions::default(), |client| {
            in_threads(client, 3, |client, path| {
                for _ in 0..2 {
                    assert_eq!(wait(client.get_data(path)).unwrap().0, path);
                }
            });
        });
        assert_eq!(answered, 3 * 2 + 1, "the reads, and `closeSession`");
    });
}

#[test]
fn a_caller_that_gives_up_does_not_block_the_others() {
    in_many_schedules(|| {
        run(builder(), ServerOptions::default(), |client| {
            in_threads(client, 3, |client, path| {
                // Abandon a request in three ways: stop polling it, withdraw it, and leave it
                // queued.
                let mut given_up = pin!(client.get_data("/nobody").watch().into_future());
                _ = poll_once(given_up.as_mut());
                drop(client.get_data("/nobody").send());
                drop(client.get_data("/nobody").send().if_dropped(crate::client::IfDropped::Continue, &client));
                assert_eq!(wait(client.get_data(path)).unwrap().0, path);
            });
        });
    });
}

#[test]
fn every_caller_waiting_on_a_full_send_queue_is_served() {
    in_many_schedules(|| {
        let mut config = Config::new("zk:2181".parse().unwrap());
        // One request can be queued, and one in flight. Further calls exceed the limit.
        config.limits.backlog_requests = 1;
        config.limits.in_flight_requests = 1;
        run(Builder::from_config(config), ServerOptions::default(), |client| {
            in_threads(client, 4, |client, path| {
                if path == "/0" {
                    // This caller stops waiting, which must not block the others.
                    let mut given_up = pin!(client.get_data(path).into_future());
                    _ = poll_once(given_up.as_mut());
                } else {
                    assert_eq!(wait(client.get_data(path)).unwrap().0, path);
                }
            });
        });
    });
}

#[test]
fn an_event_precedes_the_reply_to_the_write_that_caused_it() {
    in_many_schedules(|| {
        run(builder(), ServerOptions::default(), |client| {
            in_threads(client, 2, |client, path| {
                let (_, _, watcher) = wait(client.get_data(path).watch()).unwrap();
                wait(client.set_data(path, b"")).unwrap();
                let event = poll_once(pin!(watcher.changed())).expect("the event should arrive before the reply");
                assert_eq!(event.unwrap().kind, WatchedEventKind::NodeDataChanged);
            });
        });
    });
}

#[test]
fn a_write_by_one_thread_wakes_the_watcher_in_another() {
    in_many_schedules(|| {
        run(builder(), ServerOptions::default(), |client| {
            let (_, _, watcher) = wait(client.get_data("/shared").watch()).unwrap();
            let other = client.clone();
            let writer = thread::spawn(move || wait(other.set_data("/shared", b"")).map(|_| ()));
            // The watcher keeps the session open.
            drop(client);
            assert_eq!(wait(watcher.changed()).unwrap().kind, WatchedEventKind::NodeDataChanged);
            writer.join().unwrap().unwrap();
        });
    });
}

#[test]
fn no_caller_waits_for_ever_after_a_lost_connection() {
    in_many_schedules(|| {
        let mut config = Config::new("zk:2181".parse().unwrap());
        // Time stands still, so a back-off would never end.
        config.backoff.initial = Duration::ZERO;
        // The server disconnects once, instead of answering the third request.
        run(Builder::from_config(config), ServerOptions { disconnect_at_request: Some(3) }, |client| {
            in_threads(client, 3, |client, path| {
                assert_eq!(wait(client.get_data(path)).unwrap().0, path);
                if let Err(error) = wait(client.set_data(path, b"")) {
                    assert_eq!(*error.kind(), ErrorKind::Lost, "{error}");
                }
            });
        });
    });
}

#[test]
fn background_tasks_finish_before_the_session_closes() {
    in_many_schedules(|| {
        let done = Arc::new(AtomicUsize::new(0));
        let task_done = done.clone();
        run(builder(), ServerOptions::default(), move |client| {
            let start = Arc::new(Signal::default());
            for path in ["/a", "/b"] {
                let task_done = task_done.clone();
                let start = start.clone();
                client.spawn(move |client| async move {
                    // One task is woken by another thread, which can race with the driver's poll.
                    if path == "/b" {
                        start.wait().await;
                    }
                    // Count successes, because a failed assertion would only end this task.
                    if client.get_data(path).await.is_ok_and(|(data, _)| data == path) {
                        task_done.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            let giving = thread::spawn(move || start.give());
            assert_eq!(wait(client.get_data("/c")).unwrap().0, "/c");
            giving.join().unwrap();
        });
        assert_eq!(done.load(Ordering::Relaxed), 2);
    });
}

#[cfg(zk_broken)]
#[test]
fn the_scenarios_find_a_driver_that_sleeps_despite_a_request() {
    assert_bug_is_found(
        "lets the driver sleep despite a request made during its poll",
        each_caller_gets_the_reply_to_its_own_request,
    );
}

#[cfg(zk_broken)]
#[test]
fn the_scenarios_find_a_background_task_that_is_not_polled_again() {
    assert_bug_is_found(
        "drops a wake-up that arrives during a poll",
        background_tasks_finish_before_the_session_closes,
    );
}
