//! The TLS layer between a machine and its transport.
//!
//! A [`Machine`]'s main link and its probe each have their own TLS state.

use core::{
    fmt,
    task::{Context, Poll},
    time::Duration,
};

use bytes::BytesMut;

use super::{
    Tls,
    channel::{Channel, ChannelError},
};
use crate::{
    Delivery, Instant, LinkId, Machine, Security, Server, Servers, Stage, Transmit, Wants, session::is_http,
    wire::LARGE_BYTES,
};

/// Wraps a machine and adds TLS where it is needed: ciphertext on the outside, the machine's own
/// bytes inside.
///
/// The machine learns of a connection when the TLS handshake is complete, so its time limit for a
/// link covers the handshake. If a certificate is not trusted or the server's answer is not TLS,
/// the machine learns that the link has failed, and why.
///
/// ```no_run
/// # fn example(tls: zk_proto::tls::Tls, connect: zk_proto::ConnectString, seed: [u8; 32]) {
/// # use zk_proto::{Config, Machine, Session, tls::Secured};
/// let mut machine = Secured::new(Session::<()>::new(Config::from(connect), seed), Some(tls));
/// let wanted = machine.wants(); // the calls of `Machine`, as with a plain session
/// let session = machine.get_mut(); // the session, for its own calls
/// # _ = (wanted, session.poll_event());
/// # }
/// ```
#[derive(Debug)]
pub struct Secured<M> {
    machine: M,
    // Boxed, because a process may have a thousand idle sessions without TLS.
    tls: Option<Box<Tls>>,
    main: Option<Box<TlsLink>>,
    probe: Option<Box<TlsLink>>,
    last_failure: Option<Box<str>>,
}

struct TlsLink {
    link: LinkId,
    /// The rustls connection, with its buffers.
    channel: Channel,
    /// Why the link cannot continue. It is held until the next `handle_timeout` or disconnect, so
    /// that the caller can still send the TLS alert.
    error: Option<ChannelError>,
}

impl<M: Machine> Secured<M> {
    /// Wraps a machine. Without a TLS configuration, uses plain text, except with servers that
    /// require TLS.
    pub fn new(mut machine: M, tls: Option<Tls>) -> Self {
        if tls.as_ref().is_some_and(Tls::has_certificate) {
            machine.handle_certificate();
        }
        Self { machine, tls: tls.map(Box::new), main: None, probe: None, last_failure: None }
    }

    /// Returns the machine.
    pub fn get_ref(&self) -> &M {
        &self.machine
    }

    /// Returns the machine, for calls that have nothing to do with bytes and links.
    pub fn get_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Returns the most recent TLS failure. The machine gets the same text by
    /// [`handle_failure`](Machine::handle_failure), and a session includes it in its events.
    pub fn last_failure(&self) -> Option<&str> {
        self.last_failure.as_deref()
    }

    /// Returns the machine and drops the TLS state.
    pub fn into_inner(self) -> M {
        self.machine
    }

    /// Returns `None` if the link uses plain text.
    fn start_tls(&self, server: &Server) -> Result<Option<Channel>, StartError> {
        match (server.security, &self.tls) {
            (Security::Plain, _) | (Security::AsConfigured, None) => Ok(None),
            (Security::Tls, None) => Err(StartError::NotConfigured),
            (Security::Tls | Security::AsConfigured, Some(tls)) => Ok(Some(Channel::new(tls, server)?)),
        }
    }

    fn tls_and_machine(&mut self, link: LinkId) -> (Option<&mut TlsLink>, &mut M) {
        let Self { machine, main, probe, .. } = self;
        let tls = [main, probe].into_iter().filter_map(Option::as_deref_mut).find(|tls| tls.link == link);
        (tls, machine)
    }

    fn tls_links(&self) -> impl Iterator<Item = &TlsLink> {
        [&self.main, &self.probe].into_iter().filter_map(Option::as_deref)
    }

