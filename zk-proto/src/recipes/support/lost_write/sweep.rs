//! Removes what a late write creates.

use core::time::Duration;

use super::Write;
use crate::{
    SessionId,
    client::{Client, Error},
    path,
    recipes::support::{
        cleanup::{Leftover, Removable, child, clean_up},
        search::search_for,
        session::sleep_while_open,
    },
};

/// How often the client looks for a node that may appear. A watch would need a permission, and on
/// the parent of a lock it would fire for every contender.
const INTERVAL: Duration = Duration::from_secs(2);

impl Write {
    /// Removes a node whenever it appears, for as long as the write can land.
    pub(crate) fn sweep(self, client: &Client, session: SessionId, leftover: &(impl Removable + Clone)) {
        let Some(until) = self.lands_until(client) else { return };
        let leftover = leftover.clone();
        client.for_recipe().spawn(move |client| async move {
            while sleep_while_open(&client, INTERVAL).await && client.session() == Some(session) {
                let mut leftover = leftover.clone();
                if client.driver_time() >= until {
                    return clean_up(&client, session, leftover);
                }
                // The next round makes up for an error.
                _ = leftover.try_remove(&client, session).await;
            }
        });
    }

    /// Removes the sequential nodes that a late create leaves beside the one at `kept`. All their
    /// names begin with the unique `prefix`.
    pub(crate) fn sweep_twins(self, client: &Client, session: SessionId, prefix: &str, kept: &str) {
        if let Some(write) = self.unsettled(client) {
            let parent = path::parent(kept).unwrap_or("/").to_owned();
            write.sweep(
                client,
                session,
                &Twin { parent, prefix: prefix.to_owned(), kept: path::name(kept).to_owned() },
            );
        }
    }
}

/// Something to remove now, and again if a write creates it late. The write may still be in
/// flight, so that is only known after the first removal.
pub(crate) struct AlsoLate<R> {
    leftover: R,
    write: Write,
}

impl<R> AlsoLate<R> {
    pub(crate) fn new(leftover: R, write: Write) -> Self {
        Self { leftover, write }
    }
}

impl<R: Removable + Clone> Removable for AlsoLate<R> {
    fn path(&self) -> String {
        self.leftover.path()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        self.leftover.try_remove(client, session).await?;
        self.write.sweep(client, session, &self.leftover);
        Ok(())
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
        match search_for(client, session, &self.parent, &self.prefix, &is_twin).await? {
            Some(path) => Leftover::Node { path }.try_remove(client, session).await,
            None => Ok(()),
        }
    }
}
