//! Many writes, hundreds in a request.

use zk_proto::{
    client::{Client, Error},
    code::ErrorCode,
    recipes::BulkWrites,
    request::{Op, OpResult},
};

use crate::conformance::{TestContext, in_time};

/// Performs all operations, and returns their paths with the results.
pub(super) async fn write(client: &Client, ops: Vec<Op<'static>>) -> Vec<(String, Result<OpResult, Error>)> {
    let mut writes = BulkWrites::new(client, ops);
    let mut written = Vec::new();
    while let Some(one) = in_time(writes.next()).await {
        written.push((one.op.path().to_owned(), one.result));
    }
    written
}

pub async fn many_writes_are_applied_in_order(context: TestContext) {
    const NODES: usize = 2_500;
    let client = context.client().await;
    let paths: Vec<_> = (0..NODES).map(|number| format!("/many/{number}")).collect();

    let mut ops = vec![Op::create("/many", b"")];
    ops.extend(paths.iter().map(|path| Op::create(path.as_str(), b"1")));
    ops.extend(["2", "3"].map(|data| Op::set_data("/many/0", data, None)));
    let written = write(&client, ops).await;

    assert_eq!(written.len(), NODES + 3);
    for ((path, result), expected) in written.iter().skip(1).zip(&paths) {
        let Ok(OpResult::Created { path: created, .. }) = result else { panic!("{path}: {result:?}") };
        assert_eq!((path, created), (expected, expected));
    }
    let (data, stat) = client.get_data("/many/0").await.unwrap();
    assert_eq!((&data[..], stat.version), (&b"3"[..], 2));

    // Large operations go in smaller transactions.
    let large = vec![b'x'; 200_000];
    let ops = paths.iter().take(20).map(|path| Op::set_data(path.as_str(), &large[..], None)).collect();
    assert!(write(&client, ops).await.iter().all(|(_, result)| matches!(result, Ok(OpResult::DataSet(_)))));

    let ops = paths.iter().map(String::as_str).chain(["/many"]).map(|path| Op::delete(path, None)).collect();
    assert!(write(&client, ops).await.iter().all(|(_, result)| *result == Ok(OpResult::Deleted)));
    assert!(client.exists("/many").await.unwrap().is_none());
}

pub async fn an_operation_that_fails_fails_alone(context: TestContext) {
    let client = context.client().await;
    let too_large = vec![0; 2 << 20];
    let ops = vec![
        Op::create("/a", b"1"),
        Op::create("/a", b"2"),
        Op::create("/missing/b", b""),
        Op::create("/large", &too_large[..]),
        Op::create("no path", b""),
        Op::set_data("/a", b"3", 7),
        Op::create("/a/b", b""),
        Op::delete("/a", None),
    ];

    let results: Vec<_> = write(&client, ops).await.into_iter().map(|(_, result)| result.map(|_| ())).collect();

    let [first, twice, missing, large, invalid, version, below, not_empty] = &results[..] else { panic!() };
    assert_eq!((first, below), (&Ok(()), &Ok(())));
    assert_eq!(twice, &Err(Error::Server(ErrorCode::NodeExists)));
    assert_eq!(missing, &Err(Error::Server(ErrorCode::NoNode)));
    assert!(matches!(large, Err(Error::TooLarge { .. })), "{large:?}");
    assert!(matches!(invalid, Err(Error::Invalid(_))), "{invalid:?}");
    assert_eq!(version, &Err(Error::Server(ErrorCode::BadVersion)));
    assert_eq!(not_empty, &Err(Error::Server(ErrorCode::NotEmpty)));
    assert_eq!(client.get_data("/a").await.unwrap().0, "1");
}
