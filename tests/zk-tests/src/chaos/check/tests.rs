//! Gives each checker small histories, built from steps such as:
//!
//! * `op(1, READER, 2..3, call, outcome)`: operation 1 of that session runs from second 2 to 3.
//! * `write(1, 2..3, "/a", Zxid(10), Version(4))`: operation 1 sets `/a`, with this result.
//! * `read(2, READER, 5..6, "/a", revision(Zxid(10), Version(4), WrittenBy(1)))`: operation 2 reads
//!   that write.
//!
//! Checkers go by these times, so the order of the steps does not matter. Each case expects either
//! `NO_VIOLATION` or `ONE_VIOLATION`.

use std::ops::Range;

use super::*;
use crate::chaos::history::*;

const SECOND: Time = 1_000_000_000;

const NO_VIOLATION: usize = 0;
const ONE_VIOLATION: usize = 1;

// Sessions.
const WRITER: i64 = 1;
const READER: i64 = 2;
const OTHER_READER: i64 = 3;

struct Zxid(i64);
struct Version(i32);
/// A node's data is the id of the operation that wrote it, or 0 for none.
struct WrittenBy(OpId);

/// Adds something to a history.
type Step = Box<dyn FnOnce(&mut History)>;

/// An operation that runs during `seconds`. `session` is also the id of its client.
fn op(id: OpId, session: i64, seconds: Range<u64>, call: Call, outcome: Outcome) -> Step {
    let end = Some((seconds.end * SECOND, outcome));
    let op = Op { id, client_id: session.try_into().unwrap(), session, call, start_time: seconds.start * SECOND, end };
    Box::new(move |history| {
        history.ops.insert(id, op);
    })
}

/// A write of `WRITER` that was acknowledged with this transaction and version.
fn write(id: OpId, seconds: Range<u64>, path: &str, zxid: Zxid, version: Version) -> Step {
    op(id, WRITER, seconds, set(path), Outcome::nodes([revision(zxid, version, WrittenBy(id))]))
}

fn read(id: OpId, session: i64, seconds: Range<u64>, path: &str, returned: NodeRevision) -> Step {
    op(id, session, seconds, Call::Get { path: path.into(), sync: false }, Outcome::nodes([returned]))
}

/// Times at which operations run in the order of their ids, without overlap.
fn consecutive_times(id: OpId) -> Range<u64> {
    one_second_from(2 * id - 1)
}

fn one_second_from(start: u64) -> Range<u64> {
    Range { start, end: start + 1 }
}

fn observed(observation: Observation) -> Step {
    Box::new(|history| history.observations.push(observation))
}

/// Changes what the servers hold after the run.
fn edit_final_state<T>(change: impl FnOnce(&mut FinalState) -> T + 'static) -> Step {
    Box::new(|history| {
        change(history.final_state.get_or_insert_default());
    })
}

fn final_node(path: &'static str, revision: NodeRevision) -> Step {
    edit_final_state(move |state| state.nodes.insert(path.into(), revision))
}

fn final_children(path: &'static str, names: &'static [&str]) -> Step {
    edit_final_state(move |state| state.children.insert(path.into(), names.iter().map(ToString::to_string).collect()))
}

/// The state of a node after a write.
fn revision(Zxid(mzxid): Zxid, Version(version): Version, WrittenBy(value): WrittenBy) -> NodeRevision {
    NodeRevision { czxid: 1, mzxid, version, value }
}

fn set(path: &str) -> Call {
    Call::Set(vec![Set { path: path.to_owned(), expected: None }])
}

fn create(path: &str, kind: NodeKind) -> Call {
    Call::Create { path: path.to_owned(), kind }
}

fn created(path: &str, czxid: i64) -> Outcome {
    Outcome::Done(Returned::Created { path: path.to_owned(), czxid })
}

fn done() -> Outcome {
    Outcome::Done(Returned::Nothing)
}

/// The reply was lost, so the operation may or may not have been applied.
fn unknown() -> Outcome {
    Outcome::Unknown("lost".to_owned())
}

fn refused() -> Outcome {
    Outcome::Refused("BadVersion".to_owned())
}

