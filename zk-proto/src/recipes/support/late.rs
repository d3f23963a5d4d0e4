//! Cleans up after writes that [land late](crate::session::late_writes).
//!
//! A recipe takes a [mark](Client::write_mark) before a write. If the reply is lost and the write
//! [may land late](Client::may_land_late), a read behind a sync does not prove that it never will.
//! The recipe then repeats the write so that only one of the two can succeed, or removes what the
//! first one creates. If it can do neither, it [waits](super::stall) or reports an unknown outcome.

use core::time::Duration;

use super::{
    cleanup::{Leftover, Removable, child, clean_up},
    search::search_for,
    session::sleep_while_open,
};
use crate::{
    SessionId,
    client::{Client, Error},
    path,
    session::late_writes::WriteMark,
};

/// How often the client looks for a node that may appear. A watch would need a permission, and on
/// the parent of a lock it would fire for every contender.
const INTERVAL: Duration = Duration::from_secs(2);

/// Removes a node whenever it appears, for as long as a write since `mark` can land late. Does
/// nothing if none can.
pub(crate) fn keep_removing(client: &Client, session: SessionId, mark: WriteMark, remains: &(impl Removable + Clone)) {
    let Some(until) = client.late_writes_until(mark) else { return };
    let remains = remains.clone();
    client.for_recipe().spawn(move |client| async move {
        while sleep_while_open(&client, INTERVAL).await && client.session() == Some(session) {
            let mut remains = remains.clone();
            if client.driver_time() >= until {
                return clean_up(&client, session, remains);
            }
            // The next round makes up for an error.
            _ = remains.try_remove(&client, session).await;
        }
    });
}

/// Something to remove now, and again if a write since a mark creates it late. The write may still
/// be in flight, so that is only known after the first removal.
pub(crate) struct AlsoLate<R> {
    remains: R,
    mark: WriteMark,
}

impl<R> AlsoLate<R> {
    pub(crate) fn new(remains: R, mark: WriteMark) -> Self {
        Self { remains, mark }
    }
}

impl<R: Removable + Clone> Removable for AlsoLate<R> {
    fn path(&self) -> String {
        self.remains.path()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        self.remains.try_remove(client, session).await?;
        keep_removing(client, session, self.mark, &self.remains);
        Ok(())
    }
}

/// Removes an ephemeral node as soon as no write since `mark` can land late. Until then, it makes
/// a write fail that would create it again.
pub(crate) fn remove_when_settled(client: &Client, session: SessionId, mark: WriteMark, node: impl Removable) {
    let Some(until) = client.late_writes_until(mark) else { return clean_up(client, session, node) };
    client.for_recipe().spawn(move |client| async move {
        if sleep_while_open(&client, until.saturating_since(client.driver_time())).await {
            clean_up(&client, session, node);
        }
    });
}

/// Removes the sequential nodes that late creates leave beside the one at `kept`. All their names
/// begin with the unique `prefix`.
pub(crate) fn remove_twins(client: &Client, session: SessionId, mark: WriteMark, prefix: &str, kept: &str) {
    if client.may_land_late(mark) {
        let parent = path::parent(kept).unwrap_or("/").to_owned();
        let twin = Twin { parent, prefix: prefix.to_owned(), kept: path::name(kept).to_owned() };
        keep_removing(client, session, mark, &twin);
    }
}

#[derive(Clone)]
struct Twin {
    parent: String,
    prefix: String,
    kept: String,
}

impl Removable for Twin {
    fn path(&self) -> String {
        child(&self.parent, &self.prefix)
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let is_twin = |number: &str| self.kept.strip_prefix(&self.prefix) != Some(number);
        match search_for(client, session, &self.parent, &self.prefix, is_twin).await? {
            Some(path) => Leftover::Node { path }.try_remove(client, session).await,
            None => Ok(()),
        }
    }
}
