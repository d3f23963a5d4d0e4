//! Simulates clients that campaign with a [`LeaderLatch`] or observe the leader. Leaders also act
//! as operators, and delete and overwrite election nodes.
//!
//! Each leader writes its fencing token to a common node. If a former leader with token 5 could
//! write after its successor with token 8, the token would decrease, and the run would fail.
//!
//! Once faults have ended, candidates stay in their elections. In the end, only the candidate with
//! the oldest node may lead, and every observer must see it.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use zk_proto::{
    client::{Builder, Client, Error, ErrorKind, OnExpiry},
    code::ErrorCode,
    recipes::{
        Candidate, ElectionLayout, LeadOutcome, LeaderLatch, LeaderObserver, Leadership, LeadershipLoss, Observation,
        Observed, OnSuspend, Term,
    },
    session::State,
};

use super::script::{Script, Worker};
use super::task::ClientEnded;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::futures::cancel_after_polls;
use crate::sim::{Change, Oracle, Phase, Process, Violation, report::ensure};

#[derive(Clone, Copy)]
struct Election {
    path: &'static str,
    /// The node to which leaders write their fencing tokens.
    guarded: &'static str,
    /// The node in which `Candidate::epoch` numbers the terms: 1, 2, 3 and so on.
    epoch: &'static str,
    /// The node layouts from which each participant picks one.
    layouts: [ElectionLayout; 2],
}

const ELECTIONS: [Election; 2] = [
    Election {
        path: "/elections/a",
        guarded: "/guarded-a",
        epoch: "/epoch-a",
        // All participants use one layout here, while the other election mixes two.
        layouts: [ElectionLayout::Curator, ElectionLayout::Curator],
    },
    Election {
        path: "/elections/b",
        guarded: "/guarded-b",
        // Unlike `/epoch-a`, this node needs a parent to be created.
        epoch: "/epochs/b",
        layouts: [ElectionLayout::CuratorSelector, ElectionLayout::Kazoo],
    },
];

/// `GiveUpNow` is drawn twice as often as the others.
const POLICIES: [OnSuspend; 4] =
    [OnSuspend::GiveUpNow, OnSuspend::GiveUpNow, OnSuspend::UntilPresumedLost, OnSuspend::UntilExpired];

/// Longer than a task takes to learn of a state that its client already knows.
const NOTIFICATION_DELAY: Duration = Duration::from_millis(20);

// Labels of coverage counters.
const LEADS_WHILE_DISCONNECTED: &str = "leads without a link";
const LEAD_CANCELLED: &str = "withdrawn at once";
const LEAD_TIMED_OUT: &str = "work given up";
const LOST_DURING_WORK: &str = "work cut short";

workload! {
    /// Elections that clients campaign in.
    pub struct Elections;
    name: "elections",
    script: Participants::default(),
    must_cover: [
        "leads",
        "leads again in the same term",
        LEADS_WHILE_DISCONNECTED,
        "lost: Suspended",
        "lost: Presumed",
        "lost: SessionOver",
        "lost: Removed",
        "lost: GivenUp",
        "refused",
        "over",
        "withdrawn",
        LEAD_CANCELLED,
        "led to the end of the work",
        LOST_DURING_WORK,
        LEAD_TIMED_OUT,
        "guarded write",
        "guarded write refused",
        "epoch",
        "epoch refused",
        "proclaimed",
        "participants",
        "observed a leader",
        "observed nobody",
    ],
}

#[derive(Default)]
struct Participants {
    /// The candidates and observers that remain once faults have ended.
    remaining: RefCell<Vec<Participant>>,
    /// The last committed content of each election's epoch node.
    last_epochs: [Cell<Epoch>; ELECTIONS.len()],
}

#[derive(Clone, Copy, Default)]
struct Epoch {
    number: u64,
    token: u64,
}

struct Participant {
    process: u32,
    /// An index into [`ELECTIONS`].
    election: usize,
    role: Role,
}

enum Role {
    Candidate(Candidate),
    Observer(Observation),
}

impl Script for Participants {
    const CHECK: &'static str = "election";
    const HAS_DEPOSED_LEADERS: bool = true;

    fn configure(&self, process: &Process, builder: Builder) -> Builder {
        match process.random_below(6) {
            0 => builder.on_expiry(OnExpiry::End),
            1 => builder.read_only(),
            _ => builder,
        }
    }

    fn start(worker: Worker<Self>) {
        for _ in 0..worker.random_between(1, 3) {
            if worker.once_in(4) {
                worker.spawn(worker.clone().run_observer());
            } else {
                worker.spawn(worker.clone().run_candidate());
            }
        }
    }

