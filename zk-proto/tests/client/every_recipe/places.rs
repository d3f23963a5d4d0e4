//! By default a recipe writes only at and below its own path, missing ancestors aside.

use smol::future::poll_once;
use zk_proto::code::AddWatchMode;

use super::{kinds::Recipe, refusals::script};
use crate::refusals::world::run;

/// Returns the nodes at and below which a recipe of the list writes.
fn places(name: &str) -> &'static [&'static str] {
    match name {
        "multi_lock" => &["/a/1", "/a/2"],
        "node_cache" | "shared_value" => &["/a/b"],
        "kept_node" | "persistent_kept_node" => &["/a/node"],
        // The caller names each node.
        "write_batcher" => &["/a0"],
        // Options.
        "exact_queue" => &["/a", "/a-receipts"],
        "queue_in_turn" => &["/a", "/a-turn"],
        "atomic_number" => &["/a", "/a-ops"],
        // Layouts of other libraries. Curator's claims cannot be among its entries.
        "semaphore_of_kazoo" => &["/a", "/a-__lock__"],
        "id_queue" => &["/a", "/a-claims"],
        _ => &["/a"],
    }
}

fn is_within(path: &str, top: &str) -> bool {
    path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

pub(super) fn check(name: &str, recipe: &Recipe) {
    let written = run(async |scene| {
        let witness = scene.new_client();
        let mut watcher = witness.add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();
        script(&scene, recipe).await;
        scene.settle().await;
        let mut written = Vec::new();
        while let Some(event) = poll_once(watcher.changed()).await {
            written.push(event.unwrap().path.to_string());
        }
        written
    });

    for path in &written {
        assert!(places(name).iter().any(|place| is_within(path, place) || is_within(place, path)), "{path}");
    }
    for place in places(name) {
        assert!(written.iter().any(|path| is_within(path, place)), "nothing was written at {place}");
    }
}
