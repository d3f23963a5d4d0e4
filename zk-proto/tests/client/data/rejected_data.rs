//! Values, maps and releases whose codec rejects the stored data.

use crate::prelude::*;

/// Stores a number as decimal text. In a release, that is the setting `rate`.
struct Rate;

impl ValueCodec for Rate {
    type Value = u32;

    fn read(&self, data: &Bytes) -> Result<u32, CodecError> {
        String::from_utf8_lossy(data).parse().map_err(CodecError::new)
    }

    fn write(&self, rate: &u32) -> Bytes {
        rate.to_string().into()
    }
}

impl ReleaseCodec for Rate {
    type Value = u32;

    fn read(&self, settings: &Settings) -> Result<u32, CodecError> {
        ValueCodec::read(self, &settings["rate"])
    }

    fn write(&self, rate: &u32) -> Settings {
        Settings::from([("rate".into(), ValueCodec::write(self, rate))])
    }
}

#[track_caller]
fn assert_not_a_value<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert_matches!(error.kind(), ErrorKind::NotAValue(_), "{error}");
}

async fn publish_invalid_release(env: &TestEnv) {
    let releases = ConfigReleases::new(&env.other_client, "/config", RawSettings).unwrap();
    releases.publish(&Settings::from([("rate".into(), "typo".into())])).await.unwrap();
}

#[test]
fn a_value_whose_first_data_is_rejected_loads_only_once_it_is_repaired() {
    run(async |env| {
        env.other_client.create("/rate", b"typo").await.unwrap();
        let value = SharedValue::new(&env.client, "/rate", Rate).unwrap();

        assert_not_a_value(value.synced().await);
        assert_not_a_value(value.current());
        assert_not_a_value(value.caught_up().await);
        assert_eq!(value.set_if_missing(&1).await, Ok(false));

        env.limit_replies_per_second(100);
        value.set(&2).await.unwrap();
        assert_eq!(value.synced().await.unwrap().value(), Some(&2));
    });
}

#[test]
fn a_loaded_value_keeps_its_last_good_state_but_no_write_is_based_on_it() {
    for last_good in [None, Some(2)] {
        run(async |env| {
            let value = SharedValue::new(&env.client, "/rate", Rate).unwrap();
            if let Some(rate) = last_good {
                value.set(&rate).await.unwrap();
            }
            value.synced().await.unwrap();

            update(&env.other_client, "/rate", |_| Change::set("typo")).await.unwrap();

            assert_not_a_value(value.caught_up().await);
            assert_not_a_value(value.synced().await);
            let view = value.current().unwrap();
            assert_eq!(view.value(), last_good.as_ref());
            assert!(view.rejected().is_some());
            assert_not_a_value(value.compare_and_set(&view, &3).await);
            assert_eq!(env.data("/rate").unwrap(), "typo");

            value.set(&4).await.unwrap();
            assert_eq!(value.caught_up().await.unwrap().value(), Some(&4));
        });
    }
}

#[test]
fn a_map_loads_although_an_entry_is_rejected_and_fails_only_for_that_entry() {
    run(async |env| {
        env.other_client.multi().create("/map", b"").create("/map/a", b"1").create("/map/b", b"typo").await.unwrap();
        let map = SharedMap::new(&env.client, "/map", Rate).unwrap();

        let view = map.synced().await.unwrap();

        assert_eq!(view.get("a"), Ok(Some(&1)));
        assert_not_a_value(view.get("b"));
        assert_not_a_value(view.entry("b"));
        assert_eq!(Vec::from_iter(view.iter().map(|(key, rate)| (key, rate.ok()))), [("a", Some(&1)), ("b", None)]);

        map.set("b", &2).await.unwrap();
        assert_eq!(map.synced().await.unwrap().get("b"), Ok(Some(&2)));
    });
}

#[test]
fn an_entry_keeps_its_last_good_value_except_in_a_view_from_synced_or_caught_up() {
    run(async |env| {
        let map = SharedMap::new(&env.client, "/map", Rate).unwrap();
        map.set("other", &1).await.unwrap();
        map.set("key", &2).await.unwrap();
        map.synced().await.unwrap();

        env.other_client.set_data("/map/key", "typo").await.unwrap();

        let caught_up = map.caught_up().await.unwrap();
        assert_not_a_value(caught_up.get("key"));
        assert_not_a_value(map.synced().await.unwrap().get("key"));
        assert_eq!(caught_up.get("other"), Ok(Some(&1)));
        let current = map.current().unwrap();
        assert_eq!(current.get("key"), Ok(Some(&2)));
        assert!(current.entry("key").unwrap().unwrap().rejected().is_some());
        for view in [&caught_up, &current] {
            assert_not_a_value(map.compare_and_set(view, "key", &3).await);
        }
        assert_eq!(env.data("/map/key").unwrap(), "typo");
    });
}