    /// Checks that each write to an epoch node counts up by one, and comes from a later term.
    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let Some(index) = ELECTIONS.iter().position(|election| election.epoch == &*change.path) else { return Ok(()) };
        // The node contains "<epoch> <fencing token>".
        let text = String::from_utf8_lossy(oracle.data_at(&change.path, change.zxid));
        let mut numbers = text.split(' ').map(|number| number.parse().unwrap_or(0));
        let epoch = numbers.next().unwrap_or(0);
        let token = numbers.next().unwrap_or(0);
        let last = self.last_epochs[index].replace(Epoch { number: epoch, token });
        let is_next = epoch == last.number + 1 && token > last.token;
        ensure(is_next, "epoch", || {
            format!("epoch {epoch} (token {token}) must not follow epoch {} (token {})", last.number, last.token)
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        (0..ELECTIONS.len()).try_for_each(|index| self.check_election_at_rest(index, oracle))
    }

    fn killed(&self, process: u32) {
        self.drop_roles_of(process);
    }
}

impl Participants {
    fn drop_roles_of(&self, process: u32) {
        self.remaining.borrow_mut().retain(|participant| participant.process != process);
    }

    /// Checks that there are as many nodes as candidates, that only the owner of the oldest node
    /// leads, and that observers see this leader.
    fn check_election_at_rest(&self, index: usize, oracle: &Oracle) -> Result<(), Violation> {
        let election = &ELECTIONS[index];
        let violation = |what: String| Err(Violation::new(Self::CHECK, format!("{}: {what}", election.path)));
        let queue: Vec<&str> = oracle.children(election.path).collect();
        // The oldest node is first. Names differ between layouts, so compare creation zxids.
        let first = queue.iter().copied().min_by_key(|path| oracle.node(path).map(|node| node.czxid));
        let mut candidates = 0;
        let mut leading = Vec::new();
        for Participant { process, role, .. } in self.remaining.borrow().iter().filter(|it| it.election == index) {
            match role {
                Role::Candidate(candidate) => match candidate.leadership() {
                    // The client has ended, so the candidate must have no node.
                    Leadership::Over => {}
                    Leadership::Leading(term) => {
                        candidates += 1;
                        leading.push(term.path().to_owned());
                    }
                    Leadership::Refused(error) => {
                        return violation(format!("P{process} still reports an error: {error}"));
                    }
                    _ => candidates += 1,
                },
                Role::Observer(observation) => {
                    let seen = observation.now();
                    if !is_observation_right(&seen, first, oracle) {
                        return violation(format!("P{process} sees {seen:?}, but the oldest node is {first:?}"));
                    }
                }
            }
        }
        if queue.len() != candidates {
            return violation(format!("expected one node for each of {candidates} candidates, found {queue:?}"));
        }
        let only_first_leads = leading == first.as_slice();
        if !only_first_leads {
            return violation(format!("only the oldest node {first:?} should lead, but the leaders are {leading:?}"));
        }
        Ok(())
    }
}

fn is_observation_right(seen: &Observed, first_node: Option<&str>, oracle: &Oracle) -> bool {
    match seen {
        // The observer's client has ended, so it need not see the leader.
        Observed::Over => true,
        Observed::Leader(leader) => {
            Some(leader.path.as_str()) == first_node && leader.data == oracle.data(&leader.path)
        }
        Observed::Nobody => first_node.is_none(),
        _ => false,
    }
}

/// A client's part in an election.
struct Campaign {
    election: usize,
    on_suspend: OnSuspend,
    candidate: Candidate,
    scope: CallScope,
}

impl Worker<Participants> {
    /// Observes random elections while faults happen, and then all elections until the run ends.
    async fn run_observer(self) {
        while self.may_start_work() {
            let observation = self.observe(self.random_below(ELECTIONS.len()));
            let mut last_seen = observation.now();
            for _ in 0..self.random_between(1, 8) {
                if let Ok(current) = self.timeout_up_to_ms(4_000, observation.changed(&last_seen)).await {
                    self.count_if(matches!(current, Observed::Leader(_)), "observed a leader");
                    self.count_if(matches!(current, Observed::Nobody), "observed nobody");
                    last_seen = current;
                }
            }
        }
        let roles = (0..ELECTIONS.len()).map(|index| (index, Role::Observer(self.observe(index)))).collect();
        self.keep_roles_until_shutdown(roles).await;
    }

    fn observe(&self, election: usize) -> Observation {
        let Election { path, layouts, .. } = ELECTIONS[election];
        LeaderObserver::new(&self.client, path).expect("the path is valid").layout(self.choose(&layouts)).observe()
    }

    /// Stores `roles`, each with the index of its election, for `check_at_rest`. Drops this task's
    /// client handle at once, because the roles have their own. Drops the roles when the run ends.
    async fn keep_roles_until_shutdown(self, roles: Vec<(usize, Role)>) {
        let process = self.process.clone();
        let shared = self.shared.clone();
        for (election, role) in roles {
            shared.remaining.borrow_mut().push(Participant { process: process.number(), election, role });
        }
        drop(self);
        process.reached(Phase::Leaving).await;
        shared.drop_roles_of(process.number());
    }

