//! Injects random [`Fault`]s into a simulation. Calm periods alternate with bursts of faults.
//!
//! A fault that lasts for a while may schedule a [`FaultStep`]. For example, a server crash
//! schedules the restart, which [`recovery`](super::recovery) later performs.
//!
//! Two faults delay requests, and both are recorded as `Fault::StallUp`:
//!
//! * *Held traffic*: the network delays the bytes of one connection.
//! * A [*server stall*](super::server_stall): a server holds back a session's requests to the
//!   leader, so that they can commit after the client has reconnected.

use zk_proto::{Instant, SessionId};

use super::Simulation;
use crate::sim::{
    faults::Fault,
    net::{Close, Direction, FaultStep, SimEvent},
};

impl Simulation {
    pub(super) fn inject_next_fault(&mut self) {
        if self.have_faults_ended {
            return;
        }
        self.schedule_next_fault();
        // Some workloads need many server stalls, so a stall may replace the random choice.
        let is_server_stall = self.draw_server_stall_instead();
        let fault = if is_server_stall { Fault::StallUp } else { self.rng.choose(&Fault::ALL) };
        // The fault draws its random numbers from a fork, and leaves the main generator unchanged.
        // One kind of fault can then be switched off without reshuffling the others.
        let fault_rng = self.rng.fork();
        let main_rng = std::mem::replace(&mut self.rng, fault_rng);
        if self.config.faults.contains(fault) && !self.is_at_fault_limit() {
            let is_injected = if is_server_stall { self.stall_random_server() } else { self.inject(fault) };
            if is_injected {
                self.net.borrow_mut().fault_count += 1;
            }
        }
        self.rng = main_rng;
    }

    fn schedule_next_fault(&mut self) {
        let now = self.now();
        let delay = if now < self.burst_until {
            self.rng.millis(5, 700)
        } else {
            // The burst is over, so wait longer for the next fault. That fault begins a new burst,
            // which lasts until `burst_until`. If that time has passed by then, there is no burst.
            self.burst_until = now + self.rng.millis(500, 8_000);
            self.rng.millis(500, 6_000)
        };
        self.schedule(delay, SimEvent::NextFault);
    }

    pub(super) fn is_at_fault_limit(&self) -> bool {
        self.config.fault_limit.is_some_and(|limit| self.net.borrow().fault_count >= limit)
    }

