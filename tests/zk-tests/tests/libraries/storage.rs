//! Tests that `zk_proto::storage` rebuilds a real server's tree from its logs and snapshots.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::BytesMut;
use zk_blocking::{Acl, Client, SessionId, Stat, Wait};
use zk_proto::storage::{
    Before, Change, ChangeKind, LogDecoder, LogItem, LogRecord, Owner, Scope, SnapshotDecoder, SnapshotEnd, Tree,
};
use zk_testing::ensemble::{Builder, Server, skip};

#[test]
fn the_log_alone_or_a_snapshot_alone_rebuilds_the_tree() {
    if skip::without_server() {
        return;
    }
    let server = Server::start().unwrap();
    let session = write_every_record_kind(&server);
    let expected = fetch_nodes(&connect(&server));
    server.kill().unwrap();
    let records = read_log_records(&server);

    // Replay the log onto the tree of a new server. A record's digest is the server's checksum of
    // its whole tree after that transaction.
    let mut tree = Tree::fresh(Scope::All);
    let mut digest_count = 0;
    for record in &records {
        tree.apply(record);
        if let Some(digest) = record.digest {
            assert_eq!(tree.digest(digest.version), Some(digest.tree_digest), "after {record:?}");
            digest_count += 1;
        }
    }
    // Ensures that the loop has compared digests. The exact bound does not matter.
    assert!(digest_count > 10, "{digest_count} records have a digest");
    assert_eq!(nodes_of_tree(&tree), expected);
    assert_history_of_a_node(&records, session);
    assert_end_of_a_session(&records, session);

    // At its start, a server writes a snapshot of the data that it has read.
    server.start_again().unwrap();
    let (tree, end) = read_snapshot(&data_files(&server, "snapshot").pop().unwrap());
    let digest = end.digest.expect("servers write a digest since 3.6");
    assert_eq!(tree.digest(digest.version), Some(digest.digest));
    assert_eq!(nodes_of_tree(&tree), expected);
    assert_eq!(tree.get("/brief").unwrap().owner(), Owner::Ttl(3_600_000));
    assert_eq!(tree.get("/container").unwrap().owner(), Owner::Container);
}

#[test]
fn any_snapshot_with_the_later_log_records_rebuilds_the_tree() {
    if skip::without_server() {
        return;
    }
    // A snapshot is due after at most about 40 transactions, and the loop makes 30 * 3 + 10 = 100.
    let server = Builder::new().system_property("zookeeper.snapCount", "40").start().unwrap();
    let client = connect(&server);
    for round in 0..30 {
        client.create(&format!("/n{round}"), b"").wait().unwrap();
        client.create(&format!("/n{round}/e"), b"").ephemeral().wait().unwrap();
        client.set_data("/n0", format!("{round}").as_bytes()).wait().unwrap();
        if round % 3 == 0 {
            client.delete(&format!("/n{round}/e")).wait().unwrap();
        }
    }
    let expected = fetch_nodes(&client);
    server.kill().unwrap();
    let all_records = read_log_records(&server);
    let mut snapshots = data_files(&server, "snapshot");
    assert!(snapshots.len() > 1, "{snapshots:?}");

    // A killed server may leave an incomplete snapshot. A complete one ends with the marker "/".
    snapshots.retain(|path| fs::read(path).unwrap().ends_with(b"/"));
    for path in snapshots {
        let from = zxid_in_file_name(&path);
        let (mut tree, _) = read_snapshot(&path);
        all_records.iter().filter(|record| record.header.zxid.0 > from).for_each(|record| _ = tree.apply(record));

        assert_eq!(nodes_of_tree(&tree), expected, "from {from}");
        let digest = all_records.last().unwrap().digest.unwrap();
        assert_eq!(tree.digest(digest.version), Some(digest.tree_digest), "from {from}");
    }
}

/// Asserts that the log shows each change that `write_every_record_kind` made to `/config/db`.
fn assert_history_of_a_node(records: &[LogRecord], session: SessionId) {
    let mut tree = Tree::fresh(Scope::Node("/config/db".into()));
    let changes: Vec<(&LogRecord, Change)> =
        records.iter().flat_map(|record| tree.apply(record).into_iter().map(move |change| (record, change))).collect();

    let kinds: Vec<_> = changes.iter().map(|(_, change)| change.kind).collect();
    assert_eq!(kinds, [ChangeKind::Created, ChangeKind::DataSet, ChangeKind::AclSet, ChangeKind::Deleted]);
    let (record, last) = changes.last().unwrap();
    let Before::Node(before) = &last.before else { panic!("{last:?}") };
    assert_eq!(before.data.as_deref(), Some(&b"host=db2"[..]));
    assert_eq!(record.header.client_id, session);
    assert_eq!(before.acl.as_deref(), Some(&Acl::read_only()[..]));
}

/// Asserts that closing `session` shows in the log as the deletion of its ephemeral node.
fn assert_end_of_a_session(records: &[LogRecord], session: SessionId) {
    // Tracks only `/member`, and assumes nothing about the nodes before the first record.
    let mut tree = Tree::unknown(Scope::Below("/member".into()));
    let last = records.iter().flat_map(|record| tree.apply(record)).last().unwrap();

    assert_eq!(&*last.path, "/member");
    assert_eq!(last.kind, ChangeKind::Deleted);
    let Before::Node(before) = last.before else { panic!("{last:?}") };
    assert_eq!(before.owner(), Owner::Session(session));
}

