//! Reads one node.

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: read SERVERS")?;
    let client = zookeeper_async::ZooKeeper::connect(&servers, std::time::Duration::from_secs(10), |_| {}).await?;
    println!("{:?}", client.get_data("/", false).await?);
    Ok(())
}