    /// Injects a fault. Returns whether it was possible.
    fn inject(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::Cut => self.on_random_connection(fault, |sim, id| sim.net.borrow_mut().cut(id, Close::Fin)),
            Fault::Reset => self.on_random_connection(fault, |sim, id| sim.net.borrow_mut().cut(id, Close::Reset)),
            Fault::CutBehindRequest => self.cut_after_next_request(),
            Fault::Swallow => self.drop_next_reply(),
            Fault::StallUp => self.on_random_connection(fault, Self::hold_requests_or_stall_server),
            Fault::StallDown => self.on_random_connection(fault, Self::hold_replies),
            Fault::DeafServer => {
                self.on_random_connection(fault, |sim, id| sim.net.borrow_mut().black_hole(id, Direction::ToServer))
            }
            Fault::DeafClient => {
                self.on_random_connection(fault, |sim, id| sim.net.borrow_mut().black_hole(id, Direction::ToClient))
            }
            Fault::Fade => self.on_random_connection(fault, Self::delay_then_cut_off),
            Fault::Offline => self.cut_off_random_process(),
            Fault::RefusedDial | Fault::BlackHole | Fault::NoName | Fault::NoAddress | Fault::SlowName => {
                self.raise_failure_rate(fault);
                true
            }
            Fault::SlowNetwork => {
                self.raise_latency();
                true
            }
            Fault::TinyPieces => {
                self.limit_chunk_size();
                true
            }
            Fault::NewLeader => {
                self.change_leader();
                true
            }
            Fault::Lag => {
                self.lag_random_server();
                true
            }
            Fault::Crash => {
                let server = self.rng.below(self.ensemble.len());
                self.crash(fault, server)
            }
            Fault::Outage => self.crash_majority(),
            Fault::Isolation if self.run_state.has_deposed_leaders.get() && self.rng.once_in(2) => self.depose_leader(),
            Fault::Isolation => self.isolate_random_server(),
            Fault::Expiry => self.expire_random_session(),
            Fault::ShortPause => self.on_random_process(fault, |sim, process| sim.pause_for_ms(process, 1_000, 5_000)),
            Fault::LongPause => self.on_random_process(fault, |sim, process| sim.pause_for_ms(process, 8_000, 20_000)),
            Fault::Kill => self.on_random_process(fault, Self::kill),
            Fault::PowerLoss => self.on_random_process(fault, |sim, process| {
                sim.net.borrow_mut().lose_all_bytes(process);
                sim.kill(process);
            }),
            // These two are not injected here: dead addresses are set up when the run begins, and
            // clock skew when a process starts.
            Fault::DeadAddress | Fault::Skew => false,
        }
    }

    /// Records `fault`, and injects it into a random open connection. Returns whether there is one.
    fn on_random_connection(&mut self, fault: Fault, inject: impl FnOnce(&mut Self, u32)) -> bool {
        let Some(id) = self.random_connection() else { return false };
        self.record_fault(fault, || format!("C{id} suffers: {}", fault.name()));
        inject(self, id);
        true
    }

    /// Records `fault`, and injects it into a random process. Returns whether there is one.
    fn on_random_process(&mut self, fault: Fault, inject: impl FnOnce(&mut Self, u32)) -> bool {
        let Some(process) = self.random_process() else { return false };
        self.record_fault(fault, || format!("P{process} suffers: {}", fault.name()));
        inject(self, process);
        true
    }

    fn random_connection(&mut self) -> Option<u32> {
        let connections = self.net.borrow().established_connections();
        if connections.is_empty() { None } else { Some(self.rng.choose(&connections)) }
    }

    fn random_process(&mut self) -> Option<u32> {
        let processes = self.processes();
        if processes.is_empty() { None } else { Some(self.rng.choose(&processes)) }
    }

    /// Adds a fault to the run's coverage counters and trace.
    fn record_fault(&mut self, fault: Fault, line: impl FnOnce() -> String) {
        let mut net = self.net.borrow_mut();
        net.record_fault(fault);
        net.trace_line(line);
    }
}

/// # Faults of one connection or process
///
/// Some of these methods only arm a fault, which a later request, reply or dial triggers. An armed
/// fault already counts towards the fault limit, but is recorded only when it is triggered.
impl Simulation {
    fn cut_after_next_request(&mut self) -> bool {
        let Some(id) = self.random_connection() else { return false };
        if let Some(connection) = self.net.borrow_mut().connections.get_mut(&id) {
            connection.cuts_after_request = true;
        }
        true
    }

    fn drop_next_reply(&mut self) -> bool {
        let Some(id) = self.random_connection() else { return false };
        if let Some(connection) = self.net.borrow_mut().connections.get_mut(&id) {
            connection.drops_next_reply = true;
        }
        // A client notices the gap only when the following reply arrives. There may be none, so
        // reset the connection later.
        let after = self.rng.millis(300, 3_000);
        self.schedule(after, SimEvent::FaultStep(FaultStep::ResetConnection(id)));
        true
    }

    /// Delays a connection's requests with either held traffic or a server stall, chosen at random.
    /// Falls back to held traffic if the server cannot stall.
    fn hold_requests_or_stall_server(&mut self, id: u32) {
        let until = self.draw_end_of_hold();
        let has_stalled_server = self.rng.once_in(2) && self.try_begin_server_stall(id);
        if !has_stalled_server {
            self.net.borrow_mut().hold_traffic(id, Direction::ToServer, until);
        }
    }

