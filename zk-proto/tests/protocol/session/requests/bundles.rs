//! Batched reads: the session sends consecutive queued reads as one `multiRead`, a *bundle*.
//!
//! Only reads from `submit_small` are bundled. With that call, the application declares how large
//! the node can be. For example, it reads `/a` and `/b`, and declares 100 bytes for each. The
//! server gets one request, written `(ab)` in these tests. Each read still gets its own result.
//!
//! A bundle can itself cause a disconnect, which must not fail its reads. So the session resends
//! reads from `submit_small`, bundled or not. A request from `Pair::submit` fails with `Lost` if it
//! is in flight at a disconnect.
//!
//! Through a [`Pair`], each test plays both the application and the server. In `take_events`,
//! `a: Ok` means that the request tagged `a` has succeeded. The session timeout is 30 s.
//!
//! Requests stay queued until `flush`, `take_requests` or a similar call collects the session's
//! output. There is only one server, so `reconnect` always returns to it. After `Pair::connected`,
//! the session does not know yet whether that server supports `multiRead`.

use zk_proto::record::{
    ErrorResponse, GetChildrenResponse, GetDataResponse, MultiEntry, MultiOp, MultiResponse, MultiResult,
};

use crate::session::support::*;

/// The zxid of hand-made replies. No test depends on its value.
const ANY_ZXID: i64 = 200;

/// Returns a session that knows that its server supports bundles, because it has answered one.
fn supporting_bundles_with(change: impl FnOnce(&mut Config)) -> Pair {
    let mut pair = Pair::connected_with(config_with(change));
    submit_reads(&mut pair, "xy");
    let sent = pair.take_request();
    // `y` has exactly its declared size. If that counted as oversized, bundling would stop.
    answer_bundle(&mut pair, &sent, &[Ok(b""), Ok(&[0; 100])]);
    assert_eq!(pair.take_events(), ["x: Ok", "y: Ok"]);
    assert_eq!(pair.session().metrics().oversized_node_bytes, 0, "a node may be as large as declared");
    pair
}

fn supporting_bundles() -> Pair {
    supporting_bundles_with(|_| {})
}

/// Submits a read for each letter, with a declared size of 100 bytes. For example, `a` reads `/a`
/// with the tag `a`.
fn submit_reads(pair: &mut Pair, tags: &str) {
    submit_reads_of_size(pair, tags, 100);
}

fn submit_reads_of_size(pair: &mut Pair, tags: &str, bytes: usize) {
    for tag in tags.chars() {
        let path = format!("/{tag}");
        pair.with_session(|session| session.submit_small(&GetData::new(&path), bytes, tag, SubmitOptions::default()))
            .unwrap();
    }
}

fn submit_small(pair: &mut Pair, request: &impl Request, tag: char, options: SubmitOptions) {
    pair.with_session(|session| session.submit_small(request, 100, tag, options.clone())).unwrap();
}

fn submit_write(pair: &mut Pair, tag: char) {
    pair.submit(&SetData { path: "/w", data: Default::default(), version: Version::Any }, tag);
}

/// Abbreviates requests: `(abc)` for a bundle, `a` for a single read, `=` for a write.
fn abbreviate(sent: &[ReceivedRequest]) -> Vec<String> {
    let abbreviate_one = |sent: &ReceivedRequest| match sent.op {
        OpCode::GetData => sent.path().replace('/', ""),
        OpCode::MultiRead => format!("({})", bundled_paths(sent).concat().replace('/', "")),
        OpCode::SetData => "=".to_owned(),
        op => op.to_string(),
    };
    sent.iter().map(abbreviate_one).collect()
}

fn bundled_paths(sent: &ReceivedRequest) -> Vec<String> {
    let path = |entry: MultiEntry<MultiOp>| match entry.body {
        MultiOp::GetData(read) => read.path.unwrap().to_string(),
        other => panic!("{other:?}"),
    };
    sent.record::<MultiRequest>().entries.into_iter().map(path).collect()
}