/// Asserts that a checker finds this many violations, and checked at least one thing.
#[track_caller]
fn assert_violations(expected: usize, checker: Checker, steps: impl IntoIterator<Item = Step>) {
    let mut history = History::default();
    let mut violations = Vec::new();
    steps.into_iter().for_each(|step| step(&mut history));
    let compared = checker(&history, &mut violations);
    assert_eq!(violations.len(), expected, "{violations:#?} in {history:?}");
    assert!(compared > 0, "the checker has made no comparison");
}

#[test]
fn all_checkers_accept_a_good_history_and_pass_on_what_clients_report() {
    let all: Checker = |history, violations| {
        let (found, checked) = check(history);
        violations.extend(found);
        checked.len()
    };
    let written = revision(Zxid(10), Version(1), WrittenBy(1));
    assert_violations(
        NO_VIOLATION,
        all,
        [write(1, 1..2, "/a", Zxid(10), Version(1)), read(2, READER, 3..4, "/a", written), final_node("/a", written)],
    );
    assert_violations(
        ONE_VIOLATION,
        all,
        [observed(Observation::Violation { client_id: 1, at: 1, what: "no item".into() })],
    );
}

#[test]
fn a_missing_stale_or_surplus_node_in_a_cache_is_noticed() {
    // The cached children with their mzxids: correct, missing, stale, and one too many.
    for (violations, children) in [
        (NO_VIOLATION, &[("/t/a", 5)][..]),
        (ONE_VIOLATION, &[]),
        (ONE_VIOLATION, &[("/t/a", 4)]),
        (ONE_VIOLATION, &[("/t/a", 5), ("/t/b", 6)]),
    ] {
        // A cache reports `(czxid, mzxid)` for each node. Every czxid here is 1.
        let nodes = children.iter().chain(&[("/t", 1)]).map(|(path, mzxid)| (path.to_string(), (1, *mzxid))).collect();
        let cache = observed(Observation::CacheContents { client_id: 1, cache: "/t".into(), nodes });
        // `/ts` shares a prefix with `/t`, but is outside the cached tree.
        let tree = [("/t", 1), ("/t/a", 5), ("/ts", 9)]
            .map(|(path, mzxid)| final_node(path, revision(Zxid(mzxid), Version(0), WrittenBy(0))));
        assert_violations(violations, caches::check, tree.into_iter().chain([cache]));
    }
}

#[test]
fn an_ephemeral_node_exists_until_it_is_deleted_or_its_session_ends() {
    let list = |id, times, names| op(id, READER, times, Call::List { path: "/e".into() }, Outcome::Done(names));
    let absent = |times| list(5, times, Returned::Names([].into()));
    let present = |times| list(6, times, Returned::Names(["1".into()].into()));
    let expired = || observed(Observation::SessionEnded { client_id: 1, at: 13 * SECOND, session: WRITER });
    let deleted = || op(3, WRITER, 4..5, Call::Delete { path: "/e/1".into() }, done());
    // In every row, `WRITER` creates `/e/1` from second 1 to 2. It also writes at second 10, which
    // proves that its session lived until then. `READER` lists the children.
    for (violations, mut steps) in [
        // The node is missing while its session lives.
        (ONE_VIOLATION, vec![absent(3..4), present(3..4)]),
        // A list that overlaps the create may or may not show the node.
        (NO_VIOLATION, vec![absent(1..3), present(1..3)]),
        // These lists end after second 10, when the session may have ended, so both are valid.
        (NO_VIOLATION, vec![absent(8..12), present(8..12)]),
        // A list that begins after the expiry must not show the node.
        (NO_VIOLATION, vec![expired(), present(12..14)]),
        (ONE_VIOLATION, vec![expired(), present(14..15)]),
        // Either result is allowed during the delete, but not after it.
        (NO_VIOLATION, vec![deleted(), absent(4..6), present(4..6)]),
        (ONE_VIOLATION, vec![deleted(), present(6..7)]),
        // No ephemeral node may remain after the run, even if its session has lost a reply.
        (
            ONE_VIOLATION,
            vec![
                op(3, WRITER, 4..5, set("/a"), unknown()),
                edit_final_state(|state| state.ephemerals.insert("1".into())),
            ],
        ),
    ] {
        steps.push(op(1, WRITER, 1..2, create("/e/1", NodeKind::Ephemeral), created("/e/1", 10)));
        steps.push(write(2, 10..11, "/a", Zxid(20), Version(1)));
        assert_violations(violations, ephemerals::check, steps);
    }
}

