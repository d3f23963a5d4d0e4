//! Values, maps, releases and numbers. The reader finds the writer's data, and changes it further.

use std::num::NonZeroU32;

use serde_json::json;
use zk_blocking::recipes::{
    AtomicNumber, Change, ConfigReleases, Count, Effect, Found, Gzip, IdAllocator, Json, NumberLayout, Raw,
    RawSettings, ReleaseCodec, RetryPolicy, Settings, SharedMap, SharedValue, Update, Utf8, ValueCodec, transact,
    update,
};

use crate::{Fallible, Process};

pub(crate) fn cases(process: &Process) -> Fallible {
    let client = &process.client;
    value(process, "/value-raw", Raw, &vec![0, 255, 10].into());
    value(process, "/value-utf8", Utf8, &"grüße".into());
    value(process, "/value-count", Count, &-70_000);
    value(process, "/value-json", Json::new(), &json!({"hosts": ["a", "ü"], "limit": 1.5}));
    value(process, "/value-gzip", Gzip::new(Utf8), &"long ".repeat(100_000));
    map(process);
    // The keys need escaping in the name of a node.
    let settings = |host: &'static str| -> Settings {
        [("db/host", host), ("50% ü", ""), ("..", "dots")].map(|(key, data)| (key.into(), data.into())).into()
    };
    releases(process, "/releases-raw", RawSettings, &["db1", "db2", "db3"].map(settings))?;
    releases(process, "/releases-json", Json::new(), &[1, 2, 3].map(|port| json!({"db": {"port": port}, "on": true})))?;
    for layout in [NumberLayout::CuratorLong, NumberLayout::CuratorInt, NumberLayout::Decimal] {
        number(process, &AtomicNumber::new(client, &format!("/number-{layout:?}"))?.layout(layout));
    }
    number(process, &AtomicNumber::new(client, "/number-exactly-once")?.effect(Effect::ExactlyOnce));
    ids(process)?;
    updates(process)
}

fn value<C: ValueCodec<Value: PartialEq> + Clone>(process: &Process, path: &str, codec: C, value: &C::Value) {
    let new = || SharedValue::new(&process.client, path, codec.clone());
    process.case(path, async { Ok(new()?.set(value).await?) }, async {
        let shared = new()?;
        let view = shared.synced().await?;
        assert!(view.value() == Some(value), "another value, or {:?}", view.rejected());
        shared.compare_and_set(&view, value).await?;
        Ok(())
    });
}

fn map(process: &Process) {
    let entries = [("db/host", "db1"), ("limit", "7")];
    let write = async {
        let map = SharedMap::new(&process.client, "/map", Utf8)?;
        for (key, value) in entries {
            map.set(key, &value.into()).await?;
        }
        Ok(())
    };
    process.case("/map", write, async {
        let map = SharedMap::new(&process.client, "/map", Utf8)?;
        let view = map.synced().await?;
        let found = view.iter().map(|(key, value)| Ok((key, value?.as_str())));
        assert_eq!(found.collect::<Fallible<Vec<_>>>()?, entries);
        map.compare_and_set(&view, "db/host", &"db2".into()).await?;
        Ok(())
    });
}

/// The writer publishes two releases. The reader rolls back, publishes a third, and prunes.
fn releases<C: ReleaseCodec<Value: PartialEq>>(
    process: &Process,
    path: &str,
    codec: C,
    [first, second, third]: &[C::Value; 3],
) -> Fallible {
    let releases = ConfigReleases::new(&process.client, path, codec)?.batch(2).keep(2);
    let write = async {
        releases.publish(first).await?;
        Ok(releases.publish(second).await?)
    };
    process.case(path, write, async {
        let names = releases.list().await?;
        assert_eq!(names.len(), 2);
        let followed = releases.follow()?;
        let view = followed.synced().await?;
        assert!(view.value() == Some(second), "another value, or {:?}", view.rejected());
        assert_eq!(view.name(), Some(names[1].as_str()));
        releases.switch_after(&view, &names[0]).await?;
        let view = releases.follow()?.synced().await?;
        assert!(view.value() == Some(first), "another value, or {:?}", view.rejected());
        let name = releases.publish_after(&view, third).await?;
        assert!(name.starts_with("0000000003-"), "{name}");
        releases.clone().keep(1).prune().await?;
        assert_eq!(releases.list().await?, [name]);
        Ok(())
    });
    Ok(())
}

fn number(process: &Process, number: &AtomicNumber) {
    process.case(number.path(), async { Ok(number.add(-70_000).await?) }, async {
        assert_eq!(number.add(1).await?.after, -69_999);
        Ok(())
    });
}

fn ids(process: &Process) -> Fallible {
    let number = AtomicNumber::new(&process.client, "/ids")?;
    let block = NonZeroU32::new(100).ok_or("an empty block")?;
    let first_id = async || -> Fallible<_> { Ok(IdAllocator::new(number.clone(), block).take().await?) };
    process.case(number.path(), first_id(), async {
        // The writer has reserved 1 to 100, or 0 to 99 if it is 0.1.14 or older.
        let stored = number.get().await?;
        assert!([101, 100].contains(&stored), "{stored}");
        assert_eq!(first_id().await?, stored + 1);
        Ok(())
    });
    Ok(())
}

/// Each process appends its role to one node, in each way to update a node.
fn updates(process: &Process) -> Fallible {
    let client = &process.client;
    let exactly_once = Update::new(client, "/updated")?.effect(Effect::ExactlyOnce);
    let appended = |old: Option<&[u8]>| [old.unwrap_or_default(), process.role.as_bytes(), b" "].concat();
    let append = async || -> Fallible {
        let change = |found: Option<&Found>| Change::set(appended(found.map(|found| &found.data[..])));
        update(client, "/updated", change).await?;
        exactly_once.run(change).await?;
        let appending = transact(client, RetryPolicy::default(), async |transaction| {
            let old = transaction.read("/updated").await?;
            transaction.write("/updated", appended(old.as_deref()))
        });
        Ok(appending.await?)
    };
    process.case("/updated", append(), async {
        append().await?;
        assert_eq!(client.get_data("/updated").await?.0, "writer writer writer reader reader reader ");
        Ok(())
    });
    Ok(())
}
