//! The parents of the client's spans.

use tracing_subscriber::{prelude::*, registry};
use zk_testing::tokio::Cluster;
use zk_tokio::recipes::NodeCache;

use crate::{Output, in_own_process, in_virtual_time, text_layer};

#[test]
fn a_callers_span_gets_no_background_request() {
    in_own_process("spans::a_callers_span_gets_no_background_request", || {
        registry().with(text_layer()).init();

        // The driver runs inside the span, as it does on a thread that waits with `zk-blocking`.
        let _entered = tracing::info_span!("handler").entered();
        in_virtual_time(async {
            let client = Cluster::new().connect().await.unwrap();
            client.create("/a", b"").await.unwrap();
            NodeCache::new(&client, "/a").unwrap().synced().await.unwrap();
        });

        let lines = Output::take_lines();
        let is_in_span = |operation| lines.iter().find(|line| line.contains(operation)).unwrap().contains("handler:");
        assert!(is_in_span("operation=create"), "{lines:#?}");
        assert!(!is_in_span("operation=getData"), "{lines:#?}");
    });
}
