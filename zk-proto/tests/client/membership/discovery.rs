//! How providers spread calls, and the events of a directory.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::{sleep, timeout};
use zk_proto::{
    Client,
    recipes::discovery::{
        Discovery, DownPolicy, ServiceDirectory, ServiceEvent, ServiceEvents, ServiceInstance, ServiceProvider,
        ServiceRegistration, Strategy,
    },
};
use zk_testing::tokio::Cluster;

use crate::support::{cluster::SECOND, fleet::connect};

fn instance(number: usize) -> ServiceInstance {
    ServiceInstance::new("orders", &format!("{number:02}"))
}

fn path(number: usize) -> String {
    format!("/services/orders/{number:02}")
}

async fn register(client: &Client, number: usize) -> ServiceRegistration {
    let registration = Discovery::new(client, "/services").unwrap().register(&instance(number)).unwrap();
    registration.registered().await.unwrap();
    registration
}

/// Instances with the ids `00`, `01` and so on, and the directory of a caller.
struct Service {
    cluster: Cluster,
    host: Client,
    registrations: Vec<ServiceRegistration>,
    caller: Client,
    directory: ServiceDirectory,
}

impl Service {
    async fn start(instances: usize) -> Self {
        let cluster = Cluster::new();
        let host = connect(&cluster).await;
        let mut registrations = Vec::new();
        for number in 0..instances {
            registrations.push(register(&host, number).await);
        }
        let caller = connect(&cluster).await;
        let directory = Discovery::new(&caller, "/services").unwrap().directory("orders").unwrap();
        directory.synced().await.unwrap();
        Self { cluster, host, registrations, caller, directory }
    }

    fn provider(&self) -> ServiceProvider {
        self.directory.provider(Strategy::RoundRobin)
    }

    /// Notes two errors for each of these instances, in their order.
    fn fail(&self, provider: &ServiceProvider, numbers: impl IntoIterator<Item = usize>) {
        let view = self.directory.snapshot().unwrap();
        for number in numbers {
            let found = view.iter().map(Result::unwrap).find(|found| found.id == instance(number).id).unwrap();
            provider.note_error(found);
            provider.note_error(found);
        }
    }
}

/// Returns the numbers of the instances that round robin picks.
fn picked(provider: &ServiceProvider) -> Vec<usize> {
    let picks = (0..40).map(|_| provider.pick().unwrap());
    Vec::from_iter(BTreeSet::from_iter(picks.map(|found| found.id.parse().unwrap())))
}

