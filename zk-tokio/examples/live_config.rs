//! JSON settings that a running program applies as soon as they change. The program has defaults,
//! and keeps the last valid settings when the new ones are invalid.
//!
//! ```text
//! cargo run -q -p zk-tokio --features json --example live_config
//! ```

use std::error::Error;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::{Json, SharedValue},
};

#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    pub(crate) requests_per_second: u32,
    log_level: String,
}

impl Default for Settings {
    fn default() -> Self {
        Self { requests_per_second: 100, log_level: "info".into() }
    }
}

/// Follows the settings, and passes them on to the rest of the program. Ends only with an error.
pub(crate) async fn follow(client: &Client, settings: watch::Sender<Settings>) -> Result<(), zk_tokio::Error> {
    let shared = SharedValue::new(client, "/search/settings", Json::<Settings>::new())?;
    // A view is a snapshot of the node. `value` is `None` if the node does not exist, and
    // `rejected` has the parse error if its data is invalid.
    let mut view = shared.ready().await?;
    loop {
        match view.rejected() {
            Some(reason) => eprintln!("the settings stay as they are, the new ones are invalid: {reason}"),
            None => _ = settings.send_replace(view.value().cloned().unwrap_or_default()),
        }
        view = shared.changed(&view).await?;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    let (sender, mut settings) = watch::channel(Settings::default());
    let service = client.clone();
    tokio::spawn(async move { follow(&service, sender).await });
    println!("at first    {:?}", *settings.borrow());

    // An operator writes the settings that differ from the defaults.
    let path = "/search/settings";
    client.create(path, br#"{"requests_per_second": 250}"#).parents().await?;
    let changed = settings.wait_for(|settings| settings.requests_per_second == 250).await?.clone();
    println!("changed     {changed:?}");
    assert_eq!(changed.log_level, "info");

    // `follow` rejects the first of these writes, and applies the second.
    client.set_data(path, br#"{"requests_per_second": "many"}"#).await?;
    client.set_data(path, br#"{"log_level": "debug"}"#).await?;
    let changed = settings.wait_for(|settings| settings.log_level == "debug").await?.clone();
    println!("changed     {changed:?}");

    client.delete(path).await?;
    println!("deleted     {:?}", *settings.wait_for(|settings| *settings == Settings::default()).await?);
    Ok(())
}
