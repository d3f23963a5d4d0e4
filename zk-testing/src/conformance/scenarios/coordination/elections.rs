//! Elections.

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use zk_proto::{
    acl::Perms,
    client::{Client, Error},
    code::ErrorCode,
    recipes::{
        Candidate, EpochError, LeadOutcome, LeaderLatch, LeaderObserver, Leadership, LeadershipLoss, Lock, Observation,
        Observed, Term,
    },
    record::Acl,
};

use crate::conformance::{TestContext, error_code, follow_until, in_time, poll_once};

fn stand(client: &Client, path: &str, id: &str) -> Candidate {
    LeaderLatch::new(client, path).unwrap().data(id.as_bytes()).campaign()
}

async fn leads(candidacy: &Candidate) -> Term {
    in_time(candidacy.gained()).await.unwrap()
}

/// Waits until there are this many candidates, and returns their ids.
async fn wait_for_candidates(latch: &LeaderLatch, count: usize) -> Vec<String> {
    loop {
        let participants = in_time(latch.participants()).await.unwrap();
        if participants.len() == count {
            return participants.iter().map(|participant| participant.id().into_owned()).collect();
        }
    }
}

async fn wait_until_observed(observation: &Observation, is_it: impl Fn(&Observed) -> bool) -> Observed {
    follow_until(observation.now(), async |now| observation.changed(now).await, is_it).await
}

async fn wait_for_leader(observation: &Observation, id: &str) {
    wait_until_observed(observation, |observed| observed.leader().is_some_and(|leader| leader.id() == id)).await;
}

pub async fn candidates_lead_in_order_of_arrival(context: TestContext) {
    let witness = context.client().await;
    let latch = LeaderLatch::new(&witness, "/elections/order").unwrap();
    assert_eq!(latch.participants().await.unwrap(), [], "there is not even a node");
    let names = ["a", "b", "c", "d"];
    let mut standing = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let client = context.client().await;
        standing.push(stand(&client, "/elections/order", name));
        assert_eq!(wait_for_candidates(&latch, number + 1).await, names[..=number]);
    }

    let mut tokens = Vec::new();
    while !standing.is_empty() {
        let term = leads(&standing[0]).await;
        let first = &latch.participants().await.unwrap()[0];
        assert_eq!((first.token, first.path.as_str()), (term.fencing_token(), term.path()));
        assert!(standing[1..].iter().all(|other| other.leadership() == Leadership::Standing));
        tokens.push(term.fencing_token());
        drop(standing.remove(0));
    }

    assert!(tokens.is_sorted() && tokens[0] < tokens[3], "{tokens:?}");
    assert_eq!(wait_for_candidates(&latch, 0).await, [""; 0]);
}

pub async fn a_lost_connection_ends_a_term_and_keeps_its_node(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let candidacy = stand(&client, "/elections/link", "a");
    let term = leads(&candidacy).await;
    assert!(candidacy.valid_until().is_some());

    line.sever();
    let lost = in_time(candidacy.changed(&Leadership::Leading(term.clone()))).await;
    assert_eq!(lost, Leadership::Lost(term.fencing_token(), LeadershipLoss::Suspended));
    assert_eq!(candidacy.valid_until(), None);
    line.mend();

    assert_eq!(in_time(candidacy.changed(&lost)).await, Leadership::Leading(term));
    assert_eq!(wait_for_candidates(candidacy.latch(), 1).await, ["a"]);
}

pub async fn a_candidate_can_enter_and_withdraw_before_it_is_connected(context: TestContext) {
    let line = context.line();
    line.sever();
    let client = context.builder(&line.through).connect_lazy();
    assert!(matches!(LeaderLatch::new(&client, "elections"), Err(Error::Invalid(_))));
    let withdrawn = stand(&client, "/elections/early", "withdrawn");
    let candidacy = stand(&client, "/elections/early", "a");
    let observation = LeaderObserver::new(&client, "/elections/early").unwrap().observe();
    assert!(poll_once(candidacy.gained()).is_pending());
    drop(withdrawn);
    assert_eq!((candidacy.leadership(), observation.now()), (Leadership::Standing, Observed::Unknown));

    line.mend();

    let term = leads(&candidacy).await;
    wait_for_leader(&observation, "a").await;
    assert!(term.path().ends_with("-0000000000"), "there was no other candidate: {}", term.path());
}

