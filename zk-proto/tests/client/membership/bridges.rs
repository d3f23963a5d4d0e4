//! What providers choose from after an outage, and their stream of changes.

use std::collections::BTreeSet;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout};
use zk_proto::recipes::discovery::*;
use zk_testing::tokio::Cluster;

use crate::{
    prelude::*,
    support::cluster::{TestResult, cluster_and_client, explore_with_budget, sleep_secs},
};

const STRATEGIES: [Strategy; 5] =
    [Strategy::RoundRobin, Strategy::Random, Strategy::Sticky, Strategy::RendezvousHash, Strategy::Weighted(|_| 1)];

fn directory(client: &Client) -> ServiceDirectory {
    Discovery::new(client, "/services").unwrap().directory("orders").unwrap()
}

/// Writes an instance's node directly, so that the test decides when it is listed.
async fn list(operator: &Client, instance: ServiceInstance) {
    operator.upsert(&format!("/services/orders/{}", instance.id), instance.to_json()).await.unwrap();
}

fn instance(id: &str) -> ServiceInstance {
    ServiceInstance::new("orders", id)
}

/// A consumer of `changes`.
struct Balancer {
    changes: ServiceChanges,
    nodes: BTreeSet<String>,
}

impl Balancer {
    fn new(provider: &ServiceProvider) -> Self {
        Self { changes: provider.changes(), nodes: BTreeSet::new() }
    }

    fn ids(&mut self) -> String {
        while let Some(Some((node, instance))) = tokio::task::unconstrained(self.changes.next()).now_or_never() {
            match instance {
                Some(_) => _ = self.nodes.insert(node),
                None => assert!(self.nodes.remove(&node), "{node} was not listed"),
            }
        }
        self.nodes.iter().map(String::as_str).collect()
    }
}

/// A caller of the instances `a` to `e`, which have the port 1.
struct Service {
    cluster: Cluster,
    operator: Client,
    providers: [ServiceProvider; 5],
    balancer: Balancer,
}

impl Service {
    async fn start() -> Self {
        let (cluster, operator) = cluster_and_client().await;
        for id in ["a", "b", "c", "d", "e"] {
            list(&operator, instance(id).port(1)).await;
        }
        let directory = directory(&cluster.connect().await.unwrap());
        let providers = STRATEGIES.map(|strategy| directory.provider(strategy));
        directory.synced().await.unwrap();
        Self { cluster, operator, balancer: Balancer::new(&providers[0]), providers }
    }

    /// Returns when the caller has reconnected.
    async fn outage(&self, seconds: u64) {
        self.cluster.refuse_connections(true);
        self.cluster.cut_connections();
        sleep_secs(seconds).await;
        self.cluster.refuse_connections(false);
        self.providers[0].synced().await.unwrap();
    }

    async fn unlist(&self, ids: &str) {
        for id in ids.chars() {
            self.operator.delete(&format!("/services/orders/{id}")).await.unwrap();
        }
    }

    /// Returns the ids that the providers and the balancer agree on.
    async fn chosen_ids(&mut self) -> String {
        sleep(SECOND / 10).await;
        let ids = self.balancer.ids();
        for (provider, strategy) in self.providers.iter().zip(STRATEGIES) {
            assert_eq!(String::from_iter(provider.all().unwrap().iter().map(|found| found.id.as_str())), ids);
            let picked = BTreeSet::from_iter((0..200).filter_map(|_| Some(provider.pick().ok()?.id.clone())));
            match strategy {
                Strategy::Sticky => assert_eq!(picked.len(), ids.len().min(1)),
                _ => assert_eq!(String::from_iter(picked), ids, "{strategy:?}"),
            }
        }
        ids
    }
}

/// The client notices the silence after 6.7 s, so it sees an outage of at most 2.8 s.
#[tokio::test(start_paused = true)]
async fn a_stall_that_can_expire_an_idle_instance_is_bridged() {
    let mut service = Service::start().await;
    service.providers[0].caught_up().await.unwrap();
    service.cluster.pause();
    sleep_secs(8).await;
    service.cluster.resume();
    service.providers[0].synced().await.unwrap();

    service.unlist("abcde").await;

    assert_eq!(service.chosen_ids().await, "abcde");
}

#[tokio::test(start_paused = true)]
async fn short_stalls_do_not_prolong_a_bridge() {
    let mut service = Service::start().await;
    for round in 0..3 {
        service.providers[0].caught_up().await.unwrap();
        service.cluster.pause();
        sleep_secs(7).await;
        service.cluster.resume();
        service.providers[0].synced().await.unwrap();
        if round == 0 {
            service.unlist("bcde").await;
            assert_eq!(service.chosen_ids().await, "abcde");
        }
        sleep_secs(5).await;
    }

    assert_eq!(service.chosen_ids().await, "a");
}

