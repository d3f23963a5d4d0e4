//! A tonic client that balances its calls over the discovered instances of the service `search`.
//! It needs the features `discovery` and `signal` of `zk-tokio`, and a server at `ZK_SERVERS`.
//!
//! ```text
//! cargo run -q -p zk-tests --features frameworks --example tonic_client
//! ```

use std::{env, error::Error, time::Duration};

use tokio::time::{sleep, timeout};
use tonic::transport::{Channel, Endpoint, channel::Change};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};
use zk_tokio::{
    Client,
    recipes::discovery::{Discovery, ServiceInstance, ServiceProvider, Strategy},
};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a channel that follows the provider's instances.
fn balance(provider: &ServiceProvider) -> Channel {
    let (channel, balancer) = Channel::balance_channel(1024);
    let mut changes = provider.changes();
    tokio::spawn(async move {
        while let Some((node, instance)) = changes.next().await {
            let change = match instance.and_then(|instance| endpoint(&instance)) {
                Some(endpoint) => Change::Insert(node, endpoint),
                None => Change::Remove(node),
            };
            if balancer.send(change).await.is_err() {
                break; // the channel was dropped
            }
        }
    });
    channel
}

/// Returns `None` if the instance has no valid address and port.
fn endpoint(instance: &ServiceInstance) -> Option<Endpoint> {
    let (host, port) = (instance.address.as_ref()?, instance.port?);
    let is_ipv6 = host.contains(':');
    let uri = if is_ipv6 { format!("http://[{host}]:{port}") } else { format!("http://{host}:{port}") };
    Some(Endpoint::from_shared(uri).ok()?.connect_timeout(TIMEOUT))
}

async fn call_forever(client: &Client) -> Result<!, Box<dyn Error>> {
    // The strategy has no effect here, because tonic picks the instance.
    let provider = Discovery::new(client, "/services")?.directory("search")?.provider(Strategy::Random);
    provider.synced().await?;
    // Your own generated client takes the channel in the same way.
    let mut search = HealthClient::new(balance(&provider));
    loop {
        // While there is no instance, a call waits for one, whatever the endpoints' timeouts.
        match timeout(TIMEOUT, search.check(HealthCheckRequest::default())).await {
            Ok(Ok(reply)) => println!("{:?}", reply.get_ref().status()),
            Ok(Err(status)) => println!("the call failed: {status}"),
            Err(_) => println!("the call timed out"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let servers = env::var("ZK_SERVERS").unwrap_or("127.0.0.1:2181".into());
    let client = zk_tokio::builder(&servers)?.connect_lazy();
    client.run_until(zk_tokio::stop_signal()?, call_forever(&client)).await
}
