//! Conformance scenarios for service discovery with [`Discovery`], in Curator's format.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use zk_proto::{
    AuthInfo,
    client::ErrorKind,
    code::ErrorCode,
    recipes::{
        BulkWrites, KeptState, OnChange,
        discovery::{
            Discovery, DownPolicy, ServiceDirectory, ServiceInstance, ServiceRegistration, ServiceType, ServiceView,
            Strategy,
        },
    },
    record::Acl,
    request::Op,
};

use crate::conformance::{TestContext, assert_not_a_value, error_code, wait_for_snapshot, wait_until, with_timeout};

async fn wait_for_view(directory: &ServiceDirectory, is_met: impl Fn(&ServiceView) -> bool) -> ServiceView {
    let synced = with_timeout(directory.synced()).await.unwrap();
    wait_for_snapshot(synced, async |view| directory.changed(view).await.unwrap(), is_met).await
}

async fn wait_until_registered(registration: &ServiceRegistration) -> String {
    with_timeout(registration.registered()).await.unwrap().path.to_string()
}

fn instance(id: &str) -> ServiceInstance {
    ServiceInstance::new("svc", id).address("10.0.0.7").port(80)
}

pub async fn an_instance_has_curators_format_until_it_is_unregistered(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let registration = Discovery::new(&client, "/base").unwrap().register(&instance("id1").payload("text")).unwrap();
    assert_eq!(wait_until_registered(&registration).await, "/base/svc/id1");
    let expected = concat!(
        r#"{"name":"svc","id":"id1","address":"10.0.0.7","port":80,"sslPort":null,"payload":"text","#,
        r#""registrationTimeUTC":0,"serviceType":"DYNAMIC","uriSpec":null,"enabled":true}"#
    );
    assert_eq!(other.get_data("/base/svc/id1").await.unwrap().0, expected);

    let discovery = Discovery::new(&other, "/base").unwrap();
    let directory = discovery.directory("svc").unwrap();
    let view = wait_for_view(&directory, |view| view.len() == 1).await;
    assert_eq!(view.iter().next().unwrap().unwrap().instance, registration.instance());
    assert_eq!(discovery.services().await.unwrap(), ["svc"]);

    with_timeout(registration.unregister()).await.unwrap();
    wait_for_view(&directory, ServiceView::is_empty).await;
    assert_eq!(Discovery::new(&other, "/nothing").unwrap().services().await.unwrap(), [""; 0]);
}

/// Dropping a registration deletes only a `Dynamic` instance. The other two types stay, and an
/// explicit `unregister` is needed to delete the static one.
pub async fn static_instances_stay_when_their_registration_is_dropped(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let discovery = Discovery::new(&client, "/base").unwrap();
    for (id, service_type) in [("s", ServiceType::Static), ("p", ServiceType::Permanent), ("d", ServiceType::Dynamic)] {
        let registration = discovery.register(&instance(id).service_type(service_type)).unwrap();
        wait_until_registered(&registration).await;
        drop(registration);
    }
    let directory = Discovery::new(&other, "/base").unwrap().directory("svc").unwrap();
    let view = wait_for_view(&directory, |view| view.len() == 2).await;
    assert_eq!(view.iter().map(|found| found.unwrap().id.as_str()).collect::<Vec<_>>(), ["p", "s"]);

    let again = discovery.register(&instance("s").service_type(ServiceType::Static)).unwrap();
    wait_until_registered(&again).await;
    with_timeout(again.unregister()).await.unwrap();
    wait_for_view(&directory, |view| view.len() == 1).await;
}

