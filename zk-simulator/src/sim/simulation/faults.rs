//! Injects [`Fault`]s into a simulation, and ends them.
//!
//! Calm periods alternate with bursts, in which faults follow each other quickly. Each fault ends
//! by itself after a while, and [`heal`](Simulation::heal) ends all that are left.
//!
//! `obstruct_all` tells the checks that a fault may have kept all clients from reaching a server
//! until now. In traces, `P1` is a process, `S1` a server and `C1` a connection. "Up" is the
//! direction from client to server.

use std::time::Duration;

use zk_proto::{Instant, SessionId};

use super::Simulation;
use crate::sim::{
    faults::Fault,
    net::{Close, Direction, Recovery, SimEvent},
};

impl Simulation {
    pub(super) fn now(&self) -> Instant {
        self.net.borrow().now
    }

    pub(super) fn schedule(&mut self, after: Duration, event: SimEvent) {
        let at = self.now() + after;
        self.net.borrow_mut().event_queue.add(at, event);
    }

    /// Injects the next fault, and schedules the one after it.
    pub(super) fn inject_next_fault(&mut self) {
        if self.is_healed {
            return;
        }
        let now = self.now();
        let pause = if now < self.burst_until {
            self.rng.millis(5, 700)
        } else {
            self.burst_until = now + self.rng.millis(500, 8_000);
            self.rng.millis(500, 6_000)
        };
        self.schedule(pause, SimEvent::NextFault);
        // Some workloads ask for server stalls in place of most other faults.
        let is_extra_stall = self.draw_extra_stall();
        let fault = if is_extra_stall { Fault::StallUp } else { self.rng.choose(&Fault::ALL) };
        // The fault draws from a fork of the generator. So the main generator yields the same
        // numbers afterwards, even if this kind of fault is switched off.
        let fault_rng = self.rng.fork();
        let main_rng = std::mem::replace(&mut self.rng, fault_rng);
        let is_at_limit = self.config.fault_limit.is_some_and(|limit| self.net.borrow().faults >= limit);
        if self.config.faults.contains(fault) && !is_at_limit {
            let is_injected = if is_extra_stall { self.stall_server() } else { self.inject(fault) };
            if is_injected {
                self.net.borrow_mut().faults += 1;
            }
        }
        self.rng = main_rng;
    }

    /// Injects a fault. Returns whether it was possible.
    fn inject(&mut self, fault: Fault) -> bool {
        match fault {
            // Faults of one connection.
            Fault::Cut => self.break_connection(fault, Close::Fin),
            Fault::Reset => self.break_connection(fault, Close::Reset),
            Fault::CutBehindRequest => self.with_connection(None, |sim, id| {
                if let Some(connection) = sim.net.borrow_mut().connections.get_mut(&id) {
                    connection.cuts_after_request = true;
                }
            }),
            Fault::Swallow => self.with_connection(None, |sim, id| {
                if let Some(connection) = sim.net.borrow_mut().connections.get_mut(&id) {
                    connection.drops_next_reply = true;
                }
                // Reset the connection later. Without a further reply, the client could not tell
                // the lost one from a slow server.
                let after = sim.rng.millis(300, 3_000);
                sim.schedule(after, SimEvent::Recovery(Recovery::CutOff(id)));
            }),
            Fault::StallUp | Fault::StallDown => self.with_connection(Some(fault), |sim, id| {
                let until = sim.now() + sim.rng.millis(50, 9_000);
                // Half of the time, try to stall the server instead: see `stall_server`.
                if fault == Fault::StallUp && sim.rng.once_in(2) && sim.begin_late_handshake(id) {
                    return;
                }
                let direction = if fault == Fault::StallUp { Direction::Up } else { Direction::Down };
                sim.net.borrow_mut().stall(id, direction, until);
            }),
            Fault::DeafServer | Fault::DeafClient => self.with_connection(Some(fault), |sim, id| {
                if let Some(connection) = sim.net.borrow_mut().connections.get_mut(&id) {
                    if fault == Fault::DeafServer { connection.up.lose() } else { connection.down.lose() }
                }
            }),
            Fault::Fade => self.with_connection(Some(fault), |sim, id| sim.delay_then_cut_off(id)),
            // Faults of the network.
            Fault::Offline => self.with_process(None, |sim, process| {
                let until = sim.now() + sim.rng.millis(200, 20_000);
                sim.cut_off(process, until);
            }),
            Fault::RefusedDial | Fault::BlackHole | Fault::NoName | Fault::NoAddress | Fault::SlowName => {
                let percent = self.rng.choose(&[20, 50, 100]);
                self.net.borrow_mut().conditions.failure_percents.insert(fault, percent);
                self.restore_network_within_ms(6_000);
                true
            }
            Fault::SlowNetwork => {
                let most = self.rng.millis(5, 400);
                self.net.borrow_mut().conditions.latency = (most / 4, most);
                self.net.borrow_mut().record_fault(fault);
                self.restore_network_within_ms(10_000);
                true
            }
            Fault::TinyPieces => {
                let max_chunk_size = self.rng.choose(&[1, 3, 20, 100]);
                self.net.borrow_mut().conditions.max_chunk_size = max_chunk_size;
                self.net.borrow_mut().record_fault(fault);
                self.restore_network_within_ms(10_000);
                true
            }
            // Addresses and clocks are chosen when the run begins.
            Fault::DeadAddress | Fault::Skew => false,
            // Faults of the ensemble.
            Fault::NewLeader => {
                self.record_fault(fault, |now| format!("the ensemble looks for another leader at {now:?}"));
                self.net.borrow_mut().obstruct_all();
                let now = self.now();
                self.ensemble.change_leader(now);
                true
            }
            Fault::Crash => {
                let server = self.rng.below(self.ensemble.len());
                self.crash(fault, server)
            }
            Fault::Outage => self.crash_majority(),
            Fault::Isolation => self.isolate_random_server(),
            Fault::Lag => {
                let server = self.rng.below(self.ensemble.len());
                let lag = self.rng.millis(20, 500);
                self.record_fault(fault, |_| format!("S{server} lags behind by {lag:?}"));
                self.net.borrow_mut().obstruct_all();
                self.ensemble.set_lag(server, lag);
                let after = self.rng.millis(500, 10_000);
                self.schedule(after, SimEvent::Recovery(Recovery::CatchUp(server)));
                true
            }
            Fault::Expiry => self.expire_random_session(),
            // Faults of one client process.
            Fault::ShortPause | Fault::LongPause => {
                let (least, most) = if fault == Fault::ShortPause { (1_000, 5_000) } else { (8_000, 20_000) };
                self.with_process(Some(fault), |sim, process| {
                    sim.pause(process);
                    let after = sim.rng.millis(least, most);
                    sim.schedule(after, SimEvent::Recovery(Recovery::Resume(process)));
                })
            }
            Fault::Kill => self.with_process(Some(fault), Simulation::kill),
            Fault::PowerLoss => self.with_process(Some(fault), |sim, process| {
                sim.net.borrow_mut().lose_all_bytes(process);
                sim.kill(process);
            }),
        }
    }

