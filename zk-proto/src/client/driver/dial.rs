//! Opens a connection to a server, given its name.

use core::{
    fmt,
    future::{Future, poll_fn},
    mem,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::io;

use super::addresses::rotate_for_attempt;
use crate::{Instant, Server, client::Io};

/// How long an address may take before the next one is tried in parallel.
pub(super) const HEAD_START: Duration = Duration::from_millis(250);

/// Opens a connection to a server.
///
/// Resolves the name, and tries all of its addresses, beginning with the one that
/// [`Server::first_address`] selects. The next address is tried as soon as one fails or has taken
/// 250 ms. The first connection that opens wins, and the other attempts are dropped. There is no
/// time limit; to give up, drop the future.
///
/// # Errors
///
/// When the name has no address, or none of its addresses can be reached.
pub async fn dial<I: Io>(io: &I, server: &Server) -> Result<I::Stream, DialError> {
    let mut addresses = look_up(io, server).await.map_err(DialError::Resolve)?;
    rotate_for_attempt(&mut addresses, server);
    Ok(open(io, server, addresses).await?.stream)
}

/// Looks up the addresses of a server. An `Io` with `CONNECTS_BY_NAME` takes the host name itself,
/// so it needs no lookup. The result is then the placeholder `0.0.0.0`, which is never dialled.
pub(super) async fn look_up<I: Io>(io: &I, server: &Server) -> io::Result<Vec<SocketAddr>> {
    if I::CONNECTS_BY_NAME {
        return Ok(vec![SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), server.port)]);
    }
    io.resolve(&server.host, server.port).await
}

pub(super) async fn open<I: Io>(
    io: &I,
    server: &Server,
    addresses: Vec<SocketAddr>,
) -> Result<Dialled<I::Stream>, DialError> {
    match addresses.first() {
        Some(&address) if I::CONNECTS_BY_NAME => {
            let stream = io.connect_by_name(&server.host, server.port).await.map_err(DialError::ByName)?;
            Ok(Dialled { stream, address, silent: Vec::new() })
        }
        _ => {
            let mut timer = io.timer();
            let poll_timer = move |cx: &mut Context<'_>, deadline| io.poll_timer(&mut timer, cx, deadline);
            race(addresses, |address| io.connect(address), || io.now(), poll_timer).await
        }
    }
}

/// A connection that was opened to one of several addresses.
pub(crate) struct Dialled<S> {
    pub(crate) stream: S,
    pub(crate) address: SocketAddr,
    /// Addresses that were tried earlier and have not answered. Later dials try them last.
    pub(crate) silent: Vec<SocketAddr>,
}

/// Opens a connection to one of these addresses. Starts them in order: the next one when an attempt
/// fails, or `HEAD_START` after the previous one. The first to connect wins.
pub(super) async fn race<S, F: Future<Output = io::Result<S>>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
    now: impl Fn() -> Instant,
    mut poll_timer: impl FnMut(&mut Context<'_>, Instant) -> Poll<()>,
) -> Result<Dialled<S>, DialError> {
    let mut untried = addresses.into_iter();
    let start = |address| (address, Box::pin(connect(address)));
    let mut attempts = vec![start(untried.next().ok_or(DialError::NoAddress)?)];
    let mut failures = Vec::new();
    let mut next_start = now() + HEAD_START;
    poll_fn(|cx| {
        loop {
            let failures_before = failures.len();
            if let Poll::Ready(dialled) = poll_attempts(cx, &mut attempts, &mut failures) {
                return Poll::Ready(Ok(dialled));
            }
            let has_new_failure = failures.len() > failures_before;

            let Some(&address) = untried.as_slice().first() else {
                if attempts.is_empty() {
                    return Poll::Ready(Err(DialError::Connect(mem::take(&mut failures))));
                }
                return Poll::Pending;
            };
            if !has_new_failure && poll_timer(cx, next_start).is_pending() {
                return Poll::Pending;
            }
            untried.next();
            attempts.push(start(address));
            next_start = now() + HEAD_START;
        }
    })
    .await
}

/// Polls the attempts, oldest first, until one has connected. Moves failed ones to `failures`.
fn poll_attempts<S, F: Future<Output = io::Result<S>>>(
    cx: &mut Context<'_>,
    attempts: &mut Vec<(SocketAddr, Pin<Box<F>>)>,
    failures: &mut Vec<(SocketAddr, io::Error)>,
) -> Poll<Dialled<S>> {
    let mut index = 0;
    while let Some((address, attempt)) = attempts.get_mut(index) {
        let address = *address;
        match attempt.as_mut().poll(cx) {
            Poll::Pending => index += 1,
            Poll::Ready(Ok(stream)) => {
                let silent = attempts[..index].iter().map(|(address, _)| *address).collect();
                return Poll::Ready(Dialled { stream, address, silent });
            }
            Poll::Ready(Err(error)) => {
                failures.push((address, error));
                drop(attempts.remove(index));
            }
        }
    }
    Poll::Pending
}

/// Why no connection could be opened.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The name could not be looked up.
    #[error("name does not resolve: {0}")]
    Resolve(io::Error),
    /// The name has no addresses.
    #[error("name has no address")]
    NoAddress,
    /// No address could be reached.
    #[error("{}", reasons(.0))]
    Connect(Vec<(SocketAddr, io::Error)>),
    /// The connection could not be opened [by name](Io::connect_by_name).
    #[error("connector: {0}")]
    ByName(io::Error),
}

fn reasons(failures: &[(SocketAddr, io::Error)]) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        for (index, (address, error)) in failures.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{error} ({address})")?;
        }
        Ok(())
    })
}