    fn take_any_error(&mut self) -> Option<(LinkId, ChannelError)> {
        let mut tls_links = [&mut self.main, &mut self.probe].into_iter().flatten();
        tls_links.find_map(|tls| Some((tls.link, tls.error.take()?)))
    }

    /// Takes the TLS error of a link. A server closes the connection right after a TLS alert, so
    /// callers report this error instead of the less informative disconnect.
    fn take_error(&mut self, link: LinkId) -> Option<ChannelError> {
        let (tls, _) = self.tls_and_machine(link);
        tls?.error.take()
    }

    fn remove_tls(&mut self, link: LinkId) {
        for tls in [&mut self.main, &mut self.probe] {
            tls.take_if(|tls| tls.link == link);
        }
    }

    /// Ends a link on which TLS has failed.
    fn fail_link(&mut self, link: LinkId, failure: &dyn fmt::Display, now: Instant) {
        self.remove_tls(link);
        let failure = self.last_failure.insert(failure.to_string().into());
        self.machine.handle_failure(link, failure, now);
    }
}

/// Why there is no connection to a server marked `tls://`.
pub(crate) const NOT_CONFIGURED: &str = "TLS: the server requires TLS, but the client is not configured for it";

#[derive(Debug, thiserror::Error)]
enum StartError {
    #[error("{NOT_CONFIGURED}")]
    NotConfigured,
    #[error(transparent)]
    ChannelError(#[from] ChannelError),
}

impl<M: Machine> Machine for Secured<M> {
    fn handle_connected(&mut self, link: LinkId, now: Instant) {
        let server = match (self.machine.wants(), self.machine.wants_probe()) {
            (Wants::Link { id, server }, _) if id == link => server,
            (_, Some((id, server))) if id == link => server,
            // The machine no longer wants this link, so it needs no TLS.
            _ => return self.machine.handle_connected(link, now),
        };
        let is_probe = self.machine.wants_probe().is_some_and(|(id, _)| id == link);
        match self.start_tls(&server) {
            Ok(Some(channel)) => {
                let tls = if is_probe { &mut self.probe } else { &mut self.main };
                *tls = Some(Box::new(TlsLink { link, channel, error: None }));
                self.machine.handle_stage(link, Stage::Tls, now);
            }
            Ok(None) => self.machine.handle_connected(link, now),
            Err(failure) => self.fail_link(link, &failure, now),
        }
    }

    fn handle_input(&mut self, link: LinkId, input: &mut BytesMut, now: Instant) {
        let (Some(TlsLink { channel, error, .. }), machine) = self.tls_and_machine(link) else {
            return self.machine.handle_input(link, input, now);
        };
        let was_established = channel.is_established();
        // A machine that applies backpressure leaves the ciphertext in `input` for a later call.
        // The TLS handshake needs nothing from the machine, so it continues.
        if error.is_some() || (was_established && !machine.wants_input()) {
            return;
        }
        // `decrypt` calls this to drain a full buffer. During the handshake it delivers nothing,
        // because the machine must get `handle_connected` before any input.
        let mut consume = |plain: &mut BytesMut| {
            if was_established {
                machine.handle_input(link, plain, now);
            }
        };
        // If an HTTP server answered the handshake, report that instead of the TLS error.
        let peer_speaks_http = !was_established && is_http(input);
        if let Err(cause) = channel.decrypt(input, &mut consume) {
            *error = Some(if peer_speaks_http { ChannelError::Http } else { cause });
        }
        if channel.is_established() {
            if !was_established {
                machine.handle_connected(link, now);
            }
            // Even if `decrypt` has failed, the plaintext before the failure is valid.
            machine.handle_input(link, &mut channel.plaintext, now);
            if channel.plaintext.is_empty() && channel.plaintext.capacity() < LARGE_BYTES {
                // Free the buffer, so that an idle link holds none. A large buffer stays: the
                // machine has reserved it for a large frame, and releases it itself.
                channel.plaintext = BytesMut::new();
            }
        }
    }