#[test]
fn nodes_may_outlive_an_expiry_only_around_a_leader_change() {
    const SESSION_TIMEOUT: Time = 6 * SECOND;
    struct Case {
        violations: usize,
        /// The second at which the client reports the expiry.
        reported: u64,
        /// The second at which another client still sees the session's node.
        listed: u64,
    }
    // A replaced leader can report an expiry while its successor still has the session and its
    // nodes.
    //
    // The upper 32 bits of a zxid are the epoch. So writes 3 and 4 below prove that a second leader
    // served from second 21 to 25, and writes 5 and 6 that a third served from 41 to 100. Near a
    // change of leader, the checker trusts an expiry only once a single leader has served for two
    // session timeouts. The second leader's term is too short, so that point comes under the third
    // leader, at second 41 + 2 * 6 = 53.
    for Case { violations, reported, listed } in [
        // Long before any change of leader, the report is reliable.
        Case { violations: ONE_VIOLATION, reported: 5, listed: 6 },
        // The report comes just after a change, so the node may stay until second 53.
        Case { violations: NO_VIOLATION, reported: 22, listed: 24 },
        Case { violations: NO_VIOLATION, reported: 22, listed: 50 },
        Case { violations: ONE_VIOLATION, reported: 22, listed: 54 },
        // Long after the last change, the report is reliable again.
        Case { violations: ONE_VIOLATION, reported: 70, listed: 71 },
    ] {
        let names = Outcome::Done(Returned::Names(["1".into()].into()));
        let steps = [
            op(1, WRITER, 1..2, create("/e/1", NodeKind::Ephemeral), created("/e/1", 10)),
            write(2, 2..3, "/a", Zxid(20), Version(1)),
            write(3, 20..21, "/a", Zxid(1 << 32), Version(2)),
            write(4, 25..26, "/a", Zxid((1 << 32) + 1), Version(3)),
            write(5, 40..41, "/a", Zxid(2 << 32), Version(4)),
            write(6, 100..101, "/a", Zxid((2 << 32) + 1), Version(5)),
            observed(Observation::SessionEnded { client_id: 1, at: reported * SECOND, session: WRITER }),
            op(7, READER, one_second_from(listed), Call::List { path: "/e".into() }, names),
            Box::new(|history: &mut History| history.session_timeout = SESSION_TIMEOUT),
        ];
        println!("expiry reported at {reported} s, listed at {listed} s");
        assert_violations(violations, ephemerals::check, steps);
    }
}

// A lock's holder is identified by its fencing token.
const FIRST: u64 = 10;
const SUCCESSOR: u64 = 11;

/// A successful acquire of the lock `/l`.
fn acquire(id: OpId, seconds: Range<u64>, token: u64) -> Step {
    op(id, WRITER, seconds, Call::Acquire { lock: "/l".to_owned() }, Outcome::Done(Returned::Token(token)))
}

#[test]
fn a_lock_has_one_holder_at_a_time() {
    use locks::check;
    let lock = || "/l".to_owned();
    // The holder's guard claims to be valid until this second.
    let valid_until = |token, until: u64| {
        observed(Observation::LockHeldUntil { lock: lock(), token, client_id: 1, until: until * SECOND })
    };
    let first = || acquire(1, 1..2, FIRST);
    let release = op(2, WRITER, 4..6, Call::Release { lock: lock(), token: FIRST }, done());
    let lost = observed(Observation::LockLost { token: FIRST, at: 15 * SECOND });

    // While the first guard claims to be valid, a successor may acquire only if the first holder
    // has begun to release the lock (second 4), or has learned of its loss (second 15).
    assert_violations(
        NO_VIOLATION,
        check,
        [first(), valid_until(FIRST, 30), release, acquire(3, 1..5, SUCCESSOR), final_children("/l", &[])],
    );
    assert_violations(NO_VIOLATION, check, [first(), valid_until(FIRST, 30), lost, acquire(3, 1..20, SUCCESSOR)]);
    assert_violations(ONE_VIOLATION, check, [first(), valid_until(FIRST, 30), acquire(3, 1..20, SUCCESSOR)]);
    // A process that is paused inside `acquire` may return (second 20) after its successor has the
    // lock (second 16). That is harmless if the late guard was valid only until second 6. If that
    // guard claims to be valid until second 21, there are two holders.
    let overtaken =
        || [acquire(1, 1..20, FIRST), valid_until(FIRST, 6), acquire(2, 15..16, SUCCESSOR), valid_until(SUCCESSOR, 30)];
    assert_violations(NO_VIOLATION, check, overtaken());
    assert_violations(ONE_VIOLATION, check, overtaken().into_iter().chain([valid_until(FIRST, 21)]));
}