fn result_entry(result: &Result<&[u8], ErrorCode>) -> MultiEntry<MultiResult> {
    match result {
        Ok(data) => {
            let data = Some(Bytes::copy_from_slice(data));
            let header = MultiHeader { op: OpCode::GetData, done: false, err: ErrorCode::Ok };
            MultiEntry { header, body: MultiResult::GetData(GetDataResponse { data, stat: Stat::default() }) }
        }
        Err(err) => {
            let header = MultiHeader { op: OpCode::Error, done: false, err: *err };
            MultiEntry { header, body: MultiResult::Error(ErrorResponse { err: *err }) }
        }
    }
}

/// Encodes the body of a `multiRead` reply.
fn reply_body(results: &[Result<&[u8], ErrorCode>]) -> Bytes {
    record(&MultiResponse { entries: results.iter().map(result_entry).collect(), end: MultiHeader::END })
}

fn answer_bundle(pair: &mut Pair, sent: &ReceivedRequest, results: &[Result<&[u8], ErrorCode>]) {
    pair.answer(sent, &reply_body(results));
}

/// Returns each completed read's tag, with its data or error.
fn take_read_results(pair: &mut Pair) -> Vec<(char, String)> {
    let outcome = |event| match event {
        Event::Reply { tag, result: Ok(reply) } => {
            let node = reply.decode::<GetData<'_>>().unwrap();
            Some((tag, node.data.map_or("null".to_owned(), |data| String::from_utf8_lossy(&data).into_owned())))
        }
        Event::Reply { tag, result: Err(error) } => Some((tag, format!("{error:?}"))),
        _ => None,
    };
    pair.take_raw_events().into_iter().filter_map(outcome).collect()
}

/// Returns the numbers of successful and of failed `getData` requests.
fn read_counts(pair: &Pair) -> (u64, u64) {
    let operations = pair.session().metrics().operations;
    let reads = operations.iter().find(|tally| tally.op == OpCode::GetData).unwrap();
    (reads.ok, reads.errors)
}

#[test]
fn each_read_of_a_bundle_gets_its_own_result() {
    let mut pair = supporting_bundles();
    let (ok_before, errors_before) = read_counts(&pair);
    submit_reads(&mut pair, "abcd");
    let sent = pair.take_request();
    assert_eq!(bundled_paths(&sent), ["/a", "/b", "/c", "/d"]);

    let all = [Ok(&b"first"[..]), Err(ErrorCode::NoNode), Ok(b""), Err(ErrorCode::NoAuth)];
    answer_bundle(&mut pair, &sent, &all);

    let expected = [('a', "first"), ('b', "Server(NoNode)"), ('c', ""), ('d', "Server(NoAuth)")];
    assert_eq!(take_read_results(&mut pair), expected.map(|(tag, reported)| (tag, reported.to_owned())));
    // Like any reply, that of a bundle tells the session the server's zxid.
    assert_eq!(pair.session().last_zxid().0, pair.zxid);
    assert_eq!(read_counts(&pair), (ok_before + 2, errors_before + 2));
    let metrics = pair.session().metrics();
    // The metrics show only `getData`, and no `multiRead`.
    assert_eq!(metrics.operations.len(), 1, "they count as what the callers asked for");
    assert_eq!(metrics.in_flight, 0);
    assert_eq!(metrics.queued, 0);
    assert_eq!(metrics.queued_bytes, 0);
}

/// Requests keep their order, so one that cannot be bundled ends a bundle. A `multiRead` cannot
/// contain a write, an `exists` or a `getChildren2`. The watched read has no declared size.
#[test]
fn only_consecutive_bundleable_reads_share_a_frame() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "c");
    pair.submit(&Exists::new("/e"), 'e');
    submit_reads(&mut pair, "de");
    pair.watch(&GetData::new("/watched"), 'f', "w");
    submit_reads(&mut pair, "ghi");
    pair.submit(&GetChildren2::new("/"), 'j');

    let frames = abbreviate(&pair.take_requests());

    assert_eq!(frames, ["(ab)", "=", "c", "exists", "(de)", "watched", "(ghi)", "getChildren2"]);
}

