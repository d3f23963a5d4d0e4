//! Background tasks (`Client::spawn`) and timers, which the client's driver runs.
//!
//! When the client closes, its background tasks get a grace period to finish their requests. A
//! closing client does not wait for a new connection, so a disconnect ends that period.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering},
};

use zk_proto::client::Background;

use crate::{prelude::*, support::scripted::WakeCounter};

#[test]
fn the_driver_polls_background_tasks() {
    let (mut server, client) = ScriptedServer::connected();
    let read = Arc::new(Mutex::new(None));
    let result = read.clone();
    server.driver_wakes.take_count();

    client.chroot("/app").unwrap().spawn(|background| async move {
        let outcome = background.get_data("/a").await;
        *result.lock().unwrap() = Some(outcome.unwrap().0);
    });

    assert_eq!(server.driver_wakes.take_count(), 1);
    server.run_until_idle();
    assert_eq!(server.pending_paths(), ["/app/a"]);
    server.answer(&data_reply("x"));
    assert_eq!(read.lock().unwrap().as_deref(), Some(&b"x"[..]));
}

/// Dropping the application's last `Client` closes the session. A task's `Background` handle and
/// its clones do not count, or a task that never ends would keep the session open forever.
#[test]
fn background_tasks_do_not_keep_the_session_open() {
    let (mut server, client) = ScriptedServer::connected();
    client.spawn(|background| async move {
        let _cloned_handles = (background.clone(), Client::clone(&background));
        _ = background.delete("/mine").await;
        _ = background.delete("/mine-too").await;
        std::future::pending::<()>().await;
    });
    server.run_until_idle();
    assert_eq!(server.pending_paths(), ["/mine"]);

    drop(client);
    server.run_until_idle();
    assert_eq!(server.pending_ops(), [OpCode::Delete], "the task gets a grace period");
    server.answer(&EmptyRecord);
    assert_eq!(server.pending_paths(), ["/mine-too"]);
    server.answer(&EmptyRecord);
    // The task never finishes, so the close waits for the whole grace period of 2 s.
    server.advance(2 * SECOND);

    assert_eq!(server.pending_ops(), [OpCode::CloseSession]);
    server.answer(&EmptyRecord);
    assert_eq!(server.driver.wants(), Wants::Nothing(End::Closed));
}

#[test]
fn a_disconnect_ends_the_grace_period() {
    let (mut server, client) = ScriptedServer::connected();
    client.spawn(|_| std::future::pending::<()>());
    server.run_until_idle();
    let mut read = ManualTask::pending(client.get_data("/a"));
    let mut closed = ManualTask::pending(client.close());

    server.disconnect();

    // The driver has not run between the read and the disconnect, so the read was never sent.
    assert_eq!(read.result(), Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()));
    assert_eq!(closed.result(), Ok(()));
    assert_eq!(server.driver.wants(), Wants::Nothing(End::Closed));
}

#[test]
fn the_session_closes_as_soon_as_the_background_tasks_are_done() {
    let (mut server, client) = ScriptedServer::connected();
    client.spawn(|background| async move { _ = background.delete("/mine").await });
    server.run_until_idle();
    let mut closed = ManualTask::pending(client.close());
    assert_eq!(expect_ready(client.get_data("/a")), Err(ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()));

    server.answer(&EmptyRecord);

    assert_eq!(server.pending_ops(), [OpCode::CloseSession]);
    server.answer(&EmptyRecord);
    assert_eq!(closed.result(), Ok(()));
}

#[test]
fn a_disconnected_client_closes_without_a_grace_period() {
    for is_dropped_before_disconnect in [false, true] {
        let (mut server, client) = ScriptedServer::connected();
        client.spawn(|background| async move { _ = background.delete("/mine").await });
        server.run_until_idle();
        let mut client = Some(client);
        if is_dropped_before_disconnect {
            drop(client.take());
        }
        server.run_until_idle();

        server.disconnect();
        drop(client);
        server.run_until_idle();

        assert_eq!(server.driver.wants(), Wants::Nothing(End::Closed));
    }
}

/// A task that always wakes itself must not trap the driver in `poll_work`, and so starve its I/O.
#[test]
fn poll_work_polls_a_self_waking_task_only_once() {
    let (mut server, client) = ScriptedServer::connected();
    let polls = Arc::new(AtomicUsize::new(0));
    let counter = polls.clone();
    client.spawn(|_| {
        poll_fn(move |cx| {
            counter.fetch_add(1, Ordering::SeqCst);
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        })
    });
    let waker = Waker::from(Arc::<WakeCounter>::default());
    let mut cx = Context::from_waker(&waker);

    for iteration in 1..=3 {
        assert!(server.driver.poll_work(&mut cx, server.now).is_ready(), "there is more work");
        assert_eq!(polls.load(Ordering::SeqCst), iteration);
    }
}

