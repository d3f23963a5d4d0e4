//! Reads the tree of each server at the same zxid, and compares the trees.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use std::{io, thread};

use zk_blocking::{Client, Wait};
use zk_proto::{client::Error, recipes::TreeWalk, record::Acl, request::NodeData};
use zk_testing::ensemble::Ensemble;

use crate::chaos::admin::connect;
use crate::chaos::check::Violation;

/// The only subtree that is not compared. Each server fills it itself, depending on its version.
const SERVER_NODES: &str = "/zookeeper";
/// A node that is written to learn the current zxid.
const MARKER: &str = "/chaos";
/// How long to try. This includes the expiry of the paused clients' sessions, and an election.
const READ_TIMEOUT: Duration = Duration::from_mins(4);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long there must be no transaction before reading is worth an attempt. The leader looks for
/// empty containers once a second.
const QUIET_TIME: Duration = Duration::from_millis(1_300);

/// The data, `Stat` and ACL of each node, by path.
pub(super) type Tree = BTreeMap<String, Result<(NodeData, Vec<Acl>), Error>>;

/// Returns the tree of each server. The clients must be paused.
///
/// Servers also write by themselves, when they delete a container or expire a session. So this
/// reads again until no transaction has come between. It never reads again because trees differ.
pub(super) fn read_all(ensemble: &Ensemble) -> io::Result<Vec<Tree>> {
    let deadline = Instant::now() + READ_TIMEOUT;
    loop {
        let why = match try_read_all(ensemble, deadline) {
            Ok(Some(trees)) => return Ok(trees),
            Ok(None) => "the servers kept writing".to_owned(),
            Err(error) => error.to_string(),
        };
        if Instant::now() >= deadline {
            return Err(io::Error::other(format!("the trees could not be read in {READ_TIMEOUT:?}: {why}")));
        }
        thread::sleep(QUIET_TIME);
    }
}

/// Returns `None` if transactions have come between until the deadline.
fn try_read_all(ensemble: &Ensemble, deadline: Instant) -> io::Result<Option<Vec<Tree>>> {
    let clients = ensemble.servers().iter().map(|server| connect(&server.connect_string()));
    let clients = clients.collect::<io::Result<Vec<_>>>()?;
    let mark = || {
        let stat = clients[0].set_data(MARKER, b"0").timeout(REQUEST_TIMEOUT).wait().map_err(io::Error::other)?;
        io::Result::Ok(stat.mzxid.0)
    };
    while Instant::now() < deadline {
        let before_pause = mark()?;
        thread::sleep(QUIET_TIME);
        let before_reads = mark()?;
        if before_reads != before_pause + 1 {
            continue;
        }
        // A `sync` could leave the leader behind. Each of these is a transaction without changes.
        for client in &clients {
            client.quorum_sync().timeout(REQUEST_TIMEOUT).wait().map_err(io::Error::other)?;
        }
        let trees = thread::scope(|scope| {
            let readers: Vec<_> = clients.iter().map(|client| scope.spawn(|| read(client))).collect();
            let trees = readers.into_iter().map(|reader| reader.join().expect("a reader does not panic"));
            trees.collect::<Result<Vec<_>, _>>()
        });
        let trees = trees.map_err(io::Error::other)?;
        if mark()? == before_reads + clients.len() as i64 + 1 {
            return Ok(Some(trees));
        }
    }
    Ok(None)
}

fn read(client: &Client) -> Result<Tree, Error> {
    let mut walk =
        TreeWalk::new(client, "/")?.filter(|path| path != SERVER_NODES).request_timeout(REQUEST_TIMEOUT).with_acl();
    let mut tree = Tree::new();
    while let Some(walked) = walk.next().wait() {
        let walked = walked?;
        tree.insert(walked.path, walked.node);
    }
    Ok(tree)
}

/// Returns a violation for each node that is not the same in all trees, or that cannot be read.
pub(super) fn differences(trees: &[Tree]) -> Vec<Violation> {
    let paths: BTreeSet<&String> = trees.iter().flat_map(Tree::keys).collect();
    let mut violations = Vec::new();
    for path in paths {
        let nodes: Vec<_> = trees.iter().map(|tree| tree.get(path)).collect();
        if nodes.iter().all(|node| matches!(node, Some(Ok(_))) && *node == nodes[0]) {
            continue;
        }
        let evidence = (1..).zip(nodes).map(|(number, node)| match node {
            Some(Ok((node, acl))) => format!("server {number}: {node:?}, {acl:?}"),
            Some(Err(error)) => format!("server {number}: {error}"),
            None => format!("server {number}: missing"),
        });
        let what = format!("the servers differ at {path}");
        violations.push(Violation { guarantee: "equal trees", what, evidence: evidence.collect() });
    }
    violations
}

#[cfg(test)]
mod tests {
    use zk_proto::{ErrorKind, Zxid, code::ErrorCode, record::Stat};

    use super::*;

    fn tree_with(data: &'static str, stat: Stat, acl: &str) -> Tree {
        let node = NodeData { data: Some(data.into()), stat };
        Tree::from([("/a".to_owned(), Ok((node, Acl::parse_list(acl).unwrap())))])
    }

    #[test]
    fn any_difference_on_any_server_is_a_violation() {
        let usual = tree_with("data", Stat::default(), "world:anyone:r");
        let unusual = [
            Tree::new(),
            Tree::from([("/a".to_owned(), Err(ErrorKind::Server(ErrorCode::NoAuth).into()))]),
            tree_with("other", Stat::default(), "world:anyone:r"),
            tree_with("data", Stat { pzxid: Zxid(1), ..Stat::default() }, "world:anyone:r"),
            tree_with("data", Stat::default(), "world:anyone:rw"),
        ];
        assert_eq!(differences(&vec![usual.clone(); 3]), []);

        for tree in unusual {
            for server in 0..3 {
                let mut trees = vec![usual.clone(); 3];
                trees[server] = tree.clone();
                assert_eq!(differences(&trees).len(), 1, "{trees:?}");
            }
        }
    }
}