/// Returns how often the most frequent id occurs.
fn busiest(ids: impl Iterator<Item = String>) -> usize {
    let mut counts = BTreeMap::<String, usize>::new();
    ids.for_each(|id| *counts.entry(id).or_default() += 1);
    counts.into_values().max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn round_robin_starts_at_a_random_instance_and_then_follows_the_names() {
    let service = Service::start(20).await;

    let first_picks = (0..100).map(|_| {
        let provider = service.provider();
        let [first, second] = [(); 2].map(|()| provider.pick().unwrap().id.parse::<usize>().unwrap());
        assert_eq!(second, (first + 1) % 20);
        first.to_string()
    });

    assert!(busiest(first_picks) < 30);
}

#[tokio::test(start_paused = true)]
async fn errors_hide_at_most_the_limit_and_the_oldest_errors_are_forgotten() {
    let service = Service::start(10).await;
    // Instances 8 to 0 fail, in this order. The share is rounded down.
    for (percent, first_visible) in [(0, 0), (9, 0), (25, 2), (50, 5), (99, 9), (100, 9), (255, 9)] {
        let provider = service.provider().max_hidden_percent(percent);

        service.fail(&provider, (0..9).rev());

        assert_eq!(picked(&provider), Vec::from_iter(first_visible..10), "{percent}%");
    }
    let by_default = service.provider();
    service.fail(&by_default, 0..9);
    assert_eq!(picked(&by_default), [9]);
}

#[tokio::test(start_paused = true)]
async fn the_limit_counts_only_instances_that_are_registered_and_pass_the_filter() {
    let mut service = Service::start(10).await;
    let provider = service.provider().max_hidden_percent(50).filter(|instance| instance.id.as_str() >= "05");
    service.fail(&provider, [5, 9]);
    service.registrations.pop().unwrap().unregister().await.unwrap();
    sleep(SECOND).await;

    service.fail(&provider, [0, 1, 6]);
    assert_eq!(picked(&provider), [7, 8]);
    service.fail(&provider, [7]);
    assert_eq!(picked(&provider), [5, 8]);
}

#[tokio::test(start_paused = true)]
async fn the_limit_holds_when_all_instances_are_down() {
    let service = Service::start(2).await;
    for hides_last in [false, true] {
        let policy = DownPolicy { hides_last, ..DownPolicy::default() };
        let provider = service.provider().down_policy(policy).max_hidden_percent(50);

        service.fail(&provider, [0, 1]);

        assert_eq!(picked(&provider), [0], "hides_last: {hides_last}");
    }
}

#[tokio::test(start_paused = true)]
async fn with_a_limit_an_instance_that_restarts_after_a_common_failure_does_not_get_all_calls() {
    for (instances, expected) in [(2, 2), (3, 3), (5, 4), (20, 11)] {
        let mut service = Service::start(instances).await;
        let unlimited = service.provider();
        let limited = service.provider().max_hidden_percent(50);
        // Errors over ten seconds hide the instances for ten more.
        for pause in [10 * SECOND, SECOND] {
            service.fail(&unlimited, 0..instances);
            service.fail(&limited, 0..instances);
            sleep(pause).await;
        }

        service.registrations.pop().unwrap().unregister().await.unwrap();
        let _restarted = register(&service.host, instances - 1).await;
        sleep(SECOND).await;

        assert_eq!(picked(&unlimited), [instances - 1]);
        assert_eq!(picked(&limited).len(), expected, "of {instances}");
    }
}

#[tokio::test(start_paused = true)]
async fn instances_that_have_failed_for_a_moment_soon_share_the_calls_with_a_restarted_one() {
    let mut service = Service::start(20).await;
    let provider = service.provider();
    service.fail(&provider, 0..20);

    service.registrations.pop().unwrap().unregister().await.unwrap();
    let _restarted = register(&service.host, 19).await;
    sleep(6 * SECOND).await;

    assert_eq!(picked(&provider).len(), 20);
}

#[tokio::test(start_paused = true)]
async fn an_instance_must_pass_all_filters() {
    let service = Service::start(10).await;
    let first_half = service.provider().filter(|instance| instance.id.as_str() < "05");

    let both = first_half.clone().filter(|instance| instance.id.as_str() >= "03");

    assert_eq!(picked(&both), [3, 4]);
    assert_eq!(picked(&first_half), [0, 1, 2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn with_a_limit_of_half_about_half_of_the_calls_fail_while_15_of_20_instances_are_dead() {
    let service = Service::start(20).await;
    let failed_calls = |provider: ServiceProvider| {
        let dead_picks = (0..1_000).map(|_| provider.pick().unwrap()).filter(|found| found.id.as_str() < "15");
        dead_picks.inspect(|found| provider.note_error(found)).count()
    };

    assert_eq!(failed_calls(service.provider()), 2 * 15);
    let with_limit = failed_calls(service.provider().max_hidden_percent(50));
    assert!((400..700).contains(&with_limit), "{with_limit}");
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_of_all_instances_sticky_callers_share_one_and_hashing_callers_do_not() {
    let mut service = Service::start(0).await;
    let callers = |strategy| Vec::from_iter((0..40).map(|_| service.directory.provider(strategy)));
    let sticky = callers(Strategy::Sticky);
    let hashing = callers(Strategy::RendezvousHash);
    let busiest_for = |providers: &[ServiceProvider]| {
        let callers = providers.iter().enumerate();
        busiest(callers.map(|(caller, provider)| provider.pick_for(format!("caller-{caller}")).unwrap().id.clone()))
    };

    for number in 0..10 {
        service.registrations.push(register(&service.host, number).await);
        sleep(SECOND).await;
        assert_eq!(busiest_for(&sticky), 40);
        busiest_for(&hashing);
    }

    assert!(busiest_for(&hashing) <= 10);
}

/// Returns the events until there is none for five seconds.
async fn take_events(events: &mut ServiceEvents) -> Vec<String> {
    let mut taken = Vec::new();
    while let Ok(event) = timeout(5 * SECOND, events.next()).await {
        taken.push(match event.unwrap() {
            ServiceEvent::Added(found) => format!("added {}", found.node),
            ServiceEvent::Changed(found) => format!("changed {}, enabled: {}", found.node, found.enabled),
            ServiceEvent::Removed(found) => format!("removed {}", found.node),
            other => format!("{other:?}"),
        });
    }
    taken
}

#[tokio::test(start_paused = true)]
async fn events_report_the_current_instances_and_then_each_change() {
    let service = Service::start(2).await;
    let mut events = service.directory.events();
    assert_eq!(take_events(&mut events).await, ["added 00", "added 01", "Synced"]);

    let registration = register(&service.host, 2).await;
    assert_eq!(take_events(&mut events).await, ["added 02"]);
    registration.update(|instance| instance.enabled = false);
    assert_eq!(take_events(&mut events).await, ["changed 02, enabled: false"]);
    registration.unregister().await.unwrap();
    assert_eq!(take_events(&mut events).await, ["removed 02"]);

    service.caller.close().await.unwrap();
    assert_eq!(events.next().await, Some(ServiceEvent::Stale));
    assert_eq!(events.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn events_treat_a_node_without_an_instance_as_missing_and_skip_a_write_of_the_same_data() {
    let service = Service::start(1).await;
    let mut events = service.directory.events();
    take_events(&mut events).await;
    let json = instance(1).to_json();

    service.host.create(&path(1), b"{").await.unwrap();
    assert_eq!(take_events(&mut events).await, [""; 0]);
    for (data, expected) in [(&json[..], &["added 01"][..]), (&json[..], &[]), (b"{", &["removed 01"])] {
        service.host.set_data(&path(1), data).await.unwrap();
        assert_eq!(take_events(&mut events).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_consumer_gets_the_latest_state_with_removals_last() {
    // With more writes, the cache no longer remembers which nodes have changed.
    for writes in [0, 100] {
        let mut service = Service::start(3).await;
        let mut events = service.directory.events();
        take_events(&mut events).await;

        for registration in service.registrations.drain(..2) {
            registration.unregister().await.unwrap();
        }
        let _restarted = register(&service.host, 1).await;
        let _new = register(&service.host, 3).await;
        register(&service.host, 4).await.unregister().await.unwrap();
        service.host.create(&path(5), b"").await.unwrap();
        for _ in 0..writes {
            service.host.set_data(&path(5), b"").await.unwrap();
        }
        sleep(SECOND).await;

        assert_eq!(take_events(&mut events).await, ["changed 01, enabled: true", "added 03", "removed 00"]);
    }
}

#[tokio::test(start_paused = true)]
async fn events_report_an_expiry_of_the_caller_without_repeating_the_instances() {
    let service = Service::start(2).await;
    let mut events = service.directory.events();
    take_events(&mut events).await;

    service.cluster.refuse_connections(true);
    service.cluster.expire_session(service.caller.session().unwrap());
    assert_eq!(take_events(&mut events).await, ["Stale"]);
    let _new = register(&service.host, 2).await;
    service.cluster.refuse_connections(false);

    assert_eq!(take_events(&mut events).await, ["added 02", "Synced"]);
}
