//! Partitions, kept nodes and registrations across the end of a sequence counter.

use std::cell::Cell;

use zk_proto::recipes::discovery::{Discovery, ServiceInstance, ServiceType};

use crate::{prelude::*, support::aged_paths::most_holders};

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
        KeptNode::new(client, "/a/node-").unwrap().mode(KeptMode::EphemeralSequential).protected().keep().await.unwrap()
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
