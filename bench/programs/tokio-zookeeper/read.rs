//! Reads one node.

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let server = std::env::args().nth(1).ok_or("usage: read ADDRESS")?;
    let (client, _events) = tokio_zookeeper::ZooKeeper::connect(&server.parse()?).await?;
    println!("{:?}", client.get_data("/").await?);
    Ok(())
}
