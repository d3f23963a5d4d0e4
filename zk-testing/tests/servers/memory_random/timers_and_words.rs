//! What a random run leaves out: sessions and nodes that end by themselves, and four-letter words.

use std::time::Duration;

use zk_proto::{
    code::{AddWatchMode, CreateMode, OpCode},
    record::{Acl, AddWatchRequest, CreateTtlRequest},
};

use crate::{
    memory_client::{read, text},
    memory_random::{
        REPLY_TIMEOUT,
        edge_cases::node,
        server_pair::ServerPair,
        settings::Settings,
        step::{Action, Body, Handshake, RequestedSession, Version},
    },
};

#[test]
fn time_ends_sessions_and_nodes_as_on_a_real_server() {
    const WATCHER: usize = 0;
    const OWNER: usize = 1;
    if zk_testing::ensemble::skip::without_server() {
        return;
    }
    let (_real, mut servers) = Settings::Timers.start(REPLY_TIMEOUT);
    let pass_time = |servers: &mut ServerPair| servers.pass_time(Duration::from_secs(2)).expect("the same ends");
    let watch = AddWatchRequest { path: text("/"), mode: AddWatchMode::PersistentRecursive };
    servers.ask(WATCHER, OpCode::AddWatch, Body::AddWatch(watch));

    // The session gets its short timeout after its last request, so it cannot expire too early.
    servers.ask(OWNER, OpCode::Create, node("/e", CreateMode::Ephemeral));
    servers.act(OWNER, Action::Disconnect);
    let session = RequestedSession::Existing { number: OWNER, has_password: true };
    servers.act(OWNER, Action::Connect(Handshake { session, timeout_ms: 1000, ..Handshake::new_session() }));
    pass_time(&mut servers);

    for (op, mode, path) in [
        (OpCode::CreateContainer, CreateMode::Container, "/c"),
        (OpCode::Create, CreateMode::Container, "/c1"),
        (OpCode::Create2, CreateMode::Container, "/c2"),
        (OpCode::CreateContainer, CreateMode::Persistent, "/c3"),
        (OpCode::CreateContainer, CreateMode::Ephemeral, "/c4"),
    ] {
        let child = format!("{path}/x");
        servers.ask(WATCHER, op, node(path, mode));
        servers.ask(WATCHER, OpCode::Create, node(&child, CreateMode::Persistent));
        servers.ask(WATCHER, OpCode::Delete, Body::Versioned(text(&child), Version::Any));
        pass_time(&mut servers);
    }

    let mode = CreateMode::PersistentWithTtl;
    let request = CreateTtlRequest { path: text("/ttl"), data: None, acl: Some(Acl::open()), mode, ttl: 200 };
    servers.ask(WATCHER, OpCode::CreateTtl, Body::CreateTtl(request));
    pass_time(&mut servers);

    servers.ask(WATCHER, OpCode::GetChildren2, Body::Read(read("/", false)));
    assert!(["/e", "/c", "/ttl"].iter().all(|path| servers.memory.node(path).is_none()));
}

#[test]
fn words_are_answered_as_by_a_real_server() {
    if zk_testing::ensemble::skip::without_server() {
        return;
    }
    let (_real, mut servers) = Settings::Default.start(REPLY_TIMEOUT);
    for word in ["wchs", "wchc", "wchp", "dump"] {
        // `dump` lists a time for each moment at which an earlier connection would have ended.
        compare(&mut servers, word, |text| {
            let lines = shapes(text);
            let is_first = |index: &usize| !lines[..*index].contains(&lines[*index]);
            (0..lines.len()).filter(is_first).map(|index| lines[index].clone()).collect()
        });
    }

    let watch = AddWatchRequest { path: text("/e"), mode: AddWatchMode::Persistent };
    servers.ask(0, OpCode::Create, node("/e", CreateMode::Ephemeral));
    servers.ask(0, OpCode::GetData, Body::Read(read("/e", true)));
    servers.ask(0, OpCode::AddWatch, Body::AddWatch(watch));
    servers.ask(0, OpCode::Exists, Body::Read(read("/none", true)));
    servers.ask(0, OpCode::GetChildren, Body::Read(read("/", true)));
    // Connections and watched paths are in the order of a hash table.
    for word in ["wchc", "wchp", "cons", "stat"] {
        compare(&mut servers, word, |text| {
            let mut lines = shapes(text);
            lines.sort_unstable();
            lines
        });
    }
    for word in ["ruok", "isro", "wchs", "srvr", "crst", "srst", "dirs", "gtmk"] {
        compare(&mut servers, word, shapes);
    }
    compare(&mut servers, "conf", |text| keys(text).collect());
    compare(&mut servers, "envi", |text| keys(text).take(3).collect());
    compare(&mut servers, "mntr", |text| {
        let line = |name| text.lines().find(|line| line.starts_with(&format!("zk_{name}\t"))).unwrap_or_default();
        let exact = ["server_state", "znode_count", "ephemerals_count", "watch_count", "global_sessions"];
        let latencies = ["min_latency", "max_latency", "avg_latency"];
        let varying =
            ["version", "num_alive_connections", "outstanding_requests", "uptime"].into_iter().chain(latencies);
        exact.map(|name| line(name).to_owned()).into_iter().chain(varying.flat_map(|name| keys(line(name)))).collect()
    });
}

/// Asserts that both servers answer a word with the same relevant parts.
fn compare(servers: &mut ServerPair, word: &str, relevant: impl Fn(&str) -> Vec<String>) {
    let [memory, real] = servers.answers_without_session(word.as_bytes());
    assert_eq!(relevant(&memory), relevant(&real), "{word}");
}

/// Returns the lines with `#` for every number, and without dates and the server's version.
fn shapes(text: &str) -> Vec<String> {
    text.split_inclusive('\n').filter(|line| !line.starts_with("Zookeeper version: ")).map(shape).collect()
}

fn shape(line: &str) -> String {
    let mut shape = String::new();
    let mut rest = line.split(" expire at ").next().unwrap_or_default();
    while let Some(character) = rest.chars().next() {
        let after_number = match rest.strip_prefix("0x") {
            Some(digits) => digits.trim_start_matches(|character: char| character.is_ascii_hexdigit()),
            None => rest.trim_start_matches(|character: char| character.is_ascii_digit()),
        };
        let number = rest.len() - after_number.len();
        shape.push(if number == 0 { character } else { '#' });
        rest = &rest[number.max(character.len_utf8())..];
    }
    shape
}

/// Returns each line without its value.
fn keys(text: &str) -> impl Iterator<Item = String> {
    text.lines().map(|line| line.split(['=', '\t']).next().unwrap_or_default().to_owned())
}
