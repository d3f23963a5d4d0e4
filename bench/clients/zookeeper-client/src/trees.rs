//! The workloads on many nodes, written with plain calls, because the crate has no recipes for
//! them.

use std::{collections::HashMap, time::Instant};

use bench_harness::{BATCH, Measure, Order, SMALL_DATA, TREE, WINDOW, pipeline, print_metric, tree_paths};
use zookeeper_client::{Acls, AddWatchMode, Client, CreateMode, MultiReadResult};

/// Measures reads of different nodes, single and combined.
pub(crate) async fn bundles(client: &Client, order: &Order) {
    let paths: Vec<String> = tree_paths(order.operations).collect();
    let some = &paths[..paths.len() / 2];
    // Warms up the server, which compiles its code while it runs.
    read_combined(client, &paths).await;

    let began = Instant::now();
    let check = |_, read: Result<(Vec<u8>, _), _>| assert_eq!(read.expect("it is there").0, SMALL_DATA);
    pipeline(some, WINDOW, |path| client.get_data(path), check).await;
    let single = some.len() as f64 / began.elapsed().as_secs_f64();

    let began = Instant::now();
    read_combined(client, &paths).await;
    let bundled = paths.len() as f64 / began.elapsed().as_secs_f64();

    print_metric("single_per_s", single);
    print_metric("bundled_per_s", bundled);
    print_metric("bundled_ratio", bundled / single);
}

async fn read_combined(client: &Client, paths: &[String]) {
    let send = |batch: &[String]| {
        let mut reader = client.new_multi_reader();
        batch.iter().for_each(|path| reader.add_get_data(path).expect("a good path"));
        reader.commit()
    };
    let is_right =
        |result: &&MultiReadResult| matches!(result, MultiReadResult::Data { data, .. } if *data == SMALL_DATA);
    pipeline(paths.chunks(BATCH), WINDOW / BATCH, send, |batch, results| {
        assert_eq!(results.expect("it succeeds").iter().filter(is_right).count(), batch.len());
    })
    .await;
}

/// Measures what a cache must do at least: it watches the tree, and reads it level by level into a
/// map, with a request for each node and for each list.
pub(crate) async fn cache(client: &Client) {
    let measure = Measure::begin();
    let _watcher = client.watch(TREE, AddWatchMode::PersistentRecursive).await.expect("it succeeds");
    let mut nodes = HashMap::new();
    let mut level = vec![TREE.to_owned()];
    while !level.is_empty() {
        let mut parents = Vec::new();
        pipeline(
            &level,
            WINDOW,
            |path| client.get_data(path),
            |path, read| {
                let (data, stat) = read.expect("it is there");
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
                level.extend(names.expect("it is there").iter().map(|name| format!("{parent}/{name}")));
            },
        )
        .await;
    }
    measure.print_tree(|| nodes.values().filter(|(data, _)| *data == SMALL_DATA).count());
}

/// Measures creating and deleting nodes, combined and one by one.
pub(crate) async fn bulk(client: &Client, order: &Order) {
    let options = CreateMode::Persistent.with_acls(Acls::anyone_all());
    client.create("/bulk", b"", &options).await.expect("it is not there");
    let paths: Vec<String> = (0..order.operations).map(|number| format!("/bulk/{number}")).collect();
    let create_batch = |batch: &[String]| {
        let mut writer = client.new_multi_writer();
        batch.iter().for_each(|path| writer.add_create(path, &SMALL_DATA, &options).expect("a good path"));
        writer.commit()
    };
    let delete_batch = |batch: &[String]| {
        let mut writer = client.new_multi_writer();
        batch.iter().for_each(|path| writer.add_delete(path, None).expect("a good path"));
        writer.commit()
    };
    for (create, delete) in [("warm_up", "warm_up"), ("create_ms", "delete_ms")] {
        time_writes(create, paths.chunks(BATCH), WINDOW / BATCH, create_batch).await;
        time_writes(delete, paths.chunks(BATCH), WINDOW / BATCH, delete_batch).await;
    }
    time_writes("create_each_ms", &paths, WINDOW, |path| client.create(path, &SMALL_DATA, &options)).await;
    time_writes("delete_each_ms", &paths, WINDOW, |path| client.delete(path, None)).await;
    client.delete("/bulk", None).await.expect("it is empty");
}

/// Sends a write for each item, and prints the milliseconds until all have succeeded.
async fn time_writes<I: Copy, T, E: std::fmt::Debug, F: Future<Output = Result<T, E>>>(
    metric: &str,
    items: impl IntoIterator<Item = I>,
    window: usize,
    send: impl Fn(I) -> F,
) {
    let began = Instant::now();
    pipeline(items, window, send, |_, written| _ = written.expect("it succeeds")).await;
    print_metric(metric, began.elapsed().as_secs_f64() * 1e3);
}
