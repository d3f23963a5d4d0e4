//! What the session sends, and in which order.

use zk_proto::{
    acl::Perms,
    record::{Acl, CreateTtlRequest},
    request::Delete,
};

use crate::session::support::*;

#[test]
fn containers_and_nodes_with_a_time_to_live_have_operations_of_their_own_in_a_multi_too() {
    // A plain create would silently make them persistent nodes.
    let table = [
        (CreateMode::Persistent, OpCode::Create2),
        (CreateMode::EphemeralSequential, OpCode::Create2),
        (CreateMode::Container, OpCode::CreateContainer),
        (CreateMode::PersistentWithTtl, OpCode::CreateTtl),
        (CreateMode::PersistentSequentialWithTtl, OpCode::CreateTtl),
    ];
    for (mode, op) in table {
        let mut create = Create2::new("/a", b"x").mode(mode);
        if mode.has_ttl() {
            create = create.ttl(Duration::from_secs(7));
        }
        let mut pair = Pair::connected();
        pair.submit(&create, 'c');
        let asked = pair.ask();
        assert_eq!(asked.op, op, "{mode}");
        if mode.has_ttl() {
            let request: CreateTtlRequest = asked.record();
            assert_eq!((request.mode, request.ttl), (mode, 7_000));
        }
        pair.answer(&asked, &[]);

        pair.submit(&Multi { ops: vec![Op::Create(create)] }, 'm');
        let multi: MultiRequest = pair.ask().record();
        assert_eq!(multi.entries[0].header.op, op, "{mode} in a multi");
    }
}

#[test]
fn the_number_of_a_sequential_node_may_be_negative() {
    let mut pair = Pair::connected();
    pair.submit(&Create2::new("/job-", b"").mode(CreateMode::PersistentSequential), 'c');
    let body = record(&Create2Response { path: Some("/job--2147483648".into()), stat: Stat::default() });
    pair.answer_next(&body);

    let Some(Event::Reply { result: Ok(reply), .. }) = pair.event() else { panic!("a good reply") };
    assert_eq!(reply.decode::<Create2<'_>>().unwrap().path, "/job--2147483648");
}

#[test]
fn while_nothing_can_be_written_replies_are_taken_and_what_is_new_waits_within_its_bounds() {
    let mut pair = Pair::connected_with(settings_with(|config| config.limits.backlog_requests = 10));
    (0..10).for_each(|_| _ = pair.submit(&GetData::new("/a"), 'a'));
    let asked = pair.asked();

    for asked in &asked {
        pair.answer(asked, &data(&[0; 1000]));
        pair.submit(&GetData::new("/b"), 'b');
        pair.pass(Duration::from_secs(2));
    }

    assert_eq!(pair.reported(), ["a: Ok"; 10]);
    assert!(pair.submit_with(&GetData::new("/c"), 'c', Default::default()).is_err(), "the backlog is full");
    let ops = pair.ops();
    assert_eq!((ops.len(), ops[0]), (11, OpCode::Ping), "room at last, and the sign of life comes first");
}

#[test]
fn operations_that_own_their_paths_are_sent_like_those_that_borrow() {
    let path = String::from("/a");
    let acl = [Acl::anyone(Perms::READ)];
    let create = Create2::new(&path, &b"x"[..]).mode(CreateMode::PersistentSequentialWithTtl).acl(&acl);
    let borrowed = vec![
        Op::Create(create.ttl(Duration::from_secs(7))),
        Op::SetData(SetData { path: &path, data: (&b"y"[..]).into(), version: Version::Exactly(3) }),
        Op::Delete(Delete { path: &path, version: Version::Any }),
        Op::Check { path: &path, version: Version::Exactly(4) },
    ];
    let owned: Vec<_> = borrowed.iter().cloned().map(Op::into_owned).map(Op::into_owned).collect();
    let short =
        vec![Op::create("/a", b"x"), Op::set_data("/a", b"y", 3), Op::delete("/a", None), Op::check(path.clone(), 4)];

    let mut pair = Pair::connected();
    let asked = [borrowed, owned, short].map(|ops| {
        pair.submit(&Multi { ops }, 'm');
        let asked = pair.ask();
        pair.answer(&asked, &[]);
        asked.record::<MultiRequest>()
    });
    assert_eq!(asked[0], asked[1]);
    assert_eq!(asked[0].entries[1..], asked[2].entries[1..]);
    assert_eq!(asked[2].entries[0].header.op, OpCode::Create2);
    let refused = pair.submit_with(&Multi { ops: vec![Op::create("a", b"")] }, 'm', Default::default());
    assert!(refused.is_err_and(|refused| refused.to_string().contains("\"a\"")), "the path is checked");
}

#[test]
fn payloads_that_are_not_copied_are_sent_in_their_places() {
    let mut pair = Pair::connected();
    let payloads = [vec![1; 9_000], vec![2; 7_000], vec![3; 8_000]];
    let write = |data| Op::SetData(SetData { path: "/a", data, version: Version::Any });

    pair.submit(&Multi { ops: payloads.iter().map(|data| write(data.into())).collect() }, 'c');
    pair.submit(&Multi { ops: payloads.iter().map(|data| write(data.clone().into())).collect() }, 's');

    let asked = pair.asked();
    let (copied, shared): (MultiRequest, MultiRequest) = (asked[0].record(), asked[1].record());
    assert_eq!(copied, shared);
    assert_eq!(asked[1].body.len(), asked[0].body.len());
}
