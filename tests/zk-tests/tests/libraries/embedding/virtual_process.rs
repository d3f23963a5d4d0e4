//! A bare session and its event handler, in virtual time.

use std::time::Duration;

use zk_proto::{Config, Machine, Pump, Session, Wants, session::Event};

use crate::virtual_server::{Stream, StreamBehaviour, VirtualServer};

/// Long enough for an abandoned session to expire.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(20);

pub(super) trait Handler {
    type Tag;

    /// With small reads, a reply takes several steps, so that a fault can come before its end.
    const READ_BYTES: usize;

    fn handle_event(&mut self, event: Event<Self::Tag, ()>, session: &mut Session<Self::Tag, ()>);
}

pub(super) struct VirtualProcess<H: Handler> {
    pub(super) server: VirtualServer,
    pub(super) session: Session<H::Tag, ()>,
    pub(super) handler: H,
    pump: Pump<Stream>,
}

impl<H: Handler> VirtualProcess<H> {
    pub(super) fn new(server: &VirtualServer, handler: H) -> Self {
        let session = Session::new(Config::new("zk".parse().unwrap()), [7; 32]);
        Self { server: server.clone(), session, handler, pump: Pump::default() }
    }

    pub(super) fn step(&mut self) {
        let behaviour =
            StreamBehaviour { chunk_size: H::READ_BYTES, blocks_at_random: false, ..StreamBehaviour::default() };
        self.server.step(&mut self.session, &mut self.pump, behaviour);
        while let Some(event) = self.session.poll_event() {
            self.handler.handle_event(event, &mut self.session);
        }
    }

    pub(super) fn settle(&mut self) {
        let end = self.server.now() + SETTLE_TIME;
        while self.server.now() < end {
            self.step();
        }
    }

    /// Returns the session's ephemeral nodes.
    pub(super) fn nodes(&self) -> Vec<String> {
        let mut sessions = self.server.state().sessions().into_iter();
        sessions.find(|session| Some(session.id) == self.session.id()).map_or_default(|session| session.ephemerals)
    }

    pub(super) fn disconnect(&mut self) {
        if let Wants::Link { id, .. } = self.session.wants() {
            self.session.handle_disconnected(id, self.server.now());
        }
    }

    pub(super) fn expire(&mut self) {
        if let Some(id) = self.session.id() {
            self.server.state().expire(id);
        }
    }
}
