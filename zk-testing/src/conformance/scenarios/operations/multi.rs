//! Conformance scenarios for several operations in one request: writes with `multi`, and reads with
//! `multi_read`.

use std::time::Duration;

use zk_proto::{
    client::ErrorKind,
    code::{CreateMode, ErrorCode},
    request::{Create2, GetData, Multi, MultiRead, Op, OpResult, ReadOp, ReadResult},
    session::WatchedEventKind,
};

use crate::conformance::{TestContext, error_code, event_so_far, events_so_far};

pub async fn a_multi_applies_all_its_operations(context: TestContext) {
    let client = context.client().await;
    client.create("/old", b"").await.unwrap();
    client.create("/changed", b"").await.unwrap();

    let results = client
        .multi()
        .check("/old", 0)
        .check("/changed", None)
        .delete("/old", 0)
        .set_data("/changed", b"new", 0)
        .create("/plain", b"1")
        .create("/plain/child", b"2")
        .create_with(Create2::new("/own-", b"").mode(CreateMode::EphemeralSequential))
        .await
        .unwrap();

    let changed = client.exists("/changed").await.unwrap().unwrap();
    assert_eq!(results[..4], [OpResult::Checked, OpResult::Checked, OpResult::Deleted, OpResult::DataSet(changed)]);
    let created: Vec<&str> = results[4..]
        .iter()
        .map(|result| match result {
            OpResult::Created { path, .. } => path.as_str(),
            other => panic!("{other:?}"),
        })
        .collect();
    // The sequence number is 3, because three children of the root were created before.
    assert_eq!(created, ["/plain", "/plain/child", "/own-0000000003"]);
    for (result, path) in results[4..].iter().zip(&created) {
        let czxid = Some(client.exists(path).await.unwrap().unwrap().czxid);
        assert_eq!(*result, OpResult::Created { path: (*path).into(), czxid });
    }
    assert_eq!(client.get_data("/plain/child").await.unwrap().0, "2");
    assert_eq!(client.exists("/old").await.unwrap(), None);
}

pub async fn containers_and_nodes_with_ttl_can_be_made_in_a_multi(context: TestContext) {
    let client = context.client().await;
    let ttl = Duration::from_hours(1);

    let results = client
        .multi()
        .create_with(Create2::new("/container", b"").mode(CreateMode::Container))
        .create_with(Create2::new("/ttl", b"").mode(CreateMode::PersistentWithTtl).ttl(ttl))
        .await
        .unwrap();

    for (result, path) in results.iter().zip(["/container", "/ttl"]) {
        let czxid = Some(client.exists(path).await.unwrap().unwrap().czxid);
        assert_eq!(*result, OpResult::Created { path: path.into(), czxid });
    }
}

pub async fn a_failed_multi_names_the_failed_operation_and_applies_none(context: TestContext) {
    let client = context.client().await;
    let (_, created) = client.create("/node", b"").await.unwrap();

    let call = client.multi().set_data("/node", b"1", 0).create("/new", b"").delete("/missing", None);
    let failed = call.check("/node", 0).await.unwrap_err();
    let ErrorKind::Multi(failure) = failed.kind() else {
        panic!("expected the multi to fail at the delete of /missing")
    };

    assert_eq!(failure.index, 2);
    assert_eq!(failure.error, ErrorCode::NoNode);
    // The server reports `Ok` before the failed operation, and `RuntimeInconsistency` after it.
    let codes = [ErrorCode::Ok, ErrorCode::Ok, ErrorCode::NoNode, ErrorCode::RuntimeInconsistency];
    assert_eq!(failure.codes, codes);
    assert_eq!(client.exists("/new").await.unwrap(), None);
    // The node's last modification is still its creation.
    assert_eq!(client.exists("/node").await.unwrap().unwrap().mzxid, created.czxid);
    assert_eq!(failed.path(), Some("/missing"));
    assert!(failed.is_certainly_not_applied());
    assert_eq!(error_code::<()>(Err(failed)), ErrorCode::NoNode);
    // The low-level `request` returns a failed multi as an inner `Err`.
    // This check fails because the node's version is still 0.
    let as_request = Multi { ops: vec![Op::Check { path: "/node", version: 7.into() }] };
    assert_eq!(client.request(as_request).await.unwrap().unwrap_err().error, ErrorCode::BadVersion);
}

pub async fn an_empty_multi_succeeds(context: TestContext) {
    let client = context.client().await;

    assert_eq!(client.multi().await.unwrap(), []);
    assert_eq!(client.multi_read().await.unwrap(), []);
}

/// Unlike in a `multi`, a failed operation does not affect the others.
pub async fn reads_of_a_multi_read_fail_one_by_one(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"data").await.unwrap();
    client.create("/node/child", b"").await.unwrap();

    let call = client.multi_read().get_data("/node").get_data("/missing").get_children("/node");
    let results = call.get_children("/missing").await.unwrap();

    let [ReadResult::Data(node), missing_data, ReadResult::Children(children), missing_children] = &results[..] else {
        panic!("{results:?}")
    };
    assert_eq!(node.data.as_deref(), Some(&b"data"[..]));
    assert_eq!(children.to_sorted(), ["child"]);
    assert_eq!([missing_data, missing_children], [&ReadResult::Error(ErrorCode::NoNode); 2]);
    // The low-level `request` also returns one result per read.
    let as_request = MultiRead { ops: vec![ReadOp::GetData(GetData::new("/node"))] };
    assert_eq!(client.request(as_request).await.unwrap().len(), 1);
}

pub async fn the_events_of_a_multi_come_in_its_order_and_before_its_reply(context: TestContext) {
    use WatchedEventKind::{NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted};
    let client = context.client().await;
    let mut tree = client.add_watch("/", zk_proto::code::AddWatchMode::PersistentRecursive).await.unwrap();
    let (_, _, root) = client.get_children("/").watch().await.unwrap();

    client.multi().create("/a", b"").set_data("/a", b"1", 0).create("/b", b"").delete("/a", 1).await.unwrap();

    // `events_so_far` does not wait, so these events must have arrived before the reply.
    let expected = [(NodeCreated, "/a"), (NodeDataChanged, "/a"), (NodeCreated, "/b"), (NodeDeleted, "/a")];
    assert_eq!(events_so_far(&mut tree), expected.map(|(kind, path)| (kind, path.to_string())));
    // The child list changed three times, but the watch of `get_children` fires only once.
    assert_eq!(event_so_far(root.changed()), Some((NodeChildrenChanged, "/".to_string())));
}
