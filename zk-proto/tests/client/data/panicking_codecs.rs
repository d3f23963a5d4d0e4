//! Views whose codec panics.

use std::panic::resume_unwind;

use crate::prelude::*;

/// A codec that panics on the data `bad`.
struct PanickingCodec;

impl ValueCodec for PanickingCodec {
    type Value = Bytes;

    fn read(&self, data: &Bytes) -> Result<Bytes, CodecError> {
        if data == "bad" {
            resume_unwind(Box::new(()));
        }
        Ok(data.clone())
    }

    fn write(&self, value: &Bytes) -> Bytes {
        value.clone()
    }
}

impl ReleaseCodec for PanickingCodec {
    type Value = Bytes;

    fn read(&self, settings: &Settings) -> Result<Bytes, CodecError> {
        ValueCodec::read(self, &settings["key"])
    }

    fn write(&self, value: &Bytes) -> Settings {
        Settings::from([("key".into(), value.clone())])
    }
}

#[test]
fn views_reject_data_on_which_their_codec_panics_and_show_the_correction() {
    run(async |env| {
        let value = SharedValue::new(&env.client, "/map/key", PanickingCodec).unwrap();
        let map = SharedMap::new(&env.client, "/map", PanickingCodec).unwrap();
        let releases = ConfigReleases::new(&env.client, "/releases", PanickingCodec).unwrap();
        let followed = releases.follow().unwrap();
        let raw_value = SharedValue::new(&env.client, "/map/key", Raw).unwrap();
        let raw_releases = ConfigReleases::new(&env.client, "/releases", RawSettings).unwrap();

        for (written, shown) in [("first", "first"), ("bad", "first"), ("corrected", "corrected")] {
            raw_value.set(&written.into()).await.unwrap();
            raw_releases.publish(&Settings::from([("key".into(), written.into())])).await.unwrap();
            env.sleep_ms(10).await;

            let (value, map, release) = (value.current().unwrap(), map.current().unwrap(), followed.current().unwrap());
            assert_eq!([value.value(), map.get("key").unwrap(), release.value()], [Some(&Bytes::from(shown)); 3]);
            let rejections = [value.rejected(), map.entry("key").unwrap().unwrap().rejected(), release.rejected()];
            assert_eq!(rejections.map(|why| why.is_some()), [written == "bad"; 3]);
            assert_eq!([value.is_stale(), map.is_stale(), release.is_stale()], [false; 3]);
        }
    });
}
