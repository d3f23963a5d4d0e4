//! Decides the next step for a [`KeptNode`](super::KeptNode), from the node's `Stat`.
//!
//! Suppose that the client wrote generation 1, and the program has now set generation 2. If the
//! node's `mzxid` is still that of the client's write, the action is `Write`. Otherwise the node's
//! data is unknown, and the action is `Read`.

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
    let wanted_owner = if view.is_ephemeral { view.session } else { SessionId::NONE };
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
mod tests {
    use super::*;

    const OURS: SessionId = SessionId(7);
    /// An earlier session of this client.
    const FORMER: SessionId = SessionId(6);
    /// A session of another client.
    const OTHER: SessionId = SessionId(9);
    /// The `ephemeral_owner` of a persistent node.
    const PERSISTENT: SessionId = SessionId::NONE;

    /// The last write to the node that the client knows of.
    const SEEN_WRITE: Zxid = Zxid(12);
    /// A later write: another client's, or one of ours whose reply was lost.
    const UNSEEN_WRITE: Zxid = Zxid(13);

    /// The generation of the caller's latest data. The exact value does not matter.
    const WANTED_GENERATION: u64 = 3;
    /// When last seen, the node had the caller's latest data.
    const CURRENT: KnownData = KnownData { generation: WANTED_GENERATION, mzxid: SEEN_WRITE };
    /// The caller has set new data since the node was last seen.
    const OUTDATED: KnownData = KnownData { generation: WANTED_GENERATION - 1, mzxid: SEEN_WRITE };

    /// Describes a client that wants an ephemeral node. If a foreign node occupies the path
    /// (another client's, or one of the wrong mode), this client waits until that node is deleted.
    fn ephemeral_view(known: Option<KnownData>) -> LocalView<'static> {
        LocalView {
            session: OURS,
            former_sessions: &[FORMER],
            is_ephemeral: true,
            on_foreign: OnForeign::Wait,
            generation: WANTED_GENERATION,
            known,
        }
    }

    fn node(owner: SessionId, last_write: Zxid) -> Stat {
        // Any earlier zxid would do for the node's creation.
        Stat { ephemeral_owner: owner, czxid: Zxid(10), mzxid: last_write, ..Stat::default() }
    }

    #[test]
    fn the_next_action_follows_from_the_owner_and_the_last_write() {
        struct Case {
            stat: Option<Stat>,
            known: Option<KnownData>,
            expected: Action,
        }
        let cases = [
            Case { stat: None, known: None, expected: Action::Create },
            // The client has seen the last write, so it knows whether the node has the wanted data.
            Case { stat: Some(node(OURS, SEEN_WRITE)), known: Some(CURRENT), expected: Action::UpToDate },
            Case { stat: Some(node(OURS, SEEN_WRITE)), known: Some(OUTDATED), expected: Action::Write },
            // An unseen write may have stored anything, including the wanted data. Only a read can
            // tell whether another write is needed.
            Case { stat: Some(node(OURS, UNSEEN_WRITE)), known: Some(CURRENT), expected: Action::Read },
            Case { stat: Some(node(OURS, UNSEEN_WRITE)), known: Some(OUTDATED), expected: Action::Read },
            // The same is true for any `mzxid` if the client remembers nothing.
            Case { stat: Some(node(OURS, SEEN_WRITE)), known: None, expected: Action::Read },
            // The data is right, but the server will delete this node when it expires the former
            // session. `TakeOver` replaces it with a node of the current session.
            Case { stat: Some(node(FORMER, SEEN_WRITE)), known: Some(CURRENT), expected: Action::TakeOver },
            // Both nodes are foreign: the first has another owner, and the second has the wrong
            // mode.
            Case { stat: Some(node(OTHER, SEEN_WRITE)), known: None, expected: Action::Wait },
            Case { stat: Some(node(PERSISTENT, SEEN_WRITE)), known: None, expected: Action::Wait },
        ];
        for Case { stat, known, expected } in cases {
            assert_eq!(next_action(stat.as_ref(), &ephemeral_view(known)), expected, "{stat:?}, {known:?}");
        }
    }

    #[test]
    fn a_client_that_wants_a_persistent_node_adopts_any_persistent_node_but_no_ephemeral_one() {
        let persistent_view = LocalView { is_ephemeral: false, ..ephemeral_view(Some(CURRENT)) };
        let table = [
            // A persistent node has no owner, so the client treats it as its own.
            (node(PERSISTENT, SEEN_WRITE), Action::UpToDate),
            (node(PERSISTENT, UNSEEN_WRITE), Action::Read),
            // An ephemeral node has the wrong mode. It counts as foreign even if one of this
            // client's sessions owns it.
            (node(OURS, SEEN_WRITE), Action::Wait),
            (node(FORMER, SEEN_WRITE), Action::Wait),
        ];
        for (stat, expected) in table {
            assert_eq!(next_action(Some(&stat), &persistent_view), expected, "{stat:?}");
        }
    }
}
