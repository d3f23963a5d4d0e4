//! Reads one node while it holds a lock.

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: lock SERVERS")?;
    let client = zk_tokio::connect(&servers).await?;
    let guard = zk_tokio::recipes::Lock::new(&client, "/lock")?.acquire().await?;
    println!("{:?}", client.get_data("/").await?);
    guard.release().await?;
    Ok(())
}
