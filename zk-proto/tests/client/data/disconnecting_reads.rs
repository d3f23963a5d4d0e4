//! Subscribers of releases keep working when [every read of a node causes a
//! disconnect](crate::cache::disconnecting_reads).

use crate::prelude::*;

fn release(text: &'static str) -> Settings {
    Settings::from([("key".into(), text.into())])
}

/// Publishes a release. Each read of its setting then causes a disconnect.
async fn publish_unreadable_release(env: &TestEnv, releases: &ConfigReleases<RawSettings>) {
    env.set_fault_filter(|_, request| {
        let is_bad = request.op == OpCode::GetData && request.path.as_ref().is_some_and(|path| path.ends_with("/bad"));
        is_bad.then_some(Fault::Disconnect(Lost::Reply))
    });
    releases.publish(&Settings::from([("bad".into(), "large".into())])).await.unwrap();
}

#[test]
fn a_release_subscriber_keeps_the_last_release_backs_off_and_recovers() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.other_client, "/r", RawSettings).unwrap();
        releases.publish(&release("first")).await.unwrap();
        let followed = ConfigReleases::new(&env.client, "/r", RawSettings).unwrap().follow().unwrap();
        followed.synced().await.unwrap();

        publish_unreadable_release(&env, &releases).await;
        env.sleep_ms(300_000).await;

        let view = followed.current().unwrap();
        assert_eq!(view.value(), Some(&release("first")));
        assert!(view.is_stale() && view.rejected().is_some(), "{view:?}");
        // The back-off is that of a tree cache.
        assert!(env.faults().len() <= 40, "{} disconnects in 300 s", env.faults().len());

        env.clear_fault_filter();
        env.sleep_ms(600_000).await;
        let view = followed.current().unwrap();
        assert_eq!(view.value().unwrap()["bad"], "large");
        assert!(!view.is_stale() && view.rejected().is_none(), "{view:?}");
    });
}

#[test]
fn a_release_subscriber_reports_the_error_from_synced_and_reads_the_next_release_at_once() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.other_client, "/r", RawSettings).unwrap();
        publish_unreadable_release(&env, &releases).await;
        let followed = ConfigReleases::new(&env.client, "/r", RawSettings).unwrap().follow().unwrap();
        assert_matches!(followed.synced().await.unwrap_err().kind(), ErrorKind::LostRepeatedly { .. });

        env.client.connected().await.unwrap();
        releases.publish(&release("next")).await.unwrap();
        // Far shorter than the back-off.
        env.sleep_ms(100).await;

        assert_eq!(followed.current().unwrap().value(), Some(&release("next")));
    });
}

#[test]
fn a_refused_release_does_not_look_damaged_during_a_disconnect() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.other_client, "/r", RawSettings).unwrap();
        let name = releases.publish(&release("first")).await.unwrap();
        env.other_client.set_acl(&format!("/r/releases/{name}"), &[Acl::anyone(Perms::ADMIN)]).await.unwrap();
        let followed = ConfigReleases::new(&env.client, "/r", RawSettings).unwrap().follow().unwrap();
        let refused = Err(ErrorKind::Server(ErrorCode::NoAuth).into());
        assert_eq!(followed.synced().await.map(drop), refused);

        env.cut_network();
        env.sleep_ms(100).await;

        assert_eq!(followed.current().map(drop), refused);
        env.heal_network();
        assert_eq!(followed.synced().await.map(drop), refused);
    });
}

#[test]
fn a_release_is_stale_from_a_disconnect_right_behind_its_pointer_until_the_latest_is_read() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.other_client, "/r", RawSettings).unwrap();
        releases.publish(&release("first")).await.unwrap();
        let followed = ConfigReleases::new(&env.client, "/r", RawSettings).unwrap().follow().unwrap();
        followed.synced().await.unwrap();
        let neighbour = NodeCache::new(&env.client, "/neighbour").unwrap();
        neighbour.synced().await.unwrap();
        // The client reads the pointer and then the neighbour. Later connections get no reply.
        let mut reads = 0;
        env.set_fault_filter(move |_, _| {
            reads += 1;
            match reads {
                1 => None,
                2 => Some(Fault::Disconnect(Lost::Request)),
                _ => Some(Fault::StopAnswering),
            }
        });

        env.block_driver();
        releases.publish(&release("second")).await.unwrap();
        env.other_client.create("/neighbour", b"").await.unwrap();
        env.unblock_driver();
        env.sleep_ms(1000).await;

        let mut view = followed.current().unwrap();
        assert_eq!((view.value(), view.is_stale()), (Some(&release("first")), true));

        // The read of the second release is still pending, and is outdated when it completes.
        releases.publish(&release("third")).await.unwrap();
        env.clear_fault_filter();
        env.deliver_frames_singly();
        env.drop_connection().await;
        while view.is_stale() {
            view = followed.changed(&view).await.unwrap();
        }

        assert_eq!(view.value(), Some(&release("third")));
    });
}
