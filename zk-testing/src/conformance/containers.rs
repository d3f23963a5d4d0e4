//! Tells persistent nodes from containers, which have the same `Stat`.

use zk_proto::{SessionId, client::Client, session::WatchedEventKind};

use super::{Need, TestContext, next_event};

/// Asserts that nodes without children are neither ephemeral nor containers.
pub(super) async fn assert_persistent(context: &TestContext, client: &Client, paths: &[&str]) {
    if context.supports(Need::ContainersAndTtls) {
        for path in paths {
            add_and_delete_child(client, path).await;
        }
        wait_for_sweep(client).await;
    }
    for path in paths {
        let stat = client.exists(path).await.unwrap().unwrap_or_else(|| panic!("{path} was a container"));
        assert_eq!(stat.ephemeral_owner, SessionId(0), "{path} is ephemeral");
        assert_eq!(stat.num_children, 0, "{path} has children, which would keep a container too");
    }
}

/// A server before 3.10 deletes only containers that have had a child.
async fn add_and_delete_child(client: &Client, path: &str) {
    let child = format!("{path}/child");
    client.create(&child, b"").await.unwrap_or_else(|error| panic!("{path} is not persistent: {error}"));
    client.delete(&child).await.unwrap();
}

/// The server deletes empty containers in periodic sweeps. Once it has deleted `/first` and then
/// `/second`, a whole sweep has run.
async fn wait_for_sweep(client: &Client) {
    for container in ["/first", "/second"] {
        client.create(container, b"").container().await.unwrap();
        let (_, watcher) = client.exists(container).watch().await.unwrap();
        add_and_delete_child(client, container).await;
        assert_eq!(next_event(watcher.changed()).await, (WatchedEventKind::NodeDeleted, container.into()));
    }
}
