//! An empty name or value is refused where it would mean something else.

use zk_proto::path;

use crate::prelude::*;

#[test]
fn an_empty_name_deletes_no_tree() {
    run(async |env| {
        ensure_path(&env.client, "/tenants/a/jobs", None).await.unwrap();

        for path in [path::join("/tenants", ""), path::join(&path::join("/tenants", ""), "a")] {
            assert_matches!(
                delete_recursive(&env.client, &path).await.unwrap_err().kind(),
                ErrorKind::Invalid(_),
                "{path}"
            );
        }
        assert_matches!(env.client.chroot(""), Err(error) if matches!(error.kind(), ErrorKind::Invalid(_)));

        assert_eq!(env.children("/tenants/a"), ["jobs"]);
    });
}

#[test]
fn every_write_of_a_map_refuses_a_value_of_zero_bytes() {
    run(async |env| {
        let map = SharedMap::new(&env.client, "/map", Utf8).unwrap();
        map.set("key", &"old".into()).await.unwrap();
        let seen = map.caught_up().await.unwrap();
        let empty = String::new();

        for key in ["key", "missing"] {
            let results = [
                map.set(key, &empty).await.map(drop),
                map.set_if_missing(key, &empty).await.map(drop),
                map.compare_and_set(&seen, key, &empty).await.map(drop),
            ];
            for result in results {
                assert!(result.unwrap_err().to_string().contains("zero bytes"));
            }
        }

        assert_eq!(env.children("/map"), ["key"]);
        assert_eq!(env.data("/map/key").unwrap(), "old");
    });
}
