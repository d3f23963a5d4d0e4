//! The burst table's rows for updates, numbers, shared values, releases, nodes and trees.
//!
//! In the `Superlinear` rows, each call reads a node, writes it with a version check, and retries
//! after a conflict. On a shared path, one call wins each round, and the others retry. In the
//! `Linear` rows, the calls do not conflict, take turns, or the losers give up, as in
//! `compare_and_set`.

use std::num::NonZeroU32;

use zk_proto::{client, recipes::data::*, request::Op};

use super::*;

pub(super) fn add(table: &mut Table) {
    updates(table);
    numbers(table);
    values(table);
    releases(table);
    nodes(table);
}

/// For conditional writes, of which only one in a burst succeeds.
fn allow_declined<T>(result: Result<T, client::Error>) -> Result<(), client::Error> {
    match result {
        Err(error) if *error.kind() == client::ErrorKind::Declined => Ok(()),
        result => result.map(drop),
    }
}

fn updates(table: &mut Table) {
    table
        .recipe("data", create_node_with_child)
        .burst("update", &[InTurn, Separate(Linear)], async |target, text| {
            update(&target.client, &target.path, |_| Change::set(text.clone())).await
        })
        .burst("try_update", &[InTurn], async |target, text| {
            try_update(&target.client, &target.path, |_| Fallible::Ok(Change::set(text.clone()))).await
        })
        .burst("transact", &[Shared(Superlinear), Separate(Linear)], async |target, _| {
            transact(&target.client, RetryPolicy::default(), async |nodes| rewrite(nodes, &target.path).await).await
        });
    table
        .recipe("Update(exact)", async |target| {
            Ok(Update::new(&target.client, &target.path)?.effect(Effect::ExactlyOnce))
        })
        .burst("run", &[InTurn, Separate(Linear)], async |update, text| update.run(|_| Change::set(text.clone())).await)
        .burst("try_run", &[InTurn], async |update, text| {
            update.try_run(|_| Fallible::Ok(Change::set(text.clone()))).await
        });
}

async fn rewrite(nodes: &mut Transaction, path: &str) -> Result<(), client::Error> {
    nodes.read(path).await?;
    nodes.write(path, "new")
}

fn numbers(table: &mut Table) {
    table
        .recipe("AtomicNumber", async |target| Ok(AtomicNumber::new(&target.client, &target.path)?))
        .burst("get", &[Shared(Linear)], async |number, _| number.get().await)
        // The client merges concurrent additions into one write, so they do not conflict.
        .burst("add", &[Shared(Linear)], async |number, _| number.add(1).await)
        // `set` and `update` are not merged, and each call retries until its own write wins.
        .burst("set", &[InTurn, Separate(Linear)], async |number, _| number.set(1).await)
        .burst("update", &[InTurn], async |number, _| number.update(|old| Some(old + 1)).await)
        .burst("compare_and_set", &[Shared(Linear)], async |number, _| {
            allow_declined(number.compare_and_set(0, 1).await)
        });
    table
        .recipe("AtomicNumber(exact)", async |target| {
            Ok(AtomicNumber::new(&target.client, &target.path)?.effect(Effect::ExactlyOnce))
        })
        .burst("add", &[Shared(Linear), Separate(Linear)], async |number, _| number.add(1).await);
    table.recipe("IdAllocator", async |target| Ok(AtomicNumber::new(&target.client, &target.path)?)).burst(
        "take",
        &[Shared(Linear)],
        // With blocks of one id, every call has to add to the number.
        async |number, _| IdAllocator::new(number.clone(), NonZeroU32::MIN).take().await,
    );
}

fn values(table: &mut Table) {
    table
        .recipe("SharedValue", async |target| {
            let value = SharedValue::new(&target.client, &target.path, Utf8)?;
            let view = value.synced().await?;
            Ok((view, value))
        })
        // Even the unconditional `set` reads the node first, and writes with a version check.
        .burst("set", &[InTurn], async |(_, value), text| value.set(&text).await)
        .burst("set_if_missing", &[Shared(Linear)], async |(_, value), text| value.set_if_missing(&text).await)
        .burst("compare_and_set", &[Shared(Linear)], async |(view, value), text| {
            allow_declined(value.compare_and_set(view, &text).await)
        })
        .burst("update", &[InTurn], async |(_, value), text| value.update(|_| Some(text.clone())).await)
        .burst("try_update", &[InTurn], async |(_, value), text| {
            value.try_update(|_| Fallible::Ok(Some(text.clone()))).await
        });
    table
        .recipe("SharedMap", async |target| {
            let map = SharedMap::new(&target.client, &target.path, Utf8)?;
            let view = map.synced().await?;
            Ok((view, map))
        })
        .burst("set(one key)", &[InTurn], async |(_, map), text| map.set("key", &text).await)
        // In the map's other rows, each call has its own key, so there are no conflicts.
        .burst("set+remove", &[Shared(Linear)], async |(_, map), key| {
            map.set(&key, &key).await?;
            map.remove(&key).await
        })
        .burst("set_if_missing", &[Shared(Linear)], async |(_, map), key| map.set_if_missing(&key, &key).await)
        .burst("compare_and_set", &[Shared(Linear)], async |(view, map), key| {
            map.compare_and_set(view, &key, &key).await
        });
}

