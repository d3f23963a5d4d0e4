//! Finds servers of one ensemble whose trees differ, as after a restore that one of them missed.

use zk_blocking::Wait;
use zk_proto::{Server, Zxid, client::ErrorKind, code::ErrorCode, path::CONFIG_NODE};

use super::{
    membership::{ClosingSession, works},
    probe::{ServerReport, status_of},
};
use crate::options::Options;

/// What a comparison of the servers' trees has to report.
#[derive(Debug)]
pub(crate) enum Divergence {
    /// These servers have different numbers of nodes after the same transaction.
    Found { zxid: Zxid, node_counts: Vec<(Server, u64)> },
    /// Not all servers were at rest after the same transaction, as while clients keep writing.
    Unknown,
}

/// The tree of a server that is applying no transaction.
struct TreeAtRest<'a> {
    server: &'a Server,
    zxid: Zxid,
    node_count: u64,
}

/// Compares the node counts of servers that are at rest at the same zxid.
pub(crate) fn find_divergence(reports: &[ServerReport], options: &Options) -> Option<Divergence> {
    let comparable: Vec<_> = reports.iter().filter(|report| works(report) && report.status.is_some()).collect();
    // Keeper has system nodes that depend on its version and settings.
    if comparable.len() < 2 || comparable.iter().any(|report| is_keeper(report)) {
        return None;
    }
    // Opening a session is a transaction, so open all of them first.
    let sessions: Vec<_> = comparable
        .iter()
        .filter_map(|report| Some((&report.server, ClosingSession::open(&report.server, options)?)))
        .collect();
    let trees: Vec<_> =
        sessions.iter().filter_map(|(server, session)| tree_at_rest(server, session, options)).collect();

    let differs_from_another = |tree: &&TreeAtRest<'_>| {
        trees.iter().any(|other| other.zxid == tree.zxid && other.node_count != tree.node_count)
    };
    let Some(zxid) = trees.iter().find(differs_from_another).map(|tree| tree.zxid) else {
        let are_all_compared = trees.len() == comparable.len() && trees.iter().all(|tree| tree.zxid == trees[0].zxid);
        return (!are_all_compared).then_some(Divergence::Unknown);
    };
    let at_zxid = trees.iter().filter(|tree| tree.zxid == zxid);
    Some(Divergence::Found { zxid, node_counts: at_zxid.map(|tree| (tree.server.clone(), tree.node_count)).collect() })
}

/// Only Keeper's version begins with "v".
fn is_keeper(report: &ServerReport) -> bool {
    report.status.as_ref().is_some_and(|status| status.version.starts_with('v'))
}

/// Returns `None` if the server is applying transactions, or does not answer.
fn tree_at_rest<'a>(server: &'a Server, session: &ClosingSession, options: &Options) -> Option<TreeAtRest<'a>> {
    let read = || {
        session.zxid_after_sync(options)?;
        let status = status_of(server, options)?;
        status.zxid.zip(status.node_count)
    };
    // `srvr` may see half of a transaction. A `sync` waits for the rest, so two equal answers
    // around one show a server at rest.
    let (zxid, node_count) = read()?;
    if read()? != (zxid, node_count) {
        return None;
    }
    // Each server adds `/zookeeper/config` by itself. 3.4 does not, and neither does a newer leader
    // with data of 3.4. So count that node in any case.
    let node_count = node_count.saturating_add(lacks_config_node(session, options)?.into());
    Some(TreeAtRest { server, zxid, node_count })
}

/// Returns `None` if the server does not answer.
fn lacks_config_node(session: &ClosingSession, options: &Options) -> Option<bool> {
    match session.0.exists(CONFIG_NODE).timeout(options.timeout()).wait() {
        Ok(stat) => Some(stat.is_none()),
        Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NoAuth) => Some(false),
        Err(_) => None,
    }
}
