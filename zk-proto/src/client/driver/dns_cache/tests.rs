//! Tests of the DNS cache, which lets a client reconnect while its name server is slow or fails.
//!
//! Suppose `h` has resolved to 10.0.0.1. The next *dial* (attempt to connect) looks it up again. If
//! that fails, or takes over 100 ms (`LOOKUP_HEAD_START`), the dial gets 10.0.0.1 as a *fallback*.
//!
//! The tests act out a dial in three calls: `look_up` starts a lookup, `poll` stores its answer,
//! and `take` consumes it. The cache `is_busy` while a lookup is running or a dial is waiting.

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

/// Returns the addresses that a dial gets. If the dial has to wait, the error is the time at which
/// it will get the fallback, or `None` if there is no fallback.
fn try_take<F>(cache: &mut DnsCache<F>, server: &Server, now: Instant) -> Result<Vec<SocketAddr>, Option<Instant>>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin,
{
    match cache.take(server, now) {
        LookupStatus::Ready(result) => Ok(result.unwrap().addresses),
        LookupStatus::Pending { fallback_at } => Err(fallback_at),
    }
}

fn expect_ready(status: LookupStatus) -> io::Result<Resolved> {
    let LookupStatus::Ready(result) = status else { panic!("the lookup is pending") };
    result
}

fn poll<F: Future<Output = io::Result<Vec<SocketAddr>>> + Unpin>(cache: &mut DnsCache<F>, now: Instant) {
    cache.poll(&mut Context::from_waker(Waker::noop()), now);
}

/// An unused answer expires after `ANSWER_LIFETIME`, because a name's addresses may change.
#[test]
fn the_next_dial_uses_an_unused_answer_for_a_minute() {
    // The first dial never takes its answer, address 1, as if it had timed out. Only when that
    // answer has expired does the second dial start its own lookup, which finds address 2.
    for (seconds, expected) in [(59, 1), (60, 2)] {
        let mut cache = DnsCache::new();
        let server = Server::new("h", 1);
        cache.look_up(&server, at(0), || answer(1));
        poll(&mut cache, at(0));

        cache.look_up(&server, at(seconds), || answer(2));
        poll(&mut cache, at(seconds));

        assert_eq!(try_take(&mut cache, &server, at(seconds)), Ok([address(expected)].into()), "after {seconds} s");
        assert!(!cache.is_busy());
    }
}

#[test]
fn known_addresses_are_used_while_a_lookup_hangs() {
    let mut cache = DnsCache::<Lookup>::new();
    let server = Server::new("h", 1);
    let never = || -> Lookup { Box::pin(core::future::pending()) };
    cache.look_up(&server, at(0), || Box::pin(answer(1)));
    poll(&mut cache, at(0));
    assert_eq!(try_take(&mut cache, &server, at(0)), Ok(vec![address(1)]));

    cache.look_up(&server, at(5), never);
    poll(&mut cache, at(5));

    let fallback_at = at(5) + LOOKUP_HEAD_START;
    assert_eq!(try_take(&mut cache, &server, at(5)), Err(Some(fallback_at)));
    assert_eq!(try_take(&mut cache, &server, fallback_at), Ok(vec![address(1)]));
    // No dial is waiting any more, so only the lookup can keep the cache busy after this poll.
    poll(&mut cache, fallback_at);
    assert!(cache.is_busy(), "the lookup should still be running");

    // A name that was never resolved has no fallback, however long the dial waits.
    let other = Server::new("other", 1);
    cache.look_up(&other, at(5), never);
    assert_eq!(try_take(&mut cache, &other, at(50)), Err(None), "expected no fallback");
}

#[test]
fn known_addresses_are_used_when_a_lookup_fails_and_the_error_is_kept() {
    let mut cache = DnsCache::<Lookup>::new();
    let server = Server::new("h", 1);
    let fail = || -> Lookup { Box::pin(core::future::ready(Err(io::Error::other("try again")))) };
    // Without a fallback, the dial gets only the error.
    cache.look_up(&server, at(0), fail);
    poll(&mut cache, at(0));
    assert_eq!(expect_ready(cache.take(&server, at(0))).unwrap_err().to_string(), "try again");

    cache.look_up(&server, at(1), || Box::pin(answer(1)));
    poll(&mut cache, at(1));
    assert_eq!(try_take(&mut cache, &server, at(1)), Ok(vec![address(1)]));
    cache.look_up(&server, at(2), fail);
    poll(&mut cache, at(2));
    let found = expect_ready(cache.take(&server, at(2))).unwrap();
    assert_eq!((found.addresses, found.error.unwrap().to_string()), (vec![address(1)], "try again".into()));
}

#[test]
fn the_addresses_of_a_name_that_no_longer_exists_are_forgotten() {
    // Unlike a temporary failure, both answers say that the name has no address. Its old address
    // may now belong to another ensemble. The cache recognizes the error by its text, here glibc's.
    let no_such_name = io::Error::other("failed to lookup address information: Name or service not known");
    for negative_answer in [Err(no_such_name), Ok(Vec::new())] {
        let mut cache = DnsCache::new();
        let server = Server::new("h", 1);
        cache.look_up(&server, at(0), || answer(1));
        poll(&mut cache, at(0));
        assert_eq!(try_take(&mut cache, &server, at(0)), Ok(vec![address(1)]));

        cache.look_up(&server, at(1), || core::future::ready(negative_answer));
        poll(&mut cache, at(1));

        let addresses = expect_ready(cache.take(&server, at(1))).map(|found| found.addresses).unwrap_or_default();
        assert!(addresses.is_empty(), "{addresses:?}");
    }
}

#[test]
fn two_dials_of_one_server_share_an_answer() {
    let mut cache = DnsCache::new();
    let server = Server::new("h", 1);
    cache.look_up(&server, at(0), || answer(1));
    cache.look_up(&server, at(0), || panic!("a lookup is already running"));
    poll(&mut cache, at(0));

    assert_eq!(try_take(&mut cache, &server, at(0)), Ok(vec![address(1)]));
    // The first dial has consumed the answer, so the second waits to get it as the fallback.
    let fallback_at = at(0) + LOOKUP_HEAD_START;
    assert_eq!(try_take(&mut cache, &server, at(0)), Err(Some(fallback_at)));
    assert!(cache.is_busy(), "the second dial should be waiting");
    assert_eq!(try_take(&mut cache, &server, fallback_at), Ok(vec![address(1)]));
}

#[test]
fn lookups_that_never_end_do_not_pile_up() {
    let mut cache = DnsCache::new();
    // Each port gets its own entry. Any number above `MAX_NAMES` would do.
    for port in 1..=1000 {
        cache.look_up(&Server::new("h", port), at(0), core::future::pending);
    }
    assert_eq!(cache.entries.len(), MAX_NAMES);
}
