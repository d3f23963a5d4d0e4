//! Releases and numbers while the server [refuses requests](crate::support::refusals).

use crate::{prelude::*, support::recipes::settings};

#[test]
fn a_release_that_exceeds_the_quota_leaves_room_for_a_smaller_one() {
    run(async |env| {
        env.set_quota(10).await;
        // A release has a node for each setting, so 20 settings exceed the quota of 10. `batch(1)`
        // writes them one at a time, because a single transaction would pass: servers check only
        // the usage before each transaction.
        let releases = ConfigReleases::new(&env.client, "/a", RawSettings).unwrap().batch(1);
        let large: Settings = (0..20).map(|key| (key.to_string(), "value".into())).collect();
        assert_eq!(releases.publish(&large).await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
        // The client deletes the incomplete release in the background.
        env.sleep_ms(100).await;

        releases.publish(&settings("small")).await.unwrap();
    });
}

#[test]
fn an_abandoned_draft_that_fills_the_quota_is_pruned() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.client, "/a", RawSettings).unwrap();
        let name = releases.publish(&settings("first")).await.unwrap();
        env.wait_for_retries().await;
        // A draft is an incomplete release, here with an arbitrary number and id as its name. A
        // live publisher would also have an ephemeral marker node, so this draft is abandoned.
        env.other_client.create(&format!("/a/releases/0000000009-{:032}", 0), b"writing").await.unwrap();
        env.set_quota(1).await;

        assert_eq!(releases.prune().await, Ok(1));
        assert_eq!(env.children("/a/releases"), [name]);
    });
}

#[test]
fn an_exact_addition_is_unknown_if_its_reply_is_lost_and_its_marker_is_unreadable() {
    run(async |env| {
        env.other_client.multi().create("/n", b"0").create("/n-ops", b"").await.unwrap();
        let number = AtomicNumber::new(&env.client, "/n").unwrap().layout(NumberLayout::Decimal);
        let mut lost_reply = Some(Fault::Disconnect(Lost::Reply));
        env.set_fault_filter(move |_, request| match request.op {
            OpCode::Multi if request.entries.contains(&OpCode::SetData) => lost_reply.take(),
            OpCode::Exists => Some(Fault::Refuse(ErrorCode::NoAuth)),
            _ => None,
        });

        let added = number.effect(Effect::ExactlyOnce).add(1).await;

        assert_eq!(added, Err(ErrorKind::Lost.into()));
        assert_eq!(env.data("/n"), Some("1".into()));
    });
}