#[test]
fn fencing_tokens_grow_and_are_not_shared() {
    use locks::check;
    assert_violations(ONE_VIOLATION, check, [acquire(1, 1..2, FIRST), acquire(2, 3..4, FIRST - 1)]);
    assert_violations(ONE_VIOLATION, check, [acquire(1, 1..4, FIRST), acquire(2, 2..5, FIRST)]);
}

#[test]
fn a_former_holder_must_not_write() {
    use locks::check;
    // A successful write under the lock. With `lost`, the writer had certainly lost the lock
    // before.
    let guarded_write = |id, token, Version(version), lost| {
        let outcome = Outcome::nodes([revision(Zxid(i64::from(version) * 10), Version(version), WrittenBy(id))]);
        op(id, WRITER, one_second_from(id), Call::Guarded { path: "/g".into(), token, lost }, outcome)
    };
    let guarded = |id, token, version| guarded_write(id, token, version, false);
    let guarded_after_loss = |id, token, version| guarded_write(id, token, version, true);

    // The versions order the writes. `FIRST` may write before `SUCCESSOR`, but not after it.
    assert_violations(NO_VIOLATION, check, [guarded(1, FIRST, Version(1)), guarded(2, SUCCESSOR, Version(2))]);
    assert_violations(ONE_VIOLATION, check, [guarded(1, SUCCESSOR, Version(1)), guarded(2, FIRST, Version(2))]);
    assert_violations(ONE_VIOLATION, check, [guarded_after_loss(1, FIRST, Version(1))]);
}

#[test]
fn no_lock_node_may_remain_after_the_run() {
    assert_violations(ONE_VIOLATION, locks::check, [acquire(1, 1..2, FIRST), final_children("/l", &["left"])]);
}

#[test]
fn sequential_nodes_that_are_lost_duplicate_refused_or_out_of_order_are_noticed() {
    let create_sequential =
        |id: u64, outcome| op(id, WRITER, consecutive_times(id), create("/log/", NodeKind::Numbered), outcome);
    // Names are `<operation id>-<sequence number>`. Creates 1 and 3 succeeded, 2 has an unknown
    // outcome, and 4 was refused.
    for (violations, names) in [
        (NO_VIOLATION, &["1-00", "3-02"][..]),
        (NO_VIOLATION, &["1-00", "2-01", "3-02"]),
        (ONE_VIOLATION, &["1-00"]),                         // 3 is lost
        (ONE_VIOLATION, &["1-00", "2-01", "2-03", "3-02"]), // 2 exists twice
        (ONE_VIOLATION, &["1-00", "3-02", "4-01"]),         // 4 exists
        (ONE_VIOLATION, &["1-00", "3-07"]),                 // 3 is renumbered
    ] {
        let outcomes = [created("/log/1-00", 10), unknown(), created("/log/3-02", 30), refused()];
        let creates = (1..).zip(outcomes).map(|(id, outcome)| create_sequential(id, outcome));
        assert_violations(violations, sequential::check, creates.chain([final_children("/log", names)]));
    }
    // The later create has the lower sequence number.
    assert_violations(
        ONE_VIOLATION,
        sequential::check,
        [create_sequential(1, created("/log/1-05", 10)), create_sequential(2, created("/log/2-04", 20))],
    );
}

