//! Ephemeral nodes, and lists of them.

use std::collections::VecDeque;
use std::sync::Arc;

use zk_proto::SessionId;
use zk_testing::sim::Rng;

use super::RecordedClient;
use crate::chaos::rig::EPHEMERALS;
use crate::chaos::rig::client_process::recorded_client::REQUEST_TIMEOUT;
use crate::chaos::rig::history::{Call, Kind, Outcome, Returned};

/// The number of nodes that a client keeps.
const MAX_NODES: usize = 4;

/// Creates nodes, and deletes the oldest of its session when there are enough.
pub(super) async fn create_and_delete(client: Arc<RecordedClient>, mut rng: Rng) {
    let mut own: VecDeque<(SessionId, String)> = VecDeque::new();
    while let Some(session) = client.session().await {
        own.retain(|(of, _)| *of == session);
        let (id, data) = client.next();
        let path = format!("{EPHEMERALS}/{id}");
        let call = Call::Create { path: path.clone(), kind: Kind::Ephemeral };
        let create = client.zk.create(&path, data.as_bytes()).ephemeral().in_session(session).timeout(REQUEST_TIMEOUT);
        let returned = |(path, stat): &(String, zk_proto::record::Stat)| {
            Outcome::Done(Returned::Created { path: path.clone(), czxid: stat.czxid.0 })
        };
        if client.record(id, Some(session), call, create.into_future(), returned).await.is_ok() {
            own.push_back((session, path));
        }
        if own.len() > MAX_NODES {
            let Some((session, path)) = own.pop_front() else { continue };
            let (id, _) = client.next();
            let delete = client.zk.delete(&path).in_session(session).timeout(REQUEST_TIMEOUT).into_future();
            let call = Call::Delete { path: path.clone() };
            _ = client.record(id, Some(session), call, delete, |()| Outcome::Done(Returned::Nothing)).await;
        }
        client.pause(rng.millis(300, 2_000)).await;
    }
}

/// Lists ephemeral nodes behind a write of its own, so that the list shows everything that was
/// acknowledged before.
pub(super) async fn list(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session().await {
        let (id, _) = client.next();
        let call = Call::List { path: EPHEMERALS.to_owned() };
        let work = async {
            client.set(session, &client.own, None).await?;
            let (names, _) = client.zk.get_children(EPHEMERALS).in_session(session).timeout(REQUEST_TIMEOUT).await?;
            Ok(names.iter().map(|name| name.to_string()).collect())
        };
        let returned = |names: &std::collections::BTreeSet<String>| Outcome::Done(Returned::Names(names.clone()));
        _ = client.record(id, Some(session), call, work, returned).await;
        client.pause(rng.millis(1_000, 4_000)).await;
    }
}
