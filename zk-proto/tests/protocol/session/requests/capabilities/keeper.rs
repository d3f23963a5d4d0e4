//! ClickHouse Keeper, which publishes its features in a node. It does not answer an unknown
//! operation, but closes the connection.

use crate::session::support::*;

fn keeper() -> Handshake {
    Handshake { read_only: None, ..Handshake::default() }
}

/// Returns a session on a server that publishes these feature flags.
fn connected(flags: &[u8]) -> Pair {
    let mut pair = Pair::new(settings());
    pair.connect(&keeper());
    pair.answer_next(&data(flags));
    assert_eq!(pair.reported(), ["Connected new"]);
    pair
}

#[test]
fn keeper_is_asked_for_its_features_before_any_request() {
    let mut pair = Pair::new(settings());
    pair.submit(&Create2::new("/a", b""), 'a');

    pair.connect(&keeper());

    let asked = pair.ask_for(OpCode::GetData);
    assert_eq!(
        asked.record::<GetDataRequest>(),
        GetDataRequest { path: Some("/keeper/feature_flags".into()), watch: false }
    );
    pair.submit(&GetData::new("/b"), 'b');
    assert!(!pair.session().has_output());
    assert_eq!(pair.ops(), []);
    pair.refuse(&asked, ErrorCode::NoNode);
    assert_eq!(pair.ops(), [OpCode::Create, OpCode::GetData]);
    assert_eq!(pair.reported(), ["Connected new"]);
}

#[test]
fn keeper_is_pinged_while_it_does_not_answer_that_question() {
    let mut pair = Pair::new(settings());
    pair.connect(&keeper());
    pair.ask();

    pair.pass(Duration::from_secs(10));
    assert_eq!(pair.ops(), [OpCode::Ping]);
    pair.pass(Duration::from_secs(10));

    assert_eq!(pair.reported(), ["Connected new", "Suspended(Silence)"]);
}

#[test]
fn keeper_gets_only_operations_that_it_supports() {
    let watched = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    let cases: [(&[u8], &[OpCode]); 4] = [
        (&[], &[OpCode::Create]),
        (&[0b1111_1110], &[OpCode::Create]),
        (&[1], &[OpCode::Create, OpCode::AddWatch]),
        (&[1, 0x80], &[OpCode::Create2, OpCode::AddWatch]),
    ];
    for (known, ops) in cases {
        let mut pair = connected(known);

        pair.submit(&Create2::new("/a", b""), 'a');
        pair.watch(&watched, 'p', "p");
        pair.submit(&WhoAmI, 'w');

        assert_eq!(pair.ops(), ops, "{known:?}");
    }
}

#[test]
fn recursive_watches_are_refused_on_keeper_if_events_lack_the_changed_node() {
    let mut pair = connected(&[0xFF, 0xFF]);

    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, 'r', "r");
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "p");

    assert_eq!(pair.ask().record::<AddWatchRequest>().mode, AddWatchMode::Persistent);
    assert_eq!(pair.reported(), ["r: Server(Unimplemented)"]);
}

#[test]
fn on_keeper_reads_do_not_keep_the_session_alive() {
    let mut pair = connected(&[0xFF, 0xFF]);
    let valid_until = |pair: &Pair| pair.session().valid_until().unwrap();
    let accepted = valid_until(&pair);

    let mut pings = 0;
    for _ in 0..30 {
        pair.pass(Duration::from_secs(1));
        pair.submit(&GetData::new("/a"), 'r');
        for asked in pair.asked() {
            match asked.op {
                OpCode::Ping => pings += 1,
                _ => pair.answer(&asked, &data(b"")),
            }
        }
        assert_eq!(valid_until(&pair), accepted);
    }
    assert_eq!(pings, 3, "one in each third of the timeout");

    pair.submit(&SetData { path: "/a", data: b""[..].into(), version: Version::Any }, 's');
    pair.answer_next(&record(&Stat::default()));
    assert_eq!(valid_until(&pair), accepted + Duration::from_secs(30));
    pair.pass(Duration::from_secs(1));
    pair.pong();
    assert_eq!(valid_until(&pair), accepted + Duration::from_secs(30), "an answer to a ping of before");
}

#[test]
fn watches_are_removed_on_a_keeper_that_supports_it_and_on_no_other() {
    for (known, ops) in [(&[0][..], &[][..]), (&[1], &[OpCode::RemoveWatches])] {
        let mut pair = connected(known);
        let watch = pair.watch(&GetData::new("/a"), 'a', "w");
        pair.answer_next(&data(b""));

        pair.app(|session| session.unwatch(watch));

        assert_eq!(pair.ops(), ops);
    }
}

#[test]
fn keeper_may_answer_pings_before_older_requests_and_the_close_not_at_all() {
    let mut pair = connected(&[]);
    let asked = pair.send_read("/a", 'a');
    pair.pass(Duration::from_secs(10));
    assert_eq!(pair.ops(), [OpCode::Ping]);

    pair.pong();
    pair.answer(&asked, &data(b""));
    assert_eq!(pair.reported(), ["a: Ok"]);

    pair.app(Session::close);
    pair.tick();
    assert_eq!(pair.ops(), [OpCode::CloseSession]);
    pair.cut();
    assert_eq!(pair.reported(), ["Suspended(Hangup)", "Ended(Closed)"]);
}
