//! Services: Curator's `ServiceDiscovery`, with text as payloads.

use zk_blocking::{
    Client,
    recipes::discovery::{Discovery, ServiceDirectory, ServiceInstance, ServiceType, ServiceView, UriSpec},
};

use crate::peers::support::{context::TestContext, languages::Library, polled_future::block_on};

fn discovery(client: &Client) -> Discovery {
    Discovery::new(client, "/s").unwrap()
}

fn ours(id: &str) -> ServiceInstance {
    let spec: UriSpec = "http://{address}:{port}".parse().unwrap();
    ServiceInstance::new("web", id).address("host").port(80).payload("text").uri_spec(spec)
}

#[track_caller]
fn wait_until(directory: &ServiceDirectory, is_met: impl Fn(&ServiceView) -> bool) -> ServiceView {
    block_on(async {
        let mut view = directory.synced().await.unwrap();
        while !is_met(&view) {
            view = directory.changed(&view).await.unwrap();
        }
        view
    })
}

#[test]
fn curator_reads_our_instances() {
    let context = TestContext::new();
    let (client, peer) = (context.client(), context.curator());
    let registration = discovery(&client).register(&ours("one")).unwrap();
    let lasting = discovery(&client).register(&ours("two").service_type(ServiceType::Permanent)).unwrap();
    block_on(registration.registered()).unwrap();
    block_on(lasting.registered()).unwrap();

    assert_eq!(peer.request("service names /s"), "web");
    assert_eq!(peer.request("service list /s web"), "one=http://host:80=text two=http://host:80=text");

    registration.update(|instance| (instance.port, instance.enabled) = (Some(81), false));
    block_on(registration.registered()).unwrap();
    block_on(lasting.unregister()).unwrap();
    assert_eq!(peer.request("service list /s web"), "one=http://host:81=text=disabled");
    block_on(registration.unregister()).unwrap();
    assert_eq!(peer.request("service list /s web"), "");
}

#[test]
fn our_client_reads_curators_instances() {
    let context = TestContext::new();
    let (client, peer) = (context.client(), context.curator());
    let directory = discovery(&client).directory("web").unwrap();

    peer.request("service register /s web one host 80 text");
    let view = wait_until(&directory, |view| view.len() == 1);
    let found = view.iter().next().unwrap();
    let expected = ours("one").registered_at_ms(found.registered_at_ms);
    assert_eq!((&found.instance, &*found.node), (&expected, "one"));
    assert!(found.registered_at_ms > 1_500_000_000_000);
    assert_eq!(found.uri(|_| None).as_deref(), Some("http://host:80"));

    peer.request("service update /s web one host 81 other");
    let view = wait_until(&directory, |view| view.iter().any(|found| found.port == Some(81)));
    assert_eq!(view.iter().next().unwrap().payload, Some("other".into()));
    peer.request("service register /s web two host 80 text static");
    let view = wait_until(&directory, |view| view.len() == 2);
    assert!(view.iter().any(|found| found.service_type == ServiceType::Static && found.id == "two"));
    assert!(view.unreadable().is_empty());
    peer.request("service unregister /s web one host 81 other");
    wait_until(&directory, |view| view.len() == 1);
}

#[test]
fn instances_disappear_when_their_sessions_end() {
    let context = TestContext::new();
    let (client, observer) = (context.client(), context.curator());
    let killable_peer = context.killable_peer(Library::Curator);
    killable_peer.request("service register /s web theirs host 80 text");
    let proxied_client = context.proxied_client();
    let registration = discovery(&proxied_client.client).register(&ours("ours")).unwrap();
    block_on(registration.registered()).unwrap();
    let directory = discovery(&client).directory("web").unwrap();
    wait_until(&directory, |view| view.len() == 2);
    assert_eq!(observer.request("service list /s web"), "ours=http://host:80=text theirs=http://host:80=text");

    killable_peer.kill();
    proxied_client.cut_off();

    wait_until(&directory, ServiceView::is_empty);
    assert_eq!(observer.request("service list /s web"), "");
}
