//! Detecting which operations a server supports, which must cost no request of the caller.

use crate::conformance::{TestContext, in_time};

/// The number of clients, each of which detects it again.
const CLIENTS: usize = 40;

pub async fn detecting_an_old_server_by_a_create_loses_no_request(context: TestContext) {
    for _ in 0..CLIENTS {
        let client = context.connect(&context.servers()).await;

        let before = client.get_data("/").send();
        let created = client.create("/node-", b"").sequential().send();
        let behind = client.get_children("/").send();
        let written = client.set_data("/", b"").send();

        in_time(before).await.unwrap();
        let (path, _) = in_time(created).await.unwrap();
        let (children, _) = in_time(behind).await.unwrap();
        assert!(children.iter().any(|child| path.ends_with(child)), "a read shows what was written before it");
        in_time(written).await.unwrap();
        in_time(client.close()).await;
    }
}

pub async fn detecting_an_old_server_by_a_watch_removal_loses_no_request(context: TestContext) {
    for _ in 0..CLIENTS {
        let client = context.connect(&context.servers()).await;
        let (_, _, watcher) = client.get_data("/").watch().await.unwrap();

        drop(watcher);

        assert!(in_time(client.exists("/").send()).await.unwrap().is_some());
        in_time(client.close()).await;
    }
}
