//! ClickHouse Keeper, which publishes its features in a node. It does not answer an unknown
//! operation, but closes the connection.

use crate::session::support::*;

/// The bit for `addWatch` and `removeWatches`, in the first byte of the feature flags.
const WATCH_OPS: u8 = 1;
/// The bit for `create2`, in the second byte.
const CREATE2: u8 = 0x80;
const ALL_FEATURES: &[u8] = &[0xFF, 0xFF];

/// Returns Keeper's connect response, which the session recognizes by the missing `read_only` flag.
fn keeper_handshake() -> Handshake {
    Handshake { read_only: None, ..Handshake::default() }
}

fn keeper_with_features(flags: &[u8]) -> Pair {
    let mut pair = Pair::new(default_config());
    pair.connect(&keeper_handshake());
    pair.answer_next(&data_body(flags));
    assert_eq!(pair.take_events(), ["Connected new"]);
    pair
}

#[test]
fn keeper_is_asked_for_its_features_before_any_request() {
    let mut pair = Pair::new(default_config());
    pair.submit(&Create2::new("/a", b""), 'a');

    pair.connect(&keeper_handshake());

    let sent = pair.expect_request(OpCode::GetData);
    assert_eq!(
        sent.record::<GetDataRequest>(),
        GetDataRequest { path: Some("/keeper/feature_flags".into()), watch: false }
    );
    pair.submit(&GetData::new("/b"), 'b');
    assert!(!pair.session().has_output());
    assert_eq!(pair.take_ops(), []);
    // Without that node, the session assumes no features, and sends `create2` as a plain `create`.
    pair.refuse(&sent, ErrorCode::NoNode);
    assert_eq!(pair.take_ops(), [OpCode::Create, OpCode::GetData]);
    assert_eq!(pair.take_events(), ["Connected new"]);
}

#[test]
fn keeper_is_pinged_while_the_feature_read_is_pending() {
    let mut pair = Pair::new(default_config());
    pair.connect(&keeper_handshake());
    pair.take_request();

    // The read stays unanswered. A ping is due at 7.5 s, a quarter of the timeout.
    pair.advance(Duration::from_secs(10));
    assert_eq!(pair.take_ops(), [OpCode::Ping]);
    // At 20 s without any reply (two thirds of the timeout), the session gives up on the
    // connection.
    pair.advance(Duration::from_secs(10));

    assert_eq!(pair.take_events(), ["Connected new", "Suspended(Silence)"]);
}

#[test]
fn keeper_gets_only_operations_that_it_supports() {
    let watched = AddWatch { path: "/a", mode: AddWatchMode::Persistent };
    // Without its flag, `create2` falls back to `create`. `addWatch` has no fallback, so it is not
    // sent.
    let cases: [(&[u8], &[OpCode]); 4] = [
        (&[], &[OpCode::Create]),
        (&[!WATCH_OPS], &[OpCode::Create]),
        (&[WATCH_OPS], &[OpCode::Create, OpCode::AddWatch]),
        (&[WATCH_OPS, CREATE2], &[OpCode::Create2, OpCode::AddWatch]),
    ];
    for (flags, ops) in cases {
        let mut pair = keeper_with_features(flags);

        pair.submit(&Create2::new("/a", b""), 'a');
        pair.watch(&watched, 'p', "p");
        // None of these flags enables `whoAmI`, so it is never sent.
        pair.submit(&WhoAmI, 'w');

        assert_eq!(pair.take_ops(), ops, "{flags:?}");
    }
}

/// Keeper reports the events of a recursive watch at the watch's own path: a change of `/a/b`
/// arrives as an event for `/a`. So the session itself refuses such a watch, whatever the flags
/// say.
#[test]
fn recursive_watches_are_always_refused_on_keeper() {
    let mut pair = keeper_with_features(ALL_FEATURES);

    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::PersistentRecursive }, 'r', "r");
    pair.watch(&AddWatch { path: "/a", mode: AddWatchMode::Persistent }, 'p', "p");

    assert_eq!(pair.take_request().record::<AddWatchRequest>().mode, AddWatchMode::Persistent);
    assert_eq!(pair.take_events(), ["r: Server(Unimplemented)"]);
}

