//! The example of `ServiceDirectory::events`, with tower's load balancer.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::time::{sleep, timeout};
use tower::{Service, ServiceExt, service_fn};
use zk_testing::tokio::Cluster;
use zk_tokio::recipes::discovery::{Discovery, ServiceInstance};

// `include!` lets the tests call the example's private function, and keeps rustfmt off its text.
mod example {
    include!("tower_balance/example.rs");

    pub(super) fn build<S: Service<(), Error = Infallible>, F: FnMut(&ServiceInstance) -> S>(
        directory: &ServiceDirectory,
        connect: F,
    ) -> impl Service<(), Response = S::Response, Error = tower::BoxError> + use<S, F> {
        balancer(directory, connect)
    }
}

#[test]
fn the_docs_show_the_example_that_is_tested() {
    let source = include_str!("../../../zk-proto/src/recipes/discovery/events.rs");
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
    let mut balancer = example::build(&directory, move |instance| {
        let response = format!("{http} {}", instance.id);
        service_fn(move |()| std::future::ready(Ok(response.clone())))
    });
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
