//! Limits the size of a tree: `quota`.

use clap::Args;
use serde_json::json;
use zk_proto::{code::ErrorCode, path};

use crate::{
    failure::{About, Exit, Failure},
    input::node_path::NodePath,
    options::Options,
    session::{self, Session},
    text,
    tree::quotas::{QuotaNodes, StatsTrack, UNLIMITED},
};

const LIMITS_HELP: &str = "\
Without options, prints the current size and the limits.

Servers log a warning when a soft limit is exceeded. A request that would exceed a hard limit fails, \
on servers since 3.7 with enforceQuota=true.

The limits are stored below /zookeeper/quota, in nodes with the default ACL. If /zookeeper/quota is \
protected, a new quota needs a default ACL (ZK_DEFAULT_ACL), because all clients could change it \
otherwise.";

/// Print or set the limits on the number of nodes and bytes in a tree
#[derive(Args, Debug)]
#[command(after_help = LIMITS_HELP)]
pub(crate) struct Quota {
    /// The root of the tree, which itself counts towards the limits
    path: NodePath,

    /// The soft limit for the number of nodes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    nodes: Option<i64>,

    /// The soft limit for the bytes of all data
    #[arg(long, value_name = "BYTES", value_parser = text::size)]
    bytes: Option<usize>,

    /// The hard limit for the number of nodes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    hard_nodes: Option<i64>,

    /// The hard limit for the bytes of all data
    #[arg(long, value_name = "BYTES", value_parser = text::size)]
    hard_bytes: Option<usize>,

    /// Remove the quota
    #[arg(long, conflicts_with_all = ["nodes", "bytes", "hard_nodes", "hard_bytes"])]
    delete: bool,
}

impl Quota {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        path::validate(&self.path).map_err(|error| Failure::usage(error).about(&self.path))?;
        session::run(options, |session| {
            let quota_session = session.clone_for_reading(options);
            // Servers store a quota under the tree's full path, which includes the chroot.
            let quota =
                QuotaNodes::new(&quota_session, &session.client.root().to_server(&self.path)).about(&self.path)?;
            // Here `UNLIMITED` marks an omitted option.
            let wanted = StatsTrack {
                nodes: self.nodes.unwrap_or(UNLIMITED),
                bytes: byte_limit(self.bytes),
                hard_nodes: self.hard_nodes.unwrap_or(UNLIMITED),
                hard_bytes: byte_limit(self.hard_bytes),
            };
            if self.delete {
                let had_quota = quota.remove()?;
                return if had_quota { Ok(()) } else { Err(no_quota(&self.path)) };
            }
            let sets_nothing = wanted == StatsTrack::NONE;
            if sets_nothing {
                return self.print(session, &quota);
            }
            self.set(session, options, &quota, wanted)
        })
    }

    fn print(&self, session: &mut Session, quota: &QuotaNodes<'_>) -> Result<(), Failure> {
        let Some((limits, _)) = quota.limits()? else { return Err(no_quota(&self.path)) };
        let usage = quota.usage()?;
        if session.output.is_json() {
            let value = |value: i64| (value != UNLIMITED).then_some(value);
            return session.output.value(&json!({
                "path": &*self.path,
                "nodes": { "now": value(usage.nodes), "limit": value(limits.nodes), "hardLimit": value(limits.hard_nodes) },
                "bytes": { "now": value(usage.bytes), "limit": value(limits.bytes), "hardLimit": value(limits.hard_bytes) },
            }));
        }
        let text = |value: i64| if value == UNLIMITED { "none".to_string() } else { value.to_string() };
        let line =
            |name, used, soft, hard| format!("{name} {}, limit {}, hard limit {}", text(used), text(soft), text(hard));
        session.output.line(line("nodes", usage.nodes, limits.nodes, limits.hard_nodes))?;
        session.output.line(line("bytes", usage.bytes, limits.bytes, limits.hard_bytes))
    }

    /// Creates the quota, or updates those of its limits that the command line specifies.
    fn set(
        &self,
        session: &Session,
        options: &Options,
        quota: &QuotaNodes<'_>,
        wanted: StatsTrack,
    ) -> Result<(), Failure> {
        if session.read(session.client.exists(&self.path)).about(&self.path)?.is_none() {
            return Err(Failure::new(Exit::NoNode, ErrorCode::NoNode).about(&self.path));
        }
        let Some((current, version)) = quota.limits()? else {
            quota.refuse_open_limits(options).about(&self.path)?;
            // The nodes that store the quota get the client's default ACL.
            return quota.create(wanted, None);
        };
        let wanted_or_current = |wanted: i64, current: i64| if wanted == UNLIMITED { current } else { wanted };
        let merged = StatsTrack {
            nodes: wanted_or_current(wanted.nodes, current.nodes),
            bytes: wanted_or_current(wanted.bytes, current.bytes),
            hard_nodes: wanted_or_current(wanted.hard_nodes, current.hard_nodes),
            hard_bytes: wanted_or_current(wanted.hard_bytes, current.hard_bytes),
        };
        quota.update(merged, version)
    }
}

/// Selects the limits for [`remove_limits`].
pub(crate) struct LimitSelection {
    pub(crate) nodes: bool,
    pub(crate) bytes: bool,
    pub(crate) hard_nodes: bool,
    pub(crate) hard_bytes: bool,
}

/// Removes some limits of a quota, as zkCli's `delquota` does with an option.
pub(crate) fn remove_limits(session: &Session, path: &str, selected: LimitSelection) -> Result<(), Failure> {
    path::validate(path).map_err(|error| Failure::usage(error).about(path))?;
    let quota = QuotaNodes::new(session, &session.client.root().to_server(path)).about(path)?;
    let (current, version) = quota.limits()?.ok_or_else(|| no_quota(path))?;
    let remove_if = |is_removed: bool, limit: i64| if is_removed { UNLIMITED } else { limit };
    let remaining = StatsTrack {
        nodes: remove_if(selected.nodes, current.nodes),
        bytes: remove_if(selected.bytes, current.bytes),
        hard_nodes: remove_if(selected.hard_nodes, current.hard_nodes),
        hard_bytes: remove_if(selected.hard_bytes, current.hard_bytes),
    };
    quota.update(remaining, version)
}

fn no_quota(path: &str) -> Failure {
    Failure::new(Exit::NoNode, "there is no quota").about(path)
}

fn byte_limit(bytes: Option<usize>) -> i64 {
    bytes.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(UNLIMITED)
}
