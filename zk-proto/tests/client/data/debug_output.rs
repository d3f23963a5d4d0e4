//! `Debug` of releases and transactions prints no node data.

use crate::{
    prelude::*,
    support::debug_output::{SECRET, assert_prints_contents, assert_prints_only_path, leave_unread_reply},
};

#[test]
fn releases_print_no_settings() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        let releases = ConfigReleases::new(&env.client, "/config", RawSettings).unwrap();
        let settings = Settings::from([("password".to_string(), Bytes::from(SECRET))]);
        releases.publish(&settings).await.unwrap();
        let followed = releases.follow().unwrap();

        assert_prints_contents(followed.synced().await.unwrap());
        assert_prints_only_path("/config", &[&releases, &followed]);
    });
}

#[test]
fn a_transaction_prints_no_data_that_it_has_read() {
    run(async |env| {
        let _unread = leave_unread_reply(&env).await;
        env.client.create("/password", SECRET).await.unwrap();
        let read = transact(&env.client, RetryPolicy::default(), async |nodes: &mut Transaction| {
            assert_prints_contents(nodes.read("/password").await?);
            assert_prints_only_path("/password", &[&*nodes]);
            Ok::<_, Error>(())
        });
        read.await.unwrap();
    });
}
