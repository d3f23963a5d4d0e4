//! Reads one node.

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: read SERVERS")?;
    let client = zk_tokio::connect(&servers).await?;
    println!("{:?}", client.get_data("/").await?);
    Ok(())
}
