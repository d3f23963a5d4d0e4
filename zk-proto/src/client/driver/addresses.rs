//! What the driver remembers between *dials*, its attempts to connect to a server.
//!
//! `Names` caches the DNS lookups of host names. `SilentAddresses` records the IP addresses that
//! did not answer, so that later dials try them last.

use core::{
    future::Future,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::{io, sync::Arc};

use super::dial::HEAD_START;
use crate::{Instant, Server};

/// The maximum number of cached host names. A further one evicts the oldest.
const MAX_NAMES: usize = 32;

/// How long an unused lookup result stays valid. A result is unused if it arrived after its dial
/// was abandoned. It expires because a name's addresses may change.
const ANSWER_LIFETIME: Duration = Duration::from_secs(60);

/// How long a dial waits for a lookup before it uses the addresses found earlier.
const LOOKUP_HEAD_START: Duration = Duration::from_millis(100);

/// How many silent addresses are remembered, and for how long.
const MAX_SILENT: usize = 16;
const SILENCE_LIFETIME: Duration = Duration::from_secs(600);

/// The addresses of host names, as last looked up. `F` is the future of a lookup.
///
/// A lookup that outlasts its dial goes on, and the next dial uses its answer. Otherwise a slow
/// name server would be asked again and again, and its answers never used. While a name server is
/// slow or fails, dials use the addresses found earlier, if there are any. By now, an old address
/// may belong to another ensemble, and a new session would silently start there. So old addresses
/// are forgotten before a dial for a new session, and when the name no longer exists.
pub(crate) struct Names<F> {
    names: Vec<Name<F>>,
    /// Whether a dial waits for an address, or a lookup is in progress.
    is_busy: bool,
}

struct Name<F> {
    host: Arc<str>,
    port: u16,
    lookup: Option<F>,
    /// An answer that no dial has used yet, and when it arrived.
    answer: Option<(io::Result<Vec<SocketAddr>>, Instant)>,
    /// The addresses that the last successful lookup found.
    known: Vec<SocketAddr>,
    /// When a dial stops waiting for the lookup and uses the known addresses.
    fallback_at: Instant,
}

impl<F> Name<F> {
    fn matches_server(&self, server: &Server) -> bool {
        self.port == server.port && self.host == server.host
    }
}

/// The addresses of a server that is being dialled.
#[derive(Debug)]
pub(crate) struct Resolved {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Why the lookup failed, if the addresses are those found earlier.
    pub(crate) error: Option<io::Error>,
}

impl<F: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin> Names<F> {
    pub(crate) fn new() -> Self {
        Self { names: Vec::new(), is_busy: false }
    }

    /// Returns whether [`poll`](Self::poll) may have something to do. Cheap.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Looks up the name of a server that is about to be dialled, unless a lookup is in progress or
    /// was answered since the last dial.
    pub(crate) fn look_up(&mut self, server: &Server, now: Instant, look_up: impl FnOnce() -> F) {
        self.is_busy = true;
        let index = self.names.iter().position(|name| name.matches_server(server)).unwrap_or_else(|| self.add(server));
        let name = &mut self.names[index];
        if server.starts_session {
            name.known.clear();
        }
        name.fallback_at = now + LOOKUP_HEAD_START;
        if let Some((unused_answer, arrived_at)) = &name.answer {
            let has_expired = now.saturating_since(*arrived_at) >= ANSWER_LIFETIME;
            if unused_answer.is_err() || has_expired {
                name.answer = None;
            }
        }
        if name.answer.is_none() && name.lookup.is_none() {
            name.lookup = Some(look_up());
        }
    }

    fn add(&mut self, server: &Server) -> usize {
        if self.names.len() == MAX_NAMES {
            self.names.remove(0);
        }
        self.names.push(Name {
            host: server.host.clone(),
            port: server.port,
            lookup: None,
            answer: None,
            known: Vec::new(),
            fallback_at: Instant::ORIGIN,
        });
        self.names.len() - 1
    }

    /// Polls the lookups in progress.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, now: Instant) {
        self.is_busy = false;
        for name in &mut self.names {
            let Some(lookup) = &mut name.lookup else { continue };
            match Pin::new(lookup).poll(cx) {
                Poll::Pending => self.is_busy = true,
                Poll::Ready(answer) => {
                    name.lookup = None;
                    let has_no_address = match &answer {
                        Ok(addresses) => addresses.is_empty(),
                        Err(error) => is_no_such_name(error),
                    };
                    if has_no_address {
                        name.known.clear();
                    }
                    name.answer = Some((answer, now));
                }
            }
        }
    }

    /// Takes the lookup result for a server that is being dialled. Returns one of:
    ///
    /// * `(Some(result), None)`: the dial has its addresses, or the lookup has failed.
    ///
    /// * `(None, Some(time))`: wait for the lookup. From `time` on, the known addresses are used.
    ///
    /// * `(None, None)`: wait for the lookup, because no addresses are known.
    pub(crate) fn take(&mut self, server: &Server, now: Instant) -> (Option<io::Result<Resolved>>, Option<Instant>) {
        let Some(name) = self.names.iter_mut().find(|name| name.matches_server(server)) else { return (None, None) };
        let has_fallback = !name.known.is_empty();
        let result = match name.answer.take() {
            Some((Ok(addresses), _)) => {
                name.known.clone_from(&addresses);
                Ok(Resolved { addresses, error: None })
            }
            Some((Err(error), _)) if has_fallback => Ok(Resolved { addresses: name.known.clone(), error: Some(error) }),
            Some((Err(error), _)) => Err(error),
            None if has_fallback && now >= name.fallback_at => {
                Ok(Resolved { addresses: name.known.clone(), error: None })
            }
            None => {
                // The dial must be polled again, even if no lookup is in progress.
                self.is_busy = true;
                return (None, has_fallback.then_some(name.fallback_at));
            }
        };
        (Some(result), None)
    }
}