    fn hold_replies(&mut self, id: u32) {
        let until = self.draw_end_of_hold();
        self.net.borrow_mut().hold_traffic(id, Direction::ToClient, until);
    }

    fn draw_end_of_hold(&mut self) -> Instant {
        self.now() + self.rng.millis(50, 9_000)
    }

    fn stall_random_server(&mut self) -> bool {
        if self.server_stall.is_some() {
            return false;
        }
        // The attempt counts as a fault even if the stall cannot begin.
        self.on_random_connection(Fault::StallUp, |sim, id| _ = sim.try_begin_server_stall(id))
    }

    /// Delays the replies to a client, and then cuts it off. This catches a client that computes
    /// its session's validity from when a reply arrived, not from when the request was sent.
    ///
    /// New dials fail at once. Within 400 ms, requests stop reaching the server. The delayed
    /// replies arrive at `until`, and dials keep failing for another 8 to 20 s.
    fn delay_then_cut_off(&mut self, id: u32) {
        let Some(process) = self.net.borrow().connections.get(&id).map(|connection| connection.process) else { return };
        let until = self.now() + self.rng.millis(800, 6_000);
        self.net.borrow_mut().hold_traffic(id, Direction::ToClient, until);
        let after = self.rng.millis(0, 400);
        self.schedule(after, SimEvent::FaultStep(FaultStep::BlackHoleToServer(id)));
        let offline_until = until + self.rng.millis(8_000, 20_000);
        self.net.borrow_mut().conditions.cut_off(process, offline_until);
    }

    /// Cuts a random process off from all servers. Its connections fall silent, or are reset. The
    /// fault is recorded when it makes a dial fail.
    fn cut_off_random_process(&mut self) -> bool {
        let Some(process) = self.random_process() else { return false };
        let until = self.now() + self.rng.millis(200, 20_000);
        let open_connections = self.net.borrow().established_connections_of(process);
        let is_silent = self.rng.once_in(2);
        let mut net = self.net.borrow_mut();
        net.trace_line(|| format!("P{process} is cut off until {until:?}"));
        net.conditions.cut_off(process, until);
        for id in open_connections {
            if is_silent {
                net.black_hole(id, Direction::ToServer);
                net.black_hole(id, Direction::ToClient);
            } else {
                net.cut(id, Close::Reset);
            }
        }
        true
    }

    fn pause_for_ms(&mut self, process: u32, least_ms: u64, most_ms: u64) {
        self.pause(process);
        let after = self.rng.millis(least_ms, most_ms);
        self.schedule(after, SimEvent::FaultStep(FaultStep::ResumeProcess(process)));
    }
}

/// # Faults of the whole network
impl Simulation {
    /// Applies `fault` to a share of all dials or name look-ups.
    fn raise_failure_rate(&mut self, fault: Fault) {
        let percent = self.rng.choose(&[20, 50, 100]);
        self.net.borrow_mut().conditions.failure_percents.insert(fault, percent);
        self.restore_network_within_ms(6_000);
    }

    fn raise_latency(&mut self) {
        let longest = self.rng.millis(5, 400);
        let shortest = longest / 4;
        self.net.borrow_mut().conditions.latency = (shortest, longest);
        self.net.borrow_mut().record_fault(Fault::SlowNetwork);
        self.restore_network_within_ms(10_000);
    }

    fn limit_chunk_size(&mut self) {
        let max_chunk_size = self.rng.choose(&[1, 3, 20, 100]);
        self.net.borrow_mut().conditions.max_chunk_size = max_chunk_size;
        self.net.borrow_mut().record_fault(Fault::TinyPieces);
        self.restore_network_within_ms(10_000);
    }

    fn restore_network_within_ms(&mut self, most_ms: u64) {
        let after = self.rng.millis(200, most_ms);
        self.schedule(after, SimEvent::FaultStep(FaultStep::RestoreNetwork));
    }
}