    /// Campaigns and withdraws repeatedly while faults happen. Then stays in one election until the
    /// run ends, so that `check_at_rest` has candidates to check.
    async fn run_candidate(self) {
        self.create_empty_nodes(&ELECTIONS.map(|election| election.guarded)).await;
        while self.may_start_work() {
            let campaign = self.campaign();
            match self.random_below(6) {
                0 => self.lead_and_cancel(&campaign).await,
                1 | 2 => self.lead(&campaign).await,
                _ => self.watch_leadership(&campaign).await,
            }
            if self.have_faults_ended() {
                break;
            }
            drop(campaign);
            self.count("withdrawn");
            if let Err(ClientEnded) = self.sleep_up_to_ms(500).await {
                break;
            }
        }
        let Campaign { election, candidate, .. } = self.campaign();
        self.keep_roles_until_shutdown(vec![(election, Role::Candidate(candidate))]).await;
    }

    fn campaign(&self) -> Campaign {
        let election = self.random_below(ELECTIONS.len());
        let Election { path, layouts, .. } = ELECTIONS[election];
        let latch = LeaderLatch::new(&self.client, path).expect("the path is valid").layout(self.choose(&layouts));
        // Every second client uses fast handover, so that both kinds contend with each other.
        let latch = if self.process_number().is_multiple_of(2) { latch.fast_handover() } else { latch };
        let on_suspend = self.choose(&POLICIES);
        let latch = latch.on_suspend(on_suspend).data(format!("P{}", self.process_number()).as_bytes());
        Campaign { election, on_suspend, candidate: latch.campaign(), scope: self.call_scope(&[path]) }
    }

    /// Returns whether a read-only server, a quota or an ACL explains an error.
    fn is_expected_error(&self, campaign: &Campaign, error: &Error) -> bool {
        error.code() == Some(ErrorCode::NotReadOnly) || self.is_quota_or_acl_error(&campaign.scope, error)
    }

    /// Checks the candidate's leadership changes for a while, and acts while it leads.
    async fn watch_leadership(&self, campaign: &Campaign) {
        let mut last_seen = campaign.candidate.leadership();
        let mut latest_term = None;
        for _ in 0..self.random_between(1, 12) {
            if self.have_faults_ended() {
                return;
            }
            if let Ok(current) = self.timeout_up_to_ms(6_000, campaign.candidate.changed(&last_seen)).await {
                self.check_transition(campaign, &last_seen, &current, &mut latest_term);
                last_seen = current;
            }
            self.check_suspend_policy(campaign).await;
            match &last_seen {
                Leadership::Leading(term) => self.act_as_leader(campaign, term).await,
                Leadership::Over => return,
                _ => {}
            }
        }
    }

    /// Checks the change from `last_seen` to `current`: gains and losses of leadership must
    /// alternate, and fencing tokens must grow. Keeps the candidate's latest term in `latest_term`.
    fn check_transition(
        &self,
        campaign: &Campaign,
        last_seen: &Leadership,
        current: &Leadership,
        latest_term: &mut Option<Term>,
    ) {
        let violation = |what: &str| self.fail("alternation", format!("{what}: {last_seen:?}, then {current:?}"));
        match current {
            Leadership::Leading(term) => {
                if last_seen.is_leading() {
                    violation("gained leadership twice without a loss in between");
                }
                match latest_term.replace(term.clone()) {
                    Some(before) if before == *term => self.count("leads again in the same term"),
                    Some(before) if before.fencing_token() >= term.fencing_token() => {
                        violation("the fencing token of a new term did not increase")
                    }
                    Some(_) | None => self.count("leads"),
                }
                // Skip the next check if the leader's node is already deleted.
                let Some(czxid) = self.committed_czxid(term.path()) else { return };
                if u64::try_from(czxid.0) != Ok(term.fencing_token().0) {
                    violation("the fencing token is not the czxid of the leader's node");
                }
            }
            Leadership::Lost(token, loss) => {
                if latest_term.as_ref().is_some_and(|term| *token < term.fencing_token()) {
                    violation("reported the loss of a term older than its latest");
                }
                self.count(match loss {
                    LeadershipLoss::Suspended => "lost: Suspended",
                    LeadershipLoss::Presumed => "lost: Presumed",
                    LeadershipLoss::SessionOver => "lost: SessionOver",
                    LeadershipLoss::Removed => "lost: Removed",
                    LeadershipLoss::GivenUp => "lost: GivenUp",
                    _ => return violation("unknown `LeadershipLoss` variant"),
                });
            }
            Leadership::Refused(error) if self.is_expected_error(campaign, error) => self.count("refused"),
            Leadership::Refused(_) => violation("got an error that no injected fault explains"),
            Leadership::Over => self.count("over"),
            _ => {}
        }
    }

