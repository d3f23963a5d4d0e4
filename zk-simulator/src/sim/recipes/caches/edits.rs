//! Random changes to a tree, for the workloads of caches.

use zk_proto::client::{Client, Error};

use crate::sim::recipes::common::is_active;
use crate::sim::{Process, Rng};

/// Changes these nodes and what is below them until no more faults happen, or the client has ended.
///
/// Children get one of `names`, down to `depth` levels below the roots.
pub(crate) async fn edit(process: Process, client: Client, roots: &[&str], names: &[&str], depth: usize) {
    let mut number = 0;
    while is_active(&process, &client) {
        let path = process.rng(|rng| {
            let mut path = rng.choose(roots).to_owned();
            for _ in 0..rng.between(0, depth) {
                path = format!("{path}/{}", rng.choose(names));
            }
            path
        });
        for _ in 0..process.rng(|rng| rng.between(1, 4)) {
            number += 1;
            let mut data = format!("{}.{number}", process.number()).into_bytes();
            data.resize(data.len() + process.rng(Rng::rare_size), b' ');
            _ = change(&process, &client, &path, names, &data).await;
        }
        let pause = process.rng(|rng| rng.millis(0, 1_500));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
}

/// Makes one random change to a node. Fails if the change is impossible.
async fn change(process: &Process, client: &Client, path: &str, names: &[&str], data: &[u8]) -> Result<(), Error> {
    match process.rng(|rng| rng.below(10)) {
        0..=2 => {
            _ = client.create(path, data).await?;
        }
        3 => {
            _ = client.create(path, data).ephemeral().await?;
        }
        4 | 5 => {
            _ = client.set_data(path, data).await?;
        }
        6 => delete_all(client, path).await?,
        7 => client.delete(path).await?,
        8 => {
            // Replaces the node by one of the same version.
            _ = client.multi().delete(path, None).create(path, data).await?;
        }
        _ => {
            // Replaces the node by one with another child but the same number of changes.
            let [old, new] = process.rng(|rng| [rng.choose(names), rng.choose(names)]);
            let (old, new) = (format!("{path}/{old}"), format!("{path}/{new}"));
            let multi = client.multi().delete(&old, None).delete(path, None).create(path, data);
            _ = multi.create(&new, data).await?;
        }
    }
    Ok(())
}

/// Deletes a node with all that is below it.
async fn delete_all(client: &Client, path: &str) -> Result<(), Error> {
    let mut found = vec![path.to_owned()];
    let mut looked_at = 0;
    while let Some(next) = found.get(looked_at).cloned() {
        looked_at += 1;
        let (children, _) = client.get_children(&next).await?;
        found.extend(children.iter().map(|name| format!("{next}/{name}")));
    }
    for path in found.iter().rev() {
        client.delete(path).await?;
    }
    Ok(())
}
