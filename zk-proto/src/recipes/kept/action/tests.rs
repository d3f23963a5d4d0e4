//! Unit tests of `recipes::kept::action`.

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
