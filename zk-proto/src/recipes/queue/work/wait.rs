//! Workers without an item wait in line, and only the first watches the queue.
//!
//! The line only saves requests: claims alone decide which worker gets an item. So a worker that
//! cannot join the line, or loses its node there, watches the queue as the first one does.

use std::pin::pin;

use super::{
    super::entries::{
        name_format::as_written,
        store::{in_one_session, watched},
    },
    Delivery, WorkLayout, WorkQueue,
    choose::Search,
};
use crate::{
    client::Error,
    recipes::{
        cleanup::child,
        contention::{ContenderQueue, Turn},
        futures::{Either, join, select},
        lock::LockLayout,
        recheck::next_check,
    },
};

impl WorkQueue {
    /// Waits for a free entry, and claims it.
    pub(super) async fn wait_in_line(&self) -> Result<Delivery, Error> {
        let mut turn = pin!(self.turn());
        let _turn = loop {
            // The first worker may have crashed, or its caller may not poll it.
            let entries = match select(turn.as_mut(), pin!(next_check(&self.store.client, &self.store.path))).await {
                Either::First(turn) => break turn,
                Either::Second(checked) => checked.ok().flatten().map_or(0, |stat| stat.num_children),
            };
            if entries > 0 {
                if let Some(delivery) = self.claim_free().await? {
                    return Ok(delivery);
                }
            }
        };
        self.watch_for_entry().await
    }

    /// Waits until this worker is the first in line. Returns `None` if it cannot wait there.
    async fn turn(&self) -> Option<Turn> {
        let client = &self.store.client;
        // Nodes that the server does not let the client delete must not pile up.
        if client.has_undeleted_nodes() {
            return None;
        }
        let mut line = ContenderQueue::new(client, &self.line(), LockLayout::default().names()).ok()?;
        line.acl.clone_from(&self.store.acl);
        line.wait().await.ok()
    }

    /// Returns the parent of the waiting workers' nodes. Queues that share their path or their
    /// claims do not share it.
    fn line(&self) -> String {
        match self.layout {
            WorkLayout::Native => child(&self.path, "waiting"),
            WorkLayout::Kazoo => child(&self.path, "waiting-kazoo"),
            // Curator warns of each foreign node among the entries, and never lists the claims.
            WorkLayout::Curator | WorkLayout::CuratorPriority => {
                child(&self.claims, &format!("waiting{}", as_written(&self.path)))
            }
        }
    }

    /// Watches the entries and the claims until this worker has claimed an entry.
    async fn watch_for_entry(&self) -> Result<Delivery, Error> {
        let store = &self.store;
        loop {
            let lists = in_one_session(&store.client, |session| async move {
                let lists = join(watched(store, session, &store.path), watched(store, session, &self.claims)).await;
                Ok((lists.0?, lists.1?))
            });
            let (session, ((entries, mut new_entry), (claims, mut claim_gone))) = lists.await?;
            match self.claim_listed(session, &entries, &claims).await? {
                Search::Delivery(delivery) => return Ok(*delivery),
                // The queue may be long by now, and this keeps its list.
                Search::Stale | Search::Crowded => {
                    if let Some(delivery) = self.claim_free().await? {
                        return Ok(delivery);
                    }
                }
                // The end of the session is a change too.
                Search::Nothing => _ = select(pin!(new_entry.changed()), pin!(claim_gone.changed())).await,
            }
        }
    }
}
