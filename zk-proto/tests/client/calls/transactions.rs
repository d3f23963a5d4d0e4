//! Default ACLs in transactions, and the order of sequential nodes in `BulkWrites`.

use std::time::Duration;

use tokio::time::sleep;
use zk_proto::{
    acl::Perms,
    client::{Error, ErrorKind},
    code::{CreateMode, ErrorCode, OpCode},
    recipes::BulkWrites,
    record::Acl,
    request::{Create2, Op},
};
use zk_testing::tokio::Cluster;

const ROUND_TRIP: Duration = Duration::from_millis(10);

#[tokio::test(start_paused = true)]
async fn the_default_acl_of_a_transaction_applies_only_to_its_creates() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    for path in ["/changed", "/deleted"] {
        client.create(path, b"").await.unwrap();
    }
    let acl = Acl::read_only();

    let multi = client.multi().check("/changed", 0).set_data("/changed", b"new", 0).delete("/deleted", 0);
    multi.op(Op::check("/changed", 1)).create_with_acl("/created", b"", &acl).await.unwrap();

    assert_eq!(client.get_acl("/created").await.unwrap().0, [Acl::anyone(Perms::READ)]);
    assert_eq!(client.get_acl("/changed").await.unwrap().0, Acl::open());
    assert_eq!(client.get_data("/changed").await.unwrap().0, "new");
    assert_eq!(client.exists("/deleted").await, Ok(None));
}

/// Creates two nodes with single requests, of which the server throttles the first. Returns the
/// error of each.
async fn create_with_first_throttled(paths: [&str; 2], mode: CreateMode) -> [Option<Error>; 2] {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    client.create("/queue", b"").await.unwrap();
    cluster.delay_replies(ROUND_TRIP);
    let [first, second] = paths.map(|path| Op::Create(Create2::new(path, b"").mode(mode)));
    // The check makes the transaction fail, so that the operations are resent singly.
    let mut writes = BulkWrites::new(&client, [first, second, Op::check("/missing", 0)]);

    let throttle_after_transaction = async {
        sleep(ROUND_TRIP / 2).await;
        cluster.throttle_request(OpCode::Multi);
    };
    let (first, ()) = tokio::join!(writes.next(), throttle_after_transaction);
    [first, writes.next().await].map(|written| written.unwrap().result.err())
}

/// A resend would give the earlier node the higher number.
#[tokio::test(start_paused = true)]
async fn a_throttled_sequential_create_is_not_resent_after_a_later_sibling() {
    for paths in [["/queue/a-", "/queue/b-"], ["/a-", "/b-"]] {
        let sequential = create_with_first_throttled(paths, CreateMode::PersistentSequential).await;
        let plain = create_with_first_throttled(paths, CreateMode::Persistent).await;

        assert_eq!(sequential, [Some(ErrorKind::Server(ErrorCode::ThrottledOp).into()), None], "{paths:?}");
        assert_eq!(plain, [None, None], "{paths:?}");
    }
}
