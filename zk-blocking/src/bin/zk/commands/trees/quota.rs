//! Limits the size of a tree: `quota`.

use std::fmt::Write;

use clap::Args;
use serde_json::json;
use zk_blocking::{Error, ErrorCode, Wait, path};

use crate::{
    args::Options,
    failure::{About, Exit, Failure},
    input::node_path::NodePath,
    session,
    session::Session,
    text,
    tree::walk::{skip_unreadable, walk_tree, walked_nodes},
};

const QUOTAS: &str = "/zookeeper/quota";
const LIMITS: &str = "zookeeper_limits";
const USAGE: &str = "zookeeper_stats";

const LIMITS_HELP: &str = "\
Without options, prints the current size and the limits.

Servers log a warning when a soft limit is exceeded. A request that would exceed a hard limit fails,
on servers since 3.7 with enforceQuota=true.";

/// Print or set the limits on the number of nodes and bytes in a tree
#[derive(Args, Debug)]
#[command(after_help = LIMITS_HELP)]
pub(crate) struct Quota {
    /// The root of the tree, which counts too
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

/// Numbers of nodes and bytes, as in ZooKeeper's class of this name: the limits of a quota, or the
/// present size of its tree. −1 means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StatsTrack {
    nodes: i64,
    bytes: i64,
    hard_nodes: i64,
    hard_bytes: i64,
}

impl StatsTrack {
    const NONE: Self = Self { nodes: -1, bytes: -1, hard_nodes: -1, hard_bytes: -1 };

    /// Parses the data of a quota's nodes: `count=1,bytes=2=;byteHardLimit=3;countHardLimit=4`.
    fn parse(data: &[u8]) -> Self {
        let text = String::from_utf8_lossy(data);
        let mut track = Self::NONE;
        for pair in text.split([',', ';']) {
            let mut parts = pair.split('=');
            let (Some(name), Some(Ok(value))) = (parts.next(), parts.next().map(str::parse)) else { continue };
            match name {
                "count" => track.nodes = value,
                "bytes" => track.bytes = value,
                "countHardLimit" => track.hard_nodes = value,
                "byteHardLimit" => track.hard_bytes = value,
                _ => {}
            }
        }
        track
    }

    /// Encodes the limits so that servers of all releases can read them. Those before 3.7 stop at
    /// the second `=`.
    fn to_data(self) -> String {
        let Self { nodes, bytes, hard_nodes, hard_bytes } = self;
        let mut data = format!("count={nodes},bytes={bytes}");
        if (hard_nodes, hard_bytes) != (-1, -1) {
            _ = write!(data, "=;byteHardLimit={hard_bytes};countHardLimit={hard_nodes}");
        }
        data
    }
}

impl Quota {
    pub(crate) fn run(self, options: &Options) -> Result<(), Failure> {
        path::validate(&self.path).map_err(|error| Failure::usage(error).about(&self.path))?;
        session::run(options, |session| {
            // Quotas apply to the servers' paths, not to those below the chroot.
            let server_path = session.client.root().to_server(&self.path).into_owned();
            if server_path == "/" || server_path.starts_with("/zookeeper/") || server_path == "/zookeeper" {
                return Err(Failure::usage("the root and the servers' own nodes cannot have a quota").about(&self.path));
            }
            let quota = format!("{QUOTAS}{server_path}");
            let wanted = StatsTrack {
                nodes: self.nodes.unwrap_or(-1),
                bytes: number(self.bytes),
                hard_nodes: self.hard_nodes.unwrap_or(-1),
                hard_bytes: number(self.hard_bytes),
            };
            if self.delete {
                return self.remove(session, &quota);
            }
            if wanted == StatsTrack::NONE {
                return self.print(session, &quota);
            }
            self.set(session, &quota, wanted)
        })
    }

    fn print(&self, session: &mut Session, quota: &str) -> Result<(), Failure> {
        let Some(limits) = read(session, &format!("{quota}/{LIMITS}"))? else { return Err(self.no_quota()) };
        let now = read(session, &format!("{quota}/{USAGE}"))?.unwrap_or(StatsTrack::NONE);
        if session.output.is_json() {
            let value = |value: i64| (value != -1).then_some(value);
            return session.output.value(&json!({
                "path": &*self.path,
                "nodes": { "now": value(now.nodes), "limit": value(limits.nodes), "hardLimit": value(limits.hard_nodes) },
                "bytes": { "now": value(now.bytes), "limit": value(limits.bytes), "hardLimit": value(limits.hard_bytes) },
            }));
        }
        let text = |value: i64| if value == -1 { "none".to_string() } else { value.to_string() };
        for (name, now, limit, hard) in [
            ("nodes", now.nodes, limits.nodes, limits.hard_nodes),
            ("bytes", now.bytes, limits.bytes, limits.hard_bytes),
        ] {
            session.output.line(format_args!(
                "{name} {}, limit {}, hard limit {}",
                text(now),
                text(limit),
                text(hard)
            ))?;
        }
        Ok(())
    }

