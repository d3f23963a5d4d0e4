//! Copies a tree from one ensemble to another, and keeps the copy up to date.
//!
//! The program caches both trees, and repeatedly writes their differences to the target. The copy
//! therefore recovers by itself after a crash, a lost reply or another client's change.
//!
//! ```text
//! cargo run -q -p zk-tokio --example sync_ensembles
//! ```

use std::{error::Error, sync::Arc, time::Duration};

use tokio::time;
use zk_testing::TestServer;
use zk_tokio::{
    Client, ErrorCode, ErrorKind, SessionId,
    recipes::{CacheView, CachedNode, NodeCache, TreeCache},
    request::Op,
};

/// How many changes are sent at once.
const BATCH: usize = 32;

/// The pause after a batch that has changed nothing.
const RETRY: Duration = Duration::from_secs(1);

/// Makes the target's tree at `root` equal to the source's whenever either changes. Returns only on
/// an error. It has no state of its own, so it can be stopped and started at any time.
pub(crate) async fn sync(source: &Client, target: &Client, root: &str) -> Result<(), zk_tokio::Error> {
    let original = TreeCache::new(source, root)?;
    let copy = TreeCache::new(target, root)?;
    // Snapshots of the source and the target. `changed(&old)` waits for a newer snapshot.
    let mut wanted = original.synced().await?;
    let mut present = copy.synced().await?;
    loop {
        // All changes of a batch are in flight at the same time. Each is a `multi` of its own,
        // which accepts any kind of `Op`, and lets one change fail without affecting the others.
        let changes: Vec<_> =
            differences(&wanted, &present).take(BATCH).map(|change| target.multi().op(change).send()).collect();
        if changes.is_empty() {
            for error in wanted.iter().chain(present.iter()).filter_map(|(_, node)| node.err()) {
                eprintln!("the trees may differ: {error}");
            }
            tokio::select! {
                changed = original.changed(&wanted) => wanted = changed?,
                changed = copy.changed(&present) => present = changed?,
            }
            continue;
        }
        for change in changes {
            if let Err(error) = change.await
                && !is_recoverable(&error)
            {
                return Err(error);
            }
        }
        // Any other view may lack these writes, and the next comparison would repeat them.
        let written = copy.caught_up().await?;
        // The cache returns the same view if all writes have failed.
        if Arc::ptr_eq(&written, &present) {
            time::sleep(RETRY).await;
        }
        present = written;
        wanted = original.snapshot()?;
    }
}

/// Returns whether the next comparison repairs this failed write.
fn is_recoverable(error: &zk_tokio::Error) -> bool {
    let was_cache_outdated =
        matches!(error.code(), Some(ErrorCode::NodeExists | ErrorCode::NoNode | ErrorCode::NotEmpty));
    let was_interrupted = matches!(error.kind(), ErrorKind::Lost | ErrorKind::Ended { .. });
    was_cache_outdated || was_interrupted || error.code() == Some(ErrorCode::ThrottledOp)
}

/// Returns the operations that make `present` equal to `wanted`: parents are created before their
/// children, and deleted after them. Ephemeral nodes belong to sessions of the source, and are left
/// out. So are nodes that either client cannot read.
fn differences<'a>(wanted: &'a CacheView, present: &'a CacheView) -> impl Iterator<Item = Op<'static>> + 'a {
    let persistent = readable(wanted).filter(|(_, node)| node.stat.ephemeral_owner == SessionId(0));
    let writes = persistent.filter_map(|(path, node)| match present.get(path).ok()? {
        None => Some(Op::create(path, &*node.data)),
        Some(copy) if copy.data != node.data => Some(Op::set_data(path, &*node.data, None)),
        Some(_) => None,
    });
    let mut surplus: Vec<&str> =
        readable(present).map(|(path, _)| path).filter(|path| matches!(wanted.get(path), Ok(None))).collect();
    // A view lists parents before their children, and deletions need the opposite order.
    surplus.reverse();
    writes.chain(surplus.into_iter().map(|path| Op::delete(path, None)))
}

fn readable(view: &CacheView) -> impl Iterator<Item = (&str, &Arc<CachedNode>)> {
    view.iter().filter_map(|(path, node)| Some((path, node.ok()?)))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let north = TestServer::start()?;
    let south = TestServer::start()?;
    let source = zk_tokio::connect(&north.connect_string()).await?;
    let target = zk_tokio::connect(&south.connect_string()).await?;
    source.create("/app/hosts/db", b"10.0.0.7").parents().await?;
    target.create("/app/old/host", b"10.0.0.1").parents().await?;

    let changes = async {
        let copied = NodeCache::new(&target, "/app/hosts/db")?;
        // `when` waits until its closure returns `Some`. `data()` is `None` while the node is
        // missing.
        copied.when(|node| (node.data()? == "10.0.0.7").then_some(())).await?;
        println!("copied");

        source.set_data("/app/hosts/db", b"10.0.0.8").await?;
        copied.when(|node| (node.data()? == "10.0.0.8").then_some(())).await?;
        println!("copied the change");

        source.delete("/app/hosts/db").await?;
        copied.when(|node| node.data().is_none().then_some(())).await?;
        println!("deleted");
        Ok::<_, zk_tokio::Error>(())
    };
    tokio::select! {
        ended = sync(&source, &target, "/app") => ended?,
        done = changes => done?,
    }
    assert_eq!(target.get_children("/app").await?.0.to_sorted(), ["hosts"], "the old node was deleted too");
    Ok(())
}
