//! Programs for the cost table that elect and observe leaders.

use zk_proto::recipes::{LeadOutcome, LeaderLatch, LeaderObserver, Leadership};

use super::locks::repeat_on_contenders;
use crate::run::{Fallible, Run, ensure, with_background};

/// The time of the fault.
const MID_WORK_MS: usize = 102;

/// Each client wins the election once per repetition. A leader works for 10 ms, and leaves the
/// election by dropping its candidate.
pub(super) async fn latch(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, _| {
        let candidate = LeaderLatch::new(client, "/election")?.campaign();
        let _term = candidate.gained().await?;
        run.sleep_ms(10).await;
        Ok(())
    })
    .await
}

/// Five candidates lead in turn. Measures how long twenty observers take to see each change.
pub(super) async fn observers(run: &Run) -> Fallible {
    let mut observations = Vec::new();
    for client in run.connect_clients(20).await? {
        observations.push(LeaderObserver::new(&client, "/election")?.observe());
    }
    // Only the observers are measured, so the candidates use a client whose requests cost nothing.
    let latch = LeaderLatch::new(&run.unmetered_client, "/election")?;
    let mut candidates = Vec::from_iter((0..5).map(|_| latch.campaign()));
    // The measurement starts once the clients are idle, so all observers see the first leader.
    run.start_measuring_with_fault_at_ms(MID_WORK_MS).await;
    while !candidates.is_empty() {
        let former_leader = observations[0].leader()?;
        // Drops the leader, the only candidate that has a term. A dropped candidate leaves the
        // election.
        candidates.retain(|candidate| candidate.leadership().term().is_none());
        let has_successor = !candidates.is_empty();
        let all_see_the_change = || {
            observations.iter().all(|observation| {
                observation.leader().is_ok_and(|leader| leader != former_leader && leader.is_some() == has_successor)
            })
        };
        run.measure_wait(run.wait_until(all_see_the_change)).await;
        run.sleep_ms(50).await;
    }
    Ok(())
}

/// Each leader runs one job: it obtains the epoch number of its term, and publishes it as its data.
pub(super) async fn jobs(run: &Run) -> Fallible {
    repeat_on_contenders(run, async |client, _| {
        let candidate = LeaderLatch::new(client, "/election")?.campaign();
        let job = async |term| -> Fallible {
            let epoch = candidate.epoch(&term, "/epoch").await?;
            candidate.proclaim(&term, epoch.to_string().as_bytes()).await?;
            ensure(!candidate.participants().await?.is_empty(), "the leader is not listed")
        };
        match candidate.lead(job).await? {
            LeadOutcome::Done(result) => result?,
            LeadOutcome::Lost(_) => run.record_failed_call(),
        }
        Ok(())
    })
    .await
}

/// Five candidates each win and relinquish the leadership four times, while an observer watches.
pub(super) async fn terms(run: &Run) -> Fallible {
    let observer = LeaderObserver::new(&run.connect_client().await?, "/election")?;
    let clients = run.connect_clients(5).await?;
    run.start_measuring_with_fault_at_ms(MID_WORK_MS).await;
    let observe_changes = async {
        let observation = observer.observe();
        let mut last_seen = observation.now();
        while observer.participants().await.is_ok() {
            last_seen = observation.changed(&last_seen).await;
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
    with_background(observe_changes, async { run.measure_concurrently(&clients, take_terms).await.map(drop) }).await
}
