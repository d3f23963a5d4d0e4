//! The example of `ServiceProvider::changes`, with tower's load balancer.

use std::{collections::BTreeSet, convert::Infallible, sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt};
use tokio::time::{sleep, timeout};
use tower::{
    Service, ServiceExt,
    balance::p2c::Balance,
    discover::Change,
    load::{CompleteOnResponse, PendingRequestsDiscover},
    service_fn,
};
use zk_testing::tokio::Cluster;
use zk_tokio::recipes::discovery::{Discovery, ServiceChanges, ServiceInstance, Strategy};

// `include!` keeps rustfmt off the example's text.
include!("tower_balance/example.rs");

#[test]
fn the_docs_show_the_example_that_is_tested() {
    let source = include_str!("../../../../zk-proto/src/recipes/discovery/changes.rs");
    let docs = source.lines().filter_map(|line| line.trim_start().strip_prefix("///"));
    let block = docs.skip_while(|line| *line != " ```ignore").skip(1).take_while(|line| *line != " ```");
    let shown: Vec<_> = block.map(|line| line.trim_prefix(' ')).collect();

    assert_eq!(shown, include_str!("tower_balance/example.rs").lines().collect::<Vec<_>>());
}

/// Lets the directory catch up, and returns the distinct responses to 100 calls.
async fn responses(balancer: &mut impl Service<(), Response = String, Error = tower::BoxError>) -> Vec<String> {
    sleep(Duration::from_secs(1)).await;
    let mut responses = BTreeSet::new();
    for _ in 0..100 {
        responses.insert(balancer.ready().await.unwrap().call(()).await.unwrap());
    }
    responses.into_iter().collect()
}

#[tokio::test(start_paused = true)]
async fn the_balancer_follows_the_instances_and_outlives_the_client() {
    let cluster = Cluster::new();
    let instances = Discovery::new(&cluster.connect().await.unwrap(), "/services").unwrap();
    let caller = cluster.connect().await.unwrap();
    let directory = Discovery::new(&caller, "/services").unwrap().directory("search").unwrap();
    // Stands for an HTTP client that all services share.
    let http: Arc<str> = "GET".into();
    let services = discover(directory.provider(Strategy::Random).changes(), move |instance| {
        let response = format!("{http} {}", instance.id);
        service_fn(move |()| std::future::ready(Ok::<_, Infallible>(response.clone())))
    });
    let mut balancer = Balance::new(PendingRequestsDiscover::new(services, CompleteOnResponse::default()));
    assert!(timeout(Duration::from_secs(5), balancer.ready()).await.is_err(), "ready without an instance");

    let [north, south, _west] =
        ["north", "south", "west"].map(|id| instances.register(&ServiceInstance::new("search", id)).unwrap());
    assert_eq!(responses(&mut balancer).await, ["GET north", "GET south", "GET west"]);

    north.update(|instance| instance.enabled = false);
    south.withdraw().await.unwrap();
    assert_eq!(responses(&mut balancer).await, ["GET west"]);

    caller.close().await.unwrap();
    assert_eq!(responses(&mut balancer).await, ["GET west"]);
}
