//! Kept nodes while the server [keeps refusing requests](crate::support::refusals).

use crate::{prelude::*, support::refusals::MINUTE_MS};

#[test]
fn an_unreadable_kept_node_reports_no_auth_and_backs_off() {
    run(async |env| {
        let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone")];
        let kept = KeptNode::new(&env.client, "/node").unwrap().acl(&unreadable).keep();
        assert!(env.requests_in(MINUTE_MS).await < 25);
        assert_eq!(kept.state(), KeptState::Failed(ErrorKind::Server(ErrorCode::NoAuth).into()));

        env.allow_everything("/node").await;
        env.wait_for_retries().await;

        assert!(kept.presence().is_some());
    });
}

/// The client renews the TTL by writing to a child of the node, so it needs no write permission on
/// the node itself. An unchanged `created` shows that the node was not recreated after an expiry.
#[test]
fn a_node_with_a_ttl_stays_while_its_new_data_is_refused() {
    run(async |env| {
        let kept = KeptNode::new(&env.client, "/node").unwrap().ttl(Duration::from_secs(4)).keep();
        let created = kept.established().await.unwrap().created;
        env.forbid("/node", Perms::WRITE).await;

        kept.set_data("news");
        env.sleep_ms(MINUTE_MS).await;

        assert_eq!(kept.state(), KeptState::Failed(ErrorKind::NotWritable("/node".into()).into()));
        env.allow_everything("/node").await;
        env.wait_for_retries().await;
        assert_eq!(kept.established().await.unwrap().created, created);
        assert_eq!(env.data("/node").unwrap(), "news");
    });
}
