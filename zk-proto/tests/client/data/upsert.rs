//! `Client::upsert`.

use futures_util::future::try_join_all;
use zk_testing::tokio::{Cluster, Explorer, Fault as Injected};

use crate::{
    prelude::*,
    support::cluster::{TestResult, cluster_with_latency, node_text, request_count, sleep_secs},
};

#[test]
fn a_missing_node_is_created_with_its_parents_and_then_set() {
    run(async |env| {
        let created = env.client.upsert("/a/b/c", "first").await.unwrap();
        let set = env.client.upsert("/a/b/c", "second").await.unwrap();

        assert_eq!((created.version, set.version, set.czxid), (0, 1, created.czxid));
        assert_eq!(env.client.get_data("/a/b/c").await.unwrap(), ("second".into(), set));
    });
}

#[tokio::test(start_paused = true)]
async fn twenty_concurrent_writers_of_an_existing_node_send_twenty_requests() -> TestResult {
    let cluster = cluster_with_latency();
    let clients = try_join_all((0..20).map(|_| cluster.connect())).await?;
    let write_all = async || try_join_all(clients.iter().map(|client| client.upsert("/a/b", "text"))).await;
    // They race to create the node.
    write_all().await?;
    let before = request_count(&cluster);

    write_all().await?;

    assert_eq!(request_count(&cluster) - before, 20);
    assert_eq!(cluster.get("/a/b").unwrap().1.version, 39);
    Ok(())
}

#[test]
fn no_fault_fails_a_call_or_lets_it_overwrite_a_later_one() {
    Explorer::new().with(Injected::Outage).run(async |cluster: Cluster| -> TestResult {
        let (one, other) = (cluster.connect().await?, cluster.connect().await?);

        tokio::try_join!(biased; one.upsert("/a/b/c", "one"), other.upsert("/a/b/c", "other"))?;
        one.upsert("/a/b/c", "last").await?;

        sleep_secs(60).await;
        assert_eq!(node_text(&cluster, "/a/b/c").as_deref(), Some("last"));
        Ok(())
    });
}

#[test]
fn a_refusal_after_a_lost_reply_does_not_deny_the_write() {
    for loss in [Lost::Reply, Lost::ReplyAndSession] {
        run(async |env| {
            env.client.create("/a", "old").await.unwrap();
            let mut first_fault = Some(Fault::Disconnect(loss));
            env.set_fault_filter(move |_, request| {
                (request.op == OpCode::SetData).then(|| first_fault.take().unwrap_or(Fault::Refuse(ErrorCode::NoAuth)))
            });

            let error = env.client.upsert("/a", "new").await.unwrap_err();

            assert_eq!((error.kind(), env.data("/a").unwrap()), (&ErrorKind::Lost, "new".into()), "{loss:?}");
        });
    }
}

#[test]
fn the_container_of_a_lock_takes_no_data() {
    run(async |env| {
        let _held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();

        assert_eq!(env.client.upsert("/a", "text").await, Err(ErrorKind::NotWritable("/a".into()).into()));
    });
}