    fn record_fault(&mut self, fault: Fault, line: impl FnOnce(Instant) -> String) {
        let mut net = self.net.borrow_mut();
        net.record_fault(fault);
        let now = net.now;
        net.note(|| line(now));
    }

    /// Calls `inject` with a random open connection, and returns whether there is one. Pass no
    /// `fault` if it is counted later, when it takes effect.
    fn with_connection(&mut self, fault: Option<Fault>, inject: impl FnOnce(&mut Self, u32)) -> bool {
        let open_connections = self.net.borrow().live(None);
        if open_connections.is_empty() {
            return false;
        }
        let id = self.rng.choose(&open_connections);
        if let Some(fault) = fault {
            self.record_fault(fault, |_| format!("C{id} suffers: {}", fault.name()));
        }
        inject(self, id);
        true
    }

    /// Like [`Self::with_connection`], for a random process.
    fn with_process(&mut self, fault: Option<Fault>, inject: impl FnOnce(&mut Self, u32)) -> bool {
        let processes = self.processes();
        if processes.is_empty() {
            return false;
        }
        let process = self.rng.choose(&processes);
        if let Some(fault) = fault {
            self.record_fault(fault, |_| format!("P{process} suffers: {}", fault.name()));
        }
        inject(self, process);
        true
    }

    /// Makes a server hold back a session's requests to the leader, so that they can commit after
    /// the client has reconnected. Only one such stall (`late_handshake`) exists at a time.
    fn stall_server(&mut self) -> bool {
        if self.late_handshake.is_some() {
            return false;
        }
        self.with_connection(Some(Fault::StallUp), |sim, id| _ = sim.begin_late_handshake(id))
    }

    fn break_connection(&mut self, fault: Fault, close: Close) -> bool {
        self.with_connection(Some(fault), |sim, id| sim.net.borrow_mut().cut(id, close))
    }

    /// Delays the replies to a client, and then cuts it off. This catches a client that computes
    /// its session's validity from when a reply arrived, not from when the request was sent.
    fn delay_then_cut_off(&mut self, id: u32) {
        let Some(process) = self.net.borrow().connections.get(&id).map(|connection| connection.process) else { return };
        let until = self.now() + self.rng.millis(800, 6_000);
        self.net.borrow_mut().stall(id, Direction::Down, until);
        let after = self.rng.millis(0, 400);
        self.schedule(after, SimEvent::Recovery(Recovery::LoseUp(id)));
        let offline_until = until + self.rng.millis(8_000, 20_000);
        self.net.borrow_mut().conditions.cut_off(process, offline_until);
    }

    /// Cuts a process off from all servers.
    fn cut_off(&mut self, process: u32, until: Instant) {
        let open_connections = self.net.borrow().live(Some(process));
        let is_silent = self.rng.once_in(2);
        let mut net = self.net.borrow_mut();
        net.note(|| format!("P{process} is cut off until {until:?}"));
        net.conditions.cut_off(process, until);
        for id in open_connections {
            if is_silent {
                if let Some(connection) = net.connections.get_mut(&id) {
                    connection.up.lose();
                    connection.down.lose();
                }
            } else {
                net.cut(id, Close::Reset);
            }
        }
    }

