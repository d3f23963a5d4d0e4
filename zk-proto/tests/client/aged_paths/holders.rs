//! Locks, semaphores, elections and kept nodes across the end of a sequence counter.

use std::cell::Cell;

use futures_util::future::join_all;
use zk_proto::recipes::discovery::{Discovery, ServiceInstance, ServiceType};

use super::{NUMBERS_LEFT, assert_exhausted, create_with_numbers_left, one_slow_and_two_fast_clients};
use crate::prelude::*;

const LOCK_LAYOUTS: [LockLayout; 3] = [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper];

/// Lets three clients each `acquire` five times, while the counters of `parents` run out. Returns
/// the highest number of simultaneous holders. Dropping the result of `acquire` must release it.
fn most_holders<G>(parents: &[&'static str], acquire: impl AsyncFn(&Client) -> G) -> usize {
    run(async |env| {
        for parent in parents {
            create_with_numbers_left(&env, parent, NUMBERS_LEFT).await;
        }
        let holders = Cell::new(0);
        let most = Cell::new(0);
        let contend = async |client: &Client| {
            for _ in 0..5 {
                let _guard = acquire(client).await;
                holders.set(holders.get() + 1);
                most.set(most.get().max(holders.get()));
                env.sleep_ms(200).await;
                holders.set(holders.get() - 1);
            }
        };

        join_all(one_slow_and_two_fast_clients(&env).await.iter().map(contend)).await;

        for parent in parents {
            assert_exhausted(&env, parent).await;
        }
        most.get()
    })
}

#[test]
fn a_lock_has_one_holder() {
    for layout in LOCK_LAYOUTS {
        let acquire = async |client: &Client| Lock::new(client, "/a").unwrap().layout(layout).acquire().await.unwrap();
        assert_eq!(most_holders(&["/a"], acquire), 1, "{layout:?}");
    }
}

#[test]
fn a_multi_lock_has_one_holder() {
    for layout in LOCK_LAYOUTS {
        let acquire = async |client: &Client| {
            MultiLock::new(client, ["/a", "/b"]).unwrap().layout(layout).acquire().await.unwrap()
        };
        assert_eq!(most_holders(&["/a", "/b"], acquire), 1, "{layout:?}");
    }
}

#[test]
fn readers_share_a_lock_and_a_writer_excludes_all_others() {
    for layout in [RwLockLayout::Curator, RwLockLayout::Kazoo] {
        let lock = |client: &Client| RwLock::new(client, "/a").unwrap().layout(layout);
        let read = async |client: &Client| lock(client).read().await.unwrap();
        let write = async |client: &Client| lock(client).write().await.unwrap();
        // Only one client reads, so any second holder has overlapped with a writer.
        let reader = Cell::new(None);
        let read_or_write = async |client: &Client| {
            reader.set(reader.get().or(client.session()));
            if reader.get() == client.session() {
                (Some(read(client).await), None)
            } else {
                (None, Some(write(client).await))
            }
        };

        assert_eq!(most_holders(&["/a"], read), 3, "{layout:?}");
        assert_eq!(most_holders(&["/a"], read_or_write), 1, "{layout:?}");
    }
}

#[test]
fn a_semaphore_keeps_to_its_maximum() {
    let cases =
        [(SemaphoreLayout::Curator, &["/a/locks", "/a/leases"][..]), (SemaphoreLayout::Kazoo, &["/a-__lock__"])];
    for (layout, parents) in cases {
        let acquire =
            async |client: &Client| Semaphore::new(client, "/a", 2).unwrap().layout(layout).acquire().await.unwrap();
        assert_eq!(most_holders(parents, acquire), 2, "{layout:?}");
    }
}

#[test]
fn an_election_has_one_leader() {
    for layout in [ElectionLayout::Curator, ElectionLayout::CuratorSelector, ElectionLayout::Kazoo] {
        let lead = async |client: &Client| {
            let candidate = LeaderLatch::new(client, "/a").unwrap().layout(layout).campaign();
            (candidate.gained().await.unwrap(), candidate)
        };
        assert_eq!(most_holders(&["/a"], lead), 1, "{layout:?}");
    }
}

#[test]
fn a_partition_has_one_owner() {
    // Each member has another set of partitions, so all of them compete for `p`.
    let members = Cell::new(0);
    let own = async |client: &Client| {
        let id = members.replace(members.get() + 1).to_string();
        let share = Partitioner::new(client, "/a", ["p", &id]).unwrap().join(&id).unwrap();
        let mut others = Vec::new();
        loop {
            let partition = share.next().await.unwrap();
            if partition.name() == "p" {
                return (partition, others, share);
            }
            others.push(partition);
        }
    };
    assert_eq!(most_holders(&["/a/locks/p"], own), 1);
}

#[test]
fn each_client_gets_its_protected_kept_node() {
    let keep = async |client: &Client| {
        let kept = KeptNode::new(client, "/a/node-").unwrap().mode(KeptMode::EphemeralSequential).protected().keep();
        kept.established().await.unwrap();
        kept
    };
    assert_eq!(most_holders(&["/a"], keep), 3);
}

#[test]
fn each_client_gets_its_sequential_registration() {
    let instances = Cell::new(0);
    let register = async |client: &Client| {
        let id = format!("instance-{}-", instances.replace(instances.get() + 1));
        let instance = ServiceInstance::new("db", &id).service_type(ServiceType::DynamicSequential);
        let registration = Discovery::new(client, "/a").unwrap().register(&instance).unwrap();
        registration.registered().await.unwrap();
        registration
    };
    assert_eq!(most_holders(&["/a/db"], register), 3);
}

#[test]
fn a_second_node_with_a_fixed_prefix_is_refused() {
    run(async |env| {
        create_with_numbers_left(&env, "/a", 0).await;
        let lock = |client| Lock::new(client, "/a").unwrap().node_prefix("lock_").unwrap();
        let keep = |client| KeptNode::new(client, "/a/node-").unwrap().mode(KeptMode::EphemeralSequential).keep();
        let _guard = lock(&env.other_client).acquire().await.unwrap();
        let kept = keep(&env.other_client);
        kept.established().await.unwrap();

        assert_eq!(lock(&env.client).acquire().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
        assert_eq!(keep(&env.client).established().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
    });
}