pub async fn a_candidate_without_permission_is_refused_and_enters_when_it_has_it(context: TestContext) {
    let client = context.client().await;
    let read_only = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")];
    client.create("/closed", b"").acl(&read_only).await.unwrap();
    let candidacy = stand(&client, "/closed", "a");

    let refused = in_time(candidacy.changed(&Leadership::Standing)).await;
    assert_eq!(refused, Leadership::Refused(Error::Server(ErrorCode::NoAuth)));
    assert_eq!(error_code(candidacy.gained().await), ErrorCode::NoAuth);
    assert_eq!(error_code(candidacy.lead(|_| async {}).await), ErrorCode::NoAuth);
    client.set_acl("/closed", &Acl::open()).await.unwrap();

    let mut known = refused;
    while !known.is_leading() {
        known = in_time(candidacy.changed(&known)).await;
    }
}

/// Notes when it is dropped.
struct Dropped(Arc<AtomicBool>);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

pub async fn work_ends_with_its_term_and_the_term_with_its_work(context: TestContext) {
    let client = context.client().await;
    let operator = context.client().await;
    let candidacy = stand(&client, "/elections/work", "a");
    let term = leads(&candidacy).await;
    let is_dropped = Arc::new(AtomicBool::new(false));
    let dropped = Dropped(is_dropped.clone());

    let mut led = Box::pin(candidacy.lead(|_| async move {
        let _dropped = dropped;
        pending::<()>().await;
    }));
    assert!(poll_once(led.as_mut()).is_pending());
    operator.delete(term.path()).await.unwrap();
    assert_eq!(in_time(led).await, Ok(LeadOutcome::Lost(LeadershipLoss::Removed)));
    assert!(is_dropped.load(Ordering::Acquire));

    let next = leads(&candidacy).await;
    let mut led = Box::pin(candidacy.lead(|_| pending::<()>()));
    assert!(poll_once(led.as_mut()).is_pending());
    drop(led);
    let given_up = Leadership::Lost(next.fencing_token(), LeadershipLoss::GivenUp);
    // The driver may have won the next term already. `changed` reports the end of this one first.
    let known = Leadership::Leading(next.clone());
    assert_eq!(poll_once(candidacy.changed(&known)), Poll::Ready(given_up));
    let third = leads(&candidacy).await;
    assert!(third.fencing_token() > next.fencing_token());

    candidacy.relinquish(&next);
    assert_eq!(candidacy.leadership(), Leadership::Leading(third), "giving up an earlier term has no effect");
}

pub async fn writes_of_a_former_leader_are_refused(context: TestContext) {
    let one = context.client().await;
    let operator = context.client().await;
    one.create("/guarded", b"").await.unwrap();
    let candidacy = stand(&one, "/elections/guard", "a");
    let term = leads(&candidacy).await;
    candidacy.transaction(&term).set_data("/guarded", b"mine", None).await.unwrap();

    operator.delete(term.path()).await.unwrap();

    let refused = candidacy.transaction(&term).set_data("/guarded", b"not mine", None).await;
    assert_eq!(error_code(refused), ErrorCode::NoNode);
    assert_eq!(error_code(candidacy.proclaim(&term, b"x").await), ErrorCode::NoNode);
    assert_eq!(one.get_data("/guarded").await.unwrap().0, "mine");
    assert_eq!(in_time(candidacy.lost(&term)).await, LeadershipLoss::Removed);
}

pub async fn observers_see_the_leader_and_its_data(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let onlooker = context.client().await;
    let observer = LeaderObserver::new(&onlooker, "/elections/seen").unwrap();
    let observation = observer.observe();
    assert_eq!(wait_until_observed(&observation, |observed| *observed != Observed::Unknown).await, Observed::Nobody);
    assert_eq!(observer.participants().await.unwrap(), []);

    let first = stand(&one, "/elections/seen", "a");
    let term = leads(&first).await;
    wait_for_leader(&observation, "a").await;
    let leader = observation.leader().unwrap();
    assert_eq!((leader.path.as_str(), leader.token), (term.path(), term.fencing_token()));

    let second = stand(&two, "/elections/seen", "b");
    wait_for_candidates(second.latch(), 2).await;
    first.proclaim(&term, b"a, at your service").await.unwrap();
    wait_for_leader(&observation, "a, at your service").await;

    drop(first);
    wait_for_leader(&observation, "b").await;
    drop(second);
    wait_until_observed(&observation, |observed| *observed == Observed::Nobody).await;
    let third = stand(&one, "/elections/seen", "c");
    wait_for_leader(&observation, "c").await;
    drop(third);
}

