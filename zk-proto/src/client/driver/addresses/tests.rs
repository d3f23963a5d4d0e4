//! Tests the order in which a *dial*, an attempt to connect, tries a server's IP addresses.
//!
//! If a name resolves to addresses 1, 2 and 3, and 1 does not answer, then 1 is *silent*. For a
//! while, later dials use the order 2, 3, 1.

use super::*;

fn address(number: u8) -> SocketAddr {
    SocketAddr::new([10, 0, 0, number].into(), 2181)
}

fn at(seconds: u64) -> Instant {
    Instant::ORIGIN + Duration::from_secs(seconds)
}

#[test]
fn silent_addresses_come_last_until_they_answer_or_their_entry_expires() {
    let mut silent = SilentAddresses::default();
    silent.insert(address(1), at(0));
    let order = |silent: &SilentAddresses, now| {
        let mut addresses = [1, 2, 3].map(address);
        silent.sort(&mut addresses, now);
        addresses
    };

    // An entry expires after `SILENCE_LIFETIME`, which is 600 s.
    assert_eq!(order(&silent, at(599)), [2, 3, 1].map(address));
    assert_eq!(order(&silent, at(600)), [1, 2, 3].map(address));

    // Sorting removes no entries, so the test can go back to a time when address 1 is still silent.
    // Of two silent addresses, the more recently tried one comes last.
    silent.insert(address(2), at(1));
    assert_eq!(order(&silent, at(1)), [3, 1, 2].map(address));

    // The driver calls `forget` when an address answers.
    silent.forget(address(2));
    silent.forget(address(1));
    assert_eq!(order(&silent, at(1)), [1, 2, 3].map(address));
}

#[test]
fn the_number_of_silent_addresses_is_bounded() {
    let mut silent = SilentAddresses::default();
    // Any count above `MAX_SILENT`, which is 16, would do.
    (0..=255).for_each(|number| silent.insert(address(number), at(0)));
    assert_eq!(silent.0.len(), MAX_SILENT);
}

/// A dial tries one more address in parallel every 250 ms. If it is abandoned, its first address
/// always counts as silent. A later one does only if it had three quarters of 250 ms to answer.
#[test]
fn an_abandoned_dial_marks_the_addresses_that_had_time_to_answer_as_silent() {
    // Abandons a dial of addresses 1 and 2 after `millis`, and returns the order for the next dial.
    let next_order = |millis| {
        let mut silent = SilentAddresses::default();
        let now = at(1) + Duration::from_millis(millis);
        silent.insert_abandoned_dial(&DialOrder { addresses: vec![address(1), address(2)], started_at: at(1) }, now);
        // The sort is stable, so address 1 moves to the front only if address 2 is silent too.
        let mut addresses = [2, 1].map(address);
        silent.sort(&mut addresses, now);
        addresses
    };

    // Address 2 had just 10 ms, so only address 1 is silent.
    assert_eq!(next_order(260), [2, 1].map(address), "the second had no time to answer");
    // Address 2 had 250 ms, so both are silent. The less recently tried one comes first.
    assert_eq!(next_order(500), [1, 2].map(address));
}
