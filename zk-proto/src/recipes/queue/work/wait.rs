//! Workers without an item wait in line, and only the first watches the queue.
//!
//! The line only saves requests: claims alone decide which worker gets an item. So a worker that
//! cannot join the line, or loses its node there, watches the queue as the first one does.

use std::{pin::pin, sync::atomic::Ordering::Relaxed};

use super::{
    super::entries::{
        name_format::NameFormat,
        store::{in_one_session, watched},
    },
    Delivery, WorkLayout, WorkQueue,
    choose::Search,
};
use crate::{
    client::Error,
    code::ErrorCode,
    path,
    recipes::{
        cleanup::child,
        contention::ContenderQueue,
        futures::{Either, join, join_all, select},
        lock::LockLayout,
        recheck::{check_in_turn, pause_unheld},
        session::repeat,
    },
    record::Stat,
};

/// The `Stat`s of the parents of the entries and of the claims.
type Stats = (Stat, Option<Stat>);

impl WorkQueue {
    /// Waits for a free entry, and claims it.
    pub(super) async fn wait_for_entry(&self) -> Result<Delivery, Error> {
        // Nodes that the server does not let the client delete must not pile up.
        if !self.store.client.has_undeleted_nodes() && !self.is_below_quota().await {
            match self.wait_in_line().await {
                // The worker's node is deleted while it lists the queue for another claim.
                Err(error) if is_over_quota(&error) => self.contention.has_met_quota.store(true, Relaxed),
                taken => return taken,
            }
        }
        self.watch_for_entry().await
    }

    async fn wait_in_line(&self) -> Result<Delivery, Error> {
        let mut line = ContenderQueue::new(&self.store.client, &self.line(), LockLayout::default().names())?;
        line.acl.clone_from(&self.store.acl);
        let (mut turn, mut listed) = (pin!(line.wait()), None);
        let _turn = loop {
            match select(turn.as_mut(), pin!(self.entry_seems_left(&mut listed))).await {
                Either::First(Err(error)) if is_over_quota(&error) => return Err(error),
                Either::First(turn) => break turn,
                Either::Second(()) => {}
            }
            if let Some(delivery) = self.claim_free().await? {
                evict_first(&line).await;
                return Ok(delivery);
            }
        };
        self.watch_for_entry().await
    }

    /// Waits until the first worker seems to have left an entry: the entries outnumber the claims,
    /// and the claims stay the same for a turn. Returns only once for the same `Stat`s.
    async fn entry_seems_left(&self, listed: &mut Option<Stats>) {
        let client = &self.store.client;
        // Other queues may use a parent that the program has chosen, so its `Stat` proves nothing.
        let is_shared = self.claims != self.layout.paths(&self.path).1;
        let has_line_among_claims = matches!(self.layout, WorkLayout::Curator | WorkLayout::CuratorPriority);
        loop {
            pause_unheld(client).await;
            // Both ask for a turn at once, so that no other check comes between them.
            let entries = async { (check_in_turn(client, &self.store.path, false).await, client.last_zxid()) };
            let ((entries, then), claims) = join(entries, check_in_turn(client, &self.claims, false)).await;
            let (Ok(Some(entries)), Ok(claims)) = (entries, claims) else { continue };

            let is_quiet = is_shared || claims.is_none_or(|claims| claims.pzxid <= then);
            let others = self.contention.other_children.load(Relaxed).max(has_line_among_claims.into());
            let others = i32::try_from(others).unwrap_or(i32::MAX);
            let claimed =
                claims.filter(|_| !is_shared).map_or(0, |claims| claims.num_children.saturating_sub(others).max(0));
            let stats = Some((entries, claims));
            if is_quiet && entries.num_children > claimed && *listed != stats {
                *listed = stats;
                return;
            }
        }
    }

    /// Returns whether a hard quota counts the nodes of the line, where they would take the room of
    /// entries and claims. Asks the server only once.
    async fn is_below_quota(&self) -> bool {
        let (known, client) = (&self.contention, &self.store.client);
        if !known.has_read_quotas.load(Relaxed) {
            let (line, server) = (client.root().to_server(&self.line()).into_owned(), &client.without_chroot());
            // Servers ignore a quota of the root.
            let reads = path::ancestors(&line).filter(|above| *above != "/").map(|above| async move {
                let limits = format!("/zookeeper/quota{above}/zookeeper_limits");
                repeat(server, || server.get_data(&limits).resend()).await.is_ok_and(|(data, _)| limits_count(&data))
            });
            known.has_met_quota.fetch_or(join_all(reads).await.contains(&true), Relaxed);
            known.has_read_quotas.store(true, Relaxed);
        }
        known.has_met_quota.load(Relaxed)
    }

    /// Returns the parent of the waiting workers' nodes. Queues that share their path or their
    /// claims do not share it.
    fn line(&self) -> String {
        let kind = match self.layout {
            WorkLayout::Native => return child(&self.path, "waiting"),
            WorkLayout::Kazoo => return child(&self.path, "waiting-kazoo"),
            WorkLayout::Curator if self.store.form == NameFormat::Id => "id",
            WorkLayout::Curator => "plain",
            WorkLayout::CuratorPriority => "priority",
        };
        let path = self.store.client.root().to_server(&self.path).replace('%', "%25").replace('/', "%2F");
        // Curator warns of each foreign node among the entries, and never lists the claims.
        child(&self.claims, &format!("waiting-{kind}{path}"))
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

/// Deletes the node of the first worker, which has crashed or is not polled, so that the next one
/// watches the queue. If this fails, the next check tries again.
async fn evict_first(line: &ContenderQueue) {
    if let Some(first) = line.contenders().await.unwrap_or_default().first() {
        line.client.delete(&child(&line.path, first)).send().detach();
    }
}

fn is_over_quota(error: &Error) -> bool {
    error.code() == Some(ErrorCode::QuotaExceeded)
}

/// Returns whether a quota has a hard limit for the number of nodes. Its data is like
/// `count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=20`, where -1 means no limit.
fn limits_count(limits: &[u8]) -> bool {
    let mut pairs = limits.split(|byte| b",;".contains(byte));
    pairs.any(|pair| matches!(pair.strip_prefix(b"countHardLimit="), Some([b'0'..=b'9', ..])))
}
