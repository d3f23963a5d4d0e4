//! `lead_blocking`.

use std::assert_matches;

use super::{cancel, gated_work, interrupt, leader, without_replies};
use crate::{
    prelude::*,
    support::cluster::{MINUTE, cluster_and_client, sleep_secs},
};

#[tokio::test(start_paused = true)]
async fn a_closure_that_returns_gives_up_its_term() {
    let (_cluster, client) = cluster_and_client().await;
    let (candidate, first) = leader(&client).await;
    let work = |term, hold: &Hold| {
        hold.sleep(MINUTE);
        (term, hold.should_stop())
    };

    assert_eq!(candidate.lead_blocking(work).await, Ok(LeadOutcome::Done((first.clone(), false))));

    assert!(candidate.gained().await.unwrap().fencing_token() > first.fencing_token());
}

#[tokio::test(start_paused = true)]
async fn a_panic_continues_in_the_caller_and_gives_up_the_term() {
    let (cluster, client) = cluster_and_client().await;
    let (candidate, term) = leader(&client).await;
    let candidate = Arc::new(candidate);
    let own = candidate.clone();

    let task = tokio::spawn(async move { own.lead_blocking::<()>(|_, _| panic!("in the closure")).await });

    assert_eq!(task.await.unwrap_err().into_panic().downcast_ref(), Some(&"in the closure"));
    sleep_secs(1).await;
    assert!(cluster.get(term.path()).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_future_gives_up_the_term_once_the_closure_returns() {
    let (cluster, client) = cluster_and_client().await;
    let ((candidate, term), (gate, work)) = (leader(&client).await, gated_work());

    cancel(candidate.lead_blocking(|_, hold| work(hold))).await;

    gate.assert_keeps(&cluster, term.path()).await;
}

#[tokio::test(start_paused = true)]
async fn a_dropped_candidate_keeps_its_node_until_the_closure_returns() {
    let (cluster, client) = cluster_and_client().await;
    let ((candidate, term), (gate, work)) = (leader(&client).await, gated_work());
    cancel(candidate.lead_blocking(|_, hold| work(hold))).await;

    drop((candidate, client));

    gate.assert_keeps(&cluster, term.path()).await;
    assert_eq!(cluster.sessions(), []);
}

#[tokio::test(start_paused = true)]
async fn relinquish_and_withdraw_end_the_future_and_keep_the_node() {
    let ends: [fn(&Candidate, &Term); 2] = [Candidate::relinquish, |candidate, _| candidate.withdraw()];
    for end in ends {
        let (cluster, client) = cluster_and_client().await;
        let ((candidate, term), (gate, work)) = (leader(&client).await, gated_work());

        let outcome = interrupt(candidate.lead_blocking(|_, hold| work(hold)), async { end(&candidate, &term) }).await;

        assert_eq!(outcome, Ok(LeadOutcome::Lost(LeadershipLoss::GivenUp)));
        gate.assert_keeps(&cluster, term.path()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_lead_waits_for_the_closure() {
    for is_blocking in [false, true] {
        let (cluster, client) = cluster_and_client().await;
        let ((candidate, term), (gate, work)) = (leader(&client).await, gated_work());
        cancel(candidate.lead_blocking(|_, hold| work(hold))).await;

        let next = tokio::spawn(async move {
            if is_blocking {
                candidate.lead_blocking(|term, _| term).await
            } else {
                candidate.lead(|term| async { term }).await
            }
        });

        let outcome = gate.assert_delays(&cluster, term.path(), next).await;
        assert_matches!(&outcome, Ok(LeadOutcome::Done(next)) if *next != term);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_lead_waits_for_the_closure_of_an_expired_term() {
    let (cluster, client) = cluster_and_client().await;
    let ((candidate, term), (gate, work)) = (leader(&client).await, gated_work());
    let outcome = interrupt(candidate.lead_blocking(|_, hold| work(hold)), async { cluster.expire_sessions() }).await;
    assert_matches!(outcome, Ok(LeadOutcome::Lost(_)));

    let next = tokio::spawn(async move { candidate.lead_blocking(|term, _| term).await });
    sleep_secs(60).await;

    assert!(!next.is_finished());
    assert!(gate.open().await);
    assert_matches!(next.await.unwrap(), Ok(LeadOutcome::Done(next)) if next.session() != term.session());
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_term_resumes_but_its_closure_must_still_stop() {
    let (cluster, client) = cluster_and_client().await;
    let ((candidate, term), (gate, work)) = (leader(&client).await, gated_work());

    let outcome = interrupt(candidate.lead_blocking(|_, hold| work(hold)), async { cluster.cut_connections() }).await;
    sleep_secs(5).await;

    assert_eq!(outcome, Ok(LeadOutcome::Lost(LeadershipLoss::Suspended)));
    assert!(candidate.is_leading());
    assert!(gate.open().await);
    assert_eq!(candidate.lead_blocking(|term, _| term).await, Ok(LeadOutcome::Done(term)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_until_presumed_lost_works_through_a_reconnect() {
    let (cluster, client) = cluster_and_client().await;
    let candidate = LeaderLatch::new(&client, "/a").unwrap().on_suspend(OnSuspend::UntilPresumedLost).campaign();
    let mut leading = Box::pin(candidate.lead_blocking(|_, hold| hold.sleep(Duration::MAX)));
    cancel(&mut leading).await;

    cluster.cut_connections();
    sleep_secs(60).await;
    cancel(&mut leading).await;

    assert_eq!(without_replies(&cluster, leading).await, Ok(LeadOutcome::Lost(LeadershipLoss::Presumed)));
}

#[tokio::test(start_paused = true)]
async fn a_future_that_is_no_longer_polled_does_not_delay_the_next_lead() {
    let (_cluster, client) = cluster_and_client().await;
    let ((candidate, _), (gate, work)) = (leader(&client).await, gated_work());
    let mut unpolled = Box::pin(candidate.lead_blocking(|_, hold| work(hold)));
    cancel(&mut unpolled).await;
    assert!(!gate.open().await);

    let next = tokio::time::timeout(MINUTE, candidate.lead_blocking(|_, _| ())).await;

    assert_eq!(next, Ok(Ok(LeadOutcome::Done(()))));
}