    /// Checks that a disconnected candidate leads no longer than its `OnSuspend` policy allows. The
    /// candidate gets `NOTIFICATION_DELAY` to react.
    async fn check_suspend_policy(&self, Campaign { candidate, on_suspend, .. }: &Campaign) {
        let state = self.client.state();
        if matches!(state, State::Connected { read_only: false, .. }) || !candidate.is_leading() {
            return;
        }
        // The client trusts its session until `valid_until`. `driver_time` uses the same clock.
        let may_have_expired = match self.client.valid_until() {
            Some(valid_until) => valid_until < self.client.driver_time(),
            None => true,
        };
        let may_lead = match on_suspend {
            OnSuspend::UntilPresumedLost => !may_have_expired,
            OnSuspend::UntilExpired => true,
            // `GiveUpNow`: a disconnect ends the leadership at once.
            _ => false,
        };
        // Skip the check if the client's state changes during the delay, which outdates `may_lead`.
        if self.sleep(NOTIFICATION_DELAY).await.is_ok() && self.client.state() == state && candidate.is_leading() {
            self.count(LEADS_WHILE_DISCONNECTED);
            self.ensure(may_lead, "policy", || format!("still leads in state {state:?}, which {on_suspend:?} forbids"));
        }
    }

    /// Makes one random call, either as the leader or as an operator.
    async fn act_as_leader(&self, campaign: &Campaign, term: &Term) {
        let election = &ELECTIONS[campaign.election];
        let candidate = &campaign.candidate;
        match self.random_below(14) {
            // As an operator:
            0 => _ = self.client.delete(term.path()).await,
            1 => delete_election(&self.client, election.path).await,
            2 => self.write_to_random_participant(candidate).await,
            // As the leader:
            3 | 4 => candidate.relinquish(term),
            5 => _ = self.count_if(candidate.proclaim(term, b"proclaimed").await.is_ok(), "proclaimed"),
            6 | 7 => match candidate.epoch(term, election.epoch).await {
                Ok(_) => self.count("epoch"),
                Err(error) if matches!(error.kind(), ErrorKind::NotAValue(_) | ErrorKind::Overflow) => {
                    self.fail("epoch", error.to_string())
                }
                Err(error) => _ = self.count_if(error.is_certainly_not_applied(), "epoch refused"),
            },
            _ => {
                let token = term.fencing_token().to_string();
                self.count_guarded_write(candidate.transaction(term).set_data(election.guarded, token, None).await);
            }
        }
    }

    /// Writes to a candidate's node. A client that waits for that node must keep waiting.
    async fn write_to_random_participant(&self, candidate: &Candidate) {
        let Ok(all) = candidate.participants().await else { return };
        self.count("participants");
        if let Some(other) = all.get(self.random_below(all.len())) {
            _ = self.client.set_data(&other.path, b"meddled with").await;
        }
    }

    /// Calls `Candidate::lead` a few times. Each call waits for leadership, and then runs `work`
    /// until the work ends, leadership is lost, or the timeout cancels the call.
    async fn lead(&self, campaign: &Campaign) {
        for _ in 0..self.random_between(1, 4) {
            let length = self.random_millis(0, 3_000);
            let work = async |term: Term| {
                self.act_as_leader(campaign, &term).await;
                _ = self.sleep(length).await;
            };
            match self.timeout(self.random_millis(1, 9_000), campaign.candidate.lead(work)).await {
                Ok(Ok(LeadOutcome::Done(()))) => self.count("led to the end of the work"),
                Ok(Ok(LeadOutcome::Lost(_))) => self.count(LOST_DURING_WORK),
                Ok(Err(error)) if self.has_client_ended() || self.is_expected_error(campaign, &error) => return,
                Ok(Err(error)) => self.report_violation(error.to_string()),
                Err(_timed_out) => self.count(LEAD_TIMED_OUT),
            }
            if self.have_faults_ended() {
                return;
            }
        }
    }

    /// Cancels `lead` at any moment, even while the node is being created.
    async fn lead_and_cancel(&self, campaign: &Campaign) {
        let led = cancel_after_polls(campaign.candidate.lead(|_| async {}), self.random_below(12));
        let led = self.timeout(self.random_millis(1, 3_000), led).await;
        let was_cancelled = matches!(led, Ok(None));
        self.count_if(was_cancelled, LEAD_CANCELLED);
    }
}

async fn delete_election(client: &Client, path: &str) {
    let Ok((names, _)) = client.get_children(path).await else { return };
    let nodes: Vec<String> = names.iter().map(|name| format!("{path}/{name}")).collect();
    let multi = nodes.iter().fold(client.multi(), |multi, node| multi.delete(node, None));
    _ = multi.delete(path, None).await;
}
