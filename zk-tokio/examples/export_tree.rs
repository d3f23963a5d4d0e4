//! Prints a node and all nodes below it, one line for each node.
//!
//! Fails if this client may not read one of them, because the export would be incomplete.
//!
//! ```text
//! cargo run -q -p zk-tokio --example export_tree
//! ```

use std::{
    error::Error,
    io::{self, Write},
    time::Duration,
};

use zk_testing::TestServer;
use zk_tokio::{Client, recipes::TreeCache};

/// How long to wait for ZooKeeper. Without a limit, the export waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the path and the data of each node, parents first. Bytes that are not printable are
/// escaped as in Rust, so each node has exactly one line.
pub(crate) async fn export(client: &Client, root: &str, mut out: impl Write) -> Result<(), Box<dyn Error>> {
    let tree = client.timeout(TIMEOUT, TreeCache::new(client, root)?.synced()).await?;
    for (path, node) in tree.iter() {
        writeln!(out, "{path}\t{}", node?.data.escape_ascii())?;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    client.create("/app/hosts/db", b"10.0.0.7").parents().await?;
    client.create("/app/icon", b"\x89PNG\r\n").await?;

    export(&client, "/app", io::stdout()).await?;

    let mut text = Vec::new();
    export(&client, "/app", &mut text).await?;
    assert_eq!(text, b"/app\t\n/app/hosts\t\n/app/hosts/db\t10.0.0.7\n/app/icon\t\\x89PNG\\r\\n\n");
    Ok(())
}
