//! `withdraw`, which ends a kept node, a membership or a registration through `&self`.

use std::assert_matches;

use zk_proto::recipes::discovery::{Discovery, ServiceInstance, ServiceType};

use crate::{prelude::*, support::withdrawals::ENDED};

#[test]
fn shared_nodes_are_deleted_and_stay_deleted_in_the_next_session() {
    run(async |env| {
        let kept = Arc::new(KeptNode::new(&env.client, "/a/db/kept").unwrap().keep());
        let membership = Arc::new(Group::new(&env.client, "/a/db").unwrap().join("member", "").unwrap());
        let instance = ServiceInstance::new("db", "static").service_type(ServiceType::Static);
        let registration = Arc::new(Discovery::new(&env.client, "/a").unwrap().register(&instance).unwrap());
        env.wait_for_retries().await;
        assert_eq!(env.children("/a/db").len(), 3);

        assert_eq!(zip(kept.withdraw(), kept.withdraw()).await, (Ok(()), Ok(())));
        assert_eq!(membership.withdraw().await, Ok(()));
        assert_eq!(registration.withdraw().await, Ok(()));
        assert_eq!(env.children("/a/db"), [""; 0]);

        kept.set_data("new");
        membership.retry();
        registration.update(|instance| instance.port = Some(1));
        env.expire(&env.client);
        env.wait_for_retries().await;
        assert_eq!(env.children("/a/db"), [""; 0]);
        assert_eq!([kept.state(), membership.state(), registration.state()], [const { KeptState::Ended }; 3]);
        assert_eq!(registration.registered().await, Err(ENDED.into()));
        assert_eq!(registration.withdraw().await, Ok(()));
    });
}

#[test]
fn a_withdrawal_that_has_timed_out_deletes_its_own_node_and_spares_a_successor() {
    for has_successor in [false, true] {
        run_with(
            |builder| builder.request_timeout(SECOND),
            async |env| {
                let kept = KeptNode::new(&env.client, "/node").unwrap().mode(KeptMode::Persistent).keep();
                kept.established().await.unwrap();
                env.sleep_ms(100).await;
                env.cut_network();
                env.sleep_ms(100).await;
                assert_matches!(kept.withdraw().await.unwrap_err().kind(), ErrorKind::TimedOut { .. });

                if has_successor {
                    env.other_client.multi().delete("/node", None).create("/node", b"successor").await.unwrap();
                }
                env.heal_network();
                env.wait_for_retries().await;

                assert_eq!(env.other_client.exists("/node").await.unwrap().is_some(), has_successor);
                assert_eq!(kept.withdraw().await, Ok(()));
            },
        );
    }
}

#[test]
fn a_share_whose_membership_is_withdrawn_hands_its_partitions_over() {
    run(async |env| {
        let join = |client, id| Partitioner::new(client, "/a", ["p"]).unwrap().join(id).unwrap();
        let share = join(&env.client, "first");
        let partition = share.next().await.unwrap();

        share.membership().withdraw().await.unwrap();
        let successor = join(&env.other_client, "second");

        assert_eq!(partition.ended().await, PartitionEnd::Reassigned);
        drop(partition);
        assert_eq!(successor.next().await.unwrap().name(), "p");
    });
}
