//! The server in memory with a journal of its inputs, from which a backup can be restored.

use std::ops::{Deref, DerefMut};

use bytes::BytesMut;
use zk_proto::Instant;
use zk_testing::server::{ConnectionId, Options, Server};

type Input = Box<dyn Fn(&mut Server)>;

pub(super) struct JournaledServer {
    server: Server,
    journal: Vec<Input>,
    /// How often it was restored. The ids of earlier connections mean nothing afterwards.
    pub(super) restores: usize,
}

/// The server's nodes and sessions at one moment.
#[derive(Clone, Copy)]
pub(crate) struct Backup(usize);

impl JournaledServer {
    pub(super) fn new(options: Options) -> Self {
        Self { server: Server::new(options, 1), journal: Vec::new(), restores: 0 }
    }

    pub(super) fn apply<T>(&mut self, input: impl Fn(&mut Server) -> T + 'static) -> T {
        let output = input(&mut self.server);
        self.journal.push(Box::new(move |server| drop(input(server))));
        output
    }

    pub(super) fn connect(&mut self, now: Instant) -> ConnectionId {
        self.apply(move |server| server.connect(([127, 0, 0, 1], 50_000).into(), now))
    }

    pub(super) fn handle_frame(&mut self, connection: ConnectionId, frame: BytesMut, now: Instant) {
        self.apply(move |server| server.handle_input(connection, &mut frame.clone(), now));
    }

    pub(super) fn handle_disconnected(&mut self, connection: ConnectionId) {
        self.apply(move |server| server.handle_disconnected(connection));
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.apply(move |server| server.handle_timeout(now));
    }

    pub(super) fn backup(&self) -> Backup {
        Backup(self.journal.len())
    }

    /// Replaces the server by one that has got only the inputs before the backup, and restarts it.
    pub(super) fn restore(&mut self, backup: Backup, now: Instant) {
        self.server = Server::new(self.server.options().clone(), 1);
        self.restores += 1;
        self.journal.truncate(backup.0);
        self.journal.iter().for_each(|input| input(&mut self.server));
        self.apply(move |server| {
            server.restart(now);
            server.connections().into_iter().for_each(|connection| server.handle_disconnected(connection));
        });
    }
}

impl Deref for JournaledServer {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl DerefMut for JournaledServer {
    fn deref_mut(&mut self) -> &mut Server {
        &mut self.server
    }
}
