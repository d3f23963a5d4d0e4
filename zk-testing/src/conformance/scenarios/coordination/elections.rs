//! Conformance scenarios for leader election with [`LeaderLatch`] and [`LeaderObserver`].

use std::{
    assert_matches,
    future::pending,
    mem::DropGuard,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use zk_proto::{
    acl::Perms,
    client::{Client, ErrorKind},
    code::ErrorCode,
    recipes::{
        Candidate, LeadOutcome, LeaderLatch, LeaderObserver, Leadership, LeadershipLoss, Lock, Observation, Observed,
        Term,
    },
    record::Acl,
};

use crate::conformance::{
    TestContext, assert_not_a_value, error_code, poll_once, poll_until, wait_for_count, wait_for_snapshot, with_timeout,
};

fn campaign(client: &Client, path: &str, id: &str) -> Candidate {
    LeaderLatch::new(client, path).unwrap().data(id.as_bytes()).campaign()
}

async fn wait_for_term(candidate: &Candidate) -> Term {
    with_timeout(candidate.gained()).await.unwrap().clone()
}

/// Waits until there are this many candidates, and returns their ids.
#[track_caller]
fn wait_for_candidates(latch: &LeaderLatch, count: usize) -> impl Future<Output = Vec<String>> {
    let participants = wait_for_count(count, || latch.participants());
    async { participants.await.iter().map(|participant| participant.id().into_owned()).collect() }
}

async fn wait_until_observed(observation: &Observation, is_met: impl Fn(&Observed) -> bool) -> Observed {
    wait_for_snapshot(observation.now(), async |now| observation.changed(now).await, is_met).await
}

async fn wait_for_leader(observation: &Observation, id: &str) {
    wait_until_observed(observation, |observed| matches!(observed.leader(), Ok(Some(leader)) if leader.id() == id))
        .await;
}

pub async fn candidates_lead_in_order_of_arrival(context: TestContext) {
    let witness = context.client().await;
    let latch = LeaderLatch::new(&witness, "/elections/order").unwrap();
    assert_eq!(latch.participants().await.unwrap(), [], "the parent node does not exist yet");
    let names = ["a", "b", "c", "d"];
    let mut candidates = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let client = context.client().await;
        candidates.push(campaign(&client, "/elections/order", name));
        assert_eq!(wait_for_candidates(&latch, number + 1).await, names[..=number]);
    }

    let mut tokens = Vec::new();
    while !candidates.is_empty() {
        let term = wait_for_term(&candidates[0]).await;
        let first = &latch.participants().await.unwrap()[0];
        assert_eq!(first.token, term.fencing_token());
        assert_eq!(first.path.as_str(), term.path());
        assert!(candidates[1..].iter().all(|other| other.leadership() == Leadership::Standing));
        tokens.push(term.fencing_token());
        drop(candidates.remove(0));
    }

    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
    assert_eq!(wait_for_candidates(&latch, 0).await, [""; 0]);
}

pub async fn a_lost_connection_ends_a_term_and_keeps_its_node(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let candidate = campaign(&client, "/elections/link", "a");
    let term = wait_for_term(&candidate).await;
    assert!(candidate.valid_until().is_some());

    line.sever();
    let lost = with_timeout(candidate.changed(&Leadership::Leading(term.clone()))).await;
    assert_eq!(lost, Leadership::Lost(term.fencing_token(), LeadershipLoss::Suspended));
    assert_eq!(candidate.valid_until(), None);
    line.mend();

    // The session and the node have survived, so the candidate leads again with an equal `Term`.
    assert_eq!(with_timeout(candidate.changed(&lost)).await, Leadership::Leading(term));
    assert_eq!(wait_for_candidates(candidate.latch(), 1).await, ["a"]);
}

pub async fn a_candidate_can_enter_and_withdraw_before_it_is_connected(context: TestContext) {
    let line = context.line();
    line.sever();
    let client = context.builder(&line.through).connect_lazy();
    // A relative path is rejected even without a connection.
    assert_matches!(LeaderLatch::new(&client, "elections").unwrap_err().kind(), ErrorKind::Invalid(_));
    let withdrawn = campaign(&client, "/elections/early", "withdrawn");
    let candidate = campaign(&client, "/elections/early", "a");
    let observation = LeaderObserver::new(&client, "/elections/early").unwrap().observe();
    assert!(poll_once(candidate.gained()).is_pending());
    drop(withdrawn);
    assert_eq!(candidate.leadership(), Leadership::Standing);
    assert_eq!(observation.now(), Observed::Unknown);

    line.mend();

    let term = wait_for_term(&candidate).await;
    wait_for_leader(&observation, "a").await;
    assert!(term.path().ends_with("-0000000000"), "there was no other candidate: {}", term.path());
}

