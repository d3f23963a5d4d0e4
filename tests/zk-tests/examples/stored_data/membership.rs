//! Elections, kept nodes, groups, partitions and services. The reader sees the running writer.

use serde_json::{Map, json};
use zk_blocking::recipes::{
    ElectionLayout, Group, GroupLayout, KeptMode, KeptNode, KeptState, LeaderLatch, LeaderObserver, Lock, Observed,
    Partitioner,
    discovery::{Discovery, ServiceInstance, ServiceType},
};

use crate::{Fallible, HOUR, POLL_INTERVAL, Process};

pub(crate) fn cases(process: &Process) -> Fallible {
    let client = &process.client;
    for layout in [ElectionLayout::Curator, ElectionLayout::CuratorSelector, ElectionLayout::Kazoo] {
        let path = format!("/election-{layout:?}");
        let observer = LeaderObserver::new(client, &path)?.layout(layout);
        election(process, LeaderLatch::new(client, &path)?.layout(layout), &observer);
    }
    let observer = LeaderObserver::new(client, "/election-prefix")?.any_names();
    election(process, LeaderLatch::new(client, observer.path())?.node_prefix("V_")?, &observer);
    ephemeral_node(process);
    sequential_node(process, "/kept-sequential", |node| node);
    sequential_node(process, "/kept-protected", KeptNode::protected);
    lasting_node(process, "/kept-persistent", KeptMode::Persistent);
    lasting_node(process, "/kept-ttl", KeptMode::Ttl(HOUR));
    for layout in [GroupLayout::Curator, GroupLayout::KazooParty, GroupLayout::KazooShallowParty] {
        group(process, layout)?;
    }
    partitions(process)?;
    for kind in [ServiceType::Dynamic, ServiceType::DynamicSequential, ServiceType::Static, ServiceType::Permanent] {
        service(process, &format!("/discovery-{kind:?}"), kind, |discovery| discovery)?;
    }
    service(process, "/discovery-without-enabled", ServiceType::Dynamic, Discovery::without_enabled)
}

fn election(process: &Process, latch: LeaderLatch, observer: &LeaderObserver) {
    let latch = latch.data(&process.role);
    let epoch_path = format!("{}-epoch", latch.path());
    let write = async {
        let candidate = latch.campaign();
        let term = candidate.gained().await?.clone();
        candidate.epoch(&term, &epoch_path).await?;
        candidate.proclaim(&term, b"proclaimed").await?;
        Ok(candidate)
    };
    process.case(latch.path(), write, async {
        let observed = observer.observe().changed(&Observed::Unknown).await;
        assert_eq!(observed.leader()?.ok_or("no leader")?.id(), "proclaimed");
        let candidate = latch.campaign();
        while latch.participants().await?.iter().all(|participant| participant.id() != "reader") {
            process.client.sleep(POLL_INTERVAL).await?;
        }
        assert_eq!(latch.participants().await?[0].id(), "proclaimed");
        assert!(!candidate.is_leading());
        process.release_writer();
        let term = candidate.gained().await?;
        assert_eq!(candidate.epoch(&term, &epoch_path).await?, 2);
        Ok(())
    });
}

fn ephemeral_node(process: &Process) {
    let path = "/kept-ephemeral";
    let keep = || KeptNode::new(&process.client, path).map(|node| node.data(&process.role).keep());
    let write = async {
        let kept = keep()?;
        kept.established().await?;
        Ok(kept)
    };
    process.case(path, write, async {
        let kept = keep()?;
        assert!(matches!(kept.changed(&KeptState::Pending).await, KeptState::Blocked { .. }));
        assert_eq!(process.client.get_data(path).await?.0, "writer");
        process.release_writer();
        kept.established().await?;
        assert_eq!(process.client.get_data(path).await?.0, "reader");
        Ok(())
    });
}

/// The reader must not mistake the writer's node for its own.
fn sequential_node(process: &Process, parent: &str, configure: fn(KeptNode) -> KeptNode) {
    let keep = async || -> Fallible<_> {
        let node = KeptNode::new(&process.client, &format!("{parent}/n-"))?.mode(KeptMode::EphemeralSequential);
        let kept = configure(node).keep();
        Ok((kept.established().await?, kept))
    };
    process.case(parent, keep(), async {
        let (presence, _kept) = keep().await?;
        assert!(presence.path.ends_with("n-0000000001"), "{presence:?}");
        assert_eq!(process.client.get_data(parent).await?.1.num_children, 2);
        Ok(())
    });
}

