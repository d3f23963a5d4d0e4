//! Which gRPC servers get the client's calls.

use std::sync::{Arc, Mutex};

use tokio::runtime::Runtime;
use tonic::{
    service::interceptor::InterceptedService,
    transport::{Server, server::TcpIncoming},
};
use zk_blocking::Wait;
use zk_tests::program::wait_until;
use zk_tokio::recipes::discovery::{Discovery, ServiceInstance, ServiceRegistration};

use crate::{examples::tonic_client::main, run_if_example, start_example, start_server};

/// tonic picks at random. It skips one of three instances in so many calls with a chance of 1e-7.
const CALLS_WITHOUT_CHANCE: usize = 40;

#[test]
fn calls_follow_the_registered_instances() {
    run_if_example(main);
    let server = start_server();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let instances = Instances {
        discovery: Discovery::new(&client, "/services").unwrap(),
        runtime: Runtime::new().unwrap(),
        calls: Arc::default(),
    };
    let calls = || instances.calls.lock().unwrap().clone();
    let north = instances.start("north");
    let _south = instances.start("south");
    let without_address = instances.discovery.register(&ServiceInstance::new("search", "nowhere")).unwrap();
    without_address.registered().wait().unwrap();

    let mut example = start_example(&server);
    wait_until("both instances get calls", || calls().contains(&"north") && calls().contains(&"south"));

    let _west = instances.start("west");
    wait_until("the new instance gets calls", || calls().contains(&"west"));

    // Its server still runs, so only discovery can keep the calls away.
    north.unregister().wait().unwrap();
    wait_until("the unregistered instance gets no calls", || {
        calls().last_chunk::<CALLS_WITHOUT_CHANCE>().is_some_and(|latest| !latest.contains(&"north"))
    });

    example.terminate();
    let log = example.wait_for_success();
    assert!(log.contains("\nServing\n") && !log.contains("the call"), "{log}");
}

struct Instances {
    discovery: Discovery,
    runtime: Runtime,
    /// The id of the instance that has got each call.
    calls: Arc<Mutex<Vec<&'static str>>>,
}

impl Instances {
    /// Starts a gRPC server, and registers it.
    fn start(&self, id: &'static str) -> ServiceRegistration {
        let _context = self.runtime.enter();
        let calls = self.calls.clone();
        let (_, health) = tonic_health::server::health_reporter();
        let service = InterceptedService::new(health, move |request| {
            calls.lock().unwrap().push(id);
            Ok(request)
        });
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let instance =
            ServiceInstance::new("search", id).address("127.0.0.1").port(incoming.local_addr().unwrap().port());
        self.runtime.spawn(Server::builder().serve_with_incoming(service, incoming));
        self.runtime.block_on(self.discovery.register(&instance).unwrap().into_future()).unwrap()
    }
}
