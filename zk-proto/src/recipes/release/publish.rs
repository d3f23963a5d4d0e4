//! Publishes a release: in one transaction if it fits, otherwise as a draft.

use super::{
    super::{
        attempts::{Attempt, RetryLoop},
        guid::Guid,
        update::{Outcome, lost_write::PriorState},
    },
    Settings,
    draft::Draft,
    layout::{self, Manifest, Part, ReleaseState},
    store::{Expected, Proof, Store, Switch, timed_out},
};
use crate::{acl, client::Error, code::CreateMode};

impl Store {
    /// Publishes settings as a new release, and returns its name.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses a request.
    pub(super) async fn publish(&self, expected: Expected, settings: &Settings) -> Result<Outcome<String>, Error> {
        let mut retries = RetryLoop::begin(&self.client, self.retry).await?;
        loop {
            let before = match self.check_pointer(&retries, expected).await? {
                Outcome::Applied(before) => before,
                other => return Ok(other.map(|_| String::new())),
            };
            let Some(names) = retries.repeat(|| self.names()).await? else { return Ok(timed_out()) };
            let Some(guid) = retries.in_time(Guid::in_any_session(&self.client)).await? else { return Ok(timed_out()) };
            let name = layout::next_name(&names, guid);
            let batches = self.batches(&name, settings);
            let attempt = match before {
                None => Attempt::Conflict,
                Some(before) => self.publish_as(&retries, before, &name, Manifest::of(settings), &batches).await?,
            };
            if let Some(outcome) = retries.conclude(attempt).await? {
                return Ok(outcome.map(|()| name));
            }
        }
    }

    /// Divides the settings of the release `name` into transactions.
    fn batches<'a>(&self, name: &str, settings: &'a Settings) -> Vec<Vec<Part<'a>>> {
        let (default_acl, (_, id_bytes)) = (self.client.default_acl(), self.client.batch_sizes());
        let acl_bytes = |path: &str| {
            let default = || default_acl.as_ref()?.for_node(&self.client.root().to_server(path));
            let acl = self.acl.as_deref().map(Into::into).or_else(default);
            acl.map_or(0, |acl| acl::logged_bytes(&acl, id_bytes))
        };
        layout::batches(&self.paths.release(name), settings, self.batch, acl_bytes)
    }

    /// Writes the release `name` and sets the pointer to it, if the pointer is still in the state
    /// `before`.
    async fn publish_as(
        &self,
        retries: &RetryLoop<'_>,
        before: PriorState,
        name: &str,
        manifest: Manifest,
        batches: &[Vec<Part<'_>>],
    ) -> Result<Attempt, Error> {
        let path = self.paths.release(name);
        let published = ReleaseState::Published(manifest).write();
        if batches.len() > 1 {
            return Draft::publish(self, retries, before, name, published, batches).await;
        }
        let release = self.create(&path, published, CreateMode::Persistent);
        let settings = batches.iter().flatten().map(|part| self.setting(part));
        let ops: Vec<_> = core::iter::once(release).chain(settings).collect();
        let switch = Switch { before, name, proof: Proof::Published, session: None };
        self.switch(retries, &switch, &ops).await
    }
}