/// The reader takes over the node that the writer has left behind.
fn lasting_node(process: &Process, path: &str, mode: KeptMode) {
    let keep = || KeptNode::new(&process.client, path).map(|node| node.mode(mode).data(&process.role).keep());
    let write = async {
        let kept = keep()?.await?;
        Ok(kept.detach().await?)
    };
    process.case(path, write, async {
        let (data, before) = process.client.get_data(path).await?;
        assert_eq!(data, "writer");
        let kept = keep()?;
        assert_eq!(kept.established().await?.created, before.czxid);
        while process.client.get_data(path).await?.0 != "reader" {
            process.client.sleep(POLL_INTERVAL).await?;
        }
        assert_eq!(process.client.get_data(path).await?.1.num_children, before.num_children);
        Ok(())
    });
}

fn group(process: &Process, layout: GroupLayout) -> Fallible {
    let group = Group::new(&process.client, &format!("/group-{layout:?}"))?.layout(layout);
    let join = async || -> Fallible<_> {
        let membership = group.join(&process.role, "payload")?;
        membership.joined().await?;
        Ok(membership)
    };
    process.case(group.path(), join(), async {
        let _membership = join().await?;
        let view = group.members()?.synced().await?;
        assert_eq!(view.len(), 2);
        let writer = view.by_id("writer").next().ok_or("the writer is no member")?;
        // In a party, the node's data is the id.
        assert_eq!(writer.payload()?, if layout == GroupLayout::KazooParty { "" } else { "payload" });
        Ok(())
    });
    Ok(())
}

fn partitions(process: &Process) -> Fallible {
    const ALL: [&str; 8] = ["p0", "p1", "p2", "p3", "p4", "p5", "p6", "p7"];
    // Every version must compute this share, or members would wait for each other's partitions.
    const READERS_SHARE: [&str; 4] = ["p0", "p1", "p5", "p6"];
    let partitioner = Partitioner::new(&process.client, "/partitions", ALL)?.settle(POLL_INTERVAL);
    let write = async {
        let share = partitioner.join("writer")?;
        let mut owned = Vec::new();
        for _ in ALL {
            owned.push(share.next().await?);
        }
        Ok((share, owned))
    };
    process.case(partitioner.path(), write, async {
        let share = partitioner.join("reader")?;
        let mut state = share.state();
        while state.due.is_empty() {
            state = share.changed(&state).await?;
        }
        assert_eq!(*state.members, ["reader".into(), "writer".into()]);
        assert_eq!(*state.due, READERS_SHARE.map(Into::into));
        // The reader queues behind the writer.
        let lock = Lock::new(&process.client, &format!("/partitions/locks/{}", READERS_SHARE[0]))?;
        while lock.contenders().await?.len() < 2 {
            process.client.sleep(POLL_INTERVAL).await?;
        }
        process.release_writer();
        Ok(share.next().await?.release().await?)
    });
    Ok(())
}

fn service(process: &Process, path: &str, kind: ServiceType, configure: fn(Discovery) -> Discovery) -> Fallible {
    let discovery = configure(Discovery::new(&process.client, path)?);
    let instance = ServiceInstance::new("db", "one")
        .address("db.example")
        .port(5432)
        .ssl_port(5433)
        .payload_of_class("example.Details", Map::from_iter([("zone".into(), json!("west"))]))
        .registered_at_ms(1_700_000_000_123)
        .service_type(kind)
        .uri_spec("{scheme}://{address}:{port}".parse()?);
    let write = async {
        let registration = discovery.register(&instance)?;
        registration.registered().await?;
        Ok(registration)
    };
    process.case(path, write, async {
        assert_eq!(discovery.services().await?, ["db"]);
        let view = discovery.directory("db")?.synced().await?;
        let found = view.iter().map(|found| Ok(&found?.instance));
        assert_eq!(found.collect::<Fallible<Vec<_>>>()?, [&instance]);
        Ok(())
    });
    Ok(())
}
