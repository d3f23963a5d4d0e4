//! Lists and creates the nodes of *releases*, the versions of a configuration: see [`layout`].

use std::sync::Arc;

use bytes::Bytes;

use super::layout::{self, Paths, ReleaseState, SettingNode};
use crate::{
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    recipes::{
        support::{cleanup::child, futures::join_all, parents::ensure_container, retry::RetryPolicy},
        update::Found,
    },
    record::Acl,
    request::{Create2, Op},
};

/// The nodes of the releases, and the options for writing them.
#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) client: Client,
    pub(super) paths: Arc<Paths>,
    pub(super) acl: Option<Arc<[Acl]>>,
    pub(super) retry: RetryPolicy,
    /// The maximum number of settings in one transaction.
    pub(super) batch: usize,
    /// How many releases a prune keeps.
    pub(super) keep: usize,
}

pub(super) struct StoredRelease {
    number: u64,
    pub(super) name: String,
    pub(super) node: Found,
}

impl Store {
    pub(super) fn create_op<'a>(&'a self, path: &'a str, data: Bytes, mode: CreateMode) -> Op<'a> {
        Op::Create(Create2 { mode, acl: self.acl.as_deref(), ..Create2::new(path, data) })
    }

    pub(super) fn create_setting_op<'a>(&'a self, (path, data): &'a SettingNode<'_>) -> Op<'a> {
        self.create_op(path, Bytes::clone(data), CreateMode::Persistent)
    }

    /// Lists all releases, complete or not, for a caller that is about to add one.
    pub(super) async fn names_or_create_parent(&self) -> Result<Vec<String>, Error> {
        match self.client.get_children(&self.paths.releases).resend().await {
            Ok((names, _)) => {
                Ok(names.iter().filter(|name| layout::number(name).is_some()).map(str::to_string).collect())
            }
            Err(Error::Server(ErrorCode::NoNode)) => {
                ensure_container(&self.client, &self.paths.releases, self.acl.as_deref()).await?;
                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the releases that can be made current, sorted by number.
    pub(super) async fn published(&self) -> Result<Vec<StoredRelease>, Error> {
        let mut published = self.releases().await?;
        published.retain(|release| is_published(&release.node));
        Ok(published)
    }

    /// Returns all releases, complete or not, sorted by number.
    pub(super) async fn releases(&self) -> Result<Vec<StoredRelease>, Error> {
        let (names, _) = match self.client.get_children(&self.paths.releases).resend().await {
            Err(Error::Server(ErrorCode::NoNode)) => return Ok(Vec::new()),
            names => names?,
        };
        let numbered = names.iter().filter_map(|name| Some((layout::number(name)?, name)));
        let reads = numbered.map(|(number, name)| async move {
            let node = Found::read(&self.client, &child(&self.paths.releases, name)).await?;
            Ok::<_, Error>(node.map(|node| StoredRelease { number, name: name.to_string(), node }))
        });
        let mut releases = Vec::new();
        for read in join_all(reads).await {
            // Skips a release that was deleted since the listing.
            releases.extend(read?);
        }
        // Concurrent publishers can choose the same number.
        releases.sort_unstable_by(|one, other| (one.number, &one.name).cmp(&(other.number, &other.name)));
        Ok(releases)
    }
}

pub(super) fn is_published(release: &Found) -> bool {
    matches!(ReleaseState::decode(&release.data), Some(ReleaseState::Published(_)))
}
