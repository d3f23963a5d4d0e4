//! The server in memory, and the connections of the clients' drivers to it.

use std::{
    ops::{Deref, DerefMut},
    task::Context,
};

use bytes::{Buf, BufMut, BytesMut};
use zk_proto::{
    Instant, LinkId, Machine, Wants,
    client::Driver,
    code::{ErrorCode, OpCode},
    record::{MultiHeader, ReplyHeader, RequestHeader},
    wire::{Encoder, split_frame},
};
use zk_testing::server::{ConnectionId, Options, Server, SessionInfo};

use super::{Fault, Loss, Shared};

/// A client's driver, and its connection.
pub(super) struct Process {
    pub(super) driver: Option<Driver>,
    link: Option<Link>,
}

struct Link {
    id: LinkId,
    connection: ConnectionId,
    /// How often the server had been restored when the connection was opened.
    restores: usize,
    has_handshake: bool,
    to_server: BytesMut,
    to_client: BytesMut,
}

impl Process {
    pub(super) fn new(driver: Driver) -> Self {
        Self { driver: Some(driver), link: None }
    }

    /// Returns the driver unless it has ended. The process keeps it then, as a user's loop may.
    pub(super) fn running(&mut self) -> Option<&mut Driver> {
        self.driver.as_mut().filter(|driver| !matches!(driver.wants(), Wants::Nothing(_)))
    }

    /// Does what is due. Returns whether there was anything.
    pub(super) fn turn(&mut self, index: usize, shared: &Shared, cx: &mut Context<'_>) -> bool {
        let (server, now) = (&mut *shared.server.borrow_mut(), shared.now.get());
        let Some(driver) = &mut self.driver else { return Link::close(&mut self.link, server) };
        let mut is_busy = driver.poll_timeout().is_some_and(|deadline| deadline <= now);
        if is_busy {
            driver.handle_timeout(now);
        }
        is_busy |= Link::follow_wants(&mut self.link, driver, server, now);
        if let Some(link) = &mut self.link {
            while let Some(mut transmit) = driver.poll_transmit(link.id, now) {
                link.to_server.extend_from_slice(&transmit.copy_to_bytes(transmit.remaining()));
                is_busy = true;
            }
            let is_cut_off = index == 0 && shared.is_cut_off.get() || index < shared.excluded.get();
            let is_open = !is_cut_off && link.serve(server, (index == 0).then_some(shared), now);
            let is_open = is_open && !server.wants_close(link.connection);
            if is_open && shared.delivers_singly.get() {
                if let Some(frame) = split_frame(&mut link.to_client, usize::MAX).unwrap() {
                    driver.handle_input(link.id, &mut framed(&frame), now);
                    is_busy = true;
                }
            } else if !link.to_client.is_empty() {
                driver.handle_input(link.id, &mut link.to_client, now);
                is_busy = true;
            }
            if !is_open {
                driver.handle_disconnected(link.id, now);
                is_busy = Link::close(&mut self.link, server);
            }
        }
        driver.poll_work(cx, now).is_ready() || is_busy
    }
}

