//! A tree for caches to follow: its nodes are created, changed and deleted.

use std::sync::Arc;

use zk_testing::sim::Rng;

use super::RecordedClient;
use crate::chaos::rig::client_process::recorded_client::REQUEST_TIMEOUT;
use crate::chaos::rig::history::{Call, Kind, Outcome, Returned};

/// Creates, sets and deletes nodes with a few names, so that names recur.
pub(super) async fn create_and_delete(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session().await {
        let path = node(&mut rng);
        match rng.below(5) {
            0 | 1 => {
                let (id, data) = client.next();
                let call = Call::Create { path: path.clone(), kind: Kind::Plain };
                let create = client.zk.create(&path, data.as_bytes()).in_session(session).timeout(REQUEST_TIMEOUT);
                let returned = |(path, stat): &(String, zk_proto::record::Stat)| {
                    Outcome::Done(Returned::Created { path: path.clone(), czxid: stat.czxid.0 })
                };
                _ = client.record(id, Some(session), call, create.into_future(), returned).await;
            }
            2 | 3 => drop(client.set(session, &path, None).await),
            _ => {
                let (id, _) = client.next();
                let call = Call::Delete { path: path.clone() };
                let delete = client.zk.delete(&path).in_session(session).timeout(REQUEST_TIMEOUT);
                let returned = |(): &()| Outcome::Done(Returned::Nothing);
                _ = client.record(id, Some(session), call, delete.into_future(), returned).await;
            }
        }
        client.pause(rng.millis(50, 500)).await;
    }
}

/// Returns the path of a node that may exist.
pub(super) fn node(rng: &mut Rng) -> String {
    let parent = rng.below(3);
    match rng.below(4) {
        0 => format!("/chaos/tree/{parent}"),
        child => format!("/chaos/tree/{parent}/{child}"),
    }
}
