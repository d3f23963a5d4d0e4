//! Leaders and their elections.
//!
//! A leader leads as long as it runs and is connected with a majority, itself included. When it
//! fails, or has had no majority for [`sync_limit`](super::EnsembleOptions::sync_limit), all
//! servers drop their clients. A connected majority then elects another leader, which begins a new
//! epoch and gives every session its full timeout.

use zk_proto::Instant;

use super::{Ensemble, member::State};
use crate::server::ServerRole;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leadership {
    /// There is a leader. `sync_deadline` is set only while it cannot reach a majority. It commits
    /// nothing meanwhile, and steps down at that deadline.
    Established { leader: usize, sync_deadline: Option<Instant> },
    /// An election that ends at `until`. The majority prefers any other server to the last leader.
    Electing { until: Instant, last_leader: Option<usize> },
    /// There is no connected majority, so no election.
    NoQuorum { last_leader: Option<usize> },
}

impl Leadership {
    pub(super) fn leader(self) -> Option<usize> {
        match self {
            Self::Established { leader, .. } => Some(leader),
            Self::Electing { .. } | Self::NoQuorum { .. } => None,
        }
    }

    fn last_leader(self) -> Option<usize> {
        match self {
            Self::Established { leader, .. } => Some(leader),
            Self::Electing { last_leader, .. } | Self::NoQuorum { last_leader } => last_leader,
        }
    }
}

impl Ensemble {
    /// Returns whether there is a leader with a majority.
    pub(super) fn can_commit(&self) -> bool {
        match self.leadership {
            Leadership::Established { sync_deadline, .. } => sync_deadline.is_none(),
            Leadership::Electing { .. } | Leadership::NoQuorum { .. } => false,
        }
    }

    /// Returns when the leadership or the state of a server changes next.
    pub(super) fn next_state_change(&self) -> Option<Instant> {
        let leadership_change = match self.leadership {
            Leadership::Established { sync_deadline, .. } => sync_deadline,
            Leadership::Electing { until, .. } => Some(until),
            Leadership::NoQuorum { .. } => None,
        };
        let member_changes = self.members.iter().map(|member| match member.state {
            State::Crashed | State::Looking => None,
            State::Joining(at) => Some(at),
            // A server that is cut off drops its clients at this deadline.
            State::Serving { sync_deadline } => sync_deadline,
        });
        member_changes.chain([leadership_change]).flatten().min()
    }

    pub(super) fn apply_due_state_changes(&mut self, now: Instant) {
        match self.leadership {
            Leadership::Established { sync_deadline: Some(at), .. } if at <= now => self.step_down(now),
            Leadership::Electing { until, last_leader } if until <= now => self.elect(last_leader, now),
            Leadership::Established { .. } | Leadership::Electing { .. } | Leadership::NoQuorum { .. } => {}
        }
        for index in 0..self.members.len() {
            match self.members[index].state {
                State::Joining(at) if at <= now => self.members[index].join(&self.log, &self.committed, now),
                State::Serving { sync_deadline: Some(at) } if at <= now => self.start_looking(index, now),
                State::Crashed | State::Looking | State::Joining(_) | State::Serving { .. } => {}
            }
        }
    }

    /// Updates the leadership after a server has joined or left.
    pub(super) fn update_leadership(&mut self, now: Instant) {
        let has_majority = self.is_majority(|member| member.is_connected());
        match self.leadership {
            Leadership::Established { leader, sync_deadline } => self.update_term(leader, sync_deadline, now),
            Leadership::Electing { last_leader, .. } if !has_majority => {
                self.leadership = Leadership::NoQuorum { last_leader };
                self.update_looking_roles(now);
            }
            Leadership::NoQuorum { last_leader } if has_majority => {
                self.leadership = Leadership::Electing { until: now + self.options.election, last_leader };
                self.update_looking_roles(now);
            }
            Leadership::Electing { .. } | Leadership::NoQuorum { .. } => self.update_looking_roles(now),
        }
    }

