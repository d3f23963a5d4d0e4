//! Warnings of nodes that a view may not read, or cannot decode.

use super::{DATA, record_recipes};
use crate::prelude::{discovery::Discovery, *};

async fn create_unreadable(env: &TestEnv, path: &str) {
    env.client.create(path, DATA).parents().await.unwrap();
    env.client.set_acl(path, &[Acl::anyone(Perms::WRITE)]).await.unwrap();
}

/// Checks that a view warns of the unreadable node `/a/b`, but not again when it retries.
fn assert_warns_once<V>(start_view: impl Fn(&Client) -> Result<V, Error>) {
    record_recipes(async |env, recorder| {
        create_unreadable(&env, "/a/b").await;

        let _view = start_view(&env.client).unwrap();
        env.sleep_ms(300_000).await;

        recorder.assert_one_warning(&["a view cannot read", "path=\"/app/a/b\""]);
    });
}

#[test]
fn each_view_warns_once_of_a_node_that_it_may_not_read() {
    assert_warns_once(|client| NodeCache::new(client, "/a/b"));
    assert_warns_once(|client| SharedValue::new(client, "/a/b", Utf8));
    assert_warns_once(|client| ChildrenCache::new(client, "/a"));
    assert_warns_once(|client| TreeCache::new(client, "/a"));
    assert_warns_once(|client| TreeCache::new(client, "/a/b"));
    assert_warns_once(|client| SharedMap::new(client, "/a", Utf8));
    assert_warns_once(|client| Group::new(client, "/a")?.members());
    assert_warns_once(|client| Discovery::new(client, "/")?.directory("a"));
}

#[test]
fn many_unreadable_nodes_do_not_hide_those_of_another_view() {
    record_recipes(async |env, recorder| {
        for number in 0..200 {
            create_unreadable(&env, &format!("/large/{number}")).await;
        }
        create_unreadable(&env, "/small/flag").await;

        for root in ["/large", "/small"] {
            TreeCache::new(&env.client, root).unwrap().synced().await.unwrap();
            recorder.assert_one_warning(&[root]);
        }
    });
}

#[test]
fn views_do_not_warn_of_an_outage() {
    record_recipes(async |env, recorder| {
        env.client.create("/a/b", DATA).parents().await.unwrap();
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        let _views = (TreeCache::new(&env.client, "/a").unwrap(), NodeCache::new(&env.client, "/a/b").unwrap());

        env.wait_for_retries().await;
        env.clear_fault_filter();
        env.drop_connection().await;
        env.wait_for_retries().await;
        env.expire(&env.client);

        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
    });
}

#[test]
fn each_map_warns_of_five_rejected_entries_a_minute() {
    record_recipes(async |env, recorder| {
        for number in 0..20 {
            env.client.create(&format!("/a/{number}"), DATA).parents().await.unwrap();
        }

        let view = SharedMap::new(&env.client, "/a", FromJson::<u32>::new()).unwrap().synced().await.unwrap();

        assert_eq!(view.iter().filter(|(_, value)| value.is_err()).count(), 20);
        assert_eq!(recorder.take_matching("value rejected").len(), 5);

        env.client.create("/b/entry", DATA).parents().await.unwrap();
        SharedMap::new(&env.client, "/b", FromJson::<u32>::new()).unwrap().synced().await.unwrap();
        assert_eq!(recorder.take_matching("value rejected").len(), 1);
    });
}

#[test]
fn a_directory_warns_once_of_data_that_is_not_an_instance() {
    record_recipes(async |env, recorder| {
        env.client.create("/a/empty", b"").parents().await.unwrap();
        env.client.create("/a/other", DATA).await.unwrap();
        let directory = Discovery::new(&env.client, "/").unwrap().directory("a").unwrap();

        for _ in 0..3 {
            assert!(directory.synced().await.unwrap().iter().all(|instance| instance.is_err()));
            env.client.set_data("/a/other", DATA).await.unwrap();
            env.sleep_ms(61_000).await;
        }

        recorder.assert_one_warning(&["not a service instance", "path=\"/app/a/other\""]);
    });
}
