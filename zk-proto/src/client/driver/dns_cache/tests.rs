//! Unit tests of `client::driver::dns_cache`.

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

#[test]
fn the_next_dial_uses_a_late_answer_for_a_minute() {
    // The first answer, address 1, is never taken. After 60 s, a new lookup finds address 2.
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
    poll(&mut cache, fallback_at);
    assert!(cache.is_busy(), "the lookup goes on");
    let other = Server::new("other", 1);
    cache.look_up(&other, at(5), never);
    assert_eq!(try_take(&mut cache, &other, at(50)), Err(None), "nothing is known");
}

#[test]
fn known_addresses_are_used_when_a_lookup_fails_and_the_error_is_kept() {
    let mut cache = DnsCache::<Lookup>::new();
    let server = Server::new("h", 1);
    let fail = || -> Lookup { Box::pin(core::future::ready(Err(io::Error::other("try again")))) };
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
fn the_addresses_of_a_withdrawn_name_are_forgotten() {
    let unknown = io::Error::other("failed to lookup address information: Name or service not known");
    for withdrawn in [Err(unknown), Ok(Vec::new())] {
        let mut cache = DnsCache::new();
        let server = Server::new("h", 1);
        cache.look_up(&server, at(0), || answer(1));
        poll(&mut cache, at(0));
        assert_eq!(try_take(&mut cache, &server, at(0)), Ok(vec![address(1)]));

        cache.look_up(&server, at(1), || core::future::ready(withdrawn));
        poll(&mut cache, at(1));

        assert!(!expect_ready(cache.take(&server, at(1))).is_ok_and(|found| !found.addresses.is_empty()));
    }
}

#[test]
fn two_dials_of_one_server_share_an_answer() {
    let mut cache = DnsCache::new();
    let server = Server::new("h", 1);
    cache.look_up(&server, at(0), || answer(1));
    cache.look_up(&server, at(0), || panic!("it is under way"));
    poll(&mut cache, at(0));

    assert_eq!(try_take(&mut cache, &server, at(0)), Ok(vec![address(1)]));
    // The second dial gets the same address, but only as its fallback.
    assert_eq!(try_take(&mut cache, &server, at(0)), Err(Some(at(0) + LOOKUP_HEAD_START)));
    assert!(cache.is_busy(), "the other dial waits");
    assert_eq!(try_take(&mut cache, &server, at(1)), Ok(vec![address(1)]));
}

#[test]
fn lookups_that_never_end_do_not_pile_up() {
    let mut cache = DnsCache::new();
    for port in 1..=1000 {
        cache.look_up(&Server::new("h", port), at(0), core::future::pending);
    }
    assert_eq!(cache.entries.len(), MAX_NAMES);
}