pub async fn a_candidate_without_permission_is_refused_and_enters_when_it_has_it(context: TestContext) {
    let client = context.client().await;
    let read_only = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")];
    client.create("/closed", b"").acl(&read_only).await.unwrap();
    let candidate = campaign(&client, "/closed", "a");

    let refused = with_timeout(candidate.changed(&Leadership::Standing)).await;
    assert_eq!(refused, Leadership::Refused(ErrorKind::Server(ErrorCode::NoAuth).into()));
    assert_eq!(error_code(candidate.gained().await), ErrorCode::NoAuth);
    assert_eq!(error_code(candidate.lead(|_| async {}).await), ErrorCode::NoAuth);
    client.set_acl("/closed", &Acl::open()).await.unwrap();

    let mut known = refused;
    while !known.is_leading() {
        known = with_timeout(candidate.changed(&known)).await;
    }
}

pub async fn work_ends_with_its_term_and_the_term_with_its_work(context: TestContext) {
    let client = context.client().await;
    let operator = context.client().await;
    let candidate = campaign(&client, "/elections/work", "a");
    let term = wait_for_term(&candidate).await;
    let is_dropped = Arc::new(AtomicBool::new(false));
    let drop_flag = DropGuard::new(is_dropped.clone(), |flag| flag.store(true, Ordering::Release));

    let mut leading = Box::pin(candidate.lead(|_| async move {
        let _drop_flag = drop_flag;
        pending::<()>().await;
    }));
    assert!(poll_once(leading.as_mut()).is_pending());
    operator.delete(term.path()).await.unwrap();
    assert_eq!(with_timeout(leading).await, Ok(LeadOutcome::Lost(LeadershipLoss::Removed)));
    assert!(is_dropped.load(Ordering::Acquire));

    // The candidate re-enters the election by itself and wins a second term. Dropping the `lead`
    // future gives up that term.
    let second = wait_for_term(&candidate).await;
    let mut leading = Box::pin(candidate.lead(|_| pending::<()>()));
    assert!(poll_once(leading.as_mut()).is_pending());
    drop(leading);
    let given_up = Leadership::Lost(second.fencing_token(), LeadershipLoss::GivenUp);
    // The candidate may have won a third term already. `changed` still reports the loss first.
    let known = Leadership::Leading(second.clone());
    assert_eq!(poll_once(candidate.changed(&known)), Poll::Ready(given_up));
    let third = wait_for_term(&candidate).await;
    assert!(third.fencing_token() > second.fencing_token());

    candidate.relinquish(&second);
    assert_eq!(candidate.leadership(), Leadership::Leading(third), "giving up an earlier term has no effect");
}

pub async fn writes_of_a_former_leader_are_refused(context: TestContext) {
    let one = context.client().await;
    let operator = context.client().await;
    one.create("/guarded", b"").await.unwrap();
    let candidate = campaign(&one, "/elections/guard", "a");
    let term = wait_for_term(&candidate).await;
    candidate.transaction(&term).set_data("/guarded", b"mine", None).await.unwrap();

    operator.delete(term.path()).await.unwrap();

    // A term's transaction also checks that the leader's node exists. `NoNode` refers to that node,
    // not to `/guarded`.
    let refused = candidate.transaction(&term).set_data("/guarded", b"not mine", None).await;
    assert_eq!(error_code(refused), ErrorCode::NoNode);
    assert_eq!(error_code(candidate.proclaim(&term, b"x").await), ErrorCode::NoNode);
    assert_eq!(one.get_data("/guarded").await.unwrap().0, "mine");
    assert_eq!(with_timeout(candidate.lost(&term)).await, LeadershipLoss::Removed);
}

pub async fn observers_see_the_leader_and_its_data(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    let observer_client = context.client().await;
    let observer = LeaderObserver::new(&observer_client, "/elections/seen").unwrap();
    let observation = observer.observe();
    assert_eq!(wait_until_observed(&observation, |observed| *observed != Observed::Unknown).await, Observed::Nobody);
    assert_eq!(observer.participants().await.unwrap(), []);

    let first = campaign(&one, "/elections/seen", "a");
    let term = wait_for_term(&first).await;
    wait_for_leader(&observation, "a").await;
    let leader = observation.leader().unwrap().unwrap();
    assert_eq!(leader.path.as_str(), term.path());
    assert_eq!(leader.token, term.fencing_token());

    let second = campaign(&two, "/elections/seen", "b");
    wait_for_candidates(second.latch(), 2).await;
    first.proclaim(&term, b"a, at your service").await.unwrap();
    wait_for_leader(&observation, "a, at your service").await;

    drop(first);
    wait_for_leader(&observation, "b").await;
    drop(second);
    wait_until_observed(&observation, |observed| *observed == Observed::Nobody).await;
    let third = campaign(&one, "/elections/seen", "c");
    wait_for_leader(&observation, "c").await;
    drop(third);
}

