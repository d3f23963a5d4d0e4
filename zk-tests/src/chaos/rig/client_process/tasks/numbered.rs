//! Sequential nodes, which are never deleted.

use std::sync::Arc;

use zk_testing::sim::Rng;

use super::RecordedClient;
use crate::chaos::rig::client_process::recorded_client::REQUEST_TIMEOUT;
use crate::chaos::rig::history::{Call, Kind, Outcome, Returned};

/// Creates nodes one after another.
pub(super) async fn number(client: Arc<RecordedClient>, mut rng: Rng) {
    while let Some(session) = client.session().await {
        let (id, _) = client.next();
        let path = format!("/chaos/log/{id}-");
        let call = Call::Create { path: path.clone(), kind: Kind::Numbered };
        let create = client.zk.create(&path, b"").sequential().in_session(session).timeout(REQUEST_TIMEOUT);
        let returned = |(path, stat): &(String, zk_proto::record::Stat)| {
            Outcome::Done(Returned::Created { path: path.clone(), czxid: stat.czxid.0 })
        };
        _ = client.record(id, Some(session), call, create.into_future(), returned).await;
        client.pause(rng.millis(100, 900)).await;
    }
}
