//! Conformance scenarios for [`RwLock`], with Curator's and with kazoo's node names.
//!
//! `in_time` awaits a future, and panics if it takes too long.

use std::time::Duration;

use zk_proto::recipes::{RwLock, RwLockLayout};

use crate::conformance::{TestContext, in_time};

const LAYOUTS: [RwLockLayout; 2] = [RwLockLayout::Curator, RwLockLayout::Kazoo];

/// Waits until there are this many contenders.
async fn wait_for_contenders(lock: &RwLock, count: usize) {
    while in_time(lock.contenders()).await.unwrap().len() != count {}
}

pub async fn many_readers_or_one_writer_hold_the_lock(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    for layout in LAYOUTS {
        let path = format!("/rw/{layout:?}");
        let lock = RwLock::new(&one, &path).unwrap().layout(layout);
        let other = RwLock::new(&two, &path).unwrap().layout(layout);

        let first = in_time(lock.read()).await.unwrap();
        let second = in_time(other.read()).await.unwrap();
        assert!(in_time(other.try_write()).await.unwrap().is_none());
        assert!(in_time(lock.try_read()).await.unwrap().is_some());
        in_time(first.release()).await.unwrap();
        in_time(second.release()).await.unwrap();

        // The guard from `try_read` was dropped. `write` waits until its node has been deleted.
        let writer = in_time(lock.write()).await.unwrap();
        assert!(in_time(other.try_read()).await.unwrap().is_none(), "a lock of another client does not admit a reader");
        assert!(in_time(lock.try_read()).await.unwrap().is_none(), "it is not reentrant");
        assert!(in_time(other.try_write()).await.unwrap().is_none());
        assert!(in_time(other.read_timeout(Duration::from_millis(20))).await.unwrap().is_none());
        assert!(in_time(other.write_timeout(Duration::from_millis(20))).await.unwrap().is_none());
        in_time(writer.release()).await.unwrap();
        in_time(in_time(other.write()).await.unwrap().release()).await.unwrap();
    }
}

pub async fn a_reader_behind_a_waiting_writer_waits_for_it(context: TestContext) {
    let client = context.client().await;
    let lock = RwLock::new(&client, "/rw/order").unwrap();
    // Builds the queue: a reader that holds the lock, a waiting writer, and two waiting readers.
    let reader = in_time(lock.read()).await.unwrap();
    let writing = lock.clone();
    let reading = [lock.clone(), lock.clone()];
    let writing = context.spawn(async move { writing.write().await.unwrap() });
    wait_for_contenders(&lock, 2).await;
    assert!(in_time(lock.try_read()).await.unwrap().is_none(), "a waiting writer would starve");
    let reading = reading.map(|lock| context.spawn(async move { lock.read().await.unwrap() }));
    wait_for_contenders(&lock, 4).await;

    in_time(reader.release()).await.unwrap();
    let writer = in_time(writing).await;
    in_time(client.sync("/")).await.unwrap();
    assert!(reading.iter().all(|reading| !reading.is_finished()));

    let token = writer.fencing_token();
    in_time(writer.release()).await.unwrap();
    let mut both = Vec::new();
    for reading in reading {
        both.push(in_time(reading).await);
    }
    assert!(both.iter().all(|reader| reader.fencing_token() > token), "both at once");
}

pub async fn a_writer_downgrades_and_no_other_writer_comes_between(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    for layout in LAYOUTS {
        let path = format!("/rw/{layout:?}");
        let lock = RwLock::new(&one, &path).unwrap().layout(layout).data(b"me");
        let other = RwLock::new(&two, &path).unwrap().layout(layout);
        let writer = in_time(lock.write()).await.unwrap();
        let token = writer.fencing_token();
        // A reader and then a second writer queue up behind the holder.
        let reading = context.spawn({
            let other = other.clone();
            async move { other.read().await.unwrap() }
        });
        wait_for_contenders(&lock, 2).await;
        let writing = context.spawn({
            let other = other.clone();
            async move { other.write().await.unwrap() }
        });
        wait_for_contenders(&lock, 3).await;

        // The reader keeps the writer's place in the queue: the same ten-digit sequence number.
        let number = writer.path()[writer.path().len() - 10..].to_string();
        let reader = in_time(writer.downgrade()).await.unwrap();
        assert!(reader.path().ends_with(&number), "{} has the number {number}", reader.path());
        assert_eq!(reader.fencing_token(), token);
        assert_eq!(one.get_data(reader.path()).await.unwrap().0, "me");
        in_time(reading).await.release().await.unwrap();
        in_time(two.sync("/")).await.unwrap();
        assert!(!writing.is_finished(), "there is a reader ahead of the writer");
        assert_eq!(lock.contenders().await.unwrap().len(), 2);
        reader.transaction().set_data(&path, b"still held", None).await.unwrap();

        in_time(reader.release()).await.unwrap();
        let next = in_time(writing).await;
        assert!(next.fencing_token() > token);
        in_time(next.release()).await.unwrap();
    }
}