pub async fn participants_can_have_names_that_another_program_expects(context: TestContext) {
    let one = context.client().await;
    let two = context.client().await;
    // Imitates Apache BookKeeper, whose servers ("bookies") elect an auditor with nodes named
    // `V_…`.
    one.create("/auditors", b"").await.unwrap();
    let (vote, _) = one.create("/auditors/V_", b"bookieId: \"a:3181\"").ephemeral().sequential().await.unwrap();
    let latch = LeaderLatch::new(&two, "/auditors").unwrap().node_prefix("V_").unwrap();
    let observation = LeaderObserver::new(&one, "/auditors").unwrap().any_names().observe();

    let candidate = latch.data(b"bookieId: \"b:3181\"").campaign();
    wait_for_candidates(candidate.latch(), 2).await;
    assert!(!candidate.is_leading());
    wait_for_leader(&observation, "bookieId: \"a:3181\"").await;

    one.delete(&vote).await.unwrap();
    assert_eq!(wait_for_term(&candidate).await.path(), "/auditors/V_0000000001");
    wait_for_leader(&observation, "bookieId: \"b:3181\"").await;
}

pub async fn epochs_count_the_terms_without_gaps(context: TestContext) {
    let client = context.client().await;
    let latch = LeaderLatch::new(&client, "/elections/epochs").unwrap();
    let candidate = latch.campaign();
    let serve_term_with_epoch = async |expected: u64| {
        let term = wait_for_term(&candidate).await;
        for _ in 0..2 {
            assert_eq!(with_timeout(candidate.epoch(&term, "/epochs/one")).await, Ok(expected), "one epoch per term");
        }
        // Ends the term. The only candidate re-enters with a new node, and wins the next term.
        candidate.relinquish(&term);
        term
    };
    serve_term_with_epoch(1).await;
    serve_term_with_epoch(2).await;
    let ended = serve_term_with_epoch(3).await;

    // Waits until the leader's node of `ended` is deleted. `epoch` then still returns the number
    // that this term got from `/epochs/one`, but cannot increment another counter.
    poll_until(async || latch.participants().await.unwrap().iter().all(|other| other.path != ended.path())).await;
    let late = with_timeout(candidate.epoch(&ended, "/epochs/one")).await;
    assert_eq!(late, Ok(3), "a term that has ended keeps its epoch");
    let refused = with_timeout(candidate.epoch(&ended, "/epochs/two")).await.unwrap_err();
    assert!(refused.code() == Some(ErrorCode::NoNode) && refused.is_certainly_not_applied(), "{refused}");
    // The counter node contains "<epoch> <fencing token>".
    let data = client.get_data("/epochs/one").await.unwrap().0;
    assert!(data.starts_with(b"3 "), "{data:?}");

    let term = wait_for_term(&candidate).await;
    // Counters that another program wrote: text is refused, and a plain number is continued.
    client.create("/epochs/words", b"one").await.unwrap();
    let foreign = with_timeout(candidate.epoch(&term, "/epochs/words")).await;
    assert_eq!(foreign.as_ref().unwrap_err().path(), Some("/epochs/words"));
    assert_not_a_value(foreign, "contains no epoch");
    client.create("/epochs/plain", b"41").await.unwrap();
    assert_eq!(with_timeout(candidate.epoch(&term, "/epochs/plain")).await, Ok(42));
}

pub async fn closing_the_client_ends_elections_at_once(context: TestContext) {
    let witness = context.client().await;
    // If `close` waited for the recipes until this timeout, the scenario would time out first.
    let builder = context.builder(&context.servers()).close_timeout(Duration::from_mins(10));
    let client = with_timeout(builder.connect()).await.unwrap();
    let candidate = campaign(&client, "/elections/closing", "a");
    let observation = LeaderObserver::new(&client, "/elections/closing").unwrap().observe();
    // A lock guard has a background task too, which must not delay `close` either.
    let guard = with_timeout(Lock::new(&client, "/elections/beside").unwrap().acquire()).await.unwrap();
    let term = wait_for_term(&candidate).await;
    wait_for_leader(&observation, "a").await;

    with_timeout(client.close()).await.unwrap();

    assert_eq!(candidate.leadership(), Leadership::Over);
    assert_eq!(with_timeout(candidate.lost(&term)).await, LeadershipLoss::SessionOver);
    assert_matches!(candidate.gained().await.unwrap_err().kind(), ErrorKind::Ended { .. });
    assert_eq!(observation.now(), Observed::Over);
    with_timeout(guard.lost()).await;
    let latch = LeaderLatch::new(&witness, "/elections/closing").unwrap();
    assert_eq!(latch.participants().await.unwrap(), []);
}