    fn handle_disconnected(&mut self, link: LinkId, now: Instant) {
        if let Some(error) = self.take_error(link) {
            return self.fail_link(link, &error, now);
        }
        self.remove_tls(link);
        self.machine.handle_disconnected(link, now);
    }

    fn handle_stage(&mut self, link: LinkId, stage: Stage, now: Instant) {
        self.machine.handle_stage(link, stage, now);
    }

    fn handle_wall_clock(&mut self, wall: Duration, now: Instant) {
        self.machine.handle_wall_clock(wall, now);
    }

    fn handle_delivery(&mut self, link: LinkId, delivery: Delivery) {
        self.machine.handle_delivery(link, delivery);
    }

    fn handle_certificate(&mut self) {
        self.machine.handle_certificate();
    }

    fn handle_timeout(&mut self, now: Instant) {
        while let Some((link, error)) = self.take_any_error() {
            self.fail_link(link, &error, now);
        }
        self.machine.handle_timeout(now);
    }

    fn wants(&self) -> Wants {
        self.machine.wants()
    }

    fn wants_probe(&self) -> Option<(LinkId, Server)> {
        self.machine.wants_probe()
    }

    fn wants_input(&self) -> bool {
        self.machine.wants_input()
    }

    fn link_deadline(&self, link: LinkId) -> Option<Instant> {
        self.machine.link_deadline(link)
    }

    fn links_match(&self, link: Option<LinkId>, probe: Option<LinkId>) -> bool {
        self.machine.links_match(link, probe)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        // A deadline in the past triggers `handle_timeout` at once, which reports the failed link.
        if self.tls_links().any(|tls| tls.error.is_some()) {
            Some(Instant::ORIGIN)
        } else {
            self.machine.poll_timeout()
        }
    }

    fn poll_transmit(&mut self, link: LinkId, now: Instant) -> Option<Transmit> {
        let (Some(TlsLink { channel, error, .. }), machine) = self.tls_and_machine(link) else {
            return self.machine.poll_transmit(link, now);
        };
        if let Some(messages) = channel.poll_tls_messages() {
            return Some(messages);
        }
        if error.is_some() || !channel.is_established() {
            return None;
        }
        // Take more plaintext from the machine only when the previous batch is fully encrypted.
        if !channel.has_queued() {
            let Some(transmit) = machine.poll_transmit(link, now) else {
                channel.release_encrypt_buffer();
                return None;
            };
            channel.queue(transmit);
        }
        match channel.encrypt() {
            Ok(ciphertext) => Some(ciphertext),
            Err(cause) => {
                *error = Some(cause);
                None
            }
        }
    }

    fn handle_failure(&mut self, link: LinkId, reason: &dyn fmt::Display, now: Instant) {
        if let Some(error) = self.take_error(link) {
            return self.fail_link(link, &error, now);
        }
        let (tls, _) = self.tls_and_machine(link);
        if tls.is_some_and(|tls| !tls.channel.is_established()) {
            // Servers often close the connection during the handshake if they do not support TLS,
            // or do not trust the client.
            return self.fail_link(link, &format_args!("{reason}, during the TLS handshake"), now);
        }
        self.remove_tls(link);
        self.machine.handle_failure(link, reason, now);
    }

    fn service(&self) -> Option<Server> {
        self.machine.service()
    }

    fn handle_servers(&mut self, servers: Servers, now: Instant) {
        self.machine.handle_servers(servers, now);
    }

    fn wants_waker(&self) -> bool {
        self.machine.wants_waker()
    }

    fn poll_work(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        self.machine.poll_work(cx, now)
    }
}

impl fmt::Debug for TlsLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Layer").field("link", &self.link).field("broken", &self.error).finish_non_exhaustive()
    }
}