#[test]
fn writes_have_the_order_of_real_time_and_of_their_versions() {
    for check in [order::check, order::check_versions] {
        // Overlapping writes may be applied in any order, but never share a zxid or a version.
        let overlapping = [
            write(1, 1..5, "/a", Zxid(20), Version(2)),
            write(2, 2..4, "/a", Zxid(10), Version(1)),
            write(3, 6..7, "/a", Zxid(30), Version(3)),
        ];
        assert_violations(NO_VIOLATION, check, overlapping);
        assert_violations(
            ONE_VIOLATION,
            check,
            [write(1, 1..4, "/a", Zxid(20), Version(2)), write(2, 2..4, "/a", Zxid(20), Version(2))],
        );
    }
    // A later write needs a higher zxid, even on another node.
    assert_violations(
        ONE_VIOLATION,
        order::check,
        [write(1, 1..2, "/a", Zxid(20), Version(2)), write(2, 3..4, "/b", Zxid(10), Version(1))],
    );
    // A write with an unknown outcome has no zxid to compare.
    assert_violations(
        NO_VIOLATION,
        order::check,
        [write(1, 1..2, "/a", Zxid(20), Version(2)), op(2, WRITER, 3..4, set("/a"), unknown())],
    );

    // A write that expects version 5 must produce version 6, not 7.
    let expecting = |version| Call::Set(vec![Set { path: "/a".into(), expected: Some(version) }]);
    let next = op(1, WRITER, 1..2, expecting(4), Outcome::nodes([revision(Zxid(20), Version(5), WrittenBy(1))]));
    let skipping = op(2, WRITER, 3..4, expecting(5), Outcome::nodes([revision(Zxid(30), Version(7), WrittenBy(2))]));
    assert_violations(ONE_VIOLATION, order::check_versions, [next, skipping]);
}

#[test]
fn an_item_of_a_queue_is_consumed_once() {
    use queues::check;
    let put = |id, outcome| op(id, WRITER, one_second_from(id), Call::Put { queue: "/q".into() }, outcome);
    let try_take = |id, outcome| op(id, WRITER, one_second_from(id), Call::Take { queue: "/q".into() }, outcome);
    let take = |id| try_take(id, Outcome::Done(Returned::Item { item: 1, is_certain: true }));
    let ack = |id, outcome| op(id, WRITER, one_second_from(id), Call::Ack { queue: "/q".into(), item: 1 }, outcome);
    // The items that remain at the end. An item is named by the id of its put, and `take` always
    // gets item 1.
    let final_items =
        |items: &'static [u64]| edit_final_state(move |state| state.queue_items.insert("/q".into(), items.into()));

    // Item 1 is taken, item 2 remains, and item 3 may never have been stored.
    assert_violations(
        NO_VIOLATION,
        check,
        [put(1, done()), put(2, done()), put(3, unknown()), take(4), final_items(&[2])],
    );
    // Only a take with an unknown outcome may lose an item.
    assert_violations(ONE_VIOLATION, check, [put(1, done()), final_items(&[])]);
    assert_violations(NO_VIOLATION, check, [put(1, done()), try_take(2, unknown()), final_items(&[])]);
    // An item appears twice, or was never put.
    assert_violations(ONE_VIOLATION, check, [put(1, done()), take(2), take(3)]);
    assert_violations(ONE_VIOLATION, check, [put(1, done()), take(2), final_items(&[1])]);
    assert_violations(ONE_VIOLATION, check, [put(1, refused()), take(2)]);
    // The checker treats a queue with any `ack` as a work queue. There, only a successful `ack`
    // consumes an item, so it may be taken twice, but not acknowledged twice.
    assert_violations(
        NO_VIOLATION,
        check,
        [put(1, done()), take(2), take(3), ack(4, refused()), ack(5, done()), final_items(&[])],
    );
    assert_violations(
        ONE_VIOLATION,
        check,
        [put(1, done()), take(2), take(3), ack(5, done()), ack(6, done()), final_items(&[])],
    );
    // After a refused `ack`, the item must remain, unless another `ack` may have succeeded.
    assert_violations(ONE_VIOLATION, check, [put(1, done()), take(2), ack(4, refused()), final_items(&[])]);
    assert_violations(
        NO_VIOLATION,
        check,
        [put(1, done()), take(2), ack(4, refused()), ack(5, unknown()), final_items(&[])],
    );
}

