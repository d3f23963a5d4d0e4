//! Conformance scenarios for [`SharedValue`], a typed value in one node that clients cache and
//! update.

use zk_proto::{
    client::{Client, Error, ErrorKind},
    recipes::{Count, Raw, SharedCount, SharedValue, SharedView, Utf8, ValueCodec},
};

use crate::conformance::{
    TestContext, assert_not_a_value, assert_not_applied, losing_replies, wait_for_snapshot, wait_until, with_timeout,
};

async fn wait_for_value<C: ValueCodec>(
    shared: &SharedValue<C>,
    is_met: impl FnMut(&SharedView<C::Value>) -> bool,
) -> SharedView<C::Value> {
    // Only `current` has the last good value if the data is rejected.
    _ = with_timeout(shared.synced()).await;
    let loaded = shared.current().unwrap();
    wait_for_snapshot(loaded, async |view| shared.changed(view).await.unwrap(), is_met).await
}

fn has_value<T: PartialEq>(value: T) -> impl FnMut(&SharedView<T>) -> bool {
    move |view| view.value() == Some(&value)
}

fn shared_count(client: &Client, path: &str) -> SharedCount {
    SharedValue::new(client, path, Count).unwrap()
}

pub async fn the_first_initial_value_wins_and_all_clients_see_it(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let first = shared_count(&one, "/shared/count");
    let second = shared_count(&two, "/shared/count");
    assert!(with_timeout(first.synced()).await.unwrap().value().is_none());

    assert!(with_timeout(first.set_if_missing(&7)).await.unwrap());
    assert!(!with_timeout(second.set_if_missing(&9)).await.unwrap());
    wait_for_value(&first, has_value(7)).await;
    wait_for_value(&second, has_value(7)).await;
    assert_eq!(one.get_data("/shared/count").await.unwrap().0, b"\0\0\0\x07".as_slice(), "as Curator writes it");
}

pub async fn a_value_is_computed_from_the_current_one(context: TestContext) {
    let client = context.client().await;
    let one = shared_count(&client, "/count");
    let two = shared_count(&context.client().await, "/count");
    let add = |count: Option<i32>| Some(count.unwrap_or_default() + 1);

    for shared in [&one, &two, &one] {
        with_timeout(shared.update(add)).await.unwrap();
    }
    assert_not_applied(with_timeout(one.update(|_| None)).await, ErrorKind::Declined);
    // The count is 3, so the function fails. `ErrorKind::Full` stands for any error of the caller.
    let refused = with_timeout(
        two.try_update(|count| if count.unwrap_or(0) < 3 { Ok(count) } else { Err(Error::from(ErrorKind::Full)) }),
    )
    .await;

    assert_eq!(refused, Err(ErrorKind::Full.into()));
    assert_eq!(client.get_data("/count").await.unwrap().0, Count.write(&3));
    // Data that is not a 4-byte count fails the update, and stays unchanged.
    client.set_data("/count", b"no count").await.unwrap();
    assert_not_a_value(with_timeout(one.update(add)).await, "8 bytes instead of 4");
    assert_eq!(client.get_data("/count").await.unwrap().0, "no count");
}

/// Comparing the values alone would miss a write of the same value.
pub async fn a_value_is_set_only_if_it_is_unchanged_since_it_was_read(context: TestContext) {
    let client = context.client().await;
    let shared = shared_count(&client, "/shared");
    let empty = with_timeout(shared.synced()).await.unwrap();
    with_timeout(shared.compare_and_set(&empty, &1)).await.unwrap();
    let view = wait_for_value(&shared, has_value(1)).await;

    // Any write outdates `view`, even one of the same value.
    client.set_data("/shared", b"\0\0\0\x01").await.unwrap();
    assert_not_applied(with_timeout(shared.compare_and_set(&view, &2)).await, ErrorKind::Declined);
    let view = with_timeout(shared.changed(&view)).await.unwrap();
    with_timeout(shared.compare_and_set(&view, &2)).await.unwrap();
    wait_for_value(&shared, has_value(2)).await;
}

/// `compare_and_set` fails if the node was recreated, even though its version is the same. The
/// client notices that, because a view also records the zxid that set the data.
pub async fn a_recreated_value_is_another_one_at_any_version(context: TestContext) {
    let client = context.client().await;
    client.create("/anew", b"old").await.unwrap();
    let shared = SharedValue::new(&client, "/anew", Utf8).unwrap();
    let old = wait_for_value(&shared, has_value("old".into())).await;

    client.delete("/anew").await.unwrap();
    client.create("/anew", b"new").await.unwrap();
    wait_for_value(&shared, has_value("new".into())).await;
    assert_not_applied(with_timeout(shared.compare_and_set(&old, &"mine".into())).await, ErrorKind::Declined);

    // The cached value tracks the new node too, and any later one.
    client.set_data("/anew", b"newer").await.unwrap();
    wait_for_value(&shared, has_value("newer".into())).await;
    client.delete("/anew").await.unwrap();
    wait_for_value(&shared, |view| view.value().is_none()).await;
    client.create("/anew", b"newest").await.unwrap();
    wait_for_value(&shared, has_value("newest".into())).await;
}

/// Clones share one cache. Dropping the last clone must remove the cache's watch from the server.
pub async fn a_dropped_value_keeps_no_session_and_no_watch(context: TestContext) {
    let client = context.client().await;
    client.create("/dropped", b"x").await.unwrap();
    let session = client.session().unwrap();
    let shared = SharedValue::new(&client, "/dropped", Raw).unwrap();
    wait_for_value(&shared, |view| view.value().is_some()).await;
    let clone = shared.clone();
    drop(shared);
    assert!(clone.current().unwrap().value().is_some());

    drop(clone);
    wait_until(|| context.watched_paths(session).is_empty()).await;
}

pub async fn whichever_reply_is_lost_a_value_is_set_once(context: TestContext) {
    losing_replies(&context, async |client, path, _lost_write_index| {
        // `unique_writes` lets the client recognize its own write by the data, after a lost reply.
        let shared = SharedValue::new(&client, &format!("{path}/value"), Utf8).unwrap().unique_writes();
        let empty = with_timeout(shared.synced()).await.unwrap();
        with_timeout(shared.compare_and_set(&empty, &"one".into())).await.unwrap();
        let one = wait_for_value(&shared, has_value("one".into())).await;
        with_timeout(shared.compare_and_set(&one, &"two".into())).await.unwrap();
        wait_for_value(&shared, has_value("two".into())).await;
    })
    .await;
}
