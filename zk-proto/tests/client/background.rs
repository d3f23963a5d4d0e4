//! Background tasks, and timers.

use std::{
    future::poll_fn,
    sync::atomic::{AtomicUsize, Ordering},
};

use zk_proto::client::Background;

use crate::{prelude::*, support::Count};

#[test]
fn the_driver_polls_background_tasks() {
    let (mut world, client) = World::connected();
    let read = Arc::new(Mutex::new(None));
    let result = read.clone();
    world.task.take();

    client.chroot("/app").unwrap().spawn(|background| async move {
        let outcome = background.get_data("/a").await;
        *result.lock().unwrap() = Some(outcome.unwrap().0);
    });

    assert_eq!(world.task.take(), 1);
    world.turn();
    assert_eq!(world.paths(), ["/app/a"]);
    world.answer(&data("x"));
    assert_eq!(read.lock().unwrap().as_deref(), Some(&b"x"[..]));
}

#[test]
fn background_tasks_do_not_keep_the_session_open() {
    let (mut world, client) = World::connected();
    client.spawn(|background| async move {
        let _keeps_nothing_open = (background.clone(), Client::clone(&background));
        _ = background.delete("/mine").await;
        _ = background.delete("/mine-too").await;
        poll_fn(|_| Poll::<()>::Pending).await;
    });
    world.turn();
    assert_eq!(world.paths(), ["/mine"]);

    drop(client);
    world.turn();
    assert_eq!(world.ops(), [OpCode::Delete], "it gets some time");
    world.answer(&Nothing);
    assert_eq!(world.paths(), ["/mine-too"]);
    world.answer(&Nothing);
    world.advance(2 * SECOND);

    assert_eq!(world.ops(), [OpCode::CloseSession]);
    world.answer(&Nothing);
    assert_eq!(world.driver.wants(), Wants::Nothing(End::Closed));
}

#[test]
fn a_lost_link_ends_the_time_of_background_tasks_at_once() {
    let (mut world, client) = World::connected();
    client.spawn(|_| poll_fn(|_| Poll::<()>::Pending));
    world.turn();
    let mut read = Task::pending(client.get_data("/a"));
    let mut closed = Task::pending(client.close());

    world.cut();

    assert_eq!(read.result(), Err(Error::Ended { end: End::Closed, sent: Sent::No }));
    closed.result();
    assert_eq!(world.driver.wants(), Wants::Nothing(End::Closed));
}

#[test]
fn the_session_closes_as_soon_as_the_background_tasks_are_done() {
    let (mut world, client) = World::connected();
    client.spawn(|background| async move { _ = background.delete("/mine").await });
    world.turn();
    let mut closed = Task::pending(client.close());
    assert_eq!(now(client.get_data("/a")), Err(Error::Ended { end: End::Closed, sent: Sent::No }));

    world.answer(&Nothing);

    assert_eq!(world.ops(), [OpCode::CloseSession]);
    world.answer(&Nothing);
    closed.result();
}

#[test]
fn without_a_link_background_tasks_get_no_time() {
    for is_dropped_first in [false, true] {
        let (mut world, client) = World::connected();
        client.spawn(|background| async move { _ = background.delete("/mine").await });
        world.turn();
        let client = (!is_dropped_first).then_some(client);
        world.turn();

        world.cut();
        drop(client);
        world.turn();

        assert_eq!(world.driver.wants(), Wants::Nothing(End::Closed));
    }
}

#[test]
fn a_turn_polls_a_bounded_number_of_background_tasks() {
    let (mut world, client) = World::connected();
    let polls = Arc::new(AtomicUsize::new(0));
    let counter = polls.clone();
    client.spawn(|_| {
        poll_fn(move |cx| {
            counter.fetch_add(1, Ordering::SeqCst);
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        })
    });
    let waker = Waker::from(Arc::<Count>::default());
    let mut cx = Context::from_waker(&waker);

    for turn in 1..=3 {
        assert!(world.driver.poll_work(&mut cx, world.now).is_ready(), "it wants another turn");
        assert_eq!(polls.load(Ordering::SeqCst), turn);
    }
}