/// Returns whether the resolver says that the name has no address, as opposed to a temporary
/// failure. On Unix, `std` gives only the text of `gai_strerror`.
fn is_no_such_name(error: &io::Error) -> bool {
    // `EAI_NONAME` and `EAI_NODATA` of glibc, musl and macOS; `WSAHOST_NOT_FOUND` and `WSANO_DATA`.
    const ENDINGS: [&str; 6] = [
        "not known",
        "No address associated with hostname",
        "Name does not resolve",
        "Name has no usable address",
        "(os error 11001)",
        "(os error 11004)",
    ];
    let text = error.to_string();
    ENDINGS.iter().any(|ending| text.ends_with(ending))
}

/// Orders a server's addresses so that each attempt begins with the next one, also if the name
/// server returns them in another order each time.
pub(crate) fn order_for_attempt(addresses: &mut [SocketAddr], server: &Server) {
    addresses.sort_unstable();
    addresses.rotate_left(server.first_address(addresses.len()));
}

/// The addresses of a dial, in the order in which it tries them.
#[derive(Clone, Debug)]
pub(crate) struct DialOrder {
    pub(crate) addresses: Vec<SocketAddr>,
    /// When the dial started.
    pub(crate) since: Instant,
}

/// Addresses that did not answer. For a while, dials try a name's other addresses first.
#[derive(Debug, Default)]
pub(crate) struct SilentAddresses(Vec<(SocketAddr, Instant)>);

impl SilentAddresses {
    /// Records that `address`, tried at `now`, has not answered.
    pub(crate) fn note(&mut self, address: SocketAddr, now: Instant) {
        self.forget(address);
        if self.0.len() == MAX_SILENT {
            self.0.remove(0);
        }
        self.0.push((address, now));
    }

    /// Records as silent the addresses that an abandoned dial has given time to answer.
    ///
    /// A dial tries one more address in parallel every 250 ms (`HEAD_START`). The first address
    /// always counts as silent. A later one counts if it has had at least three quarters of
    /// `HEAD_START`. Each is recorded with its start time, so the next dial begins with the least
    /// recently tried address.
    pub(crate) fn note_dial(&mut self, dial: &DialOrder, now: Instant) {
        let mut began = dial.since;
        for address in &dial.addresses {
            self.note(*address, began);
            began = began + HEAD_START;
            if now.saturating_since(began) < HEAD_START * 3 / 4 {
                break;
            }
        }
    }

