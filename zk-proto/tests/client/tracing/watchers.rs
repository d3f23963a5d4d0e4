//! The warning and the metric for a watcher that drops its unread events.

use super::{Recorder, with_recorder};
use crate::prelude::*;

/// Runs a script whose first client keeps at most four unread events for each watcher.
fn run_with_short_queues(script: impl AsyncFnOnce(TestEnv, &Recorder)) {
    with_recorder(Recorder::default(), |recorder| {
        run_with(|builder| builder.watcher_queue(4), async |env| script(env, recorder).await);
    });
}

async fn write(env: &TestEnv, path: &str, times: usize) {
    for _ in 0..times {
        env.other_client.set_data(path, b"").await.unwrap();
    }
    env.sleep_ms(10).await;
}

#[test]
fn each_overflow_is_counted_and_the_first_of_a_watcher_is_logged() {
    run_with_short_queues(async |env, recorder| {
        env.other_client.create("/app/routes", b"").parents().await.unwrap();
        *recorder.client.lock().unwrap() = Some(env.client.clone());
        let client = env.client.chroot("/app").unwrap();
        let mut watcher = client.add_watch("/routes", AddWatchMode::Persistent).await.unwrap();
        write(&env, "/app/routes", 4).await;
        assert_eq!(client.metrics().watcher_overflows, 0);
        assert_eq!(recorder.take_matching("watcher"), [""; 0]);

        write(&env, "/app/routes", 1).await;
        assert_eq!(watcher.recv().await, Err(ErrorKind::Resync.into()));
        assert_eq!(client.metrics().watcher_overflows, 1);
        let advice = "read the nodes again on `Resync`, or use a cache";
        assert_eq!(
            recorder.take_matching("watcher"),
            [format!("WARN watcher dropped its unread events: {advice} path=\"/app/routes\" watcher_queue=4")]
        );

        write(&env, "/app/routes", 9).await;
        assert!(client.metrics().to_prometheus().contains("\nzk_watcher_overflows_total 3\n"));
        assert_eq!(recorder.take_matching("watcher"), [""; 0]);
        *recorder.client.lock().unwrap() = None;
    });
}

#[test]
fn a_resync_after_a_reconnect_is_no_overflow() {
    run_with_short_queues(async |env, recorder| {
        let mut watcher = env.client.add_watch("/a", AddWatchMode::Persistent).await.unwrap();
        env.drop_connection().await;

        assert_eq!(watcher.recv().await, Err(ErrorKind::Resync.into()));
        assert_eq!(env.client.metrics().watcher_overflows, 0);
        assert_eq!(recorder.take_matching("watcher"), [""; 0]);
    });
}

#[test]
fn the_watchers_of_recipes_are_neither_counted_nor_logged() {
    run_with_short_queues(async |env, recorder| {
        let producer = Queue::new(&env.other_client, "/a").unwrap();
        let put_items = async |count| {
            for _ in 0..count {
                producer.put(b"item").await.unwrap();
            }
        };
        put_items(30).await;
        let cache = TreeCache::new(&env.client, "/a").unwrap();
        cache.synced().await.unwrap();
        // A put that waits for room in a long queue has a persistent watch, whose events it reads
        // only when it is polled.
        let full = Queue::new(&env.client, "/a").unwrap().limit(30, WhenFull::Wait);
        let mut put = Box::pin(full.put(b"waits"));
        for _ in 0..20 {
            assert!(poll_once(&mut put).await.is_none());
            env.sleep_ms(100).await;
        }
        assert_eq!(env.sent_count(OpCode::AddWatch), 2);

        put_items(20).await;
        env.sleep_ms(10).await;

        assert_eq!(env.client.metrics().watcher_overflows, 0);
        assert_eq!(recorder.take_matching("watcher"), [""; 0]);
    });
}