#[test]
fn lists_of_children_share_a_frame_with_data() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "a");
    submit_small(&mut pair, &GetChildren::new("/b"), 'b', SubmitOptions::default());
    submit_small(&mut pair, &GetChildren::new("/c"), 'c', SubmitOptions::default());
    submit_reads(&mut pair, "d");
    let sent = pair.take_request();
    let ops: Vec<OpCode> = sent.record::<MultiRequest>().entries.iter().map(|entry| entry.header.op).collect();
    assert_eq!(ops, [OpCode::GetData, OpCode::GetChildren, OpCode::GetChildren, OpCode::GetData]);

    let children = |names: &[&str]| {
        let children = Some(names.iter().map(|name| Some((*name).into())).collect());
        let header = MultiHeader { op: OpCode::GetChildren, done: false, err: ErrorCode::Ok };
        MultiEntry { header, body: MultiResult::GetChildren(GetChildrenResponse { children }) }
    };
    let [first, last] = [b"1", b"4"].map(|data| result_entry(&Ok(&data[..])));
    let entries = vec![first, children(&["x", "yz"]), children(&[]), last];
    pair.answer(&sent, &record(&MultiResponse { entries, end: MultiHeader::END }));

    let mut reported = Vec::new();
    for event in pair.take_raw_events() {
        let Event::Reply { tag, result: Ok(reply) } = event else { panic!("{event:?}") };
        reported.push(match tag {
            'b' | 'c' => reply.decode::<GetChildren<'_>>().unwrap().to_sorted().join(" "),
            _ => String::from_utf8_lossy(&reply.decode::<GetData<'_>>().unwrap().data.unwrap()).into_owned(),
        });
    }
    assert_eq!(reported, ["1", "x yz", "", "4"]);
}

#[test]
fn bundled_reads_below_two_disables_bundles() {
    for reads in [0, 1] {
        let mut pair = Pair::connected_with(config_with(|config| config.limits.bundled_reads = reads));
        submit_reads(&mut pair, "abc");
        assert_eq!(abbreviate(&pair.take_requests()), ["a", "b", "c"]);
    }
}

#[test]
fn a_bundle_is_bounded_in_reads() {
    let mut pair = supporting_bundles_with(|config| config.limits.bundled_reads = 3);
    submit_reads(&mut pair, "abcdefgh");
    assert_eq!(abbreviate(&pair.take_requests()), ["(abc)", "(def)", "(gh)"]);
}

#[test]
fn reads_without_a_declared_size_are_not_bundled() {
    // Turns off the adaptive limit on requests in flight, so that all are sent at once.
    let mut pair = Pair::connected_with(without_adaptive_window());
    for _ in 0..1000 {
        // With `resend`, these differ from bundled reads only in having no declared size.
        pair.submit_with(&GetData::new("/a"), 'a', with_resend()).unwrap();
    }
    submit_write(&mut pair, 'w');

    assert_eq!(abbreviate(&pair.take_requests()).concat(), "a".repeat(1000) + "=");
}

#[test]
fn the_declared_sizes_limit_a_bundle() {
    // The declared size of each node, and the requests sent. The sizes in one bundle may add up to
    // about 1 MB.
    let table: [(usize, &[&str]); 4] = [
        (0, &["(abcde)"]),
        (300_000, &["(abc)", "(de)"]),
        (500_000, &["(ab)", "(cd)", "e"]),
        (600_000, &["a", "b", "c", "d", "e"]),
    ];
    for (bytes, expected) in table {
        let mut pair = supporting_bundles();
        submit_reads_of_size(&mut pair, "abcde", bytes);
        assert_eq!(abbreviate(&pair.take_requests()), expected, "{bytes}");
    }
}

