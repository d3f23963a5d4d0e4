//! Finds the ephemeral nodes of other sessions among the nodes that a command is to delete.
//!
//! Such a node stands for a running program, such as a leader. If it is deleted, the next leader
//! begins before the old one has stopped. So the deletion needs confirmation.
//!
//! Since 3.8.4 and 3.9.2, a server hides the owner of a node from clients that may not read it.

use zk_proto::{client::ErrorKind, code::ErrorCode, record::Stat};

use super::{
    affected_nodes::AffectedNodes,
    progress::Progress,
    reserved::Reserved,
    walk::{walk_tree, walked_nodes},
    window::pipelined,
};
use crate::{
    failure::{About, Exit, Failure, ReadError},
    input::question::Prompt,
    session::Session,
};

pub(super) const RISK: &str = "the node is ephemeral, and its session may still use it to hold a lock or to lead";

/// Returns whether a session other than `session` owns the node.
pub(super) fn is_foreign(session: &Session, stat: &Stat) -> bool {
    super::is_ephemeral(stat) && Some(stat.ephemeral_owner) != session.client.session()
}

/// What a command deletes at each path.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    Node,
    Tree,
}

/// Fails if the deletion would include a node of another session, unless the user confirms that.
/// Returns whether the user has. Leaves it to the deletion to report missing nodes.
pub(crate) fn confirm_deletion<'p>(
    session: &Session,
    prompt: Prompt,
    paths: impl IntoIterator<Item = &'p str>,
    extent: Extent,
) -> Result<bool, Failure> {
    if prompt.has_yes_option() {
        return Ok(true);
    }
    let mut search = Search { session, found: AffectedNodes::default() };
    match extent {
        Extent::Node => search.visit_nodes(paths)?,
        Extent::Tree => paths.into_iter().try_for_each(|path| search.visit_tree(path))?,
    }
    let Some(risk) = search.found.describe(RISK) else { return Ok(false) };
    prompt.confirm(&[risk]).map(|()| true)
}

struct Search<'a> {
    session: &'a Session,
    found: AffectedNodes,
}

impl Search<'_> {
    fn visit_nodes<'p>(&mut self, paths: impl IntoIterator<Item = &'p str>) -> Result<(), Failure> {
        let session = self.session;
        for (path, read) in pipelined(session, paths, |path| session.send_read(session.client.exists(path))) {
            match read {
                Ok(Some(stat)) if is_foreign(session, &stat) => self.found.add(path),
                Ok(_) => {}
                Err(error) if error.code() == Some(ErrorCode::NoAuth) => {}
                Err(error) if matches!(error.kind(), ErrorKind::Invalid(_) | ErrorKind::NoChroot(_)) => {}
                Err(error) => return Err(ReadError(error)).about(path),
            }
        }
        Ok(())
    }

    fn visit_tree(&mut self, root: &str) -> Result<(), Failure> {
        let session = self.session;
        let Ok(walk) = walk_tree(&session.client, session, root) else { return Ok(()) };
        let walk = walk.stats_only().filter(Reserved::in_tree(session, root)?.filter());
        let mut progress = Progress::of_walk("checking", session, root);
        let mut unreadable = Vec::new();
        for walked in walked_nodes(walk, root) {
            progress.step();
            match walked {
                Ok((position, Ok(stat))) if is_foreign(session, &stat) => self.found.add(&position.path),
                Ok((_, Ok(_))) => {}
                Ok((position, Err(_))) => unreadable.push(position.path),
                Err(failure) if failure.is(Exit::NoNode) || failure.is(Exit::NoAuth) => unreadable.push(root.into()),
                Err(failure) => return Err(failure),
            }
        }
        // Older servers answer `exists` without any permission.
        self.visit_nodes(unreadable.iter().map(String::as_str))
    }
}
