//! A write names a private ACL, but its node exists and is open to all clients.

use crate::{prelude::*, support::created_nodes::marked_acl};

/// Checks that `write` leaves the open node at `path` alone, and succeeds once that is private.
async fn assert_refused_until_private<T: std::fmt::Debug>(
    env: &TestEnv,
    path: &str,
    write: impl AsyncFn() -> Result<T, Error>,
) {
    ensure_path(&env.other_client, path, None).await.unwrap();
    let before = env.data(path);

    let error = write().await.unwrap_err();

    assert_eq!(error, ErrorKind::OpenNode(path.into()).into());
    assert!(error.is_certainly_not_applied() && !error.is_transient());
    assert_eq!(env.data(path), before);
    // The node's other entries need not be those of the write.
    env.other_client.set_acl(path, &marked_acl(2)).await.unwrap();
    write().await.unwrap();
    assert_ne!(env.data(path), before);
}

#[test]
fn no_write_with_an_acl_stores_data_in_an_open_node() {
    run(async |env| {
        let (client, acl, secret) = (&env.client, marked_acl(1), "secret".to_owned());
        let policy = RetryPolicy::default();

        let write = async || transact(client, policy, async |nodes| nodes.write_with_acl("/a", "secret", &acl)).await;
        assert_refused_until_private(&env, "/a", write).await;
        let update = Update::new(client, "/b").unwrap().acl(&acl);
        assert_refused_until_private(&env, "/b", async || update.run(|_| Change::set("secret")).await).await;
        let value = SharedValue::new(client, "/c", Utf8).unwrap().acl(&acl);
        assert_refused_until_private(&env, "/c", async || value.set(&secret).await).await;
        let map = SharedMap::new(client, "/d", Utf8).unwrap().acl(&acl);
        assert_refused_until_private(&env, "/d/key", async || map.set("key", &secret).await).await;
        let number = AtomicNumber::new(client, "/e").unwrap().acl(&acl);
        assert_refused_until_private(&env, "/e", async || number.add(1).await).await;
        let number = AtomicNumber::new(client, "/f").unwrap().acl(&acl);
        let write = async || transact(client, policy, async |nodes| number.set_in(nodes, 7)).await;
        assert_refused_until_private(&env, "/f", write).await;
    });
}

#[test]
fn no_release_lease_or_epoch_with_an_acl_is_stored_in_an_open_node() {
    run(async |env| {
        let (client, acl) = (&env.client, marked_acl(1));

        let releases = ConfigReleases::new(client, "/a", RawSettings).unwrap().acl(&acl);
        let settings = Settings::from_iter([("key".to_owned(), "secret".into())]);
        assert_refused_until_private(&env, "/a/current", async || releases.publish(&settings).await).await;
        let lease = TimeLease::new(client, "/b", "us", || SystemTime::UNIX_EPOCH).unwrap();
        lease.obtain_now(10 * SECOND).await.unwrap();
        let lease = lease.acl(&acl);
        assert_refused_until_private(&env, "/b/lease_holder", async || lease.obtain_now(20 * SECOND).await).await;
        let candidate = LeaderLatch::new(client, "/c").unwrap().acl(&acl).campaign();
        let term = candidate.gained().await.unwrap();
        assert_refused_until_private(&env, "/d", async || candidate.epoch(&term, "/d").await).await;
    });
}

#[test]
fn a_kept_node_stores_its_data_once_the_node_is_private() {
    run(async |env| {
        env.other_client.create("/a", b"old").await.unwrap();
        let node = KeptNode::new(&env.client, "/a").unwrap().mode(KeptMode::Persistent);

        let kept = node.acl(&marked_acl(1)).data("secret").keep();

        assert_eq!(kept.established().await.err(), Some(ErrorKind::OpenNode("/a".into()).into()));
        env.wait_for_retries().await;
        assert_eq!(env.data("/a").unwrap(), "old");
        env.other_client.set_acl("/a", &marked_acl(1)).await.unwrap();
        env.wait_for_retries().await;
        assert_eq!(env.data("/a").unwrap(), "secret");
        kept.set_data("last");
        env.client.close().await.unwrap();
        assert_eq!(env.data("/a").unwrap(), "last");
    });
}

#[test]
fn only_a_permission_of_all_clients_that_the_acl_lacks_is_refused() {
    run(async |env| {
        let with_public = |perms| [marked_acl(1), vec![Acl::anyone(perms)]].concat();
        env.client.create("/a", b"").acl(&with_public(Perms::READ | Perms::WRITE)).await.unwrap();
        let write = async |perms| {
            let update = Update::new(&env.client, "/a").unwrap().acl(&with_public(perms));
            update.run(|_| Change::set("data")).await.map(drop)
        };

        assert_eq!(write(Perms::READ).await, Err(ErrorKind::OpenNode("/a".into()).into()));
        assert_eq!(write(Perms::READ | Perms::WRITE).await, Ok(()));
        assert_eq!(write(Perms::READ | Perms::WRITE | Perms::CREATE).await, Ok(()));
    });
}

#[test]
fn a_default_acl_and_a_removal_accept_an_open_node() {
    let script = async |env: TestEnv| {
        let other = &env.other_client;
        other.multi().create("/map", b"").create("/map/a", b"1").create("/map/a/b", b"2").await.unwrap();
        let map = SharedMap::new(&env.client, "/map", Utf8).unwrap();

        map.set("a", &"3".into()).await.unwrap();
        let map = map.acl(&marked_acl(1));

        assert_eq!([map.remove("a").await, map.remove("a/b").await], [Ok(true), Ok(true)]);
        assert_eq!(env.sent_count(OpCode::GetAcl), 0);
    };
    run_with(|builder| builder.default_acl(&marked_acl(0)), script);
}