#[test]
fn an_oversized_node_stops_bundling_for_smaller_declared_sizes() {
    // The limit keeps `c` and `d` queued, to show that reads already in the queue are affected too.
    let mut pair = supporting_bundles_with(|config| config.limits.in_flight_requests = 2);
    submit_reads(&mut pair, "abcd");
    let sent = pair.take_request();

    answer_bundle(&mut pair, &sent, &[Ok(&[0; 100]), Ok(&[0; 101])]);

    assert_eq!(pair.take_events(), ["a: Ok", "b: Ok"]);
    assert_eq!(pair.session().metrics().oversized_node_bytes, 101);
    // Reads that declare 100 bytes are now sent singly. Those that declare 101 are still bundled.
    submit_reads(&mut pair, "ef");
    submit_reads_of_size(&mut pair, "gh", 101);
    for expected in [&["c", "d"][..], &["e", "f"]] {
        let sent = pair.take_requests();
        assert_eq!(abbreviate(&sent), expected);
        sent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    }
    assert_eq!(abbreviate(&pair.take_requests()), ["(gh)"]);
}

/// The size of a lost bundle may have caused the disconnect, so the session starts small again.
#[test]
fn after_a_lost_bundle_bundles_grow_by_one_read_in_32() {
    // Turns off the adaptive limit on requests in flight, so that all are sent at once.
    let mut pair = supporting_bundles_with(|config| config.limits.min_in_flight_requests = usize::MAX);
    submit_reads(&mut pair, "ab");
    pair.flush();
    pair.reconnect();
    // Bundles now restart at size 1, and grow by one after every 32 new reads. Resent reads do not
    // count. The paths vary, because equal reads would appear only once in a bundle.
    submit_reads(&mut pair, &"cdefgh".repeat(12)[..32 + 32 + 3]);

    let frames = abbreviate(&pair.take_requests());

    let reads: Vec<_> = frames.iter().map(|frame| frame.trim_matches(['(', ')']).len()).collect();
    // The two lost reads and the next 32 are sent singly, 32 more in pairs, and the last three
    // together.
    assert_eq!(reads, [vec![1; 2 + 32], vec![2; 16], vec![3]].concat());
}

#[test]
fn each_read_of_a_bundle_has_its_own_chroot() {
    let mut pair = supporting_bundles();
    for (root, tag) in [("/one", 'a'), ("/two", 'b')] {
        let options = SubmitOptions { root: Some(Chroot::new(root).unwrap()), ..SubmitOptions::default() };
        submit_small(&mut pair, &GetData::new("/n"), tag, options);
    }
    assert_eq!(bundled_paths(&pair.take_request()), ["/one/n", "/two/n"]);
}

#[test]
fn each_read_keeps_its_time_limit() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "a");
    let limit = with_timeout(SECOND);
    submit_small(&mut pair, &GetData::new("/b"), 'b', limit);
    submit_reads(&mut pair, "c");
    let sent = pair.take_request();

    pair.advance(2 * SECOND);
    assert_eq!(pair.take_events(), ["b: TimedOut { sent: Perhaps }"]);
    answer_bundle(&mut pair, &sent, &[Ok(b"1"), Ok(b"2"), Ok(b"3")]);

    assert_eq!(take_read_results(&mut pair), [('a', "1".to_owned()), ('c', "3".to_owned())]);
}

#[test]
fn a_read_that_was_withdrawn_is_not_in_the_bundle() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "a");
    let withdrawn = pair.submit(&GetData::new("/b"), 'b');
    submit_reads(&mut pair, "cd");
    assert_eq!(pair.with_session(|session| session.withdraw(withdrawn)), Some('b'));

    let frames = abbreviate(&pair.take_requests()).concat();

    // `b` leaves a hole in the send queue. The session is free to end a bundle at the hole.
    assert!(["a(cd)", "(acd)"].contains(&frames.as_str()), "{frames}");
}