#[tokio::test(start_paused = true)]
async fn a_bridge_does_not_end_during_the_next_outage() {
    let mut service = Service::start().await;
    service.outage(30).await;
    service.unlist("abcde").await;
    assert_eq!(service.chosen_ids().await, "abcde");

    service.cluster.refuse_connections(true);
    service.cluster.cut_connections();
    sleep_secs(60).await;

    assert_eq!(service.chosen_ids().await, "abcde");
}

#[tokio::test(start_paused = true)]
async fn earlier_instances_are_picked_while_fewer_than_half_are_listed() {
    let mut service = Service::start().await;
    service.outage(30).await;

    service.unlist("ab").await;
    assert_eq!(service.chosen_ids().await, "cde");
    service.unlist("c").await;
    assert_eq!(service.chosen_ids().await, "abcde");
    service.unlist("de").await;
    assert_eq!(service.chosen_ids().await, "abcde");

    // What is listed now takes precedence.
    let mut disabled = instance("a");
    disabled.enabled = false;
    list(&service.operator, disabled).await;
    list(&service.operator, instance("f")).await;
    assert_eq!(service.chosen_ids().await, "bcdef");
    list(&service.operator, instance("b")).await;
    assert_eq!(service.chosen_ids().await, "bf");
}

#[tokio::test(start_paused = true)]
async fn the_bridge_ends_after_two_session_timeouts_and_wakes_the_stream() {
    let mut service = Service::start().await;
    service.outage(30).await;
    let reconnected = Instant::now();
    service.unlist("abcde").await;
    assert_eq!(service.chosen_ids().await, "abcde");

    let change = timeout(SECOND * 60, service.balancer.changes.next()).await;

    assert_eq!((change, reconnected.elapsed().as_secs_f64().round()), (Ok(Some(("a".into(), None))), 20.0));
    assert_eq!(service.providers[0].pick(), Err(ErrorKind::NoInstance.into()));
}

#[tokio::test(start_paused = true)]
async fn a_second_outage_bridges_to_the_list_from_before_the_first() {
    let mut service = Service::start().await;
    service.outage(30).await;
    service.unlist("abcde").await;
    sleep_secs(1).await;

    service.outage(30).await;

    assert_eq!(service.chosen_ids().await, "abcde");
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_is_not_bridged() {
    let mut service = Service::start().await;
    service.outage(1).await;

    service.unlist("abcde").await;

    assert_eq!(service.chosen_ids().await, "");
}

#[tokio::test(start_paused = true)]
async fn changes_follow_the_filter_and_end_with_the_client() -> TestResult {
    let service = Service::start().await;
    let caller = service.cluster.connect().await?;
    let provider = directory(&caller).provider(Strategy::Random).filter(|instance| instance.port != Some(2));
    provider.synced().await?;
    let mut balancer = Balancer::new(&provider);
    assert_eq!(balancer.ids(), "abcde");

    for (id, port) in [("a", 2), ("b", 3), ("f", 2), ("g", 1)] {
        list(&service.operator, instance(id).port(port)).await;
    }
    provider.caught_up().await?;
    caller.close().await?;

    let mut changes = Vec::new();
    while let Some((node, instance)) = balancer.changes.next().await {
        changes.push((node, instance.and_then(|instance| instance.port)));
    }
    assert_eq!(changes, [("b".into(), Some(3)), ("g".into(), Some(1)), ("a".into(), None)]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn dropping_the_provider_and_the_client_closes_the_session() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    directory(&client).provider(Strategy::Random).synced().await?;

    drop(client);
    sleep(SECOND / 10).await;

    assert!(cluster.sessions().is_empty());
    Ok(())
}

#[test]
fn the_changes_end_up_with_the_listed_instances_despite_any_fault() {
    explore_with_budget(200, async |cluster: Cluster| -> TestResult {
        let operator = cluster.reliable().connect().await?;
        list(&operator, instance("a")).await;
        let provider = directory(&cluster.connect().await?).provider(Strategy::Random);
        let mut balancer = Balancer::new(&provider);
        sleep_secs(1).await;
        balancer.ids();

        list(&operator, instance("b")).await;
        operator.delete("/services/orders/a").await?;
        sleep_secs(120).await;

        assert_eq!(balancer.ids(), "b");
        Ok(())
    });
}
