//! Decides the next step for a [`KeptNode`](super::KeptNode), from the node's `Stat` on the server.
//!
//! A *generation* is a version number of the desired data. It is local to the client, and increases
//! whenever the caller sets new data.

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
    /// Replace the node by one of this session.
    TakeOver,
    /// The node is another client's: wait until it is gone.
    Wait,
    /// The node is another client's: fail.
    Refuse,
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
        OnForeign::Fail => Action::Refuse,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OURS: SessionId = SessionId(7);
    const FORMER: SessionId = SessionId(6);
    const OTHER: SessionId = SessionId(9);
    /// The `ephemeral_owner` of a persistent node.
    const NONE: SessionId = SessionId(0);

    const CURRENT: KnownData = KnownData { generation: 3, mzxid: Zxid(12) };
    const OUTDATED: KnownData = KnownData { generation: 2, ..CURRENT };

    fn view(known: Option<KnownData>) -> LocalView<'static> {
        LocalView {
            session: OURS,
            former_sessions: &[FORMER],
            is_ephemeral: true,
            on_foreign: OnForeign::Wait,
            generation: 3,
            known,
        }
    }

    /// An `mzxid` of 12 is that of `CURRENT`, and 13 is a later write.
    fn node(owner: SessionId, mzxid: i64) -> Stat {
        Stat { ephemeral_owner: owner, czxid: Zxid(10), mzxid: Zxid(mzxid), ..Stat::default() }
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
            Case { stat: Some(node(OURS, 12)), known: Some(CURRENT), expected: Action::UpToDate },
            Case { stat: Some(node(OURS, 12)), known: Some(OUTDATED), expected: Action::Write },
            Case { stat: Some(node(OURS, 13)), known: Some(CURRENT), expected: Action::Read },
            Case { stat: Some(node(OURS, 13)), known: Some(OUTDATED), expected: Action::Read },
            Case { stat: Some(node(OURS, 12)), known: None, expected: Action::Read },
            Case { stat: Some(node(FORMER, 12)), known: Some(CURRENT), expected: Action::TakeOver },
            Case { stat: Some(node(OTHER, 12)), known: None, expected: Action::Wait },
            Case { stat: Some(node(NONE, 12)), known: None, expected: Action::Wait },
        ];
        for Case { stat, known, expected } in cases {
            assert_eq!(next_action(stat.as_ref(), &view(known)), expected, "{stat:?}, {known:?}");
        }
    }

    #[test]
    fn a_persistent_node_belongs_to_every_client_and_an_ephemeral_one_to_its_session() {
        let view = LocalView { is_ephemeral: false, ..view(Some(CURRENT)) };
        let table = [
            (node(NONE, 12), Action::UpToDate),
            (node(NONE, 13), Action::Read),
            (node(OURS, 12), Action::Wait),
            (node(FORMER, 12), Action::Wait),
        ];
        for (stat, expected) in table {
            assert_eq!(next_action(Some(&stat), &view), expected, "{stat:?}");
        }
    }
}
