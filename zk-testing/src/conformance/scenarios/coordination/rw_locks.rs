//! Readers-writer locks.

use std::{
    future::Future,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use zk_proto::{
    client::Error,
    code::ErrorCode,
    recipes::{Loss, RwLock, RwLockLayout},
    session::State,
};

use crate::conformance::{TestContext, child_names, error_code, in_time, is_suspended, losing_replies, wait_for_state};

const LAYOUTS: [RwLockLayout; 2] = [RwLockLayout::Curator, RwLockLayout::Kazoo];

fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Waits until there are this many contenders.
async fn wait_for_contenders(lock: &RwLock, count: usize) {
    while in_time(lock.contenders()).await.unwrap().len() != count {}
}

pub async fn many_readers_or_one_writer_hold_the_lock(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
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

        // The third reader was dropped, and its node is deleted in the background.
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
    let reader = in_time(lock.read()).await.unwrap();
    let (writing, reading) = (lock.clone(), [lock.clone(), lock.clone()]);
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
    let (one, two) = (context.client().await, context.client().await);
    for layout in LAYOUTS {
        let path = format!("/rw/{layout:?}");
        let lock = RwLock::new(&one, &path).unwrap().layout(layout).data(b"me");
        let other = RwLock::new(&two, &path).unwrap().layout(layout);
        let writer = in_time(lock.write()).await.unwrap();
        let token = writer.fencing_token();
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

pub async fn a_writer_that_lost_its_lock_cannot_downgrade(context: TestContext) {
    let line = context.line();
    let (client, other) = (context.connect(&line.through).await, context.client().await);
    let lock = RwLock::new(&client, "/rw/gone").unwrap();

    let writer = in_time(lock.write()).await.unwrap();
    other.delete(writer.path()).await.unwrap();
    assert_eq!(error_code(in_time(writer.downgrade()).await), ErrorCode::NoNode);
    assert_eq!(lock.contenders().await.unwrap(), [""; 0]);

    let writer = in_time(lock.write()).await.unwrap();
    let mut states = client.states();
    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    line.mend();
    wait_for_state(&mut states, |state| matches!(state, State::Connected { resumed: false, .. })).await;
    assert_eq!(in_time(writer.downgrade()).await.unwrap_err(), Error::SessionChanged);
    assert_eq!(lock.contenders().await.unwrap(), [""; 0]);
}

pub async fn a_cancelled_downgrade_leaves_no_node(context: TestContext) {
    let client = context.client().await;
    let lock = RwLock::new(&client, "/rw/give-up").unwrap();
    for rounds in 0..3 {
        let writer = in_time(lock.write()).await.unwrap();
        {
            let mut going = pin!(writer.downgrade());
            for _ in 0..rounds {
                if poll_once(going.as_mut()).is_ready() {
                    break;
                }
            }
        }
        wait_for_contenders(&lock, 0).await;
    }
}

pub async fn readers_and_writers_that_lose_their_session_let_others_in(context: TestContext) {
    let line = context.line();
    let (client, other) = (context.connect(&line.through).await, context.client().await);
    let (lock, others) = (RwLock::new(&client, "/rw/lost").unwrap(), RwLock::new(&other, "/rw/lost").unwrap());
    let writer = in_time(lock.write()).await.unwrap();
    let waiting = context.spawn({
        let others = others.clone();
        async move { others.read().await.unwrap() }
    });
    wait_for_contenders(&others, 2).await;

    line.expire(&client).await;
    let reader = in_time(waiting).await;
    line.mend();

    assert_eq!(in_time(writer.lost()).await, Loss::SessionOver);
    in_time(writer.release()).await.unwrap();
    let second = in_time(lock.read()).await.unwrap();
    assert_eq!(others.contenders().await.unwrap().len(), 2);
    in_time(reader.release()).await.unwrap();
    in_time(second.release()).await.unwrap();
}

pub async fn readers_and_writers_are_listed_in_order_without_foreign_nodes(context: TestContext) {
    let client = context.client().await;
    let lock = RwLock::new(&client, "/rw/listed").unwrap();
    let held = in_time(lock.write()).await.unwrap();
    for stranger in ["config", "x-lock-0000000000", "y__WRIT__7"] {
        client.create(&format!("/rw/listed/{stranger}"), b"").await.unwrap();
    }
    let mut waiting = Vec::new();
    for number in 0..28 {
        let newcomer = lock.clone().layout(LAYOUTS[number % 2]).data(format!("{number}").as_bytes());
        let waits = async move {
            // Seven of them write.
            if number % 4 == 3 { newcomer.write().await.map(drop) } else { newcomer.read().await.map(drop) }
        };
        waiting.push(context.spawn(waits));
        wait_for_contenders(&lock, number + 2).await;
    }

    let line = lock.contenders().await.unwrap();
    assert!(held.path().ends_with(&line[0]));
    let is_writer = |name: &&String| name.contains("__WRIT__") || name.contains("__lock__");
    assert_eq!(line.iter().filter(is_writer).count(), 8);
    for (number, name) in line[1..].iter().enumerate() {
        let data = client.get_data(&format!("/rw/listed/{name}")).await.unwrap().0;
        assert_eq!(data, number.to_string(), "{name}");
    }
    in_time(held.release()).await.unwrap();
    for waiting in waiting {
        in_time(waiting).await.unwrap();
    }
}

pub async fn whichever_reply_is_lost_a_writer_downgrades_once(context: TestContext) {
    let witness = context.client().await;
    losing_replies(&context, async |client, path, number| {
        let lock = RwLock::new(&client, &format!("{path}/rw")).unwrap().layout(LAYOUTS[number % 2]);
        let writer = in_time(lock.write()).await.unwrap();
        let token = writer.fencing_token();
        let reader = in_time(writer.downgrade()).await.unwrap();
        assert_eq!(reader.fencing_token(), token);
        assert_eq!(in_time(lock.contenders()).await.unwrap().len(), 1, "no other node of ours is in the queue");
        let second = in_time(lock.try_read()).await.unwrap().expect("readers may");
        in_time(reader.release()).await.unwrap();
        in_time(second.release()).await.unwrap();

        assert_eq!(child_names(&witness, &format!("{path}/rw")).await, [""; 0]);
    })
    .await;
}
