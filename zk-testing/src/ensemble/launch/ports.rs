//! Ports that stay reserved while a server is down.
//!
//! When asked for a free port, the system picks one from the ephemeral range, which outgoing
//! connections also use. Such a port may be taken when a killed server needs it again. Worse, a
//! client that keeps connecting to the closed port may get that same port as its source port, and
//! connect to itself. So ports are drawn at random from 15000 to 31999, which is below the default
//! ephemeral range.
//!
//! Two test processes must not pick the same port, or one could mistake the other's server for its
//! own. So a process reserves a TCP port by binding the UDP port of the same number until it exits.
//! An unrelated program can still take the TCP port first, in which case the harness retries the
//! start on other ports.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Mutex, PoisonError};

const FIRST_PORT: u16 = 15_000;
const PORT_COUNT: u16 = 17_000;

/// The sockets that reserve the ports of this process. They stay open, because each server may
/// start again.
static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Returns a port of the loopback address on which no process listens.
pub(crate) fn free_port() -> io::Result<u16> {
    for _ in 0..PORT_COUNT {
        let random = RandomState::new().build_hasher().finish() % u64::from(PORT_COUNT);
        let port = FIRST_PORT + u16::try_from(random).expect("the remainder is below PORT_COUNT");
        if let (Ok(reservation), Ok(_)) = (UdpSocket::bind(loopback(port)), TcpListener::bind(loopback(port))) {
            RESERVED.lock().unwrap_or_else(PoisonError::into_inner).push(reservation);
            return Ok(port);
        }
    }
    Err(io::Error::new(
        io::ErrorKind::AddrNotAvailable,
        format!("no free port found from {FIRST_PORT} to {}", FIRST_PORT + PORT_COUNT - 1),
    ))
}

/// Returns the address on which servers and proxies listen.
pub(crate) fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}