    /// Schedules the end of all network faults.
    fn restore_network_within_ms(&mut self, most_ms: u64) {
        let after = self.rng.millis(200, most_ms);
        self.schedule(after, SimEvent::Recovery(Recovery::Network));
    }

    /// Crashes a server, and schedules its restart. Returns false if it is down already.
    fn crash(&mut self, fault: Fault, server: usize) -> bool {
        if !self.down.insert(server) {
            return false;
        }
        self.record_fault(fault, |_| format!("S{server} crashes"));
        self.net.borrow_mut().obstruct_all();
        let now = self.now();
        self.ensemble.crash(server, now);
        self.net.borrow_mut().wire.heartbeats.lost_leader(server, now);
        let after = self.rng.millis(50, 8_000);
        self.schedule(after, SimEvent::Recovery(Recovery::Restart(server)));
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
        if self.down.contains(&server) || !self.isolated.insert(server) {
            return false;
        }
        self.record_fault(Fault::Isolation, |_| format!("S{server} is cut off from the others"));
        self.net.borrow_mut().obstruct_all();
        let now = self.now();
        self.ensemble.isolate(server, now);
        self.net.borrow_mut().wire.heartbeats.lost_leader(server, now);
        let after = self.rng.millis(100, 10_000);
        self.schedule(after, SimEvent::Recovery(Recovery::Rejoin(server)));
        true
    }

    /// Returns whether it has expired a session.
    fn expire_random_session(&mut self) -> bool {
        let sessions: Vec<SessionId> = self.ensemble.sessions().iter().map(|session| session.id).collect();
        if sessions.is_empty() {
            return false;
        }
        let session = self.rng.choose(&sessions);
        if !self.ensemble.expire(session) {
            return false;
        }
        self.expired_by_fault.insert(session);
        self.record_fault(Fault::Expiry, |_| format!("{session} is expired"));
        true
    }

    /// Ends a fault. `LoseUp` is the exception: it is the second step of `delay_then_cut_off`.
    pub(super) fn recover(&mut self, recovery: Recovery) {
        let now = self.now();
        match recovery {
            Recovery::Restart(server) => {
                if self.down.remove(&server) {
                    self.net.borrow_mut().note(|| format!("S{server} starts again"));
                    self.ensemble.restart(server, now);
                    self.record_if_rejoined(server);
                }
            }
            Recovery::Rejoin(server) => {
                if self.isolated.remove(&server) {
                    self.net.borrow_mut().note(|| format!("S{server} is back with the others"));
                    self.ensemble.rejoin(server, now);
                    self.record_if_rejoined(server);
                }
            }
            Recovery::CatchUp(server) => {
                self.ensemble.set_lag(server, Duration::from_millis(2));
                self.net.borrow_mut().obstruct_all();
            }
            Recovery::Resume(process) => {
                self.net.borrow_mut().note(|| format!("P{process} goes on"));
                self.resume(process);
            }
            Recovery::LoseUp(_) if self.is_healed => {}
            Recovery::LoseUp(id) => {
                if let Some(connection) = self.net.borrow_mut().connections.get_mut(&id) {
                    connection.up.lose();
                }
            }
            Recovery::CutOff(id) => self.net.borrow_mut().cut(id, Close::Reset),
            Recovery::LateHandshake => self.end_late_handshake(),
            Recovery::Network => self.net.borrow_mut().restore_network(),
        }
    }

    fn record_if_rejoined(&mut self, server: usize) {
        if !self.down.contains(&server) && !self.isolated.contains(&server) {
            self.net.borrow_mut().wire.heartbeats.rejoined(server);
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.net.borrow_mut().note(|| "everything heals".to_owned());
        self.is_healed = true;
        self.end_late_handshake();
        self.net.borrow_mut().restore_network();
        self.net.borrow_mut().conditions.restore();
        self.net.borrow_mut().obstruct_all();
        self.net.borrow_mut().speed_up();
        for server in 0..self.ensemble.len() {
            for recovery in [Recovery::Restart(server), Recovery::Rejoin(server), Recovery::CatchUp(server)] {
                self.recover(recovery);
            }
        }
        for process in self.paused() {
            self.recover(Recovery::Resume(process));
        }
        self.reset_lossy_connections();
    }

    /// Resets the connections that lose data, because a client cannot tell them from slow ones.
    fn reset_lossy_connections(&mut self) {
        let mut net = self.net.borrow_mut();
        let ids: Vec<u32> = net.connections.keys().copied().collect();
        for id in ids {
            let is_broken = net.connections.get(&id).is_some_and(|connection| {
                connection.up.is_lost() || connection.down.is_lost() || connection.drops_next_reply
            });
            if is_broken {
                net.cut(id, Close::Reset);
            }
        }
    }
}
