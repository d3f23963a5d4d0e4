//! Several locks, acquired together.

use std::{
    future::Future,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use zk_proto::{
    acl::Perms,
    client::{Client, Error},
    code::ErrorCode,
    recipes::{Lock, Loss, MultiLock, ensure_path},
    record::Acl,
    session::State,
};

use crate::conformance::{TestContext, error_code, in_time, is_suspended, losing_replies, wait_for_state};

const BOTH: [&str; 2] = ["/locks/a", "/locks/b"];

fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

fn lock(client: &Client, path: &str) -> Lock {
    Lock::new(client, path).unwrap()
}

async fn wait_for_contenders(lock: &Lock, count: usize) {
    while in_time(lock.contenders()).await.unwrap().len() != count {}
}

pub async fn several_locks_are_held_all_or_none(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let locks = MultiLock::new(&one, ["/locks/b", "/locks/a", "/locks/b"]).unwrap();
    assert_eq!(locks.paths().collect::<Vec<_>>(), BOTH, "in order, and none twice");
    let others = MultiLock::new(&two, BOTH).unwrap();

    let all = in_time(locks.acquire()).await.unwrap();
    assert_eq!(all.iter().map(|(path, _)| path).collect::<Vec<_>>(), BOTH);
    let token = |path| all.get(path).unwrap().fencing_token();
    assert!(token("/locks/a") < token("/locks/b") && all.get("/locks/c").is_none());
    assert!(all.valid_until().is_some());
    assert!(in_time(others.try_acquire()).await.unwrap().is_none());
    assert!(in_time(lock(&two, "/locks/b").try_acquire()).await.unwrap().is_none());
    in_time(all.release()).await.unwrap();

    let held = in_time(lock(&one, "/locks/b").acquire()).await.unwrap();
    assert!(in_time(others.try_acquire()).await.unwrap().is_none());
    assert_eq!(lock(&one, "/locks/a").contenders().await.unwrap(), [""; 0], "the first was given back");
    assert!(in_time(others.acquire_timeout(Duration::from_millis(20))).await.unwrap().is_none());
    wait_for_contenders(&lock(&one, "/locks/a"), 0).await;
    wait_for_contenders(&lock(&one, "/locks/b"), 1).await;
    in_time(held.release()).await.unwrap();
    drop(in_time(others.try_acquire()).await.unwrap().expect("no client holds any"));
    wait_for_contenders(&lock(&one, "/locks/a"), 0).await;
    wait_for_contenders(&lock(&one, "/locks/b"), 0).await;
}

pub async fn the_same_locks_named_in_any_order_do_not_deadlock(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let mut running = Vec::new();
    for (client, paths) in [(&one, ["/locks/a", "/locks/b"]), (&two, ["/locks/b", "/locks/a"])] {
        let locks = MultiLock::new(client, paths).unwrap();
        running.push(context.spawn(async move {
            for _ in 0..5 {
                locks.acquire().await.unwrap().release().await.unwrap();
            }
        }));
    }
    for running in running {
        in_time(running).await;
    }
}

pub async fn when_one_lock_cannot_be_acquired_the_others_are_released(context: TestContext) {
    let client = context.client().await;
    ensure_path(&client, "/locks/b", None).await.unwrap();
    client.set_acl("/locks/b", &[Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")]).await.unwrap();

    let refused = in_time(MultiLock::new(&client, BOTH).unwrap().acquire()).await;

    assert_eq!(error_code(refused), ErrorCode::NoAuth);
    wait_for_contenders(&lock(&client, "/locks/a"), 0).await;
}

pub async fn when_one_lock_cannot_be_released_the_others_still_are(context: TestContext) {
    let client = context.client().await;
    let all = in_time(MultiLock::new(&client, ["/locks/a", "/locks/b", "/locks/c"]).unwrap().acquire()).await.unwrap();
    let no_delete = Acl::new(Perms::READ | Perms::CREATE | Perms::ADMIN, "world", "anyone");
    client.set_acl("/locks/b", &[no_delete]).await.unwrap();

    assert_eq!(error_code(in_time(all.release()).await), ErrorCode::NoAuth);

    for (path, left) in [("/locks/a", 0), ("/locks/b", 1), ("/locks/c", 0)] {
        assert_eq!(lock(&client, path).contenders().await.unwrap().len(), left, "{path}");
    }
}

pub async fn writes_under_several_locks_are_refused_when_one_is_lost(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    one.create("/guarded", b"").await.unwrap();
    let all = in_time(MultiLock::new(&one, BOTH).unwrap().acquire()).await.unwrap();
    all.transaction().set_data("/guarded", b"mine", None).await.unwrap();
    assert!(poll_once(all.lost()).is_pending());

    two.delete(all.get("/locks/b").unwrap().path()).await.unwrap();

    assert_eq!(error_code(all.transaction().set_data("/guarded", b"not mine", None).await), ErrorCode::NoNode);
    assert_eq!(in_time(all.lost()).await, ("/locks/b", Loss::Removed));
    assert_eq!(all.valid_until(), None);
    in_time(all.release()).await.unwrap();
    wait_for_contenders(&lock(&one, "/locks/a"), 0).await;
}

pub async fn a_lock_that_is_lost_while_waiting_for_others_is_acquired_again(context: TestContext) {
    let (one, two) = (context.client().await, context.client().await);
    let held = in_time(lock(&one, "/locks/b").acquire()).await.unwrap();
    let locks = MultiLock::new(&two, BOTH).unwrap();
    let waiting = context.spawn(async move { locks.acquire().await.unwrap() });
    wait_for_contenders(&lock(&one, "/locks/b"), 2).await;
    let first = lock(&one, "/locks/a").contenders().await.unwrap();

    one.delete(&format!("/locks/a/{}", first[0])).await.unwrap();
    while in_time(lock(&one, "/locks/a").contenders()).await.unwrap().first().is_none_or(|now| *now == first[0]) {}
    wait_for_contenders(&lock(&one, "/locks/b"), 2).await;
    in_time(held.release()).await.unwrap();

    let all = in_time(waiting).await;
    all.transaction().create("/guarded", b"").await.unwrap();
    in_time(all.release()).await.unwrap();
}

pub async fn several_locks_are_held_in_one_session(context: TestContext) {
    let line = context.line();
    let (holder, client) = (context.client().await, context.connect(&line.through).await);
    let held = in_time(lock(&holder, "/locks/b").acquire()).await.unwrap();
    let locks = MultiLock::new(&client, BOTH).unwrap();
    let (patient, proud) =
        (locks.clone(), MultiLock::new(&client, ["/locks/b", "/locks/c"]).unwrap().stay_in_session());
    let patient = context.spawn(async move { patient.acquire().await });
    let proud = context.spawn(async move { proud.acquire().await });
    wait_for_contenders(&lock(&holder, "/locks/b"), 3).await;
    let mut states = client.states();

    line.expire(&client).await;
    wait_for_state(&mut states, is_suspended).await;
    line.mend();
    wait_for_state(&mut states, |state| matches!(state, State::Connected { resumed: false, .. })).await;

    assert_eq!(in_time(proud).await.unwrap_err(), Error::SessionChanged);
    in_time(held.release()).await.unwrap();
    let all = in_time(patient).await.unwrap();
    assert_eq!(Some(all.session()), client.session());
    assert!(all.iter().all(|(_, held)| held.session() == all.session()));
    in_time(all.release()).await.unwrap();
}

pub async fn whichever_reply_is_lost_several_locks_are_acquired_once_and_released(context: TestContext) {
    let witness = context.client().await;
    losing_replies(&context, async |client, path, _| {
        let paths = [format!("{path}/a"), format!("{path}/b")];
        let all = in_time(MultiLock::new(&client, &paths).unwrap().acquire()).await.unwrap();
        for path in &paths {
            assert_eq!(in_time(lock(&client, path).contenders()).await.unwrap().len(), 1);
        }
        in_time(all.release()).await.unwrap();
        in_time(witness.sync("/")).await.unwrap();
        for path in &paths {
            assert_eq!(lock(&witness, path).contenders().await.unwrap(), [""; 0]);
        }
    })
    .await;
}
