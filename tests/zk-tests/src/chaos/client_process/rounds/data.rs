//! Rounds of shared values, counters, updates, caches, and operations on trees.

use std::num::NonZeroU32;
use std::time::Duration;

use zk_proto::{
    code::{CreateMode, ErrorCode},
    recipes::{
        AtomicNumber, BulkWrites, Change, ChildrenCache, ConfigReleases, Effect, IdAllocator, RawSettings, RetryPolicy,
        Settings, SharedMap, SharedValue, Transaction, TreeCache, TreeWalk, Utf8, WriteBatcher, delete_recursive,
        ensure_path, transact, update,
    },
    request::Op,
};

use super::round::{Round, Verdict, check_equal};
use crate::chaos::client_process::Writes;

pub(super) async fn shared_value(round: &Round) -> Verdict {
    let reader = SharedValue::new(&round.witness, &round.path, Utf8)?;
    let writer = SharedValue::new(&round.actor, &round.path, Utf8)?;
    writer.set(&"old".to_owned()).await?;
    round.linger().await?;
    round.wait_until(|| Ok(reader.current()?.value().is_some_and(|value| value == "old"))).await?;
    writer.set(&"new".to_owned()).await?;
    round.wait_until(|| Ok(reader.current()?.value().is_some_and(|value| value == "new"))).await
}

pub(super) async fn shared_map(round: &Round) -> Verdict {
    let reader = SharedMap::new(&round.witness, &round.path, Utf8)?;
    let writer = SharedMap::new(&round.actor, &round.path, Utf8)?;
    writer.set("key", &"value".to_owned()).await?;
    round.linger().await?;
    round.wait_until(|| Ok(reader.current()?.get("key")?.is_some_and(|value| value == "value"))).await?;
    check_equal("the entry was removed", writer.remove("key").await?, true)?;
    round.wait_until(|| Ok(reader.current()?.get("key")?.is_none())).await
}

pub(super) async fn releases(round: &Round) -> Verdict {
    let [old, new] = ["old", "new"].map(|text| Settings::from([("key".to_owned(), text.into())]));
    let followed = ConfigReleases::new(&round.witness, &round.path, RawSettings)?.follow()?;
    let releases = ConfigReleases::new(&round.actor, &round.path, RawSettings)?;
    let old_name = releases.publish(&old).await?;
    releases.publish(&new).await?;
    round.linger().await?;
    round.wait_until(|| Ok(followed.current()?.value() == Some(&new))).await?;
    releases.switch_to(&old_name).await?;
    round.wait_until(|| Ok(followed.current()?.value() == Some(&old))).await
}

pub(super) async fn numbers(round: &Round) -> Verdict {
    let counter = AtomicNumber::new(&round.actor, &round.path)?.effect(Effect::ExactlyOnce);
    counter.add(7).await?;
    round.linger().await?;
    let number = AtomicNumber::new(&round.witness, &round.path)?;
    check_equal("the number", number.get().await?, 7)?;
    // The allocator may skip ids after a lost reply.
    let id = IdAllocator::new(number, NonZeroU32::MIN).take().await?;
    check_equal("the id is new", id >= 7, true)?;
    check_equal("the id was reserved", counter.add(1).await?.before > id, true)
}

pub(super) async fn updates(round: &Round) -> Verdict {
    let from = round.child("from");
    let to = round.child("to");
    update(&round.actor, &from, |_| Change::set("order")).await?;
    let move_order = async |nodes: &mut Transaction| {
        let Some(order) = nodes.read(&from).await? else { return Ok(()) };
        nodes.delete(&from)?;
        nodes.write(&to, order)
    };
    transact(&round.actor, RetryPolicy::default(), move_order).await?;
    round.linger().await?;
    check_equal("the old node", round.witness.exists(&from).await?, None)?;
    check_equal("the moved data", round.witness.get_data(&to).await?.0, "order".into())
}

pub(super) async fn trees(round: &Round) -> Verdict {
    let [first, second, third] = ["a", "b", "c"].map(|name| round.child(name));
    ensure_path(&round.actor, &round.path, None).await?;
    let mut writes = BulkWrites::new(&round.actor, [Op::create(&first, b""), Op::create(&second, b"")]);
    while let Some(written) = writes.next().await {
        _ = written.result?;
    }
    _ = WriteBatcher::new(&round.actor).write(Op::create(&third, b"")).await?;
    round.linger().await?;
    let mut walk = TreeWalk::new(&round.witness, &round.path)?;
    let mut paths = Vec::new();
    while let Some(walked) = walk.next().await {
        paths.push(walked?.path);
    }
    check_equal("the tree", paths, vec![round.path.clone(), first, second, third])?;
    delete_recursive(&round.witness, &round.path).await?;
    check_equal("the deleted tree", round.witness.exists(&round.path).await?, None)
}

pub(super) async fn caches(round: &Round) -> Verdict {
    let children = ChildrenCache::new(&round.witness, &round.path)?;
    let tree = TreeCache::new(&round.witness, &round.path)?;
    let path = round.child("node");
    round.actor.create(&path, b"old").parents().idempotent().await?;
    let (ephemeral, _) = round.actor.create(&round.child("n-"), b"").ephemeral().sequential().protected().await?;
    round.linger().await?;
    round.actor.set_data(&path, b"new").idempotent().await?;
    round.wait_until(|| Ok(children.snapshot()?.get("node")?.is_some_and(|node| node.data == "new"))).await?;
    round.wait_until(|| Ok(tree.snapshot()?.get(&path)?.is_some_and(|node| node.data == "new"))).await?;
    round.actor.delete(&path).idempotent().await?;
    // The node may have ended with its session.
    delete_recursive(&round.actor, &ephemeral).await?;
    round.wait_until(|| Ok(children.snapshot()?.is_empty() && tree.snapshot()?.get(&path)?.is_none())).await
}

/// Checks that only default clients create the kinds of node that 3.4 does not know.
pub(super) async fn newer_modes(round: &Round) -> Verdict {
    let container = round.child("container");
    let with_ttl = round.child("ttl");
    ensure_path(&round.actor, &round.path, None).await?;
    let results = [
        round.actor.create(&container, b"").mode(CreateMode::Container).await,
        round.actor.create(&with_ttl, b"").ttl(Duration::from_hours(24)).await,
    ];
    round.linger().await?;
    for (path, result) in [container, with_ttl].into_iter().zip(results) {
        match result {
            Err(error) if error.code() == Some(ErrorCode::Unimplemented) => {}
            other => _ = other?,
        }
        let exists = round.witness.exists(&path).await?.is_some();
        check_equal(&format!("{path} exists"), exists, round.writes == Writes::Default)?;
    }
    Ok(())
}