/// Two releases, of which the newer one is current.
struct Published {
    releases: ConfigReleases<RawSettings>,
    older: String,
    current: ReleaseView<Settings>,
}

fn settings(value: &str) -> Settings {
    Settings::from([("key".to_owned(), value.to_owned().into())])
}

/// All writers compete for the node that names the current release. `publish` and `switch_to` retry
/// after a conflict. The `_after` variants give up once another call has written that node.
fn releases(table: &mut Table) {
    table
        .recipe("ConfigReleases", async |target| {
            let releases = ConfigReleases::new(&target.client, &target.path, RawSettings)?;
            let older = releases.publish(&settings("older")).await?;
            releases.publish(&settings("newer")).await?;
            let current = releases.follow()?.synced().await?;
            Ok(Published { releases, older, current })
        })
        .burst("publish", &[Shared(Superlinear)], async |published, text| {
            published.releases.publish(&settings(&text)).await
        })
        .burst("publish_after", &[Shared(Linear)], async |published, text| {
            allow_declined(published.releases.publish_after(&published.current, &settings(&text)).await)
        })
        .burst("switch_to", &[Shared(Superlinear)], async |published, _| {
            published.releases.switch_to(&published.older).await
        })
        .burst("switch_after", &[Shared(Linear)], async |published, _| {
            allow_declined(published.releases.switch_after(&published.current, &published.older).await)
        })
        .burst("list", &[Shared(Linear)], async |published, _| published.releases.list().await)
        .burst("prune", &[Shared(Linear)], async |published, _| published.releases.prune().await)
        .burst("follow+synced", &[Shared(Linear)], async |published, _| published.releases.follow()?.synced().await);
}

fn nodes(table: &mut Table) {
    fn child_path(target: &Target, name: &str) -> String {
        format!("{}/{name}", target.path)
    }
    table
        .recipe("data", create_node_with_child)
        .burst("ensure_path", &[Shared(Linear)], async |target, name| {
            ensure_path(&target.client, &child_path(target, &name), None).await
        })
        .burst("upsert", &[Shared(Linear), Separate(Linear)], async |target, text| {
            target.client.upsert(&child_path(target, "new/node"), text).await
        })
        .burst("delete_recursive", &[Shared(Linear), Separate(Linear)], async |target, _| {
            delete_recursive(&target.client, &target.path).await
        });
    table
        .recipe("Call", create_node_with_child)
        .burst("parents", &[Shared(Linear)], async |target, name| {
            target.client.create(&child_path(target, &format!("new/{name}")), b"").parents().await
        })
        .burst("protected", &[Shared(NodePerCall)], async |target, name| {
            target.client.create(&child_path(target, &name), b"").ephemeral().sequential().protected().await
        })
        .burst("idempotent", &[Shared(Linear)], async |target, name| {
            let path = child_path(target, &name);
            target.client.create(&path, b"").idempotent().await?;
            target.client.set_data(&path, b"new").idempotent().await?;
            target.client.delete(&path).idempotent().await
        });
    table.recipe("TreeWalk", create_node_with_child).burst("next", &[Shared(Linear)], async |target, _| {
        let mut walk = TreeWalk::new(&target.client, &target.path)?;
        while walk.next().await.transpose()?.is_some() {}
        Fallible::Ok(())
    });
    table.recipe("BulkWrites", create_node_with_child).burst("next", &[Shared(Linear)], async |target, name| {
        let mut writes = BulkWrites::new(&target.client, [Op::create(child_path(target, &name), b"")]);
        Fallible::Ok(writes.next().await.ok_or("no result")?.result?)
    });
    table.recipe("WriteBatcher", async |target| Ok(WriteBatcher::new(&target.client))).burst(
        "write",
        &[Shared(Linear)],
        async |batcher, name| batcher.write(Op::create(format!("/{name}"), b"")).await,
    );
}
