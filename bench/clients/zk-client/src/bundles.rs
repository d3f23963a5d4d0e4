//! Reads of different nodes, a thousand in flight: what bundles gain.

use std::{collections::VecDeque, time::Instant};

use bench_harness::{Order, WINDOW, print_metric, tree_paths};
use zk_proto::client::Client;

use crate::trees::PROMISE;

/// Measures reads without and with the promise of small nodes.
pub(crate) async fn reads(client: &Client, order: &Order) {
    let paths: Vec<String> = tree_paths(order.operations).collect();
    let (some, small) = (&paths[..paths.len() / 2], client.with_small_nodes(PROMISE));
    // Warms up the server, which compiles its code while it runs.
    rate(&paths, &small).await;

    let single = rate(some, client).await;
    let bundled = rate(&paths, &small).await;

    print_metric("single_per_s", single);
    print_metric("bundled_per_s", bundled);
    print_metric("bundled_ratio", bundled / single);
}

/// Reads each node once. Returns the reads a second.
async fn rate(paths: &[String], client: &Client) -> f64 {
    let began = Instant::now();
    let mut pending = VecDeque::with_capacity(WINDOW);
    for path in paths {
        if pending.len() == WINDOW {
            crate::trees::next(&mut pending).await;
        }
        pending.push_back(client.get_data(path).send());
    }
    while !pending.is_empty() {
        crate::trees::next(&mut pending).await;
    }
    paths.len() as f64 / began.elapsed().as_secs_f64()
}