    /// Decides whether the leader's term continues. The term ends at once if the leader has
    /// crashed, or if no majority is running. If the leader is only cut off from a majority, the
    /// term ends after the sync limit.
    fn update_term(&mut self, leader: usize, sync_deadline: Option<Instant>, now: Instant) {
        let is_majority_running = self.is_majority(|member| !member.is_crashed());
        if self.members[leader].is_crashed() || !is_majority_running {
            self.step_down(now);
            return;
        }
        let was_without_quorum = sync_deadline.is_some();
        if was_without_quorum {
            // Commits resume now at the earliest. `can_commit_since` is read only while there is a
            // quorum, so it is safe to set even if the quorum is still missing.
            self.can_commit_since = now;
        }
        let has_quorum = self.members[leader].is_connected() && self.is_majority(|member| member.is_connected());
        if has_quorum {
            self.leadership = Leadership::Established { leader, sync_deadline: None };
            self.admit_followers(now);
        } else if !was_without_quorum {
            self.leadership = Leadership::Established { leader, sync_deadline: Some(now + self.options.sync_limit) };
        }
    }

    /// Ends the term of a leader. All servers drop their clients, and requests that were not
    /// committed are lost.
    pub(super) fn step_down(&mut self, now: Instant) {
        let last_leader = self.leadership.last_leader();
        self.leadership = if self.is_majority(|member| member.is_connected()) {
            Leadership::Electing { until: now + self.options.election, last_leader }
        } else {
            Leadership::NoQuorum { last_leader }
        };
        for index in 0..self.members.len() {
            if !self.members[index].is_crashed() {
                self.start_looking(index, now);
            }
        }
    }

    /// Ends an election: picks a random connected server, if possible not the last leader.
    fn elect(&mut self, last_leader: Option<usize>, now: Instant) {
        let mut candidates: Vec<_> = self.members.iter().filter(|member| member.is_connected()).collect();
        if candidates.len() > 1 {
            candidates.retain(|member| Some(member.index) != last_leader);
        }
        let leader = candidates[self.rng.below(candidates.len())].index;
        self.leadership = Leadership::Established { leader, sync_deadline: None };
        self.can_commit_since = now;
        // The new leader does not know which server each session is connected to.
        self.session_owners.clear();
        self.committed.begin_epoch();
        // Gives every session its full timeout.
        self.committed.restart(now);
        self.members[leader].join(&self.log, &self.committed, now);
        self.admit_followers(now);
    }

    /// Starts the join of every server that looks for a leader and can reach it.
    fn admit_followers(&mut self, now: Instant) {
        for member in &mut self.members {
            if member.is_connected() && member.state == State::Looking {
                // Catching up takes one round trip to the leader.
                let delay = member.delay(&mut self.rng) + member.delay(&mut self.rng);
                member.reset_to(State::Joining(now + delay), ServerRole::NotServing, now);
            }
        }
    }

    /// Puts a server into the `Looking` state, in which it serves read-only clients if it may.
    pub(super) fn start_looking(&mut self, index: usize, now: Instant) {
        let role = self.role_without_leader(index);
        self.members[index].reset_to(State::Looking, role, now);
    }

    /// Starts or ends read-only service at the servers without a leader.
    fn update_looking_roles(&mut self, now: Instant) {
        for index in 0..self.members.len() {
            let role = self.role_without_leader(index);
            let member = &mut self.members[index];
            if member.state == State::Looking && member.replica.role() != role {
                member.reset_to(State::Looking, role, now);
            }
        }
    }

    /// Returns the role of a `Looking` server. It serves read-only clients only if read-only mode
    /// is enabled and it cannot reach a majority.
    fn role_without_leader(&self, index: usize) -> ServerRole {
        let is_without_quorum = match self.leadership {
            Leadership::Established { .. } | Leadership::Electing { .. } => self.members[index].is_isolated,
            Leadership::NoQuorum { .. } => true,
        };
        match self.options.read_only {
            Some(mode) if is_without_quorum => ServerRole::ReadOnly(mode),
            _ => ServerRole::NotServing,
        }
    }

    pub(super) fn is_majority(&self, is_included: impl Fn(&super::Member) -> bool) -> bool {
        self.members.iter().filter(|member| is_included(member)).count() * 2 > self.members.len()
    }
}
