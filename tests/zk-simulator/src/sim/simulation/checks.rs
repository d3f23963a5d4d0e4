//! The checks of a [`Simulation`] that need no knowledge of its workload's calls. They run
//! periodically, when a session ends, at rest, and after all processes have ended.

use zk_proto::{SessionId, session::State};

use super::Simulation;
use crate::sim::{
    check::{
        exceptions::Exception,
        progress,
        sessions::{self, Expired},
    },
    net::Net,
    report::{Violation, ensure},
};

impl Simulation {
    /// If `session` has expired for lack of heartbeats, checks that its client no longer relied on
    /// the session, and could not have reconnected in time. Skips sessions that were closed by
    /// their client or expired by an injected fault.
    pub(super) fn check_ended_session(&self, session: SessionId) -> Result<(), Violation> {
        let net = self.net.borrow();
        if self.expired_by_fault.contains(&session) || net.checker.is_closing(session) {
            return Ok(());
        }
        for (process, running) in &self.running {
            let inspection = running.states.inspect();
            if inspection.session != Some(session) {
                continue;
            }
            // The client has told its application that the session cannot expire before
            // `valid_until`. That time is on the process's own clock, which may be skewed.
            let valid_until = inspection.valid_until.map(|local_time| running.clock.simulated_time(local_time));
            let validity = sessions::check_validity(*process, session, valid_until, net.now);
            // The next holder can start now, so guards must have ended.
            if inspection.has_guards && net.checker.heartbeats.is_at_deposed_leader(session) {
                return validity;
            }
            // The client is not to blame if its server may have failed to report a heartbeat to the
            // leader.
            let may_be_unreported = net.checker.heartbeats.may_be_unreported(session, net.now);
            if net.checker.oracle.allow_if(may_be_unreported, Exception::UnreportedHeartbeat) {
                continue;
            }
            validity?;
            // A client that has given up the session is not expected to keep it alive.
            if matches!(inspection.state, State::Ended(_)) {
                continue;
            }
            if let Some(facts) = self.expiry_facts(*process, session, &net) {
                check_saved(*process, facts, &net)?;
            }
        }
        Ok(())
    }

    /// Collects the facts that show whether the client could have kept an expired session alive.
    /// Returns `None` if the client could reach no server at the time of the expiry.
    fn expiry_facts(&self, process: u32, session: SessionId, net: &Net) -> Option<Expired> {
        let (timeout, last_heartbeat) = net.checker.heartbeats.last(session)?;
        let reachable_since = net.reachable_since(process)?.max(self.ensemble.available_since()?);
        // A process can start with the session of an earlier process. If the last heartbeat is
        // older than this process, the session expired before this process first connected.
        let is_taken_over = self.running.get(&process).is_some_and(|running| last_heartbeat < running.started_at);
        Some(Expired {
            session,
            timeout,
            silent_for: net.now.saturating_since(last_heartbeat),
            reachable_for: net.now.saturating_since(reachable_since),
            longest_dial: net.longest_dial(process, reachable_since),
            is_taken_over,
        })
    }

    /// Checks that no client stays without a connection once all faults have ended.
    pub(super) fn check_all_reconnected(&mut self) {
        let mut net = self.net.borrow_mut();
        // If the workload changes the clients' timeouts, the time to reconnect has no known limit.
        let must_be_connected = self.have_faults_ended && self.run_state.has_default_timing.get();
        for (process, running) in &mut self.running {
            let is_disconnected =
                || !matches!(running.states.inspect().state, State::Connected { .. } | State::Ended(_));
            let is_timer_running = must_be_connected && is_disconnected();
            if !is_timer_running {
                running.reconnect_timer_start = net.now;
            }
            let elapsed = net.now.saturating_since(running.reconnect_timer_start);
            // Count only the time in which the process could reach a server with a quorum.
            let disconnected_for = net.quorum_reachable_for(*process).min(elapsed);
            net.report(progress::check_reconnected(*process, disconnected_for, running.timeout));
        }
    }

    /// Checks that load alone causes neither a long backlog of replies nor a disconnect.
    /// Only load tests run this check.
    pub(super) fn check_load(&self) -> Result<(), Violation> {
        self.net.borrow().check_held_replies()?;
        self.running.iter().try_for_each(|(process, running)| {
            let state = running.states.inspect().state;
            let is_lost = matches!(state, State::Suspended { .. } | State::PresumedLost);
            ensure(!is_lost, "progress", || format!("client P{process} is {state:?} without a fault"))
        })
    }

    /// Checks the servers' trees, the application's invariants, and that all clients are idle.
    pub(super) fn check_at_rest(&mut self) -> Result<(), Violation> {
        sessions::check_tree(&self.net.borrow().checker.oracle, &self.ensemble)?;
        let application_result = self.application.check_at_rest(&self.net.borrow().checker.oracle);
        // `net` keeps only the first violation reported to it, so one from earlier in the run takes
        // precedence over this one.
        self.net.borrow_mut().report(application_result);
        self.check_all_idle()?;
        self.net.borrow_mut().take_violation()
    }

    pub(super) fn check_all_idle(&self) -> Result<(), Violation> {
        self.running.iter().try_for_each(|(process, running)| sessions::check_idle(*process, &running.states.inspect()))
    }

    /// Checks that nothing is left once all processes have ended.
    pub(super) fn check_at_end(&mut self) -> Result<(), Violation> {
        if let Some(process) = self.processes().first() {
            let count = self.executor.task_count(*process);
            return Err(Violation::new(
                "rest",
                format!("client P{process} should have exited, but still has {count} tasks"),
            ));
        }
        sessions::check_nothing_left(&self.ensemble, &self.net.borrow())
    }
}

/// Checks that an expiry was unavoidable, unless failed logins explain it.
fn check_saved(process: u32, facts: Expired, net: &Net) -> Result<(), Violation> {
    let Err(violation) = sessions::check_expiry_was_unavoidable(process, facts) else { return Ok(()) };
    let (logins, oracle) = (net.checker.logins(), &net.checker.oracle);
    let has_kept_its_pace = logins.failing_since(facts.session).is_some_and(|disconnected_at| {
        let since_disconnect = Expired { silent_for: net.now.saturating_since(disconnected_at), ..facts };
        sessions::check_expiry_was_unavoidable(process, since_disconnect).is_ok()
    });
    let is_allowed = oracle.allow_if(has_kept_its_pace, Exception::SlowAfterFailedLogin)
        || oracle.allow_if(logins.allow_expiry(process, facts.session, facts.timeout), Exception::FailedLogins);
    if is_allowed { Ok(()) } else { Err(violation) }
}