#[test]
fn many_background_tasks_are_polled_over_several_turns() {
    let (mut world, client) = World::connected();
    for _ in 0..1_000 {
        client.spawn(|background| async move { _ = background.sleep(SECOND).await });
    }
    world.turn();
    world.advance(SECOND);
    drop(client);
    world.turn();

    assert_eq!(world.ops(), [OpCode::CloseSession], "none is left");
}

#[test]
fn a_panic_in_a_background_task_harms_no_other_task() {
    let (mut world, client) = World::connected();
    client.spawn(|_| async { panic!("this panic is part of a test") });
    world.turn();

    let request = client.get_data("/a").send();
    world.turn();

    assert_eq!(world.paths(), ["/a"]);
    drop((request, client));
    world.turn();
    assert_eq!(world.ops(), [OpCode::GetData, OpCode::CloseSession]);
}

/// Uses the client while it is dropped.
struct CallsOnDrop(Background);

impl Drop for CallsOnDrop {
    fn drop(&mut self) {
        self.0.delete("/farewell").send().detach();
    }
}

#[test]
fn a_background_task_may_use_the_client_while_it_is_dropped() {
    let (mut world, client) = World::connected();
    for has_begun in [true, false] {
        client.spawn(|background| async move {
            let _farewell = CallsOnDrop(background);
            poll_fn(|_| Poll::<()>::Pending).await;
        });
        if has_begun {
            world.turn();
        }
    }
    let World { driver, .. } = world;

    drop(driver);

    client.spawn(|background| async move { drop(CallsOnDrop(background)) });
}

#[test]
fn sleep_completes_at_the_drivers_deadline() {
    let (mut world, client) = World::connected();
    world.now = world.now + SECOND;
    let mut sleep = Task::pending(client.sleep(SECOND));
    // The driver has not passed in the time since. The sleep counts from when it does.
    world.turn();

    world.advance(SECOND - Duration::from_nanos(1));
    assert!(sleep.is_pending() && sleep.wakes.take() == 0);
    assert_eq!(world.driver.poll_timeout(), Some(world.now + Duration::from_nanos(1)));
    world.advance(Duration::from_nanos(1));

    assert_eq!(sleep.result(), Ok(()));
}

#[test]
fn sleep_wakes_the_driver_and_is_forgotten_when_dropped() {
    let (mut world, client) = World::connected();
    let before = world.driver.poll_timeout();
    world.task.take();

    let sleep = client.sleep(Duration::from_millis(1));
    assert_eq!(world.task.take(), 1);
    world.turn();
    assert_ne!(world.driver.poll_timeout(), before);
    drop(sleep);

    assert_eq!(world.driver.poll_timeout(), before);
}

#[test]
fn sleep_until_a_past_time_completes_in_the_next_turn() {
    let (mut world, client) = World::connected();
    let mut sleep = Task::pending(client.sleep_until(client.driver_time()));

    world.turn();

    assert_eq!(sleep.result(), Ok(()));
}

#[test]
fn a_timeout_returns_the_output_of_a_future_that_finishes_in_time() {
    let (mut world, client) = World::connected();
    let mut in_time = Task::pending(client.timeout(SECOND, client.sleep(SECOND / 2)));
    let mut late = world.start(client.timeout(SECOND / 2, client.sleep(SECOND)));

    world.advance(SECOND / 2);

    assert_eq!(in_time.result(), Ok(Ok(())));
    assert_eq!(late.result(), Err(Error::TimedOut { sent: Sent::Perhaps }));
}

#[test]
fn a_timeout_returns_the_output_of_a_future_that_finishes_with_the_session() {
    let (mut world, client) = World::connected_with(Builder::from_config(config()).on_expiry(OnExpiry::End));
    let mut is_over = false;
    // The session ends in another thread, right after the future was polled.
    let future = poll_fn(|_| {
        if is_over {
            return Poll::Ready("it says why");
        }
        is_over = true;
        world.expire();
        Poll::Pending
    });

    assert_eq!(now(client.timeout(SECOND, future)), Ok("it says why"));
}

#[test]
fn a_caller_can_sleep_until_the_session_may_have_expired() {
    let (mut world, client) = World::connected();
    let until = client.valid_until().unwrap();
    world.cut();
    let mut doubt = Task::pending(client.sleep_until(until));
    world.now = until;

    world.driver.handle_timeout(until);

    assert_eq!(doubt.result(), Ok(()));
    assert_eq!(client.session(), Some(SESSION));
}