    /// Forgets an address, because it has answered.
    pub(crate) fn forget(&mut self, address: SocketAddr) {
        self.0.retain(|(known, _)| *known != address);
        if self.0.is_empty() {
            // Free the vector's allocation.
            self.0 = Vec::new();
        }
    }

    /// Moves silent addresses behind the others, and the most recently tried one to the end.
    pub(crate) fn sort(&self, addresses: &mut [SocketAddr], now: Instant) {
        // The key of an address that is not silent is `None`, which sorts first.
        addresses.sort_by_key(|address| self.silent_since(*address, now));
    }

    /// Returns when `address` was last tried, if it still counts as silent.
    fn silent_since(&self, address: SocketAddr, now: Instant) -> Option<Instant> {
        let &(_, tried_at) = self.0.iter().find(|(known, _)| *known == address)?;
        let has_expired = now.saturating_since(tried_at) >= SILENCE_LIFETIME;
        if has_expired { None } else { Some(tried_at) }
    }
}

#[cfg(test)]
mod tests {
    use core::{future::Ready, task::Waker};

    use super::*;

    fn address(number: u8) -> SocketAddr {
        SocketAddr::new([10, 0, 0, number].into(), 2181)
    }

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_secs(seconds)
    }

    fn answer(number: u8) -> Ready<io::Result<Vec<SocketAddr>>> {
        core::future::ready(Ok(vec![address(number)]))
    }

    type Lookup = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>>>>;

    /// Returns the addresses that a dial gets, or the time until which it has to wait.
    fn taken<F>(names: &mut Names<F>, server: &Server, now: Instant) -> Result<Vec<SocketAddr>, Option<Instant>>
    where
        F: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin,
    {
        let (found, fallback_at) = names.take(server, now);
        found.map(|found| found.unwrap().addresses).ok_or(fallback_at)
    }

    fn poll<F: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin>(names: &mut Names<F>, now: Instant) {
        names.poll(&mut Context::from_waker(Waker::noop()), now);
    }

    #[test]
    fn the_next_dial_uses_a_late_answer_for_a_minute() {
        // The first answer, address 1, is never taken. After 60 s, a new lookup finds address 2.
        for (seconds, expected) in [(59, 1), (60, 2)] {
            let mut names = Names::new();
            let server = Server::new("h", 1);
            names.look_up(&server, at(0), || answer(1));
            poll(&mut names, at(0));

            names.look_up(&server, at(seconds), || answer(2));
            poll(&mut names, at(seconds));

            assert_eq!(taken(&mut names, &server, at(seconds)), Ok([address(expected)].into()), "after {seconds} s");
            assert!(!names.is_busy());
        }
    }

    #[test]
    fn known_addresses_are_used_while_a_lookup_hangs() {
        let mut names = Names::<Lookup>::new();
        let server = Server::new("h", 1);
        let never = || -> Lookup { Box::pin(core::future::pending()) };
        names.look_up(&server, at(0), || Box::pin(answer(1)));
        poll(&mut names, at(0));
        assert_eq!(taken(&mut names, &server, at(0)), Ok(vec![address(1)]));

        names.look_up(&server, at(5), never);
        poll(&mut names, at(5));

        let fallback_at = at(5) + LOOKUP_HEAD_START;
        assert_eq!(taken(&mut names, &server, at(5)), Err(Some(fallback_at)));
        assert_eq!(taken(&mut names, &server, fallback_at), Ok(vec![address(1)]));
        poll(&mut names, fallback_at);
        assert!(names.is_busy(), "the lookup goes on");
        let other = Server::new("other", 1);
        names.look_up(&other, at(5), never);
        assert_eq!(taken(&mut names, &other, at(50)), Err(None), "nothing is known");
    }

    #[test]
    fn known_addresses_are_used_when_a_lookup_fails_and_the_error_is_kept() {
        let mut names = Names::<Lookup>::new();
        let server = Server::new("h", 1);
        let fail = || -> Lookup { Box::pin(core::future::ready(Err(io::Error::other("try again")))) };
        names.look_up(&server, at(0), fail);
        poll(&mut names, at(0));
        assert_eq!(names.take(&server, at(0)).0.unwrap().unwrap_err().to_string(), "try again");

        names.look_up(&server, at(1), || Box::pin(answer(1)));
        poll(&mut names, at(1));
        assert_eq!(taken(&mut names, &server, at(1)), Ok(vec![address(1)]));
        names.look_up(&server, at(2), fail);
        poll(&mut names, at(2));
        let found = names.take(&server, at(2)).0.unwrap().unwrap();
        assert_eq!((found.addresses, found.error.unwrap().to_string()), (vec![address(1)], "try again".into()));
    }

    #[test]
    fn the_addresses_of_a_withdrawn_name_are_forgotten() {
        let unknown = io::Error::other("failed to lookup address information: Name or service not known");
        for withdrawn in [Err(unknown), Ok(Vec::new())] {
            let mut names = Names::new();
            let server = Server::new("h", 1);
            names.look_up(&server, at(0), || answer(1));
            poll(&mut names, at(0));
            assert_eq!(taken(&mut names, &server, at(0)), Ok(vec![address(1)]));

            names.look_up(&server, at(1), || core::future::ready(withdrawn));
            poll(&mut names, at(1));

            assert!(!names.take(&server, at(1)).0.unwrap().is_ok_and(|found| !found.addresses.is_empty()));
        }
    }

    #[test]
    fn two_dials_of_one_server_share_an_answer() {
        let mut names = Names::new();
        let server = Server::new("h", 1);
        names.look_up(&server, at(0), || answer(1));
        names.look_up(&server, at(0), || panic!("it is under way"));
        poll(&mut names, at(0));

        assert_eq!(taken(&mut names, &server, at(0)), Ok(vec![address(1)]));
        assert_eq!(taken(&mut names, &server, at(0)), Err(Some(at(0) + LOOKUP_HEAD_START)));
        assert!(names.is_busy(), "the other dial waits");
        assert_eq!(taken(&mut names, &server, at(1)), Ok(vec![address(1)]));
    }

    #[test]
    fn lookups_that_never_end_do_not_pile_up() {
        let mut names = Names::new();
        for port in 1..=1000 {
            names.look_up(&Server::new("h", port), at(0), core::future::pending);
        }
        assert_eq!(names.names.len(), MAX_NAMES);
    }

    #[test]
    fn silent_addresses_come_last_until_they_answer_or_are_forgotten() {
        let mut silent = SilentAddresses::default();
        silent.note(address(1), at(0));
        let order = |silent: &SilentAddresses, now| {
            let mut addresses = [1, 2, 3].map(address);
            silent.sort(&mut addresses, now);
            addresses
        };

        assert_eq!(order(&silent, at(599)), [2, 3, 1].map(address));
        assert_eq!(order(&silent, at(600)), [1, 2, 3].map(address));
        silent.note(address(2), at(1));
        assert_eq!(order(&silent, at(1)), [3, 1, 2].map(address));
        silent.forget(address(2));
        silent.forget(address(1));
        assert_eq!(order(&silent, at(1)), [1, 2, 3].map(address));

        (0..=255).for_each(|number| silent.note(address(number), at(0)));
        assert_eq!(silent.0.len(), MAX_SILENT);
    }

    #[test]
    fn the_next_dial_begins_with_the_address_that_has_waited_longest() {
        // Abandons a dial of addresses 1 and 2 after `millis`. Address 2 starts at 250 ms.
        let next_order = |millis| {
            let mut silent = SilentAddresses::default();
            let now = at(1) + Duration::from_millis(millis);
            silent.note_dial(&DialOrder { addresses: vec![address(1), address(2)], since: at(1) }, now);
            let mut addresses = [2, 1].map(address);
            silent.sort(&mut addresses, now);
            addresses
        };

        assert_eq!(next_order(260), [2, 1].map(address), "the second had no time to answer");
        assert_eq!(next_order(500), [1, 2].map(address));
    }
}
