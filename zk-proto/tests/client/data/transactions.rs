//! Edge cases of `multi`, `transact` and `SharedValue::set`.

use std::assert_matches;

use tokio::time::{sleep, timeout};
use zk_proto::{
    Acl, AuthInfo, Error, ErrorKind,
    code::OpCode,
    recipes::{RetryPolicy, SharedValue, Transaction, Utf8, transact},
    request::Op,
};

use crate::support::{
    cluster::{MINUTE, SECOND},
    edge_cases::cluster_and_two_clients,
};

#[tokio::test(start_paused = true)]
async fn a_transaction_that_would_outgrow_the_servers_log_is_refused() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    // The server logs the user's id with each create, so a long name reaches the limit sooner.
    client.add_auth(AuthInfo::digest("a-user-with-a-name-of-some-length", "secret")).await.unwrap();
    let acl = Acl::creator_all();
    let create = |count| client.multi().ops((0..count).map(|n| Op::create_with_acl(format!("/{n}"), b"", &acl)));

    // The server expands `creator_all` to the user's id in each create, so the log record is much
    // larger than the request. Followers leave the quorum if a record is above about 2 MiB. So the
    // client refuses one that may exceed twice the default `jute.maxbuffer` of 1,048,575 bytes. Any
    // counts on either side of that limit would do.
    assert_matches!(create(10_000).await.unwrap_err().kind(), ErrorKind::TooLarge { limit: 2_097_150, .. });
    assert_eq!(create(4_000).await.unwrap().len(), 4_000);
}

#[tokio::test(start_paused = true)]
async fn an_empty_transaction_does_not_reach_the_server() {
    let (cluster, client, _) = cluster_and_two_clients().await;

    assert_eq!(client.multi().await, Ok(Vec::new()));
    assert!(!cluster.requests().contains_key(&OpCode::Multi));
}

/// Before `transact` creates a node, it reads the parent's `Stat`. If the reply to the create is
/// lost, an unchanged child list then proves that a retry is safe. A parent that was missing proves
/// nothing, because it may have appeared in time for the create:
///
/// * 0 s: `transact` finds `/accounts/a` missing. Each reply takes 1 s.
/// * 1 s: it finds the parent missing too.
/// * 1.5 s: the operator creates the parent.
/// * 2 s: the write is applied, and its reply is lost. A retry would append "+1" again.
#[tokio::test(start_paused = true)]
async fn a_transaction_whose_parent_appears_late_is_not_retried_after_a_lost_reply() {
    let (cluster, client, operator) = cluster_and_two_clients().await;
    cluster.delay_replies(SECOND);
    cluster.cut_after(OpCode::Multi);
    let append = transact(&client, RetryPolicy::default(), async |nodes: &mut Transaction| {
        let before = nodes.read("/accounts/a").await?.unwrap_or_default();
        nodes.write("/accounts/a", [&before[..], b"+1"].concat())
    });
    let create_parent = async {
        sleep(SECOND * 3 / 2).await;
        operator.create("/accounts", b"").await.unwrap();
    };

    let (result, ()) = tokio::join!(append, create_parent);

    // Without an earlier child list to compare with, the client cannot tell what happened.
    assert_eq!(result, Err(ErrorKind::Lost.into()));
    let data = cluster.get("/accounts/a").unwrap().0;
    assert_eq!(data.unwrap(), "+1");
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_closure_is_not_retried() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    let calls = std::cell::Cell::new(0);

    // The closure's own error is final, even if it looks temporary and a second call would succeed.
    let failed = transact(&client, RetryPolicy::default(), async |_: &mut Transaction| {
        if calls.replace(1) == 0 { Err(Error::from(ErrorKind::SessionChanged)) } else { Ok(()) }
    });

    assert_eq!(failed.await, Err(ErrorKind::SessionChanged.into()));
}

#[tokio::test(start_paused = true)]
async fn an_error_for_a_state_that_never_existed_is_a_conflict() {
    for (policy, expected) in [(RetryPolicy::default(), Ok(())), (RetryPolicy::never(), Err(ErrorKind::GaveUp.into()))]
    {
        let (_cluster, client, other) = cluster_and_two_clients().await;
        other.create("/waiting", b"job").await.unwrap();

        let find_job = transact(&client, policy, async |nodes: &mut Transaction| {
            if nodes.read("/running").await?.is_some() {
                return Ok(());
            }
            other.multi().delete("/waiting", None).create("/running", b"job").await.unwrap();
            nodes.read("/waiting").await?.map(drop).ok_or(Error::from(ErrorKind::Declined))
        });

        assert_eq!(find_job.await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_for_unchanged_nodes_is_final_after_one_round_trip_without_a_write() {
    let (cluster, client, other) = cluster_and_two_clients().await;
    other.create("/a", b"").await.unwrap();
    cluster.delay_replies(SECOND);
    let start = tokio::time::Instant::now();

    let failed = transact(&client, RetryPolicy::never(), async |nodes: &mut Transaction| {
        nodes.read("/a").await?;
        nodes.read("/missing").await?;
        // A sibling of the missing node does not count as a change.
        other.create("/sibling", b"").await.unwrap();
        nodes.write("/b", "")?;
        Err::<(), Error>(ErrorKind::Declined.into())
    });

    assert_eq!(failed.await, Err(ErrorKind::Declined.into()));
    assert_eq!(start.elapsed().as_secs(), 3 + 1);
    assert!(!cluster.requests().contains_key(&OpCode::Multi));
}

#[tokio::test(start_paused = true)]
async fn a_missing_chroot_is_not_retried() {
    let (_cluster, client, _) = cluster_and_two_clients().await;
    let policy = RetryPolicy::default();
    let missing_chroot = client.chroot("/apps/missing").unwrap();

    // The read itself returns `None`. The commit then checks that `/a` is still absent by creating
    // and deleting it, which needs an existing ancestor inside the chroot.
    let read = transact(&missing_chroot, policy, async |nodes: &mut Transaction| nodes.read("/a").await);
    // `set` normally creates a missing node, but `/` is the chroot itself.
    let value = SharedValue::new(&missing_chroot, "/", Utf8).unwrap();

    // The timeouts only turn endless retries into a test failure.
    assert_matches!(timeout(MINUTE, read).await.unwrap().unwrap_err().kind(), ErrorKind::NoChroot(_));
    assert_matches!(timeout(MINUTE, value.set(&"a".into())).await.unwrap().unwrap_err().kind(), ErrorKind::NoChroot(_));
}

#[tokio::test(start_paused = true)]
async fn a_spawned_transaction_passes_the_programs_own_error_through() {
    #[derive(Debug, PartialEq)]
    enum Refusal {
        Client,
        Empty(String),
    }
    impl From<Error> for Refusal {
        fn from(_: Error) -> Self {
            Self::Client
        }
    }
    let (cluster, client, _) = cluster_and_two_clients().await;
    let path = "/stock".to_owned();

    let refused = tokio::spawn(async move {
        transact(&client, RetryPolicy::default(), async |nodes| {
            nodes.write("/order", "")?;
            nodes.read(&path).await?.ok_or_else(|| Refusal::Empty(path.clone()))
        })
        .await
    });

    assert_eq!(refused.await.unwrap(), Err(Refusal::Empty("/stock".into())));
    assert!(cluster.get("/order").is_none());
}
