//! A store of JSON documents. A write fails if the document has changed since it was read.
//!
//! If `put` fails with `ErrorKind::Lost`, its reply was lost, and the write may have been applied.
//! Call `get` to find out: it sends a `sync` first, because a plain read could miss the write.
//! `recipes::update` does all of this for you.
//!
//! ```text
//! cargo run -q -p zk-tokio --features json --example metadata_store
//! ```

use std::{error::Error, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zk_testing::TestServer;
use zk_tokio::{
    Client, ErrorCode, path,
    recipes::{Json, ValueCodec},
};

/// How long to wait for ZooKeeper. Without a limit, a call waits through any outage.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Documents by their names, each in a node below `/documents`.
pub(crate) struct MetadataStore<T> {
    client: Client,
    codec: Json<T>,
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> MetadataStore<T> {
    pub(crate) fn new(client: &Client) -> Self {
        Self { client: client.clone(), codec: Json::new() }
    }

    /// Returns a document and its version, or `None` when it does not exist. The result includes
    /// this client's earlier writes, also one whose reply was lost. To be sure of other clients'
    /// writes too, use `quorum_sync`, which costs as much as a write.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<(T, i32)>, zk_tokio::Error> {
        let path = path::join("/documents", name);
        self.client.sync(&path).await?;
        match self.client.get_data(&path).await {
            Ok((data, stat)) => Ok(Some((self.codec.read(&data)?, stat.version))),
            Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes a document, unless it has changed. `expected_version` is the version that the caller
    /// has read, or `None` if the document was missing. Returns the new version, or `None` when
    /// another client was faster.
    pub(crate) async fn put(
        &self,
        name: &str,
        document: &T,
        expected_version: Option<i32>,
    ) -> Result<Option<i32>, zk_tokio::Error> {
        let path = path::join("/documents", name);
        let data = self.codec.try_write(document)?;
        let written = match expected_version {
            Some(version) => self.client.set_data(&path, data).version(version).await,
            None => self.client.create(&path, data).parents().await.map(|(_, stat)| stat),
        };
        match written {
            Ok(stat) => Ok(Some(stat.version)),
            Err(error) => match error.code() {
                Some(ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode) => Ok(None),
                _ => Err(error),
            },
        }
    }
}

#[derive(Debug, Deserialize, PartialEq, Serialize)]
struct Table {
    owner: String,
    columns: Vec<String>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::builder(&server.connect_string())?.request_timeout(TIMEOUT).connect().await?;
    let store = MetadataStore::new(&client);

    let table = Table { owner: "anna".into(), columns: vec!["id".into()] };
    let created = store.put("orders", &table, None).await?;
    println!("created version {created:?}");
    assert_eq!(store.put("orders", &table, None).await?, None, "it is there already");

    // Two processes read the same version, and both add a column.
    let (mut first, version) = store.get("orders").await?.ok_or("the table is missing")?;
    let (mut second, _) = store.get("orders").await?.ok_or("the table is missing")?;
    first.columns.push("price".into());
    second.columns.push("date".into());
    let written = store.put("orders", &first, Some(version)).await?;
    let refused = store.put("orders", &second, Some(version)).await?;
    println!("the first writes version {written:?}, the second has to read again: {refused:?}");

    assert_eq!(written, Some(version + 1));
    assert_eq!(refused, None);
    assert_eq!(store.get("orders").await?, Some((first, version + 1)));
    Ok(())
}