pub async fn instances_that_cannot_be_decoded_are_errors_and_not_picked(context: TestContext) {
    let client = context.client().await;
    let auth = AuthInfo::digest("owner", "secret");
    let owner = with_timeout(context.builder(&context.servers()).auth(auth).connect()).await.unwrap();
    let discovery = Discovery::new(&client, "/base").unwrap();
    let registration = discovery.register(&instance("good")).unwrap();
    wait_until_registered(&registration).await;
    // Only `owner` may read these: one instance of "svc", and the whole service "secret".
    let restricted = Discovery::new(&owner, "/base").unwrap().acl(&Acl::creator_all());
    let hidden =
        [restricted.register(&instance("hidden")), restricted.register(&ServiceInstance::new("secret", "id1"))];
    for hidden in &hidden {
        wait_until_registered(hidden.as_ref().unwrap()).await;
    }
    // An empty node that was never written is no instance, and no error either.
    client.create("/base/svc/parent", b"").await.unwrap();
    client.create("/base/svc/empty", b"{}").await.unwrap();
    client.set_data("/base/svc/empty", b"").await.unwrap();
    client.create("/base/svc/garbage", b"\xFF{").await.unwrap();
    // Missing and unknown fields are tolerated.
    client.create("/base/svc/old", br#"{"name":"svc","id":"old","surprise":1}"#).await.unwrap();

    let directory = discovery.directory("svc").unwrap();
    let view = with_timeout(directory.caught_up()).await.unwrap();
    let Ok([empty, garbage, good, hidden, old]) = <[_; 5]>::try_from(view.iter().collect::<Vec<_>>()) else {
        panic!("{view:?}")
    };
    assert_eq!(view.len(), 5);
    for (found, node) in [(good.unwrap(), "good"), (old.unwrap(), "old")] {
        assert_eq!(found.node, node);
        assert!(found.enabled);
    }
    for (entry, node) in [(&empty, "empty"), (&garbage, "garbage"), (&hidden, "hidden")] {
        assert_eq!(entry.as_ref().unwrap_err().path(), Some(&*format!("/base/svc/{node}")));
    }
    assert_not_a_value(empty, "the node has no data");
    assert_not_a_value(garbage, "the data is not the JSON of an instance");
    assert_eq!(error_code(hidden), ErrorCode::NoAuth);
    let provider = directory.provider(Strategy::RoundRobin);
    assert!(provider.all().unwrap().iter().map(|found| &found.node).eq(["good", "old"]));

    let secret = discovery.directory("secret").unwrap();
    assert_eq!(error_code(with_timeout(secret.synced()).await), ErrorCode::NoAuth);
    assert_eq!(error_code(secret.snapshot()), ErrorCode::NoAuth);

    // An instance appears once its data is valid.
    client.set_data("/base/svc/empty", instance("empty").to_json()).await.unwrap();
    wait_for_view(&directory, |view| view.iter().flatten().count() == 3).await;
}

/// Picking an instance does not scan all instances.
pub async fn a_pick_looks_at_few_of_many_instances(context: TestContext) {
    const INSTANCES: usize = 3_000;
    const PICKS: usize = 300;
    let client = context.client().await;
    let registered = (0..INSTANCES).map(|number| {
        let id = format!("{number:04}");
        Op::create(format!("/base/svc/{id}"), instance(&id).to_json())
    });
    let parents = ["/base", "/base/svc"].map(|path| Op::create(path, b""));
    let mut writes = BulkWrites::new(&client, parents.into_iter().chain(registered));
    while let Some(written) = with_timeout(writes.next()).await {
        written.result.unwrap();
    }
    let directory = Discovery::new(&client, "/base").unwrap().directory("svc").unwrap();
    wait_for_view(&directory, |view| view.len() == INSTANCES).await;

    // Each range is the expected number of distinct instances among the picks. Random picks repeat
    // a few instances, so half is a generous lower bound.
    for (strategy, distinct) in
        [(Strategy::RoundRobin, PICKS..=PICKS), (Strategy::Random, PICKS / 2..=PICKS), (Strategy::Sticky, 1..=1)]
    {
        let filter_calls = Arc::new(AtomicUsize::new(0));
        let counter = filter_calls.clone();
        // The filter counts the instances that the provider looks at, and rejects a tenth of them.
        let provider = directory.provider(strategy).filter(move |one| {
            counter.fetch_add(1, Ordering::Relaxed);
            !one.id.ends_with('7')
        });
        // The first pick is not counted, because a sticky provider looks at all instances for it.
        let first = provider.pick().unwrap().id.clone();
        filter_calls.store(0, Ordering::Relaxed);

        let picked: BTreeSet<String> = (0..PICKS).map(|_| provider.pick().unwrap().id.clone()).collect();

        assert!(distinct.contains(&picked.len()), "{strategy:?}: {} instances", picked.len());
        assert!(picked.iter().all(|id| !id.ends_with('7')), "{strategy:?}");
        if matches!(strategy, Strategy::Sticky) {
            assert!(picked.contains(&first));
        }
        let filter_calls = filter_calls.load(Ordering::Relaxed);
        // A pick needs about 1.1 calls if a tenth is rejected. A scan would need 3,000.
        assert!(filter_calls < 2 * PICKS, "{strategy:?}: {filter_calls} filter calls for {PICKS} picks");
    }
}

pub async fn an_instance_with_errors_is_only_used_if_it_is_the_last(context: TestContext) {
    let client = context.client().await;
    let discovery = Discovery::new(&client, "/base").unwrap();
    let one = discovery.register(&instance("one")).unwrap();
    let two = discovery.register(&instance("two")).unwrap();
    wait_until_registered(&one).await;
    wait_until_registered(&two).await;
    let directory = discovery.directory("svc").unwrap();
    wait_for_view(&directory, |view| view.len() == 2).await;
    // Two errors mark an instance as down. `hides_last` decides what happens if all are down:
    // `provider` uses them anyway, while `strict` picks none.
    let policy = DownPolicy { errors: 2, window: Duration::from_hours(1), hides_last: false };
    let provider = directory.provider(Strategy::RoundRobin).down_policy(policy);
    let strict = directory.provider(Strategy::Random).down_policy(DownPolicy { hides_last: true, ..policy });

    let all = provider.all().unwrap();
    provider.note_error(&all[0]);
    assert_eq!(provider.all().unwrap().len(), 2, "one error does not exclude an instance");
    provider.note_error(&all[0]);
    assert_eq!(provider.all().unwrap(), all[1..]);
    assert_eq!(provider.pick().unwrap(), all[1]);
    // Mark both instances as down. Each provider counts errors separately, so tell both.
    for found in &all {
        for provider in [&provider, &strict] {
            provider.note_error(found);
            provider.note_error(found);
        }
    }
    assert_eq!(provider.all().unwrap(), all, "all are down");
    assert_eq!(strict.pick(), Err(ErrorKind::NoInstance.into()));

    // An instance that registers again is no longer down.
    with_timeout(one.unregister()).await.unwrap();
    let again = discovery.register(&instance("one")).unwrap();
    wait_until_registered(&again).await;
    wait_until(|| {
        // Errors hide an instance only briefly, so the old instances keep failing.
        all.iter().for_each(|found| provider.note_error(found));
        provider.all().unwrap().iter().map(|found| found.id.as_str()).eq(["one"])
    })
    .await;
    // A clone shares the error counts, so "two" is still down. It is picked anyway, because no
    // other instance passes this filter.
    let filtered = provider.clone().filter(|instance| instance.id == "two");
    assert_eq!(filtered.pick().unwrap().id, "two");
}

/// With `OnChange::Accept`, a registration adopts another client's edit, here port 99. A later
/// `update` must keep that edit. `update` cannot change the service name, which is part of the
/// path.
pub async fn changes_by_other_clients_can_be_accepted(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let discovery = Discovery::new(&client, "/base").unwrap().on_change(OnChange::Accept);
    let registration = discovery.register(&instance("id1")).unwrap();
    let path = wait_until_registered(&registration).await;

    other.set_data(&path, instance("id1").port(99).to_json()).await.unwrap();
    wait_until(|| registration.instance().port == Some(99)).await;

    registration.update(|instance| {
        instance.name = "other".to_string();
        instance.enabled = false;
    });
    // This also waits until the update is on the server.
    wait_until_registered(&registration).await;
    let found = ServiceInstance::from_json(&other.get_data(&path).await.unwrap().0).unwrap();
    assert_eq!(&*found.name, "svc", "a service keeps its name");
    assert_eq!(found.port, Some(99));
    assert!(!found.enabled);
}

pub async fn registering_waits_for_an_id_that_another_client_uses(context: TestContext) {
    let client = context.client().await;
    let other = context.client().await;
    let first = Discovery::new(&client, "/base").unwrap().register(&instance("id1")).unwrap();
    wait_until_registered(&first).await;
    let second = Discovery::new(&other, "/base").unwrap().register(&instance("id1").port(81)).unwrap();
    let owner = client.session().unwrap();
    let is_blocked = |state: &KeptState| *state == KeptState::Blocked { owner };
    wait_for_snapshot(second.state(), async |state| second.changed(state).await, is_blocked).await;

    drop(first);

    wait_until_registered(&second).await;
    let data = client.get_data("/base/svc/id1").await.unwrap().0;
    assert_eq!(ServiceInstance::from_json(&data).unwrap().port, Some(81));
}

pub async fn instances_of_druid_spring_cloud_and_dubbo_are_found(context: TestContext) {
    let client = context.client().await;
    let cases = framework_instances();
    for FrameworkInstance { id, json, .. } in &cases {
        client.create(&format!("/base/a:b/{id}"), json.as_bytes()).ephemeral().parents().await.unwrap();
    }

    let directory = Discovery::new(&client, "/base").unwrap().directory("a:b").unwrap();
    let view = with_timeout(directory.synced()).await.unwrap();

    let instances: Vec<_> = view.iter().map(Result::unwrap).collect();
    for FrameworkInstance { id, port, ssl_port, .. } in &cases {
        let found = instances.iter().find(|found| found.id == *id).unwrap();
        assert_eq!(found.address.as_deref(), Some("host"), "{id}");
        assert_eq!(found.port, *port, "{id}");
        assert_eq!(found.ssl_port, *ssl_port, "{id}");
    }
    let provider = directory.provider(Strategy::RoundRobin);
    // One round picks every instance except the one that Spring has marked as out of service.
    let picked: BTreeSet<_> = cases.iter().map(|_| provider.pick().unwrap().id.clone()).collect();
    assert!(picked.len() == cases.len() - 1 && !picked.contains("spring-out"), "{picked:?}");
}

/// A node's JSON, and the ports that the client must decode from it.
struct FrameworkInstance {
    id: &'static str,
    json: String,
    port: Option<u16>,
    ssl_port: Option<u16>,
}

fn framework_instances() -> Vec<FrameworkInstance> {
    // Most of these frameworks write Curator's JSON, with their own port conventions and payloads.
    let curator = |id: &str, ports: &str, payload: &str| {
        let rest = r#""registrationTimeUTC":1700000000000,"serviceType":"DYNAMIC","uriSpec":null"#;
        format!(r#"{{"name":"a:b","id":"{id}","address":"host",{ports},"payload":{payload},{rest}}}"#)
    };
    let spring = |status: &str| {
        let class = "org.springframework.cloud.zookeeper.discovery.ZookeeperInstance";
        format!(r#"{{"@class":"{class}","id":"app-1","name":"a:b","metadata":{{"instance_status":"{status}"}}}}"#)
    };
    let dubbo = r#"{"@class":"org.apache.dubbo.registry.zookeeper.ZookeeperInstance","id":null,"metadata":{}}"#;
    let dubbo_go = r#"{"Name":"a:b","Id":"go","Address":"host","Port":20000,"Payload":{},"RegistrationTimeUTC":0}"#;
    let plain = r#""port":80,"sslPort":null"#;
    vec![
        FrameworkInstance {
            id: "druid",
            json: curator("druid", r#""port":8082,"sslPort":-1"#, "null"),
            port: Some(8082),
            ssl_port: None,
        },
        FrameworkInstance {
            id: "druid-tls",
            json: curator("druid-tls", r#""port":-1,"sslPort":8282"#, "null"),
            port: None,
            ssl_port: Some(8282),
        },
        FrameworkInstance {
            id: "spring",
            json: curator("spring", plain, &spring("UP")),
            port: Some(80),
            ssl_port: None,
        },
        FrameworkInstance {
            id: "spring-out",
            json: curator("spring-out", plain, &spring("OUT_OF_SERVICE")),
            port: Some(80),
            ssl_port: None,
        },
        FrameworkInstance { id: "host:80", json: curator("host:80", plain, dubbo), port: Some(80), ssl_port: None },
        FrameworkInstance { id: "go", json: dubbo_go.to_string(), port: Some(20000), ssl_port: None },
        FrameworkInstance {
            // With a byte order mark and a trailing line break.
            id: "marked",
            json: format!("\u{FEFF}{}\r\n", curator("marked", plain, "null")),
            port: Some(80),
            ssl_port: None,
        },
    ]
}