#[test]
fn a_session_must_not_read_older_state_than_it_has_seen() {
    let old = revision(Zxid(10), Version(1), WrittenBy(1));
    let new = revision(Zxid(30), Version(2), WrittenBy(3));
    // Every row follows three writes: `/a` at zxid 10 (`old`), `/b` at 20, and `/a` at 30 (`new`).
    for (violations, mut steps) in [
        // After a session has read the new state, only another session may read the old one.
        (
            NO_VIOLATION,
            vec![
                read(4, READER, 7..8, "/a", new),
                read(5, OTHER_READER, 9..10, "/a", old),
                read(6, READER, 9..10, "/a", new),
            ],
        ),
        (ONE_VIOLATION, vec![read(4, READER, 7..8, "/a", new), read(5, READER, 9..10, "/a", old)]),
        // Having seen zxid 20, the session may still read `old`, which was current then.
        (
            NO_VIOLATION,
            vec![
                read(4, READER, 7..8, "/b", revision(Zxid(20), Version(1), WrittenBy(2))),
                read(5, READER, 9..10, "/a", old),
            ],
        ),
        // Having seen zxid 30, it must not read `/b` as it was before zxid 20.
        (
            ONE_VIOLATION,
            vec![
                read(4, READER, 7..8, "/a", old),
                read(5, READER, 9..10, "/a", new),
                read(6, READER, 11..12, "/b", revision(Zxid(5), Version(0), WrittenBy(0))),
            ],
        ),
    ] {
        steps.extend([
            write(1, 1..2, "/a", Zxid(10), Version(1)),
            write(2, 3..4, "/b", Zxid(20), Version(1)),
            write(3, 5..6, "/a", Zxid(30), Version(2)),
        ]);
        assert_violations(violations, reads::check_sessions, steps);
    }
}

#[test]
fn a_stale_read_after_a_quorum_sync_is_noticed() {
    use reads::check_syncs;
    // A `quorum_sync` and a read, which always returns the state at zxid 10.
    let synced_read = |id, times, path: &str| {
        op(
            id,
            READER,
            times,
            Call::Get { path: path.into(), sync: true },
            Outcome::nodes([revision(Zxid(10), Version(1), WrittenBy(1))]),
        )
    };
    // Read 3 overlaps the newer write, so it may be stale. Read 4 begins after that write, so it
    // must be current.
    let one_leader = || {
        [
            write(2, 1..4, "/a", Zxid(20), Version(2)),
            write(1, 2..3, "/a", Zxid(10), Version(1)),
            synced_read(3, 3..5, "/a"),
        ]
    };
    assert_violations(NO_VIOLATION, check_syncs, one_leader());
    assert_violations(ONE_VIOLATION, check_syncs, one_leader().into_iter().chain([synced_read(4, 5..6, "/a")]));

    // Zxid `1 << 32` is the first of a new leader. The old one cannot commit a `quorum_sync`.
    let two_leaders = |path| {
        [
            write(1, 1..2, "/a", Zxid(10), Version(1)),
            write(2, 3..4, "/a", Zxid(1 << 32), Version(2)),
            synced_read(3, 5..6, path),
        ]
    };
    assert_violations(NO_VIOLATION, check_syncs, two_leaders("/b"));
    assert_violations(ONE_VIOLATION, check_syncs, two_leaders("/a"));
}

