//! The workloads on many nodes, written with plain calls, because the crate `zookeeper-client`
//! has no recipes for them.
//!
//! `pipeline(items, window, send, on_result)` sends a request for each item, with up to `window` in
//! flight. Batches use a window of `WINDOW / BATCH`, which keeps as many operations in flight.

use std::{collections::HashMap, time::Instant};

use bench_harness::{Args, BATCH, Measurement, SMALL_DATA, TREE, WINDOW, pipeline, print_metric, tree_paths};
use zookeeper_client::{Acls, AddWatchMode, Client, CreateMode, MultiReadResult};

/// Measures reads of different nodes, single and batched ("bundled" in the metric names).
pub(crate) async fn bundles(client: &Client, args: &Args) {
    let paths: Vec<String> = tree_paths(args.operations).collect();
    // Single reads cover half of the nodes, as in the Java benchmark. Only rates are compared.
    let first_half = &paths[..paths.len() / 2];
    // Warms up the server's JIT compiler.
    read_batched(client, &paths).await;

    let began = Instant::now();
    let check = |_, read: Result<(Vec<u8>, _), _>| assert_eq!(read.expect("the node exists").0, SMALL_DATA);
    pipeline(first_half, WINDOW, |path| client.get_data(path), check).await;
    let single = first_half.len() as f64 / began.elapsed().as_secs_f64();

    let began = Instant::now();
    read_batched(client, &paths).await;
    let batched = paths.len() as f64 / began.elapsed().as_secs_f64();

    print_metric("single_per_s", single);
    print_metric("bundled_per_s", batched);
    print_metric("bundled_ratio", batched / single);
}

async fn read_batched(client: &Client, paths: &[String]) {
    let send = |batch: &[String]| {
        let mut reader = client.new_multi_reader();
        batch.iter().for_each(|path| reader.add_get_data(path).expect("the path is valid"));
        reader.commit()
    };
    let has_expected_data =
        |result: &&MultiReadResult| matches!(result, MultiReadResult::Data { data, .. } if *data == SMALL_DATA);
    pipeline(paths.chunks(BATCH), WINDOW / BATCH, send, |batch, results| {
        assert_eq!(results.expect("the request succeeds").iter().filter(has_expected_data).count(), batch.len());
    })
    .await;
}

/// Measures what a cache must do at least: it watches the tree, and reads it level by level into a
/// map, with a request for each node and for each child list.
pub(crate) async fn cache(client: &Client) {
    let measurement = Measurement::begin();
    let _watcher = client.watch(TREE, AddWatchMode::PersistentRecursive).await.expect("the request succeeds");
    let mut nodes = HashMap::new();
    let mut level = vec![TREE.to_owned()];
    while !level.is_empty() {
        let mut parents = Vec::new();
        pipeline(
            &level,
            WINDOW,
            |path| client.get_data(path),
            |path, read| {
                let (data, stat) = read.expect("the node exists");
                if stat.num_children > 0 {
                    parents.push(path.clone());
                }
                nodes.insert(path.clone(), (data, stat));
            },
        )
        .await;
        level.clear();
        pipeline(
            &parents,
            WINDOW,
            |parent| client.list_children(parent),
            |parent, names| {
                level.extend(names.expect("the node exists").iter().map(|name| format!("{parent}/{name}")));
            },
        )
        .await;
    }
    measurement.print_tree(|| nodes.values().filter(|(data, _)| *data == SMALL_DATA).count());
}

/// Measures creating and deleting nodes, batched and one by one.
pub(crate) async fn bulk(client: &Client, args: &Args) {
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    client.create("/bulk", b"", &options).await.expect("the node is new");
    let paths: Vec<String> = (0..args.operations).map(|number| format!("/bulk/{number}")).collect();
    let create_batch = |batch: &[String]| {
        let mut writer = client.new_multi_writer();
        batch.iter().for_each(|path| writer.add_create(path, &SMALL_DATA, &options).expect("the path is valid"));
        writer.commit()
    };
    let delete_batch = |batch: &[String]| {
        let mut writer = client.new_multi_writer();
        batch.iter().for_each(|path| writer.add_delete(path, None).expect("the path is valid"));
        writer.commit()
    };
    // The first pass only warms up. No table shows the metric `warm_up`.
    for (create_metric, delete_metric) in [("warm_up", "warm_up"), ("create_ms", "delete_ms")] {
        time_writes(create_metric, paths.chunks(BATCH), WINDOW / BATCH, create_batch).await;
        time_writes(delete_metric, paths.chunks(BATCH), WINDOW / BATCH, delete_batch).await;
    }
    time_writes("create_each_ms", &paths, WINDOW, |path| client.create(path, &SMALL_DATA, &options)).await;
    time_writes("delete_each_ms", &paths, WINDOW, |path| client.delete(path, None)).await;
    client.delete("/bulk", None).await.expect("the node has no children");
}

/// Sends a write for each item, and prints the milliseconds until all have succeeded.
async fn time_writes<I: Copy, T, E: std::fmt::Debug, F: Future<Output = Result<T, E>>>(
    metric: &str,
    items: impl IntoIterator<Item = I>,
    window: usize,
    send: impl Fn(I) -> F,
) {
    let began = Instant::now();
    pipeline(items, window, send, |_, written| _ = written.expect("the request succeeds")).await;
    print_metric(metric, began.elapsed().as_secs_f64() * 1e3);
}