#[test]
fn the_reads_of_a_lost_bundle_are_resent_singly_and_in_order() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    pair.submit(&GetData::new("/c"), 'c');
    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "d");
    assert_eq!(abbreviate(&pair.take_requests()), ["(ab)", "c", "=", "d"]);
    submit_reads(&mut pair, "e");

    pair.reconnect();

    // `c` and `w` come from `Pair::submit`, so they fail. `d` comes from `submit_small`, so it is
    // resent. `e` was never sent.
    assert_eq!(pair.take_events(), ["c: Lost", "w: Lost", "Suspended(Hangup)", "Connected resumed"]);
    let sent = pair.take_requests();
    assert_eq!(abbreviate(&sent), ["a", "b", "d", "e"]);
    sent.iter().for_each(|request| pair.answer(request, &data_body(b"")));
    assert_eq!(pair.take_events(), ["a: Ok", "b: Ok", "d: Ok", "e: Ok"]);
    assert_eq!(pair.session().metrics().queued_bytes, 0);
}

/// A server without `multiRead` closes the connection, which would lose other requests in flight.
#[test]
fn nothing_follows_the_first_bundle_for_a_server_before_its_reply() {
    let mut pair = Pair::connected();
    submit_reads(&mut pair, "ab");
    pair.submit(&Exists::new("/e"), 'e');

    assert_eq!(abbreviate(&pair.take_requests()), ["(ab)"]);
}

#[test]
fn a_write_waits_for_the_reply_to_the_first_bundle_for_a_server() {
    let mut pair = Pair::connected();
    submit_reads(&mut pair, "ab");
    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "cd");
    let sent = pair.take_request();
    assert_eq!(abbreviate(std::slice::from_ref(&sent)), ["(ab)"]);
    pair.assert_no_events();
    // Only pings are exempt from the wait. One is due after a quarter of the session timeout.
    pair.advance(10 * SECOND);
    assert_eq!(pair.take_ops(), [OpCode::Ping]);
    pair.answer_ping();

    answer_bundle(&mut pair, &sent, &[Ok(b""), Ok(b"")]);

    assert_eq!(abbreviate(&pair.take_requests()), ["=", "(cd)"]);
}

/// The first bundle causes a disconnect if the server lacks `multiRead`. A write in flight would
/// then fail with `Lost`, so the bundle waits for the reply to that write.
#[test]
fn the_first_bundle_for_a_server_waits_for_writes_that_could_be_lost() {
    let mut pair = Pair::connected();
    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "ab");
    let sent = pair.take_requests();
    assert_eq!(abbreviate(&sent), ["="]);

    pair.answer(&sent[0], &stat_body());

    let sent = pair.take_request();
    assert_eq!(abbreviate(std::slice::from_ref(&sent)), ["(ab)"]);
    answer_bundle(&mut pair, &sent, &[Ok(b""), Ok(b"")]);

    submit_write(&mut pair, 'w');
    submit_reads(&mut pair, "cd");
    assert_eq!(abbreviate(&pair.take_requests()), ["=", "(cd)"], "later ones wait for nothing");
}

/// A server without `multiRead` answers it with `Unimplemented`, and closes the connection. The
/// session must hold back the write until then, so that it is not lost. It must also remember the
/// refusal, or each new connection would end the same way.
#[test]
fn an_old_server_causes_one_disconnect_and_fails_no_request() {
    let mut pair = Pair::connected();
    submit_reads(&mut pair, "a");
    assert_eq!(abbreviate(&pair.take_requests()), ["a"]);
    // The first bundle need not wait for the reply to `a`, because `a` can be resent.
    submit_reads(&mut pair, "bc");
    submit_write(&mut pair, 'w');
    let sent = pair.take_request();

    // The refusal overtakes the reply to the earlier read.
    pair.refuse_as_unimplemented(&sent);
    pair.connect(&Handshake::default());

    // `Left` means that the client has closed the connection itself.
    assert_eq!(pair.take_events(), ["Suspended(Left)", "Connected resumed"]);
    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b", "c", "="]);
    // A second, unrelated disconnect loses the write. The three unanswered reads are resent.
    pair.reconnect();
    submit_reads(&mut pair, "de");
    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b", "c", "d", "e"], "the session remembers this server");
}

