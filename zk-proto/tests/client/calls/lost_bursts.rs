//! How `close` counts [lost writes](crate::support::lost_bursts).

use crate::{prelude::*, support::lost_bursts::prepare_idle_queue};

#[test]
fn close_counts_the_writes_that_a_lost_connection_fails() {
    run_with_short_session(async |env| {
        prepare_idle_queue(&env).await;
        // `position` also counts the requests of the setup, so skip those, and then 50 creates.
        let lost_at = env.requests().len() + 50;
        env.set_fault_filter(move |position, _| (position == lost_at).then_some(Fault::Disconnect(Lost::Request)));
        (0..2_000).for_each(|number| drop(env.client.create(&format!("/t/{number}"), b"").send()));

        let incomplete = ErrorKind::CloseIncomplete { abandoned_writes: 1_950, is_confirmed: false };
        assert_eq!(env.client.close().await, Err(incomplete.into()));

        // The 51st create is lost. These are plain writes, so all later ones fail with it, even
        // those that were never sent.
        assert_eq!(env.children("/t").len(), 50);
        assert_eq!(env.client.metrics().abandoned_writes, 1_950);
    });
}

#[test]
fn close_counts_a_queued_write_that_times_out() {
    run_with_short_session(async |env| {
        let write = env.while_disconnected(async {
            let write = env.client.create("/a", b"").timeout(SECOND).send();
            let incomplete = ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed: false };
            assert_eq!(env.client.close().await, Err(incomplete.into()));
            write.await
        });

        assert_eq!(write.await, Err(ErrorKind::TimedOut { sent: Sent::No }.into()));
        assert_eq!(env.client.metrics().abandoned_writes, 1);
    });
}

#[test]
fn close_counts_neither_earlier_losses_nor_writes_that_a_recipe_retries() {
    run_with_short_session(async |env| {
        let guard = Lock::new(&env.client, "/lock").unwrap().acquire().await.unwrap();
        // The first fault hits the create, before `close`. The second hits the delete of the lock's
        // node. Unlike a put, a recipe's cleanup is retried even while the client closes.
        let mut faults = std::iter::repeat_n(Fault::Disconnect(Lost::Request), 2);
        env.set_fault_filter(move |_, request| if request.op.is_write() { faults.next() } else { None });
        assert_eq!(env.client.create("/a", b"").await, Err(ErrorKind::Lost.into()));
        env.sleep_ms(1_000).await;

        drop(guard);
        env.client.close().await.unwrap();

        assert_eq!(env.faults().len(), 2);
        assert_eq!(env.client.metrics().abandoned_writes, 0);
    });
}
