//! Names the types of the futures that look up and dial servers.
//!
//! The driver stores these futures, and must be `Send` exactly when they are, which rules out trait
//! objects. Their concrete types come from async functions and cannot be named, so the trait
//! `Dialer` provides them as associated types.

use core::{future::Future, net::SocketAddr};
use std::io;

use super::dial::{DialError, Dialled};
use crate::{Server, Servers};

/// Starts the lookups and dials of a driver.
pub(super) trait Dialer {
    type Stream;
    type LookUp: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin;
    type LookUpService: Future<Output = io::Result<Servers>> + Unpin;
    type Dial: Future<Output = Result<Dialled<Self::Stream>, DialError>> + Unpin;

    fn look_up(&self, server: Server) -> Self::LookUp;
    /// Looks up the servers in the DNS SRV records of `service`.
    fn look_up_service(&self, service: Server) -> Self::LookUpService;
    fn dial(&self, server: Server, addresses: Vec<SocketAddr>) -> Self::Dial;
}

/// A [`Dialer`] whose types the compiler infers from three closures.
pub(super) struct DialerFns<LookUpFn, ServiceFn, DialFn> {
    pub(super) look_up: LookUpFn,
    pub(super) look_up_service: ServiceFn,
    pub(super) dial: DialFn,
}

impl<Stream, LookUpFn, LookUp, ServiceFn, LookUpService, DialFn, Dial> Dialer for DialerFns<LookUpFn, ServiceFn, DialFn>
where
    LookUpFn: Fn(Server) -> LookUp,
    LookUp: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin,
    ServiceFn: Fn(Server) -> LookUpService,
    LookUpService: Future<Output = io::Result<Servers>> + Unpin,
    DialFn: Fn(Server, Vec<SocketAddr>) -> Dial,
    Dial: Future<Output = Result<Dialled<Stream>, DialError>> + Unpin,
{
    type Stream = Stream;
    type LookUp = LookUp;
    type LookUpService = LookUpService;
    type Dial = Dial;

    fn look_up(&self, server: Server) -> LookUp {
        (self.look_up)(server)
    }

    fn look_up_service(&self, service: Server) -> LookUpService {
        (self.look_up_service)(service)
    }

    fn dial(&self, server: Server, addresses: Vec<SocketAddr>) -> Dial {
        (self.dial)(server, addresses)
    }
}