/// Causes every kind of record in the log. Returns the session.
fn write_every_record_kind(server: &Server) -> SessionId {
    let client = connect(server);
    client.create("/config", b"").wait().unwrap();
    client.create("/config/db", b"host=db1").wait().unwrap();
    client.set_data("/config/db", b"host=db2").wait().unwrap();
    client.set_acl("/config/db", &Acl::read_only()).wait().unwrap();
    client.create("/größe", b"\xff\x00").wait().unwrap();
    client.create("/config/null", None::<&[u8]>).wait().unwrap();
    client.create("/config/n-", b"1").sequential().wait().unwrap();
    client.create("/container", b"").container().wait().unwrap();
    client.create("/container/child", b"").wait().unwrap();
    client.create("/brief", b"").ttl(Duration::from_hours(1)).wait().unwrap();
    // Refused writes are logged too: this create, and the second multi.
    client.create("/config/db", b"").wait().unwrap_err();
    let multi = client.multi().check("/config/db", 1).create("/config/m", b"m").set_data("/config/m", b"n", 0);
    multi.delete("/config/null", 0).wait().unwrap();
    client.multi().create("/never", b"").delete("/nowhere", 0).wait().unwrap_err();
    client.create("/member", b"me").ephemeral().wait().unwrap();
    client.delete("/config/db").wait().unwrap();
    let session = client.session().unwrap();
    client.close().wait().unwrap();
    session
}

fn connect(server: &Server) -> Client {
    let builder = zk_blocking::builder(&server.connect_string()).unwrap();
    builder.connect_timeout(Duration::from_secs(30)).connect().wait().unwrap()
}

/// The data, ACL and stat of each node, by path.
type Nodes = BTreeMap<String, (Vec<u8>, Vec<Acl>, Stat)>;

/// Returns all nodes as a client sees them, except `/zookeeper`, which servers modify on their own.
fn fetch_nodes(client: &Client) -> Nodes {
    let mut nodes = Nodes::new();
    let mut waiting = vec!["/".to_string()];
    while let Some(path) = waiting.pop() {
        let (data, stat) = client.get_data(&path).wait().unwrap();
        let (acl, _) = client.get_acl(&path).wait().unwrap();
        let (children, _) = client.get_children(&path).wait().unwrap();
        let base = path.trim_end_matches('/');
        waiting.extend(children.iter().map(|child| format!("{base}/{child}")).filter(|path| path != "/zookeeper"));
        nodes.insert(path, (data.to_vec(), acl, stat));
    }
    nodes
}

/// Returns a rebuilt tree in the form of [`fetch_nodes`]. Null data becomes empty, as `get_data`
/// returns it.
fn nodes_of_tree(tree: &Tree) -> Nodes {
    let nodes = tree.nodes().filter(|(path, _)| !path.starts_with("/zookeeper"));
    let view = nodes.map(|(path, node)| {
        let data = node.data.as_deref().unwrap_or_default().to_vec();
        (path.to_string(), (data, node.acl.as_ref().unwrap().to_vec(), node.client_stat()))
    });
    view.collect()
}

/// Decodes all transaction logs of the server. Feeds them in chunks, to exercise partial input.
fn read_log_records(server: &Server) -> Vec<LogRecord> {
    let mut records = Vec::new();
    for path in data_files(server, "log") {
        let mut decoder = LogDecoder::new();
        let mut input = BytesMut::new();
        for piece in fs::read(&path).unwrap().chunks(1000) {
            input.extend_from_slice(piece);
            while let Some(item) = decoder.decode(&mut input).unwrap() {
                let LogItem::Record(record) = item else { panic!("{item:?}") };
                records.push(record);
            }
        }
        decoder.finish(&input).unwrap();
    }
    assert!(records.is_sorted_by_key(|record| record.header.zxid));
    records
}

fn read_snapshot(path: &Path) -> (Tree, SnapshotEnd) {
    let mut decoder = SnapshotDecoder::new();
    let mut input = BytesMut::new();
    let mut tree = Tree::of_snapshot(Scope::All);
    for piece in fs::read(path).unwrap().chunks(1000) {
        input.extend_from_slice(piece);
        while let Some(item) = decoder.decode(&mut input).unwrap() {
            tree.add(item).unwrap();
        }
    }
    (tree, decoder.finish(&input).unwrap())
}

/// Returns the files of a kind, the oldest first.
fn data_files(server: &Server, kind: &str) -> Vec<PathBuf> {
    let folder = fs::read_dir(server.data_directory().join("version-2")).unwrap();
    let mut paths: Vec<_> = folder.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.file_stem().is_some_and(|stem| stem == kind));
    paths.sort_by_key(|path| zxid_in_file_name(path));
    paths
}

/// Returns the hexadecimal zxid in a file name such as `log.1a` or `snapshot.1a`.
fn zxid_in_file_name(path: &Path) -> i64 {
    i64::from_str_radix(path.extension().unwrap().to_str().unwrap(), 16).unwrap()
}