/// # Faults of the ensemble
///
/// `record_unreachable_for_all` tells the checks not to blame a client for being disconnected.
impl Simulation {
    fn change_leader(&mut self) {
        let now = self.now();
        self.record_fault(Fault::NewLeader, || format!("the ensemble looks for another leader at {now:?}"));
        self.net.borrow_mut().record_unreachable_for_all();
        self.ensemble.change_leader(now);
    }

    fn lag_random_server(&mut self) {
        let server = self.rng.below(self.ensemble.len());
        let lag = self.rng.millis(20, 500);
        self.record_fault(Fault::Lag, || format!("S{server} lags behind by {lag:?}"));
        self.net.borrow_mut().record_unreachable_for_all();
        self.ensemble.set_lag(server, lag);
        let after = self.rng.millis(500, 10_000);
        self.schedule(after, SimEvent::FaultStep(FaultStep::EndLag(server)));
    }

    /// Crashes a server, and schedules its restart. Returns false if it is down already.
    fn crash(&mut self, fault: Fault, server: usize) -> bool {
        if !self.crashed.insert(server) {
            return false;
        }
        self.record_fault(fault, || format!("S{server} crashes"));
        self.net.borrow_mut().record_unreachable_for_all();
        let now = self.now();
        self.ensemble.crash(server, now);
        self.net.borrow_mut().checker.heartbeats.record_server_cut_off(server, now);
        let after = self.rng.millis(50, 8_000);
        self.schedule(after, SimEvent::FaultStep(FaultStep::RestartServer(server)));
        true
    }

    /// Crashes a majority of the servers. Returns false if those are all down already.
    fn crash_majority(&mut self) -> bool {
        let majority = self.ensemble.len() / 2 + 1;
        let mut has_crashed_any = false;
        for server in 0..majority {
            has_crashed_any |= self.crash(Fault::Outage, server);
        }
        has_crashed_any
    }

    /// Returns false if the chosen server is down or isolated already.
    fn isolate_random_server(&mut self) -> bool {
        let server = self.rng.below(self.ensemble.len());
        if self.crashed.contains(&server) || !self.isolated.insert(server) {
            return false;
        }
        self.record_fault(Fault::Isolation, || format!("S{server} is cut off from the others"));
        self.net.borrow_mut().record_unreachable_for_all();
        let now = self.now();
        self.ensemble.isolate(server, now);
        self.net.borrow_mut().checker.heartbeats.record_server_cut_off(server, now);
        let after = self.rng.millis(100, 10_000);
        self.schedule(after, SimEvent::FaultStep(FaultStep::EndIsolation(server)));
        true
    }

    /// Returns false if there is no leader, or its followers could not elect another.
    fn depose_leader(&mut self) -> bool {
        // With the usual `syncLimit`, it serves for about as long as a session timeout.
        let serves_for = self.rng.millis(2_000, 12_000);
        let now = self.now();
        let Some(server) = self.ensemble.depose_leader(serves_for, now) else { return false };
        self.isolated.insert(server);
        self.record_fault(Fault::Isolation, || format!("S{server} is cut off, and the others elect a new leader"));
        self.net.borrow_mut().record_unreachable_for_all();
        self.net.borrow_mut().checker.heartbeats.record_leader_deposed(server, now);
        let after = serves_for + self.rng.millis(0, 3_000);
        self.schedule(after, SimEvent::FaultStep(FaultStep::EndIsolation(server)));
        true
    }

    fn expire_random_session(&mut self) -> bool {
        let sessions: Vec<SessionId> = self.ensemble.sessions().iter().map(|session| session.id).collect();
        if sessions.is_empty() {
            return false;
        }
        let session = self.rng.choose(&sessions);
        if !self.ensemble.expire(session) {
            return false;
        }
        // The client could not have prevented this expiry, so `check_ended_session` skips it.
        self.expired_by_fault.insert(session);
        self.record_fault(Fault::Expiry, || format!("{session} is expired"));
        true
    }
}
