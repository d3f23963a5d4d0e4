//! The nodes that recipes of other libraries create. Ours must understand them, and create the
//! same.

use zk_blocking::{Client, Wait};

use crate::peers::support::{
    context::TestContext,
    languages::{
        Library,
        Library::{Curator, Kazoo},
    },
};

/// Parts of names and data that differ each time: `9` stands for a digit, `x` for a hexadecimal
/// one.
const VARIABLE_PARTS: [(&str, &str); 4] = [
    ("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx", "<uuid>"),
    ("xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx", "<32 digits>"),
    ("UTC\":9999999999999", "UTC\":<time>"),
    ("9999-99-99T99:99:99", "<time>"),
];

fn normalize(text: &str) -> String {
    let matches = |pattern: &str, at: usize| {
        let text = text.get(at..at + pattern.len())?;
        let is_digit = |(digit, expected): (char, char)| match expected {
            '9' => digit.is_ascii_digit(),
            'x' => digit.is_ascii_digit() || ('a'..='f').contains(&digit),
            other => digit == other,
        };
        text.chars().zip(pattern.chars()).all(is_digit).then_some(pattern.len())
    };
    let mut result = String::new();
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        match VARIABLE_PARTS.iter().find_map(|(pattern, name)| Some((matches(pattern, at)?, name))) {
            Some((length, name)) => {
                result.push_str(name);
                at += length;
            }
            None => {
                result.push(next);
                at += next.len_utf8();
            }
        }
    }
    result
}

