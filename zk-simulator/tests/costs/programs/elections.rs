//! Programs for the cost table that elect and observe leaders.

use zk_proto::recipes::{LeadOutcome, LeaderLatch, LeaderObserver, Leadership};

use super::locks::contend;
use crate::run::{Fallible, Run, ensure, with_background};

pub(super) async fn latch(run: &Run) -> Fallible {
    contend(run, async |client, _| {
        let candidate = LeaderLatch::new(client, "/election")?.campaign();
        candidate.gained().await?;
        run.sleep_ms(10).await;
        Ok(())
    })
    .await
}

/// Twenty observers follow five leaders. The measured wait lasts until all of them know the next
/// one.
pub(super) async fn observers(run: &Run) -> Fallible {
    let mut observations = Vec::new();
    for client in run.clients(20).await? {
        observations.push(LeaderObserver::new(&client, "/election")?.observe());
    }
    let latch = LeaderLatch::new(&run.operator, "/election")?;
    let mut candidates = Vec::from_iter((0..5).map(|_| latch.campaign()));
    run.begin_with_fault_after_ms(102).await;
    while !candidates.is_empty() {
        let former = observations[0].leader();
        candidates.retain(|candidate| candidate.leadership().term().is_none());
        let is_successor = |leader: Option<_>| leader != former && leader.is_none() == candidates.is_empty();
        run.timed(run.until(|| observations.iter().all(|observation| is_successor(observation.leader())))).await;
        run.sleep_ms(50).await;
    }
    Ok(())
}

/// Each leader runs one job, which numbers its term and tells the observers about it.
pub(super) async fn jobs(run: &Run) -> Fallible {
    contend(run, async |client, _| {
        let candidate = LeaderLatch::new(client, "/election")?.campaign();
        let job = async |term| -> Fallible {
            let epoch = candidate.epoch(&term, "/epoch").await?;
            candidate.proclaim(&term, epoch.to_string().as_bytes()).await?;
            ensure(!candidate.participants().await?.is_empty(), "the leader is not listed")
        };
        match candidate.lead(job).await? {
            LeadOutcome::Done(result) => result?,
            LeadOutcome::Lost(_) => run.note_call(false),
        }
        Ok(())
    })
    .await
}

/// Five candidates give up four terms each, while an observer follows them.
pub(super) async fn terms(run: &Run) -> Fallible {
    let observer = LeaderObserver::new(&run.client().await?, "/election")?;
    let clients = run.clients(5).await?;
    run.begin_with_fault_after_ms(102).await;
    let follow = async {
        let observation = observer.observe();
        let mut known = observation.now();
        while observer.participants().await.is_ok() {
            known = observation.changed(&known).await;
        }
        Ok(())
    };
    let take_terms = async |client| {
        let latch = LeaderLatch::new(client, "/election")?;
        let candidate = latch.campaign();
        for _ in 0..4 {
            let mut leadership = candidate.leadership();
            while !matches!(leadership, Leadership::Leading(_)) {
                leadership = candidate.changed(&leadership).await;
            }
            let term = leadership.term().ok_or("a leader has no term")?;
            ensure(!latch.participants().await?.is_empty(), "the leader is not listed")?;
            candidate.relinquish(term);
            candidate.lost(term).await;
        }
        Ok(())
    };
    with_background(follow, async { run.each(&clients, take_terms).await.map(drop) }).await
}