#[test]
fn an_entry_that_has_had_no_value_is_an_error_in_a_running_process_too() {
    run(async |env| {
        let map = SharedMap::new(&env.client, "/map", Rate).unwrap();
        map.set("a", &1).await.unwrap();
        map.synced().await.unwrap();

        env.client.create("/map/b", "typo").await.unwrap();

        let view = map.synced().await.unwrap();
        assert_not_a_value(view.get("b"));
        assert_eq!(Vec::from_iter(view.iter().map(|(key, rate)| (key, rate.ok()))), [("a", Some(&1)), ("b", None)]);
        assert_not_a_value(map.compare_and_set(&view, "b", &3).await);
        assert_eq!(env.data("/map/b").unwrap(), "typo");
    });
}

#[test]
fn a_subscriber_whose_first_release_is_rejected_loads_the_next_one() {
    run(async |env| {
        publish_invalid_release(&env).await;
        let releases = ConfigReleases::new(&env.client, "/config", Rate).unwrap();
        let followed = releases.follow().unwrap();

        assert_not_a_value(followed.synced().await);
        assert_not_a_value(followed.current());
        assert_not_a_value(followed.caught_up().await);

        env.limit_replies_per_second(100);
        releases.publish(&2).await.unwrap();
        assert_eq!(followed.synced().await.unwrap().value(), Some(&2));
    });
}

#[test]
fn a_subscriber_keeps_its_last_good_release_but_no_release_follows_from_it() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.client, "/config", Rate).unwrap();
        let good = releases.publish(&2).await.unwrap();
        let followed = releases.follow().unwrap();
        followed.synced().await.unwrap();

        publish_invalid_release(&env).await;
        let pointer = env.data("/config/current");

        assert_not_a_value(followed.caught_up().await);
        assert_not_a_value(followed.synced().await);
        let view = followed.current().unwrap();
        assert_eq!(view.value(), Some(&2));
        assert!(view.rejected().is_some());
        assert_not_a_value(releases.publish_after(&view, &3).await);
        assert_not_a_value(releases.switch_after(&view, &good).await);
        assert_eq!(env.data("/config/current"), pointer);

        releases.switch_to(&good).await.unwrap();
        assert!(followed.caught_up().await.unwrap().rejected().is_none());
    });
}

#[test]
fn a_node_from_ensure_path_counts_as_a_missing_value_for_reads_and_writes() {
    run(async |env| {
        let placeholder = async |path| {
            ensure_path(&env.other_client, path, None).await.unwrap();
            SharedValue::new(&env.client, path, Rate).unwrap()
        };

        let value = placeholder("/a").await;
        let view = value.caught_up().await.unwrap();
        assert!(view.value().is_none() && view.rejected().is_none(), "{view:?}");

        value.compare_and_set(&view, &1).await.unwrap();
        assert_eq!(placeholder("/b").await.set_if_missing(&1).await, Ok(true));
        placeholder("/c").await.update(|old| old.xor(Some(1))).await.unwrap();
        assert_eq!(["/a", "/b", "/c"].map(|path| env.data(path).unwrap()), ["1"; 3]);
    });
}

#[test]
fn an_empty_node_is_not_missing_if_it_was_emptied_or_the_codec_accepts_it() {
    run(async |env| {
        env.other_client.multi().create("/new", b"").create("/old", b"1").set_data("/old", b"", None).await.unwrap();

        assert_not_a_value(SharedValue::new(&env.client, "/old", Rate).unwrap().synced().await);
        let text = SharedValue::new(&env.client, "/new", Utf8).unwrap();
        assert_eq!(text.synced().await.unwrap().value().unwrap(), "");
        assert_eq!(text.set_if_missing(&"text".into()).await, Ok(false));
    });
}

#[test]
fn a_pointer_from_ensure_path_counts_as_no_release() {
    run(async |env| {
        ensure_path(&env.other_client, "/config/current", None).await.unwrap();
        let releases = ConfigReleases::new(&env.client, "/config", Rate).unwrap();
        let followed = releases.follow().unwrap();

        let view = followed.synced().await.unwrap();
        assert!(view.value().is_none() && view.rejected().is_none(), "{view:?}");

        releases.publish_after(&view, &1).await.unwrap();
        assert_eq!(followed.caught_up().await.unwrap().value(), Some(&1));
    });
}