    fn set(&self, session: &Session, quota: &str, wanted: StatsTrack) -> Result<(), Failure> {
        if session.read(session.client.exists(&self.path)).about(&self.path)?.is_none() {
            return Err(Failure::new(Exit::NoNode, ErrorCode::NoNode).about(&self.path));
        }
        let limits = format!("{quota}/{LIMITS}");
        let timeout = session.request_timeout;
        let Some(present) = read(session, &limits)? else {
            refuse_nested_quota(session, quota)?;
            let above = path::ancestors(quota).take_while(|path| *path != QUOTAS).collect::<Vec<_>>();
            above.into_iter().rev().try_for_each(|path| create_if_missing(session, path, "").about(path))?;
            session
                .without_chroot
                .create(&limits, wanted.to_data().as_bytes())
                .timeout(timeout)
                .wait()
                .about(&limits)?;
            // The server updates the data.
            return create_if_missing(session, &format!("{quota}/{USAGE}"), "count=0,bytes=0").about(quota);
        };
        let keep_unset = |wanted: i64, present: i64| if wanted == -1 { present } else { wanted };
        let merged = StatsTrack {
            nodes: keep_unset(wanted.nodes, present.nodes),
            bytes: keep_unset(wanted.bytes, present.bytes),
            hard_nodes: keep_unset(wanted.hard_nodes, present.hard_nodes),
            hard_bytes: keep_unset(wanted.hard_bytes, present.hard_bytes),
        };
        session.without_chroot.set_data(&limits, merged.to_data().as_bytes()).timeout(timeout).wait().about(&limits)?;
        Ok(())
    }

    /// Deletes the quota's limits and usage nodes, and parents that have no other children.
    fn remove(&self, session: &Session, quota: &str) -> Result<(), Failure> {
        let delete = |path: &str| session.without_chroot.delete(path).timeout(session.request_timeout).wait();
        for node in [LIMITS, USAGE] {
            let path = format!("{quota}/{node}");
            match delete(&path) {
                Err(Error::Server(ErrorCode::NoNode)) if node == LIMITS => return Err(self.no_quota()),
                Ok(()) | Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error) => return Err(Failure::from(error).about(path)),
            }
        }
        for path in path::ancestors(quota).take_while(|path| *path != QUOTAS) {
            match delete(path) {
                Ok(()) | Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(Error::Server(ErrorCode::NotEmpty)) => break,
                Err(error) => return Err(Failure::from(error).about(path)),
            }
        }
        Ok(())
    }

    fn no_quota(&self) -> Failure {
        Failure::new(Exit::NoNode, "there is no quota").about(&self.path)
    }
}

fn number(bytes: Option<usize>) -> i64 {
    bytes.and_then(|bytes| i64::try_from(bytes).ok()).unwrap_or(-1)
}

fn read(session: &Session, path: &str) -> Result<Option<StatsTrack>, Failure> {
    match session.read(session.without_chroot.get_data(path)) {
        Ok((data, _)) => Ok(Some(StatsTrack::parse(&data))),
        Err(error) if error.0.code() == Some(ErrorCode::NoNode) => Ok(None),
        Err(error) => Err(Failure::from(error).about(path)),
    }
}

/// Creates a node unless it exists.
fn create_if_missing(session: &Session, path: &str, data: &str) -> Result<(), Error> {
    match session.without_chroot.create(path, data.as_bytes()).timeout(session.request_timeout).wait() {
        Ok(_) | Err(Error::Server(ErrorCode::NodeExists)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Refuses a quota above or below another one, because servers count each node for only one quota.
fn refuse_nested_quota(session: &Session, quota: &str) -> Result<(), Failure> {
    let refused = |path: &str| {
        let server_path = path.strip_prefix(QUOTAS).unwrap_or(path);
        Err(Failure::new(Exit::Conflict, "this node already has a quota, and quotas cannot be nested")
            .about(server_path))
    };
    for above in path::ancestors(quota).filter(|above| above.len() > QUOTAS.len()) {
        if read(session, &format!("{above}/{LIMITS}"))?.is_some() {
            return refused(above);
        }
    }
    if session.read(session.without_chroot.exists(quota)).about(quota)?.is_none() {
        return Ok(());
    }
    let walk = walk_tree(&session.without_chroot, session, quota)?.paths_only();
    for found in skip_unreadable(walked_nodes(walk, quota), session) {
        let (position, ()) = found?;
        if path::name(&position.path) == LIMITS {
            return refused(path::parent(&position.path).unwrap_or(&position.path));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_written_as_servers_read_them() {
        let soft = StatsTrack { nodes: 5, bytes: -1, ..StatsTrack::NONE };
        assert_eq!(soft.to_data(), "count=5,bytes=-1");
        let hard = StatsTrack { hard_bytes: 9, ..soft };
        assert_eq!(hard.to_data(), "count=5,bytes=-1=;byteHardLimit=9;countHardLimit=-1");
        for track in [StatsTrack::NONE, soft, hard] {
            assert_eq!(StatsTrack::parse(track.to_data().as_bytes()), track);
        }
        assert_eq!(StatsTrack::parse(b"count=x,\xff"), StatsTrack::NONE);
    }
}
