//! Unit tests of `client::driver::addresses`.

use super::*;

fn address(number: u8) -> SocketAddr {
    SocketAddr::new([10, 0, 0, number].into(), 2181)
}

fn at(seconds: u64) -> Instant {
    Instant::ORIGIN + Duration::from_secs(seconds)
}

#[test]
fn silent_addresses_come_last_until_they_answer_or_are_forgotten() {
    let mut silent = SilentAddresses::default();
    silent.insert(address(1), at(0));
    let order = |silent: &SilentAddresses, now| {
        let mut addresses = [1, 2, 3].map(address);
        silent.sort(&mut addresses, now);
        addresses
    };

    assert_eq!(order(&silent, at(599)), [2, 3, 1].map(address));
    assert_eq!(order(&silent, at(600)), [1, 2, 3].map(address));
    // Sorting forgets nothing, so the test can go back to a time when 1 is still silent.
    silent.insert(address(2), at(1));
    assert_eq!(order(&silent, at(1)), [3, 1, 2].map(address));
    silent.forget(address(2));
    silent.forget(address(1));
    assert_eq!(order(&silent, at(1)), [1, 2, 3].map(address));

    (0..=255).for_each(|number| silent.insert(address(number), at(0)));
    assert_eq!(silent.0.len(), MAX_SILENT);
}

#[test]
fn the_next_dial_begins_with_the_address_that_has_waited_longest() {
    // Abandons a dial of addresses 1 and 2 after `millis`. Address 2 starts at 250 ms.
    let next_order = |millis| {
        let mut silent = SilentAddresses::default();
        let now = at(1) + Duration::from_millis(millis);
        silent.insert_abandoned_dial(&DialOrder { addresses: vec![address(1), address(2)], started_at: at(1) }, now);
        let mut addresses = [2, 1].map(address);
        silent.sort(&mut addresses, now);
        addresses
    };

    assert_eq!(next_order(260), [2, 1].map(address), "the second had no time to answer");
    // Both are silent, and 1 was tried first.
    assert_eq!(next_order(500), [1, 2].map(address));
}
