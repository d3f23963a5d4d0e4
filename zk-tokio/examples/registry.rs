//! Two instances of a service register, and a client picks a working one for each request.
//!
//! ```text
//! cargo run -q -p zk-tokio --features discovery --example registry
//! ```

use std::{collections::BTreeSet, error::Error, time::Duration};

use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::discovery::{Discovery, ServiceInstance, ServiceProvider, ServiceRegistration, Strategy},
};

/// How long to wait for ZooKeeper. Without a limit, recipes wait through any outage.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Registers an instance of the service `search`. It stays registered until the result is dropped
/// or the process ends, even when the connection is lost or the session expires.
pub(crate) async fn register(client: &Client, id: &str, port: u16) -> Result<ServiceRegistration, zk_tokio::Error> {
    let instance = ServiceInstance::new("search", id).address("127.0.0.1").port(port);
    let registration = Discovery::new(client, "/services")?.register(&instance)?;
    // Awaiting the handle waits for its node, and returns the handle.
    client.timeout(TIMEOUT, registration).await
}

/// Returns a provider, which picks the instances in turn.
pub(crate) async fn find(client: &Client) -> Result<ServiceProvider, zk_tokio::Error> {
    let directory = Discovery::new(client, "/services")?.directory("search")?;
    // The limit keeps errors with a common cause from sending all requests to a few instances.
    let provider = directory.provider(Strategy::RoundRobin).max_hidden_percent(50);
    client.timeout(TIMEOUT, provider.synced()).await?;
    Ok(provider)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let connect = async || zk_tokio::connect(&server.connect_string()).await;
    let [north, south, caller] = [connect().await?, connect().await?, connect().await?];
    let registration = register(&north, "north", 9_001).await?;
    let _registration = register(&south, "south", 9_002).await?;

    let provider = find(&caller).await?;
    println!("two are registered; requests go to {:?}", picked(&provider)?);
    assert_eq!(picked(&provider)?.len(), 2);

    // By default, the provider avoids an instance for a while after two errors within 30 s. Eight
    // are more than enough.
    let failing = provider.pick()?;
    for _ in 0..8 {
        provider.note_error(&failing);
    }
    println!("{} fails; requests go to {:?}", failing.id, picked(&provider)?);
    assert!(!picked(&provider)?.contains(&failing.id));

    // North unregisters. Once the provider has seen that, all requests go to south. That holds
    // whichever instance failed above: if only failing ones are left, the provider picks them.
    let mut view = provider.synced().await?;
    registration.unregister().await?;
    while view.len() > 1 {
        view = provider.directory().changed(&view).await?;
    }
    println!("north has left; requests go to {:?}", picked(&provider)?);
    assert_eq!(picked(&provider)?, BTreeSet::from(["south".to_owned()]));
    Ok(())
}

/// Returns the instances that get the next ten requests.
pub(crate) fn picked(provider: &ServiceProvider) -> Result<BTreeSet<String>, zk_tokio::Error> {
    (0..10).map(|_| Ok(provider.pick()?.id.clone())).collect()
}