impl Link {
    /// Opens the connection that the driver wants. Returns whether that is another one.
    fn follow_wants(link: &mut Option<Self>, driver: &mut Driver, server: &mut JournaledServer, now: Instant) -> bool {
        let wanted = match driver.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        };
        if wanted == link.as_ref().map(|link| link.id) {
            return false;
        }
        Self::close(link, server);
        if let Some(id) = wanted {
            let (connection, restores) = (server.connect(now), server.restores);
            let (to_server, to_client) = (BytesMut::new(), BytesMut::new());
            *link = Some(Self { id, connection, restores, has_handshake: false, to_server, to_client });
            driver.handle_connected(id, now);
        }
        true
    }

    /// Closes the connection. Returns whether there was one.
    fn close(link: &mut Option<Self>, server: &mut JournaledServer) -> bool {
        let Some(link) = link.take() else { return false };
        if link.restores == server.restores {
            server.handle_disconnected(link.connection);
        }
        true
    }

    /// Passes requests to the server, and collects its output. Returns false when the connection is
    /// to break.
    fn serve(&mut self, server: &mut JournaledServer, filter: Option<&Shared>, now: Instant) -> bool {
        loop {
            while let Some(output) = server.poll_transmit(self.connection) {
                self.to_client.extend_from_slice(&output);
            }
            let Some(frame) = split_frame(&mut self.to_server, usize::MAX).unwrap() else { return true };
            let is_request = std::mem::replace(&mut self.has_handshake, true);
            let fault = filter.filter(|_| is_request).and_then(|shared| shared.fault(&frame));
            let zxid = server.zxid();
            match fault {
                None => server.handle_frame(self.connection, framed(&frame), now),
                Some((Fault::Lose(loss), ..)) => {
                    self.lose(loss, &frame, server, now);
                    return false;
                }
                Some((Fault::Refuse(err), xid, _)) => {
                    self.refuse(server, now, |out| out.put(&ReplyHeader { xid, zxid, err }));
                }
                Some((Fault::RefuseEntry(failed, code), xid, request)) => self.refuse(server, now, |out| {
                    out.put(&ReplyHeader { xid, zxid, err: ErrorCode::Ok });
                    for index in 0..request.entries.len() {
                        let err = match index.cmp(&failed) {
                            std::cmp::Ordering::Less => ErrorCode::Ok,
                            std::cmp::Ordering::Equal => code,
                            std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency,
                        };
                        out.put(&MultiHeader { op: OpCode::Error, done: false, err });
                        out.put(&err);
                    }
                    out.put(&MultiHeader::END);
                }),
            }
        }
    }

    /// Does to the server what happens before the connection breaks.
    fn lose(&self, loss: Loss, request: &[u8], server: &mut JournaledServer, now: Instant) {
        let is_ours = |session: &SessionInfo| session.connection == Some(self.connection);
        let (session, before) = (server.sessions().into_iter().find(is_ours).unwrap().id, server.zxid());
        if !matches!(loss, Loss::Request | Loss::RequestAndSession) {
            server.handle_frame(self.connection, framed(request), now);
        }
        match loss {
            Loss::Request | Loss::Reply => {}
            Loss::ReplyOfLateCommit => server.fall_behind(session, before),
            Loss::RequestAndSession | Loss::ReplyAndSession => _ = server.expire(session),
        }
    }

    /// Answers in the server's place. A refused request keeps the session alive, so the server gets
    /// a heartbeat instead.
    fn refuse(&mut self, server: &mut JournaledServer, now: Instant, write: impl FnOnce(&mut Encoder<'_>)) {
        let mut ping = BytesMut::new();
        Encoder::new(&mut ping).put(&RequestHeader { xid: -2, op: OpCode::Ping });
        server.handle_frame(self.connection, framed(&ping), now);
        while server.poll_transmit(self.connection).is_some() {}
        let mut body = BytesMut::new();
        write(&mut Encoder::new(&mut body));
        self.to_client.extend_from_slice(&framed(&body));
    }
}

fn framed(body: &[u8]) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_u32(body.len().try_into().unwrap());
    frame.put_slice(body);
    frame
}

type Input = Box<dyn Fn(&mut Server)>;

/// The server in memory with a journal of its inputs, from which a backup can be restored.
pub(super) struct JournaledServer {
    server: Server,
    journal: Vec<Input>,
    /// How often it was restored. The ids of earlier connections mean nothing afterwards.
    restores: usize,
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

    fn connect(&mut self, now: Instant) -> ConnectionId {
        self.apply(move |server| server.connect(([127, 0, 0, 1], 50_000).into(), now))
    }

    fn handle_frame(&mut self, connection: ConnectionId, frame: BytesMut, now: Instant) {
        self.apply(move |server| server.handle_input(connection, &mut frame.clone(), now));
    }

    fn handle_disconnected(&mut self, connection: ConnectionId) {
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
