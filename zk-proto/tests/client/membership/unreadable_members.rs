//! A member or instance that cannot be read is an error in its own place, and hides no other.

use std::assert_matches;

use zk_proto::recipes::discovery::{Discovery, ServiceDirectory, ServiceInstance, Strategy};

use crate::{prelude::*, support::hidden_nodes::run_on_3_8_and_3_9};

const NO_AUTH: ErrorKind = ErrorKind::Server(ErrorCode::NoAuth);

#[test]
fn a_group_lists_an_unreadable_member_and_reports_its_recovery() {
    run_on_3_8_and_3_9(async |env| {
        let group = Group::new(&env.other_client, "/g").unwrap();
        let _ann = group.join("ann", "open").unwrap().await.unwrap();
        let _bob = group.join("bob", "secret").unwrap().await.unwrap();
        env.hide_by_acl("/g/bob").await;
        let members = Group::new(&env.client, "/g").unwrap().members().unwrap();

        let view = members.caught_up().await.unwrap();

        let payloads = Vec::from_iter(view.iter().map(|member| (member.id.as_str(), member.payload().cloned())));
        assert_eq!(payloads, [("ann", Ok("open".into())), ("bob", Err(NO_AUTH.into()))]);
        assert_eq!(view.len(), 2);

        let mut events = members.events();
        while events.next().await != Some(GroupEvent::Synced) {}
        env.unhide("/g/bob").await;
        let Some(GroupEvent::Updated(bob)) = events.next().await else { panic!("expected an `Updated` event") };
        assert_eq!(bob.payload().unwrap(), "secret");
    });
}

#[test]
fn an_unreadable_member_whose_id_is_in_its_data_has_its_name_as_id() {
    run_on_3_8_and_3_9(async |env| {
        let group = |client| Group::new(client, "/g").unwrap().layout(GroupLayout::KazooParty);
        let membership = group(&env.other_client).join("ann", "").unwrap().await.unwrap();
        env.hide_by_acl(&format!("/g/{}", membership.name())).await;

        let view = group(&env.client).members().unwrap().synced().await.unwrap();

        let member = view.iter().next().unwrap();
        assert_eq!((&*member.id, member.payload()), (membership.name(), Err(NO_AUTH.into())));
    });
}

/// Creates three instances: `hidden` is unreadable, `invalid` has no JSON, and `valid` is usable.
async fn mixed_directory(env: &TestEnv) -> ServiceDirectory {
    for id in ["hidden", "valid"] {
        let json = ServiceInstance::new("db", id).to_json();
        env.other_client.create(&format!("/services/db/{id}"), json).parents().await.unwrap();
    }
    env.hide_by_acl("/services/db/hidden").await;
    env.other_client.create("/services/db/invalid", b"{").await.unwrap();
    Discovery::new(&env.client, "/services").unwrap().directory("db").unwrap()
}

#[test]
fn a_directory_lists_unreadable_and_invalid_instances_as_errors() {
    run_on_3_8_and_3_9(async |env| {
        let view = mixed_directory(env).await.synced().await.unwrap();

        let [hidden, invalid, valid] = Vec::from_iter(view.iter()).try_into().unwrap();
        assert_eq!(hidden, Err(NO_AUTH.into()));
        assert_matches!(invalid.unwrap_err().kind(), ErrorKind::NotAValue(_));
        assert_eq!(valid.unwrap().id, "valid");
        assert_eq!(view.len(), 3);
    });
}

#[test]
fn a_provider_skips_bad_instances_and_returns_their_error_if_no_other_is_left() {
    for strategy in [Strategy::RoundRobin, Strategy::Random, Strategy::Sticky, Strategy::RendezvousHash] {
        run_on_3_8_and_3_9(async |env| {
            let provider = mixed_directory(env).await.provider(strategy);
            provider.synced().await.unwrap();
            let error_without = async |id: &str| {
                env.other_client.delete(&format!("/services/db/{id}")).await.unwrap();
                provider.caught_up().await.unwrap();
                assert_eq!(provider.all(), Ok(Vec::new()));
                assert_eq!(provider.pick_for("key"), provider.pick());
                provider.pick().unwrap_err()
            };

            assert_eq!(provider.all().unwrap().len(), 1);
            for key in 0..10 {
                assert_eq!(provider.pick().unwrap().id, "valid");
                assert_eq!(provider.pick_for([key]).unwrap().id, "valid");
            }
            assert_eq!(*error_without("valid").await.kind(), NO_AUTH);
            assert_matches!(error_without("hidden").await.kind(), ErrorKind::NotAValue(_));
            assert_eq!(*error_without("invalid").await.kind(), ErrorKind::NoInstance);
        });
    }
}