#[test]
fn a_refused_or_malformed_bundle_falls_back_to_single_reads() {
    let refusals: [(ErrorCode, Bytes); 4] = [
        (ErrorCode::MarshallingError, Bytes::new()),
        (ErrorCode::Ok, Bytes::new()),
        (ErrorCode::Ok, data_body(b"as if it were one read")),
        (ErrorCode::Ok, reply_body(&[])),
    ];
    for (err, body) in refusals {
        let mut pair = Pair::connected();
        submit_reads(&mut pair, "abc");
        let sent = pair.take_request();

        pair.deliver(&reply(sent.xid, ANY_ZXID, err, &body));

        let again = pair.take_requests();
        assert_eq!(abbreviate(&again), ["a", "b", "c"], "{err} {body:?}");
        again.iter().for_each(|request| pair.answer(request, &data_body(b"")));
        assert_eq!(pair.take_events(), ["a: Ok", "b: Ok", "c: Ok"]);
        assert_eq!(pair.session().metrics().queued_bytes, 0);
    }
}

#[test]
fn results_that_end_early_are_used_and_the_rest_is_asked_for() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abc");
    let sent = pair.take_request();

    answer_bundle(&mut pair, &sent, &[Ok(b"1")]);

    assert_eq!(pair.take_events(), ["a: Ok"]);
    // Too few results make the reply malformed, so the session falls back to single reads.
    assert_eq!(abbreviate(&pair.take_requests()), ["b", "c"]);
}

/// A throttling server would refuse single reads too, so the session does not resend them.
#[test]
fn an_error_of_the_whole_request_is_that_of_each_read() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "ab");
    pair.refuse_next(ErrorCode::ThrottledOp);
    assert_eq!(pair.take_events(), ["a: Server(ThrottledOp)", "b: Server(ThrottledOp)"]);
}

/// An unexpected error may be due to the bundle itself, such as its size. Single reads may succeed.
#[test]
fn a_bundle_that_gets_a_system_error_is_resent_as_single_reads() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abcd");
    for frames in [&["(abcd)"][..], &["a", "b", "c", "d"]] {
        let sent = pair.take_requests();
        assert_eq!(abbreviate(&sent), frames);
        sent.iter().for_each(|request| pair.refuse(request, ErrorCode::SystemError));
    }
    assert_eq!(pair.take_events().len(), 4, "a single read's error is final");
}

/// Both of these replies normally make the session resend the reads of a bundle singly. Here, a
/// later write is already in flight, so resending would break the order of requests.
#[test]
fn reads_are_never_resent_after_a_later_request() {
    for (err, body) in [(ErrorCode::SystemError, Bytes::new()), (ErrorCode::Ok, reply_body(&[]))] {
        let mut pair = supporting_bundles();
        submit_reads(&mut pair, "ab");
        submit_write(&mut pair, 'w');
        let sent = pair.take_requests();

        pair.deliver(&reply(sent[0].xid, ANY_ZXID, err, &body));

        // Resent reads would see the later write, so both fail instead.
        let is_failed = |event: &Event<_, _>| match event {
            Event::Reply { result: Err(_), .. } => true,
            // A read whose result is missing gets an empty body, which fails to decode.
            Event::Reply { result: Ok(reply), .. } => reply.clone().decode::<GetData<'_>>().is_err(),
            _ => false,
        };
        assert_eq!(pair.take_raw_events().iter().filter(|event| is_failed(event)).count(), 2, "{err}");
        pair.answer(&sent[1], &stat_body());
        assert_eq!(pair.take_ops(), [], "{err}");
    }
}

