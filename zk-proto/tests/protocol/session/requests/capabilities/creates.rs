//! Creates. Servers before 3.5 do not support those with a `Stat` in the reply, so a plain create
//! replaces them.

use zk_proto::record::CreateRequest;

use super::{on_an_old_server, path};
use crate::session::support::*;

#[test]
fn a_plain_create_replaces_create2_on_servers_without_it() {
    for (mode, owner) in [(CreateMode::PersistentSequential, 0), (CreateMode::EphemeralSequential, 0x5E55)] {
        let mut pair = Pair::connected();
        let create = Create2::new("/job-", b"five!").mode(mode);
        pair.submit(&create, 'a');
        let asked = pair.ask_for(OpCode::Create2);

        pair.refuse_unknown(&asked);
        assert_eq!(pair.reported(), ["Suspended(Left)"], "the request is not over");
        pair.connect(&Handshake::default());

        let again = pair.ask();
        assert_eq!((again.op, again.body.clone()), (OpCode::Create, asked.body));
        pair.answer(&again, &path("/job-0000000007"));
        let created = pair.events().into_iter().find_map(|event| match event {
            Event::Reply { tag: 'a', result } => Some(result.unwrap().decode::<Create2<'_>>().unwrap()),
            _ => None,
        });
        let created = created.expect("the reply was told");
        assert_eq!(created.path, "/job-0000000007");
        let zxid = Zxid(pair.zxid);
        let expected = Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            data_length: 5,
            ephemeral_owner: SessionId(owner),
            ..Stat::default()
        };
        assert_eq!(created.stat, expected);
    }
}

#[test]
fn a_plain_create_with_large_data_replaces_create2_too() {
    let data = vec![7; 100_000];
    let mut pair = on_an_old_server(settings());

    pair.submit(&Create2::new("/large", &data[..]), 'a');

    let asked = pair.ask_for(OpCode::Create);
    assert_eq!(asked.record::<CreateRequest>().data.as_deref(), Some(&data[..]));
}

#[test]
fn a_create_that_an_old_server_does_not_support_is_made_before_the_session_is_closed() {
    let mut pair = Pair::connected();
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.app(Session::close);
    pair.tick();
    pair.refuse_next_as_unknown();
    pair.connect(&Handshake::default());

    let asked = pair.asked();
    assert_eq!(ops(&asked), [OpCode::Create, OpCode::CloseSession]);
    pair.answer(&asked[0], &path("/a"));
    pair.answer(&asked[1], &[]);
    assert_eq!(pair.reported(), ["Suspended(Left)", "Connected resumed", "a: Ok", "Ended(Closed)"]);
}

#[test]
fn a_create_that_waits_to_go_again_has_not_been_sent() {
    let mut pair = Pair::connected();
    pair.submit_with(&Create2::new("/a", b""), 'a', within(Duration::from_secs(1))).unwrap();
    pair.refuse_next_as_unknown();

    pair.pass(Duration::from_secs(2));

    assert_eq!(pair.reported(), ["Suspended(Left)", "a: TimedOut { sent: No }"]);
    pair.connect(&Handshake::default());
    assert_eq!(pair.ops(), []);
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}

#[test]
fn a_create_in_flight_on_a_server_that_knows_it_is_in_doubt() {
    let mut pair = Pair::connected();
    pair.submit(&Create2::new("/a", b""), 'a');
    pair.flush();
    pair.reconnect();
    assert_eq!(pair.reported(), ["a: Lost", "Suspended(Hangup)", "Connected resumed"]);
    assert_eq!(pair.ops(), []);
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}