#[test]
fn data_is_written_once_and_is_not_lost() {
    use values::check;
    let first = || write(1, 1..2, "/a", Zxid(10), Version(1));
    let unacknowledged_write = |id: u64, outcome| op(id, WRITER, consecutive_times(id), set("/a"), outcome);
    let written = revision(Zxid(10), Version(1), WrittenBy(1));
    let written_again = revision(Zxid(20), Version(2), WrittenBy(1));

    // Write 2 has an unknown outcome, so a read may show its data.
    let steps = [
        first(),
        unacknowledged_write(2, unknown()),
        write(3, 5..6, "/a", Zxid(30), Version(3)),
        read(4, READER, 4..5, "/a", revision(Zxid(20), Version(2), WrittenBy(2))),
    ];
    assert_violations(
        NO_VIOLATION,
        check,
        steps.into_iter().chain([final_node("/a", revision(Zxid(30), Version(3), WrittenBy(3)))]),
    );
    // Write 2 was acknowledged, but the final state lacks it.
    assert_violations(
        ONE_VIOLATION,
        check,
        [first(), write(2, 3..4, "/a", Zxid(20), Version(2)), final_node("/a", written)],
    );
    // A write was applied twice: the node has version 2, although there was only one write.
    assert_violations(
        ONE_VIOLATION,
        check,
        [write(1, 1..2, "/a", Zxid(20), Version(2)), final_node("/a", written_again)],
    );
    // Likewise if the data of operation 1 is read at two versions.
    assert_violations(
        ONE_VIOLATION,
        check,
        [
            unacknowledged_write(1, unknown()),
            read(2, READER, 3..4, "/a", written),
            read(3, READER, 5..6, "/a", written_again),
        ],
    );
    // A read returns the data of a refused write, or of a write to another node.
    assert_violations(ONE_VIOLATION, check, [unacknowledged_write(1, refused()), read(2, READER, 3..4, "/a", written)]);
    assert_violations(ONE_VIOLATION, check, [first(), read(2, READER, 3..4, "/b", written)]);
    // A read returns the data of operation 1, which is not in the history. During a run, that
    // operation's record may still arrive, so the checker objects only once the run is over. Adding
    // an empty final state marks the run as over.
    assert_violations(ONE_VIOLATION, check, [read(2, READER, 3..4, "/b", written), edit_final_state(|_| ())]);
}

#[test]
fn a_watch_that_misses_a_change_or_repeats_one_is_noticed() {
    let client_id = 1;
    let at = 1;
    let session = 1;

    struct Persistent {
        violations: usize,
        /// How much the node's version has grown between two reads.
        changes: i32,
        /// The events reported when the second read began, and when it ended.
        events_before_read: i32,
        events_after_read: i32,
    }
    // A read must show every change that was reported before it began. And the events for all
    // changes that it shows must arrive before its reply.
    for Persistent { violations, changes, events_before_read, events_after_read } in [
        Persistent { violations: NO_VIOLATION, changes: 0, events_before_read: 0, events_after_read: 0 },
        Persistent { violations: NO_VIOLATION, changes: 2, events_before_read: 2, events_after_read: 2 },
        // Two more changes may have happened after the server answered the read.
        Persistent { violations: NO_VIOLATION, changes: 4, events_before_read: 3, events_after_read: 6 },
        // One event too few, and then one too many.
        Persistent { violations: ONE_VIOLATION, changes: 2, events_before_read: 0, events_after_read: 1 },
        Persistent { violations: ONE_VIOLATION, changes: 2, events_before_read: 3, events_after_read: 3 },
    ] {
        let first_version = 3;
        let seen = Observation::PersistentWatch {
            client_id,
            at,
            session,
            path: "/a".into(),
            recursive: false,
            first_version,
            second_version: first_version + changes,
            events_before_read,
            events_after_read,
        };
        assert_violations(violations, watches::check, [observed(seen)]);
    }

    struct OneShot {
        violations: usize,
        zxids_when_read: (i64, i64),
        fired: bool,
    }
    // The node's czxid and mzxid.
    let zxids_when_set = (1, 1);
    let changed = (1, 2);
    for OneShot { violations, zxids_when_read, fired } in [
        OneShot { violations: NO_VIOLATION, zxids_when_read: zxids_when_set, fired: false },
        OneShot { violations: NO_VIOLATION, zxids_when_read: changed, fired: true },
        // The node may have changed just after the read.
        OneShot { violations: NO_VIOLATION, zxids_when_read: zxids_when_set, fired: true },
        // The read shows a change, so the watch must have fired.
        OneShot { violations: ONE_VIOLATION, zxids_when_read: changed, fired: false },
    ] {
        let path = "/a".into();
        let watch_kind = "data".into();
        let seen = Observation::OneShotWatch {
            client_id,
            at,
            session,
            path,
            watch_kind,
            zxids_when_set,
            zxids_when_read,
            fired,
        };
        assert_violations(violations, watches::check, [observed(seen)]);
    }
}
