//! Ends injected faults: each at its scheduled time, and all that are left when the run's fault
//! phase is over.

use std::time::Duration;

use super::Simulation;
use crate::sim::net::{Close, Direction, FaultStep};

/// The latency between a server and the leader after a lag fault has ended.
const HEALTHY_LAG: Duration = Duration::from_millis(2);

impl Simulation {
    /// Ends a fault, or begins its next stage.
    pub(super) fn apply_fault_step(&mut self, step: FaultStep) {
        let now = self.now();
        match step {
            FaultStep::RestartServer(server) => {
                if self.crashed.remove(&server) {
                    self.net.borrow_mut().trace_line(|| format!("S{server} starts again"));
                    self.ensemble.restart(server, now);
                    self.record_if_rejoined(server);
                }
            }
            FaultStep::EndIsolation(server) => {
                if self.isolated.remove(&server) {
                    self.net.borrow_mut().trace_line(|| format!("S{server} is back with the others"));
                    self.ensemble.rejoin(server, now);
                    self.record_if_rejoined(server);
                }
            }
            FaultStep::EndLag(server) => {
                self.ensemble.set_lag(server, HEALTHY_LAG);
                self.restart_reachability_timer();
            }
            FaultStep::ResumeProcess(process) => {
                self.net.borrow_mut().trace_line(|| format!("P{process} goes on"));
                self.resume(process);
            }
            FaultStep::BlackHoleToServer(id) => {
                // This step makes a fault worse: a connection with delayed replies now loses its
                // requests too. Skip it if the fault phase has ended since it was scheduled.
                if !self.have_faults_ended {
                    self.net.borrow_mut().black_hole(id, Direction::ToServer);
                }
            }
            FaultStep::ResetConnection(id) => self.net.borrow_mut().cut(id, Close::Reset),
            FaultStep::EndServerStall => self.end_server_stall(),
            FaultStep::RestoreNetwork => self.net.borrow_mut().restore_network(),
        }
    }

    /// The checks require a client to reconnect once a server has been reachable for long enough.
    /// This restarts that timer, so that the time spent under a fault such as lag does not count.
    fn restart_reachability_timer(&mut self) {
        self.net.borrow_mut().record_unreachable_for_all();
    }

    /// Tells the checker that a server passes its clients' heartbeats on to the leader again. A
    /// server can be both crashed and isolated, so both faults must have ended.
    fn record_if_rejoined(&mut self, server: usize) {
        if !self.crashed.contains(&server) && !self.isolated.contains(&server) {
            self.net.borrow_mut().checker.heartbeats.record_server_rejoined(server);
        }
    }

    /// Ends the fault phase. The rest of the run has healthy servers and a healthy network, so the
    /// checks can require that clients recover.
    pub(super) fn end_all_faults(&mut self) {
        self.net.borrow_mut().trace_line(|| "everything heals".to_owned());
        self.have_faults_ended = true;
        self.end_server_stall();
        self.net.borrow_mut().restore_network();
        // `restore_network` ends only network-wide faults. Also bring offline processes back.
        self.net.borrow_mut().conditions.restore();
        self.restart_reachability_timer();
        self.net.borrow_mut().cap_latencies();
        for server in 0..self.ensemble.len() {
            for step in [FaultStep::RestartServer(server), FaultStep::EndIsolation(server), FaultStep::EndLag(server)] {
                self.apply_fault_step(step);
            }
        }
        for process in self.paused() {
            self.apply_fault_step(FaultStep::ResumeProcess(process));
        }
        self.reset_lossy_connections();
    }

    /// Resets the connections that lose data. A client cannot tell them from slow ones, so it would
    /// keep waiting on them after the faults have ended.
    fn reset_lossy_connections(&mut self) {
        let mut net = self.net.borrow_mut();
        let ids: Vec<u32> = net.connections.keys().copied().collect();
        for id in ids {
            let is_lossy = net.connections.get(&id).is_some_and(|connection| {
                connection.to_server.is_black_hole()
                    || connection.to_client.is_black_hole()
                    || connection.drops_next_reply
            });
            if is_lossy {
                net.cut(id, Close::Reset);
            }
        }
    }
}
