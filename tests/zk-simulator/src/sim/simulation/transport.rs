//! Moves bytes between the network and the ensemble, and passes committed transactions to the
//! checks. The network knows a connection by its `id`, and the ensemble by its [`Endpoint`].

use super::Simulation;
use crate::sim::{
    ensemble::{Effect, Endpoint, Transaction},
    faults::Fault,
    net::Close,
    report::Violation,
};

impl Simulation {
    /// Completes a dial that has reached its server.
    pub(super) fn complete_dial(&mut self, id: u32) {
        let Some((process, server)) = self.net.borrow_mut().dial_arrived(id) else { return };
        // During a server stall, a simulated load balancer may redirect the dial.
        let server = self.redirect_dial(process, server);
        let now = self.net.borrow().now;
        // Each process has its own IP address, made from its number.
        let [high, low] = u16::try_from(process).unwrap_or_default().to_be_bytes();
        let peer = ([192, 168, high, low], 40_000).into();
        let endpoint = self.ensemble.connect(server, peer, now);
        self.net.borrow_mut().answer_dial(id, endpoint);
    }

    /// Passes the bytes that have arrived on a connection to its server.
    pub(super) fn arrive_at_server(&mut self, id: u32) {
        // What arrives may be bytes, or only the client's close.
        let has_anything_arrived = self.net.borrow_mut().arrive_at_server(id);
        if !has_anything_arrived {
            return;
        }
        let mut net = self.net.borrow_mut();
        let now = net.now;
        let Some(connection) = net.connections.get_mut(&id) else { return };
        let Some(endpoint) = connection.endpoint else {
            // The server has closed its side.
            connection.to_server.arrived.clear();
            return;
        };
        let has_input = !connection.to_server.arrived.is_empty();
        // The server gets the bytes that it left unread last time, followed by the new ones.
        let mut input = std::mem::take(&mut connection.unconsumed_input);
        input.unsplit(std::mem::take(&mut connection.to_server.arrived));
        let is_closed_by_client = connection.to_server.closed.is_some();
        let should_cut = connection.cuts_after_request && has_input;
        drop(net);

        self.ensemble.handle_input(endpoint, &mut input, now);
        let mut net = self.net.borrow_mut();
        if let Some(connection) = net.connections.get_mut(&id) {
            connection.unconsumed_input = input;
        }

        if is_closed_by_client {
            self.ensemble.handle_disconnected(endpoint);
            net.close_by_server(id, Close::Fin);
        } else if should_cut {
            // An injected fault: the server has the request, but its reply is lost.
            net.record_fault(Fault::CutBehindRequest);
            net.trace_line(|| format!("C{id} is cut behind what has arrived"));
            net.cut(id, Close::Reset);
        }
    }

    /// Moves output of the ensemble into the network, checks the servers' load, and records
    /// committed transactions in the oracle. Returns the first violation that any check has found.
    pub(super) fn deliver_output(&mut self) -> Result<(), Violation> {
        self.net.borrow_mut().available_since = self.ensemble.available_since();
        while let Some(endpoint) = self.ensemble.poll_ready() {
            self.serve(endpoint);
        }
        if let Some(peaks) = self.ensemble.peaks().find(|peaks| !peaks.is_within(self.config.budget)) {
            return Err(Violation::new("budget", format!("a reply or transaction exceeds the size budget: {peaks:?}")));
        }
        if self.is_load_test {
            self.check_load()?;
        }
        for transaction in self.ensemble.take_history() {
            self.record_transaction(&transaction)?;
            self.schedule_hiding_of_markers(&transaction);
            let ends_session = transaction.effects.iter().any(|effect| matches!(effect, Effect::Ended));
            if ends_session {
                // If the session has timed out, check that its client is not to blame.
                self.check_ended_session(transaction.session)?;
            }
        }
        self.net.borrow_mut().take_violation()
    }

    fn record_transaction(&self, transaction: &Transaction) -> Result<(), Violation> {
        let mut net = self.net.borrow_mut();
        net.trace.hash_transaction(transaction.zxid, transaction.effects.len());
        net.trace_line(|| format!("{} by {}: {:?}", transaction.zxid, transaction.session, transaction.effects));
        net.checker.oracle.commit(transaction)
    }

    /// Lets a server write and read on a connection, and closes it if the server asks for that.
    fn serve(&mut self, endpoint: Endpoint) {
        let Some(id) = self.net.borrow().by_endpoint.get(&endpoint).copied() else {
            return self.ensemble.handle_disconnected(endpoint);
        };
        // A server stops reading while its output is full, so alternate between the two directions.
        loop {
            while let Some(bytes) = self.ensemble.poll_transmit(endpoint) {
                self.net.borrow_mut().send_to_client(id, bytes);
            }
            let mut net = self.net.borrow_mut();
            let now = net.now;
            let Some(connection) = net.connections.get_mut(&id) else { return };
            if connection.unconsumed_input.is_empty() || !self.ensemble.wants_input(endpoint) {
                break;
            }
            let before = connection.unconsumed_input.len();
            self.ensemble.handle_input(endpoint, &mut connection.unconsumed_input, now);
            // The server has consumed nothing, for example because the frame is incomplete.
            if connection.unconsumed_input.len() == before {
                break;
            }
        }
        // A server asks to close either at once (`wants_drop`) or after its remaining output
        // (`wants_close`). In both cases, pick FIN or RST at random, as clients must handle either.
        if self.ensemble.wants_drop(endpoint) || self.ensemble.wants_close(endpoint) {
            self.ensemble.handle_disconnected(endpoint);
            let close = if self.rng.once_in(4) && self.may_reset(id) { Close::Reset } else { Close::Fin };
            self.net.borrow_mut().close_by_server(id, close);
        }
    }

    /// Returns whether a server may close a connection with a reset.
    ///
    /// A reset during the handshake discards the response that reports an expiry. That is a fault:
    /// ZooKeeper has read all input by then and disables `SO_LINGER`, so it closes with a FIN.
    fn may_reset(&self, id: u32) -> bool {
        !self.have_faults_ended || !self.net.borrow().checker.awaits_connect_response(id)
    }
}
