//! No recipe writes data that its own codec would not read back.

use serde::{Deserialize, Serialize};

use crate::prelude::*;

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Ratios {
    plain: f64,
    optional: Option<f32>,
}

const GOOD: Ratios = Ratios { plain: 0.5, optional: None };

/// JSON has `null` for both. The first is then an error, and the second `None`.
const BAD: [Ratios; 2] = [Ratios { plain: f64::NAN, ..GOOD }, Ratios { optional: Some(f32::INFINITY), ..GOOD }];

#[track_caller]
fn assert_not_a_value<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert_matches!(error.kind(), ErrorKind::NotAValue(_), "{error}");
}

fn assert_values_and_maps_refuse(codec: impl ValueCodec<Value = Ratios> + Copy) {
    run(async |env| {
        let value = SharedValue::new(&env.client, "/map/key", codec).unwrap();
        let missing = SharedValue::new(&env.client, "/map/missing", codec).unwrap();
        let map = SharedMap::new(&env.client, "/map", codec).unwrap();
        value.set(&GOOD).await.unwrap();
        let stored = env.data("/map/key");

        for bad in &BAD {
            assert_not_a_value(value.set(bad).await);
            assert_not_a_value(value.update(|_| Some(bad.clone())).await);
            assert_not_a_value(value.compare_and_set(&value.synced().await.unwrap(), bad).await);
            assert_not_a_value(missing.set_if_missing(bad).await);
            assert_not_a_value(missing.update(|_| Some(bad.clone())).await);
            assert_not_a_value(map.set("key", bad).await);
            assert_not_a_value(map.compare_and_set(&map.synced().await.unwrap(), "key", bad).await);
            assert_not_a_value(map.set_if_missing("missing", bad).await);
            for reads_first in [false, true] {
                let write = async |nodes: &mut Transaction| {
                    if reads_first {
                        value.get_in(nodes).await?;
                    }
                    value.set_in(nodes, bad)
                };
                assert_not_a_value(transact(&env.client, RetryPolicy::default(), write).await);
            }
        }

        assert_eq!((env.data("/map/key"), env.data("/map/missing")), (stored, None));
    });
}

#[test]
fn no_write_of_a_value_or_a_map_stores_what_cannot_be_read_back() {
    assert_values_and_maps_refuse(Json::new());
    assert_values_and_maps_refuse(Gzip::new(Json::new()));
}

#[test]
fn no_release_is_published_that_cannot_be_read_back() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.client, "/r", Json::<Ratios>::new()).unwrap();
        let good = releases.publish(&GOOD).await.unwrap();
        let seen = releases.follow().unwrap().synced().await.unwrap();

        for bad in &BAD {
            assert_not_a_value(releases.publish(bad).await);
            assert_not_a_value(releases.publish_after(&seen, bad).await);
        }

        assert_eq!(releases.list().await.unwrap(), [good]);
    });
}