/// Returns text as it is, and other bytes in hexadecimal.
fn data_text(data: &[u8]) -> String {
    match std::str::from_utf8(data) {
        // Curator writes the address by default.
        Ok(text) if text.parse::<std::net::IpAddr>().is_ok() => "<address>".to_owned(),
        Ok(text) if !text.contains(char::is_control) => normalize(text),
        Ok(_) | Err(_) => data.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}

/// Returns a node and its descendants with their data: `path = data`, with an `E` for ephemeral
/// nodes.
fn tree_lines(client: &Client, path: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut open = vec![path.to_owned()];
    while let Some(parent) = open.pop() {
        let (data, stat) = client.get_data(&parent).wait().unwrap();
        let kind = if stat.ephemeral_owner.0 == 0 { "" } else { " E" };
        lines.push(format!("{}{kind} = {}", normalize(&parent), data_text(&data)).trim_end().to_owned());
        let (names, _) = client.get_children(&parent).wait().unwrap();
        open.extend(names.iter().map(|name| format!("{parent}/{name}")));
    }
    lines.sort();
    lines
}

/// Sends requests to a peer, and compares the nodes that they leave at `/r`.
#[track_caller]
fn assert_nodes(library: Library, requests: &[&str], expected: &[&str]) {
    let context = TestContext::new();
    let peer = context.peer(library);
    for request in requests {
        peer.request(request);
    }
    assert_eq!(tree_lines(&context.client(), "/r"), expected, "{library:?} behind {requests:?}");
}

#[test]
fn nodes_of_locks_and_elections() {
    assert_nodes(Curator, &["lock acquire /r"], &["/r =", "/r/_c_<uuid>-lock-0000000000 E = <address>"]);
    assert_nodes(
        Curator,
        &["selector stand /r me", "selector lead /r"],
        &["/r =", "/r/_c_<uuid>-lock-0000000000 E = me"],
    );
    assert_nodes(Curator, &["latch stand /r me", "latch lead /r"], &["/r =", "/r/_c_<uuid>-latch-0000000000 E = me"]);
    assert_nodes(Kazoo, &["lock acquire /r me"], &["/r =", "/r/<32 digits>__lock__0000000000 E = me"]);
    let election = ["election stand /r me", "election lead /r"];
    assert_nodes(Kazoo, &election, &["/r =", "/r/<32 digits>__lock__0000000000 E = me"]);
}

#[test]
fn nodes_of_locks_for_readers_and_writers() {
    assert_nodes(Curator, &["read acquire /r"], &["/r =", "/r/_c_<uuid>-__READ__0000000000 E = <address>"]);
    assert_nodes(Curator, &["write acquire /r"], &["/r =", "/r/_c_<uuid>-__WRIT__0000000000 E = <address>"]);
    assert_nodes(Kazoo, &["read acquire /r me"], &["/r =", "/r/<32 digits>__rlock__0000000000 E = me"]);
    assert_nodes(Kazoo, &["write acquire /r me"], &["/r =", "/r/<32 digits>__lock__0000000000 E = me"]);
}

#[test]
fn nodes_of_semaphores() {
    let leases = ["/r =", "/r/leases =", "/r/leases/_c_<uuid>-lease-0000000000 E = <address>", "/r/locks ="];
    for request in ["semaphore acquire /r 3", "semaphore-mutex acquire /r"] {
        let context = TestContext::new();
        let (client, peer) = (context.client(), context.peer(Curator));
        // Curator would create a container, which the server deletes at any time once it is empty.
        client.create("/r", b"").wait().unwrap();
        client.create("/r/locks", b"").wait().unwrap();
        peer.request(request);
        assert_eq!(tree_lines(&client, "/r"), leases, "{request}");
        let (_, locks) = client.get_data("/r/locks").wait().unwrap();
        assert_eq!(locks.cversion, 2, "{request}: one child was created and deleted");
    }
    let beside = ["/r =", "/r/s = 3", "/r/s-__lock__ =", "/r/s/<32 digits> E = me"];
    assert_nodes(Kazoo, &["semaphore acquire /r/s 3 me"], &beside);
}

#[test]
fn nodes_of_barriers() {
    assert_nodes(Curator, &["barrier set /r"], &["/r = <address>"]);
    assert_nodes(Kazoo, &["barrier set /r"], &["/r ="]);
    assert_nodes(Curator, &["double enter /r 1"], &["/r =", "/r/<uuid> E = <address>", "/r/ready = <address>"]);
    assert_nodes(Kazoo, &["double enter /r 1"], &["/r =", "/r/<32 digits> E = kazoo", "/r/ready ="]);
}

#[test]
fn nodes_of_values() {
    assert_nodes(Curator, &["count start /r 7"], &["/r = 00000007"]);
    assert_nodes(Curator, &["value start /r text"], &["/r = text"]);
    assert_nodes(Curator, &["long add /r 7"], &["/r = 0000000000000007"]);
    assert_nodes(Curator, &["integer add /r -2"], &["/r = fffffffe"]);
    assert_nodes(Kazoo, &["counter add /r 7"], &["/r = 7"]);
    assert_nodes(Kazoo, &["curator-counter add /r 7"], &["/r = 00000007"]);
}

#[test]
fn nodes_of_queues() {
    let simple = ["simple offer /r a", "simple offer /r b"];
    assert_nodes(Curator, &simple, &["/r =", "/r/qn-0000000000 = a", "/r/qn-0000000001 = b"]);
    let framed = "00010001010000000568656c6c6f02";
    let queue = ["queue open /r", "queue put /r hello"];
    assert_nodes(Curator, &queue, &["/r = <address>", &format!("/r/queue-0000000000 = {framed}")]);
    let claimed = ["queue consume /r/q /r/l", "queue put /r/q hello", "queue next /r/q"];
    let entry = format!("/r/q/queue-0000000000 = {framed}");
    let claim = "/r/l/queue-0000000000 E = <address>";
    assert_nodes(Curator, &claimed, &["/r =", "/r/l = <address>", claim, "/r/q = <address>", &entry]);
    let priority = ["priority open /r", "priority put /r a 5", "priority put /r b -1"];
    let urgent = "/r/queue-0FFFFFFFF0000000001 = 0001000101000000016202";
    let normal = "/r/queue-1000000050000000000 = 0001000101000000016102";
    assert_nodes(Curator, &priority, &["/r = <address>", urgent, normal]);
    let delayed = "/r/queue-|1A1EE565E00|0000000000 = 0001000101000000016102";
    assert_nodes(Curator, &["delay open /r", "delay put /r a 1795000000000"], &["/r = <address>", delayed]);
    let named = "/r/queue-|my_id|0000000000 = 0001000101000000016102";
    assert_nodes(Curator, &["id open /r", "id put /r a my/id"], &["/r = <address>", named]);

    let entries = ["/r =", "/r/entry-005-0000000001 = b", "/r/entry-100-0000000000 = a"];
    assert_nodes(Kazoo, &["queue put /r a", "queue put /r b 5"], &entries);
    let taken = [
        "/r =",
        "/r/entries =",
        "/r/entries/entry-003-0000000001 = b",
        "/r/entries/entry-100-0000000000 = a",
        "/r/taken =",
        "/r/taken/entry-003-0000000001 E = <32 digits>",
    ];
    assert_nodes(Kazoo, &["locking put /r a", "locking put /r b 3", "locking get /r"], &taken);
}

#[test]
fn nodes_of_groups_and_kept_nodes() {
    assert_nodes(Curator, &["group join /r me here"], &["/r =", "/r/me E = here"]);
    assert_nodes(Curator, &["node keep /r here"], &["/r E = here"]);
    assert_nodes(Kazoo, &["party join /r me"], &["/r =", "/r/<32 digits>__party__ E = me"]);
    assert_nodes(Kazoo, &["shallow join /r me"], &["/r =", "/r/<32 digits>-me E = me"]);
}

#[test]
fn nodes_of_services() {
    let described = |kind: &str| {
        format!(
            r#"{{"name":"web","id":"one","address":"host","port":80,"sslPort":null,"payload":"text","registrationTimeUTC":<time>,"serviceType":"{kind}","uriSpec":{{"parts":[{{"value":"http://","variable":false}},{{"value":"address","variable":true}},{{"value":":","variable":false}},{{"value":"port","variable":true}}]}},"enabled":true}}"#
        )
    };
    let dynamic = format!("/r/web/one E = {}", described("DYNAMIC"));
    assert_nodes(Curator, &["service register /r web one host 80 text"], &["/r =", "/r/web =", &dynamic]);
    let fixed = format!("/r/web/one = {}", described("STATIC"));
    assert_nodes(Curator, &["service register /r web one host 80 text static"], &["/r =", "/r/web =", &fixed]);
}

#[test]
fn nodes_of_leases() {
    let holder = r#"lease_holder = {"version": 1, "holder": "me", "end": "<time>"}"#;
    assert_nodes(Kazoo, &["lease obtain /r me 60"], &["/r =", &format!("/r/{holder}")]);
    assert_nodes(Kazoo, &["lease obtain-one-of /r 2 me 60"], &["/r =", "/r/0 =", &format!("/r/0/{holder}")]);
}
