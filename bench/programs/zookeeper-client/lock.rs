//! Reads one node while it holds a lock.

use zookeeper_client::{Acls, Client, LockOptions, LockPrefix};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let servers = std::env::args().nth(1).ok_or("usage: lock SERVERS")?;
    let client = Client::connect(&servers).await?;
    let prefix = LockPrefix::new_curator("/lock", "lock-")?;
    let guard = client.lock(prefix, b"", LockOptions::new(Acls::anyone_all())).await?;
    println!("{:?}", client.get_data("/").await?);
    drop(guard);
    Ok(())
}
