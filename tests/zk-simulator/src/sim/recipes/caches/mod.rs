//! Workloads for the node, children and tree caches.
//!
//! Clients change nodes at random with [`edit_randomly`], while caches watch those nodes. Begin
//! with `node`. `tree` tests the caches that report events. `replay` builds a tree from these
//! events, and compares it with the committed history. Each client also has a cache of which it
//! only calls `caught_up` and `synced`.

mod node;
mod replay;
mod tree;

use zk_proto::client::{Client, Error};

use super::task::{Pause, Task};
use crate::Rng;

pub use node::NodeCaching;
pub use tree::{ChildrenCaching, TreeCaching};

/// Changes `roots` and their descendants at random, until faults stop or the client has ended.
///
/// Children get one of `names`, down to `depth` levels below the roots.
pub(super) async fn edit_randomly(task: Task, roots: &[&str], names: &[&str], depth: usize) {
    let mut edit_count = 0;
    let edit_one_node = async || {
        let path = random_path(&task, roots, names, depth);
        for _ in 0..task.random_between(1, 4) {
            edit_count += 1;
            let mut data = format!("{}.{edit_count}", task.process_number()).into_bytes();
            // Occasionally pad the data, by up to 1 MB.
            data.resize(data.len() + task.rng(Rng::rare_size), b' ');
            change(&task, &path, names, &data).await;
        }
    };
    // The only error is that the client has ended.
    _ = task.repeat_until_faults_end(Pause { max_ms: 1_500 }, edit_one_node).await;
}

/// Makes one change of the kind that [`edit_randomly`] makes.
async fn edit_once(task: &Task, root: &str, names: &[&str], depth: usize) {
    change(task, &random_path(task, &[root], names, depth), names, b"once").await;
}

fn random_path(task: &Task, roots: &[&str], names: &[&str], depth: usize) -> String {
    let mut path = task.choose(roots).to_owned();
    for _ in 0..task.random_between(0, depth) {
        path = format!("{path}/{}", task.choose(names));
    }
    path
}

/// Makes one random change to a node, if that is possible.
async fn change(task: &Task, path: &str, names: &[&str], data: &[u8]) {
    let client = &task.client;
    match task.random_below(10) {
        0..=2 => _ = client.create(path, data).await,
        3 => _ = client.create(path, data).ephemeral().await,
        4 | 5 => _ = client.set_data(path, data).await,
        6 => _ = delete_all(client, path).await,
        7 => _ = client.delete(path).await,
        // Recreates the node in one transaction, so that its `version` may look unchanged.
        8 => _ = client.multi().delete(path, None).create(path, data).await,
        _ => {
            // Recreates the node with another child, so that its `cversion` may look unchanged.
            let old = format!("{path}/{}", task.choose(names));
            let new = format!("{path}/{}", task.choose(names));
            _ = client.multi().delete(&old, None).delete(path, None).create(path, data).create(&new, data).await;
        }
    }
}

/// Deletes a node with all that is below it.
async fn delete_all(client: &Client, path: &str) -> Result<(), Error> {
    let mut found = vec![path.to_owned()];
    let mut listed = 0;
    while let Some(next) = found.get(listed).cloned() {
        listed += 1;
        let (children, _) = client.get_children(&next).await?;
        found.extend(children.iter().map(|name| format!("{next}/{name}")));
    }
    for path in found.iter().rev() {
        client.delete(path).await?;
    }
    Ok(())
}