pub async fn participants_can_have_names_that_another_program_expects(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    // As BookKeeper's bookies elect their auditor.
    one.create("/auditors", b"").await.unwrap();
    let (vote, _) = one.create("/auditors/V_", b"bookieId: \"a:3181\"").ephemeral().sequential().await.unwrap();
    let latch = LeaderLatch::new(&two, "/auditors").unwrap().node_prefix("V_").unwrap();
    let observation = LeaderObserver::new(&one, "/auditors").unwrap().any_names().observe();

    let candidate = latch.data(b"bookieId: \"b:3181\"").campaign();
    wait_for_candidates(candidate.latch(), 2).await;
    assert!(!candidate.is_leading());
    wait_for_leader(&observation, "bookieId: \"a:3181\"").await;

    one.delete(&vote).await.unwrap();
    assert_eq!(leads(&candidate).await.path(), "/auditors/V_0000000001");
    wait_for_leader(&observation, "bookieId: \"b:3181\"").await;
}

pub async fn epochs_count_the_terms_without_gaps(context: TestContext) {
    let client = context.client().await;
    let latch = LeaderLatch::new(&client, "/elections/epochs").unwrap();
    let candidacy = latch.campaign();
    for expected in 1..=3 {
        let term = leads(&candidacy).await;
        for _ in 0..2 {
            assert_eq!(in_time(candidacy.epoch(&term, "/epochs/one")).await, Ok(expected), "the same in one term");
        }
        candidacy.relinquish(&term);
        if expected == 3 {
            while latch.participants().await.unwrap().iter().any(|other| other.path == term.path()) {}
            let late = in_time(candidacy.epoch(&term, "/epochs/one")).await;
            assert_eq!(late, Ok(3), "it was counted, and is known");
            let refused = in_time(candidacy.epoch(&term, "/epochs/two")).await.unwrap_err();
            assert!(
                matches!(&refused, EpochError::Client(error) if error.code() == Some(ErrorCode::NoNode)),
                "{refused}"
            );
        }
    }
    let data = client.get_data("/epochs/one").await.unwrap().0;
    assert!(data.starts_with(b"3 "), "{data:?}");

    let term = leads(&candidacy).await;
    client.create("/epochs/words", b"one").await.unwrap();
    let foreign = in_time(candidacy.epoch(&term, "/epochs/words")).await;
    assert_eq!(foreign, Err(EpochError::Foreign { path: "/epochs/words".into() }));
    client.create("/epochs/plain", b"41").await.unwrap();
    assert_eq!(in_time(candidacy.epoch(&term, "/epochs/plain")).await, Ok(42));
}

pub async fn closing_the_client_ends_elections_at_once(context: TestContext) {
    let witness = context.client().await;
    // Longer than any scenario waits.
    let builder = context.builder(&context.servers()).close_timeout(Duration::from_secs(600));
    let client = in_time(builder.connect()).await.unwrap();
    let candidacy = stand(&client, "/elections/closing", "a");
    let observation = LeaderObserver::new(&client, "/elections/closing").unwrap().observe();
    let held = in_time(Lock::new(&client, "/elections/beside").unwrap().acquire()).await.unwrap();
    let term = leads(&candidacy).await;
    wait_for_leader(&observation, "a").await;

    in_time(client.close()).await;

    assert_eq!(candidacy.leadership(), Leadership::Over);
    assert_eq!(in_time(candidacy.lost(&term)).await, LeadershipLoss::SessionOver);
    assert!(matches!(candidacy.gained().await, Err(Error::Ended { .. })));
    assert_eq!(observation.now(), Observed::Over);
    in_time(held.lost()).await;
    let latch = LeaderLatch::new(&witness, "/elections/closing").unwrap();
    assert_eq!(latch.participants().await.unwrap(), []);
}