#[test]
fn an_error_in_a_results_header_fails_only_that_read() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abc");
    let sent = pair.take_request();
    let failed = record(&MultiHeader { op: OpCode::GetData, done: false, err: ErrorCode::NoNode });
    // As ClickHouse Keeper writes it: the read's own operation, and no body.
    let body = [failed, reply_body(&[Ok(b"2"), Ok(b"3")])].concat();

    pair.answer(&sent, &body);

    let expected = [('a', "Server(NoNode)"), ('b', "2"), ('c', "3")];
    assert_eq!(take_read_results(&mut pair), expected.map(|(tag, reported)| (tag, reported.to_owned())));
    // The session has its own parser for bundles. `MultiResponse` must read and write this form
    // too.
    let decoded: MultiResponse = Decoder::new(body.clone().into()).get().unwrap();
    assert_eq!(decoded.entries[0].body, MultiResult::Error(ErrorResponse { err: ErrorCode::NoNode }));
    assert_eq!(record(&decoded), body);
}

/// An empty `multiRead` can crash ClickHouse Keeper, so the session adds a read of a node that is
/// small or missing.
#[test]
fn an_empty_multi_read_is_sent_with_one_read() {
    let mut pair = supporting_bundles();
    pair.submit(&zk_proto::request::MultiRead::default(), 'a');
    assert_eq!(bundled_paths(&pair.take_request()), ["/keeper/feature_flags"]);
}

#[test]
fn equal_reads_share_a_result() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abaab");
    let sent = pair.take_request();
    assert_eq!(bundled_paths(&sent), ["/a", "/b"]);

    answer_bundle(&mut pair, &sent, &[Ok(b"1"), Err(ErrorCode::NoNode)]);

    let a = ('a', "1".to_owned());
    let b = ('b', "Server(NoNode)".to_owned());
    assert_eq!(take_read_results(&mut pair), [a.clone(), b.clone(), a.clone(), a, b]);
}

#[test]
fn the_reads_of_a_bundle_are_sent_one_by_one_after_its_reply_broke_the_protocol() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "abc");
    pair.flush();

    // A negative frame length makes the session disconnect.
    pair.deliver(&(-1_i32).to_be_bytes());
    pair.connect(&Handshake::default());

    assert_eq!(abbreviate(&pair.take_requests()), ["a", "b", "c"]);
}

#[test]
fn a_bundle_does_not_exceed_the_maximum_frame_size() {
    let mut pair = supporting_bundles_with(|config| config.limits.send_frame_bytes = 60);

    submit_reads(&mut pair, "abcdef");

    let sizes: Vec<_> = std::iter::from_fn(|| pair.next_frame()).map(|frame| frame.len()).collect();
    // 60 bytes have room for several reads, but not all. Fewer than six frames prove bundling.
    assert!(sizes.len() < 6 && sizes.iter().all(|size| *size <= 60), "{sizes:?}");
}

#[test]
fn a_request_that_is_refused_as_too_large_leaves_the_queue_intact() {
    let mut pair = supporting_bundles();
    submit_reads(&mut pair, "a");
    // 2 MiB exceeds the default frame limit. The queued read must survive the failed submission.
    let large = vec![7; 2 << 20];
    let request = SetData { path: "/w", data: large[..].into(), version: Version::Any };

    assert!(pair.submit_with(&request, 'w', SubmitOptions::default()).is_err());

    assert_eq!(abbreviate(&pair.take_requests()), ["a"]);
}

#[test]
fn a_bundle_behind_other_requests_keeps_to_the_limit_of_requests_in_flight() {
    // The write takes one slot, and so does each read, even within a bundle.
    for (limit, expected) in [(4, "(abc)"), (2, "a")] {
        let mut pair = supporting_bundles_with(|config| config.limits.in_flight_requests = limit);
        submit_write(&mut pair, 'w');
        submit_reads(&mut pair, "abcdef");

        assert_eq!(abbreviate(&pair.take_requests()), ["=", expected]);
        assert!(!pair.session().has_output());
    }
}