#[test]
fn a_thousand_background_tasks_all_complete() {
    let (mut server, client) = ScriptedServer::connected();
    for _ in 0..1_000 {
        client.spawn(|background| async move { _ = background.sleep(SECOND).await });
    }
    server.run_until_idle();
    server.advance(SECOND);
    drop(client);
    server.run_until_idle();

    // An unfinished task would have delayed the close for the grace period.
    assert_eq!(server.pending_ops(), [OpCode::CloseSession], "no task is left");
}

#[test]
fn the_client_keeps_working_after_a_background_task_panics() {
    let (mut server, client) = ScriptedServer::connected();
    client.spawn(|_| async { panic!("this panic is part of a test") });
    server.run_until_idle();

    let request = client.get_data("/a").send();
    server.run_until_idle();

    assert_eq!(server.pending_paths(), ["/a"]);
    drop((request, client));
    server.run_until_idle();
    assert_eq!(server.pending_ops(), [OpCode::GetData, OpCode::CloseSession]);
}

struct CallsOnDrop(Background);

impl Drop for CallsOnDrop {
    fn drop(&mut self) {
        drop(self.0.delete("/farewell").send());
    }
}

#[test]
fn a_destructor_in_a_background_task_may_use_the_client() {
    let (mut server, client) = ScriptedServer::connected();
    // The first task runs, and so owns a `CallsOnDrop`. The second is dropped before its first
    // poll, when it owns only its client handle.
    for is_polled in [true, false] {
        client.spawn(|background| async move {
            let _calls_on_drop = CallsOnDrop(background);
            std::future::pending::<()>().await;
        });
        if is_polled {
            server.run_until_idle();
        }
    }
    let ScriptedServer { driver, .. } = server;

    // This drops the tasks. The test passes if nothing deadlocks or panics.
    drop(driver);

    // Spawning must also be safe once the driver is gone.
    client.spawn(|background| async move { drop(CallsOnDrop(background)) });
}

#[test]
fn sleep_completes_at_the_drivers_deadline() {
    let (mut server, client) = ScriptedServer::connected();
    server.now = server.now + SECOND;
    let mut sleep = ManualTask::pending(client.sleep(SECOND));
    // The sleep must count from the driver's next run, not from the old time that the driver last
    // saw.
    server.run_until_idle();

    server.advance(SECOND - Duration::from_nanos(1));
    assert!(sleep.is_pending() && sleep.wakes.take_count() == 0);
    assert_eq!(server.driver.poll_timeout(), Some(server.now + Duration::from_nanos(1)));
    server.advance(Duration::from_nanos(1));

    assert_eq!(sleep.result(), Ok(()));
}

#[test]
fn sleep_wakes_the_driver_and_is_forgotten_when_dropped() {
    let (mut server, client) = ScriptedServer::connected();
    let before = server.driver.poll_timeout();
    server.driver_wakes.take_count();

    let sleep = client.sleep(Duration::from_millis(1));
    assert_eq!(server.driver_wakes.take_count(), 1);
    server.run_until_idle();
    assert_ne!(server.driver.poll_timeout(), before);
    drop(sleep);

    assert_eq!(server.driver.poll_timeout(), before);
}

#[test]
fn sleep_until_a_past_time_completes_when_the_driver_runs() {
    let (mut server, client) = ScriptedServer::connected();
    let mut sleep = ManualTask::pending(client.sleep_until(client.driver_time()));

    server.run_until_idle();

    assert_eq!(sleep.result(), Ok(()));
}

#[test]
fn a_timeout_returns_the_output_of_a_future_that_finishes_in_time() {
    let (mut server, client) = ScriptedServer::connected();
    let mut in_time = ManualTask::pending(client.timeout(SECOND, client.sleep(SECOND / 2)));
    let mut late = server.start(client.timeout(SECOND / 2, client.sleep(SECOND)));

    server.advance(SECOND / 2);

    assert_eq!(in_time.result(), Ok(()));
    // `Perhaps`, because `timeout` cannot know whether an arbitrary future has sent a request.
    assert_eq!(late.result(), Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()));
}

#[test]
fn a_timeout_returns_the_output_of_a_future_that_finishes_with_the_session() {
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config()).on_expiry(OnExpiry::End));
    let mut has_ended_session = false;
    // The first poll ends the session and returns `Pending`, as if another thread had ended the
    // session right after that poll. The second poll is ready.
    let future = poll_fn(|_| {
        if has_ended_session {
            return Poll::Ready(Ok::<_, Error>("output"));
        }
        has_ended_session = true;
        server.expire();
        Poll::Pending
    });

    // The timer fails because the client has ended. `timeout` then polls the future once more, and
    // prefers its output, which may be a more specific error.
    assert_eq!(expect_ready(client.timeout(SECOND, future)), Ok("output"));
}

#[test]
fn a_caller_can_sleep_until_the_session_may_have_expired() {
    let (mut server, client) = ScriptedServer::connected();
    let until = client.valid_until().unwrap();
    server.disconnect();
    let mut sleep = ManualTask::pending(client.sleep_until(until));
    server.now = until;

    server.driver.handle_timeout(until);

    assert_eq!(sleep.result(), Ok(()));
    // The expiry is not certain, so the client keeps the session until a server rejects it.
    assert_eq!(client.session(), Some(SESSION));
}
