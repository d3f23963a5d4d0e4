//! The burst table's rows for updates, numbers, shared values, releases, nodes and trees.
//!
//! `recipe` sets up a recipe, or just a node with one child (`with_tree`). Each `call` names a
//! method that is started many times at once, and how its cost is [`Expected`] to grow with the
//! number of calls. Its closure gets the result of the setup, and a string that is unique per call.
//!
//! `LINEAR` and `SUPERLINEAR` give the growth when all calls share one path. `ALWAYS_LINEAR` is
//! linear on separate paths too. `CONFLICTS` is superlinear on a shared path, and linear on
//! separate ones. `HOLDS_NODE` is linear with one ephemeral node per call.
//!
//! A `target` holds the client and the path to use. `Fallible` is a `Result` with a boxed error.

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

fn updates(table: &mut Table) {
    table
        .recipe("data", with_tree)
        .call("update", CONFLICTS, async |target, text| {
            update(&target.client, &target.path, |_| Change::set(text.clone())).await
        })
        .call("try_update", SUPERLINEAR, async |target, text| {
            try_update(&target.client, &target.path, |_| Fallible::Ok(Change::set(text.clone()))).await
        })
        .call("transact", CONFLICTS, async |target, _| {
            transact(&target.client, RetryPolicy::default(), async |nodes| rewrite(nodes, &target.path).await).await
        })
        .call("transact_owned", SUPERLINEAR, async |target, _| {
            let compute = |mut nodes| async move { rewrite(&mut nodes, &target.path).await };
            transact_owned(&target.client, RetryPolicy::default(), compute).await
        });
    table
        .recipe("Update(exact)", async |target| {
            Ok(Update::new(&target.client, &target.path)?.effect(Effect::ExactlyOnce))
        })
        .call("run", CONFLICTS, async |update, text| update.run(|_| Change::set(text.clone())).await)
        .call("try_run", SUPERLINEAR, async |update, text| {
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
        .call("get", LINEAR, async |number, _| number.get().await)
        .call("add", LINEAR, async |number, _| number.add(1).await)
        .call("set", CONFLICTS, async |number, _| number.set(1).await)
        .call("update", SUPERLINEAR, async |number, _| number.update(|old| Some(old + 1)).await)
        .call("compare_and_set", LINEAR, async |number, _| number.compare_and_set(0, 1).await);
    table
        .recipe("AtomicNumber(exact)", async |target| {
            Ok(AtomicNumber::new(&target.client, &target.path)?.effect(Effect::ExactlyOnce))
        })
        .call("add", ALWAYS_LINEAR, async |number, _| number.add(1).await);
    table.recipe("IdAllocator", async |target| Ok(AtomicNumber::new(&target.client, &target.path)?)).call(
        "take",
        LINEAR,
        async |number, _| IdAllocator::new(number.clone(), NonZeroU32::MIN).take().await,
    );
}

fn values(table: &mut Table) {
    table
        .recipe("SharedValue", async |target| {
            let value = SharedValue::new(&target.client, &target.path, Utf8)?;
            Ok((value.ready().await?, value))
        })
        .call("set", SUPERLINEAR, async |(_, value), text| value.set(&text).await)
        .call("set_if_missing", LINEAR, async |(_, value), text| value.set_if_missing(&text).await)
        .call("compare_and_set", LINEAR, async |(view, value), text| value.compare_and_set(view, &text).await)
        .call("update", SUPERLINEAR, async |(_, value), text| value.update(|_| Some(text.clone())).await)
        .call("try_update", SUPERLINEAR, async |(_, value), text| {
            value.try_update(|_| Fallible::Ok(Some(text.clone()))).await
        });
    table
        .recipe("SharedMap", async |target| {
            let map = SharedMap::new(&target.client, &target.path, Utf8)?;
            Ok((map.ready().await?, map))
        })
        .call("set(one key)", SUPERLINEAR, async |(_, map), text| map.set("key", &text).await)
        .call("set+remove", LINEAR, async |(_, map), key| {
            _ = map.set(&key, &key).await?;
            map.remove(&key).await
        })
        .call("set_if_missing", LINEAR, async |(_, map), key| map.set_if_missing(&key, &key).await)
        .call("compare_and_set", LINEAR, async |(view, map), key| map.compare_and_set(view, &key, &key).await);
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

fn releases(table: &mut Table) {
    table
        .recipe("ConfigReleases", async |target| {
            let releases = ConfigReleases::new(&target.client, &target.path, RawSettings)?;
            let older = releases.publish(&settings("older")).await?.applied().ok_or("not published")?;
            _ = releases.publish(&settings("newer")).await?;
            let current = releases.follow()?.ready().await?;
            Ok(Published { releases, older, current })
        })
        .call("publish", SUPERLINEAR, async |it, text| it.releases.publish(&settings(&text)).await)
        .call("publish_after", LINEAR, async |it, text| it.releases.publish_after(&it.current, &settings(&text)).await)
        .call("switch_to", SUPERLINEAR, async |it, _| it.releases.switch_to(&it.older).await)
        .call("switch_after", LINEAR, async |it, _| it.releases.switch_after(&it.current, &it.older).await)
        .call("list", LINEAR, async |it, _| it.releases.list().await)
        .call("prune", LINEAR, async |it, _| it.releases.prune().await)
        .call("follow+ready", LINEAR, async |it, _| it.releases.follow()?.ready().await);
}

fn nodes(table: &mut Table) {
    fn child_path(target: &Target, name: &str) -> String {
        format!("{}/{name}", target.path)
    }
    table
        .recipe("data", with_tree)
        .call("ensure_path", LINEAR, async |target, name| {
            ensure_path(&target.client, &child_path(target, &name), None).await
        })
        .call("delete_recursive", ALWAYS_LINEAR, async |target, _| {
            delete_recursive(&target.client, &target.path).await
        });
    table
        .recipe("Call", with_tree)
        .call("parents", LINEAR, async |target, name| {
            target.client.create(&child_path(target, &format!("new/{name}")), b"").parents().await
        })
        .call("protected", HOLDS_NODE, async |target, name| {
            target.client.create(&child_path(target, &name), b"").ephemeral().sequential().protected().await
        })
        .call("idempotent", LINEAR, async |target, name| {
            let path = child_path(target, &name);
            target.client.create(&path, b"").idempotent().await?;
            target.client.set_data(&path, b"new").version(0).idempotent().await?;
            target.client.delete(&path).idempotent().await
        });
    table.recipe("TreeWalk", with_tree).call("next", LINEAR, async |target, _| {
        let mut walk = TreeWalk::new(&target.client, &target.path)?;
        while walk.next().await.transpose()?.is_some() {}
        Fallible::Ok(())
    });
    table.recipe("BulkWrites", with_tree).call("next", LINEAR, async |target, name| {
        let mut writes = BulkWrites::new(&target.client, [Op::create(child_path(target, &name), b"")]);
        Fallible::Ok(writes.next().await.ok_or("no result")?.result?)
    });
    table.recipe("WriteBatcher", async |target| Ok(WriteBatcher::new(&target.client))).call(
        "write",
        LINEAR,
        async |batcher, name| batcher.write(Op::create(format!("/{name}"), b"")).await,
    );
}