/// A Keeper follower answers reads without telling its leader, and the leader expires sessions. So
/// only replies to pings and writes extend `valid_until`.
#[test]
fn on_keeper_reads_do_not_keep_the_session_alive() {
    let mut pair = keeper_with_features(ALL_FEATURES);
    let valid_until = |pair: &Pair| pair.session().valid_until().unwrap();
    let initial_validity = valid_until(&pair);

    // For one session timeout, the server answers a read each second, but no ping. The session must
    // keep pinging in spite of that traffic.
    let mut unanswered_pings = 0;
    for _ in 0..30 {
        pair.advance(Duration::from_secs(1));
        pair.submit(&GetData::new("/a"), 'r');
        for request in pair.take_requests() {
            match request.op {
                OpCode::Ping => unanswered_pings += 1,
                _ => pair.answer(&request, &data_body(b"")),
            }
        }
        assert_eq!(valid_until(&pair), initial_validity);
    }
    // The loop's 1 s steps round the ping interval of 7.5 s up to 8 s.
    assert_eq!(unanswered_pings, 3, "expected pings at 8, 16 and 24 s");

    // A write does extend the validity, by the 30 s that have passed since the handshake.
    pair.submit(&SetData { path: "/a", data: b""[..].into(), version: Version::Any }, 's');
    pair.answer_next(&record(&Stat::default()));
    assert_eq!(valid_until(&pair), initial_validity + Duration::from_secs(30));
    // Validity counts from when a request was sent. This reply belongs to a ping from the loop
    // above, which is older than the write, so it adds nothing.
    pair.advance(Duration::from_secs(1));
    pair.answer_ping();
    assert_eq!(valid_until(&pair), initial_validity + Duration::from_secs(30), "an old ping must not count");
}

#[test]
fn remove_watches_is_sent_only_if_keeper_supports_it() {
    for (flags, ops) in [(&[0][..], &[][..]), (&[WATCH_OPS], &[OpCode::RemoveWatches])] {
        let mut pair = keeper_with_features(flags);
        let watch = pair.watch(&GetData::new("/a"), 'a', "w");
        pair.answer_next(&data_body(b""));

        pair.with_session(|session| session.unwatch(watch));

        assert_eq!(pair.take_ops(), ops);
    }
}

/// ZooKeeper replies in order, but on Keeper the reply to a ping may overtake that to an earlier
/// read. The session must not conclude that the reply to the read was lost.
#[test]
fn keeper_may_answer_pings_out_of_order_and_leave_a_close_unanswered() {
    let mut pair = keeper_with_features(&[]);
    let sent = pair.send_read("/a", 'a');
    pair.advance(Duration::from_secs(10));
    assert_eq!(pair.take_ops(), [OpCode::Ping]);

    pair.answer_ping();
    pair.answer(&sent, &data_body(b""));
    assert_eq!(pair.take_events(), ["a: Ok"]);

    pair.with_session(Session::close);
    // `close` sets an immediate timer. Fire it, as an event loop would.
    pair.run_timers();
    assert_eq!(pair.take_ops(), [OpCode::CloseSession]);
    pair.disconnect();
    assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Ended(Closed)"]);
}

/// Gives 20 sessions on the server `a` a new server list, and returns how many leave that server.
fn count_moves_after_new_list(list: &str, connect: fn(&mut Pair)) -> usize {
    let moves = |&seed: &u8| {
        let mut pair = Pair::seeded(config_with(|config| config.servers = servers("a")), seed);
        connect(&mut pair);
        pair.take_events();

        pair.with_session(|session| session.set_servers(servers(list)));
        for request in pair.take_requests() {
            pair.answer(&request, &data_body(ALL_FEATURES));
        }
        pair.run_timers();

        pair.take_events().iter().any(|event| event == "Suspended(Left)")
    };
    (0..20).filter(moves).count()
}

fn connect_to_keeper(pair: &mut Pair) {
    pair.connect(&keeper_handshake());
    pair.answer_next(&data_body(ALL_FEATURES));
}

#[test]
fn a_session_does_not_leave_keeper_to_balance_the_load() {
    assert!(count_moves_after_new_list("a,b,c", |pair| _ = pair.connect(&Handshake::default())) > 0);

    assert_eq!(count_moves_after_new_list("a,b,c", connect_to_keeper), 0);
    // The list changes before the server has sent its features.
    assert_eq!(count_moves_after_new_list("a,b,c", |pair| _ = pair.connect(&keeper_handshake())), 0);
}

#[test]
fn a_session_leaves_a_keeper_that_is_no_longer_listed() {
    assert_eq!(count_moves_after_new_list("b,c", connect_to_keeper), 20);
}

#[test]
fn a_session_on_keeper_does_not_look_for_a_preferred_server() {
    let mut pair = Pair::new(config_with(|config| {
        config.servers = servers("near,far");
        config.preferred = Some(Preference::new(|server| &*server.host == "near"));
    }));
    assert_eq!(&*pair.wait_for_dial().host, "near");
    pair.disconnect();

    connect_to_keeper(&mut pair);

    for _ in 0..200 {
        pair.advance_answering_pings(SECOND / 2);
        assert_eq!(pair.session().wants_probe(), None);
    }
}
