//! Decides the next step for a [`KeptNode`](super::KeptNode), from the node's `Stat`. The client
//! recreates such a node if it is deleted, and keeps its data as the program has set it.
//!
//! The client numbers that data locally: each new value is a new *generation*. Suppose that the
//! client wrote generation 1, and the program has now set generation 2. If the node's `mzxid` is
//! still that of the client's write, the action is `Write`. Otherwise the node's data is unknown,
//! and the action is `Read`.

use super::OnForeign;
use crate::{SessionId, Zxid, record::Stat};

/// What the client wants, and what it knows from earlier steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct LocalView<'a> {
    pub(super) session: SessionId,
    pub(super) former_sessions: &'a [SessionId],
    pub(super) is_ephemeral: bool,
    /// What to do if another client's node is at the path.
    pub(super) on_foreign: OnForeign,
    /// The generation of the data that the node should have.
    pub(super) generation: u64,
    /// `None` if the node's data is unknown.
    pub(super) known: Option<KnownData>,
}

/// The generation that the node had when last seen, and the transaction that wrote it.
#[derive(Clone, Copy, Debug)]
pub(super) struct KnownData {
    pub(super) generation: u64,
    pub(super) mzxid: Zxid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    UpToDate,
    /// The node is missing.
    Create,
    /// The node is this client's, but may have data that this client has not seen.
    Read,
    /// The node is this client's, and has outdated data.
    Write,
    /// Delete the node, and create this client's node in its place.
    TakeOver,
    /// The node is another client's: wait until it is gone.
    Wait,
    /// The node is another client's: fail.
    Fail,
}

pub(super) fn next_action(stat: Option<&Stat>, view: &LocalView<'_>) -> Action {
    let Some(stat) = stat else { return Action::Create };
    // A persistent node has owner 0. A node of the wrong mode counts as another client's.
    let wanted_owner = if view.is_ephemeral { view.session } else { SessionId(0) };
    if stat.ephemeral_owner == wanted_owner {
        return match view.known {
            // The node's data is unchanged since this client last saw it.
            Some(KnownData { generation, mzxid }) if mzxid == stat.mzxid => {
                if generation == view.generation {
                    Action::UpToDate
                } else {
                    Action::Write
                }
            }
            // Another client has written to the node, or the reply to this client's write was lost.
            Some(_) | None => Action::Read,
        };
    }
    // The node is left over from an earlier session of this client.
    if view.is_ephemeral && view.former_sessions.contains(&stat.ephemeral_owner) {
        return Action::TakeOver;
    }
    match view.on_foreign {
        OnForeign::Wait => Action::Wait,
        OnForeign::Steal => Action::TakeOver,
        OnForeign::Fail => Action::Fail,
    }
}

#[cfg(test)]
mod tests;
