//! Requests and replies that take many TLS records.
//!
//! `measure` counts a closure's allocations: `bytes_total` is their sum, `bytes_max` their peak,
//! and `bytes_current` the net change, which is negative if the closure frees older memory.

use std::assert_matches;

use allocation_counter::measure;
use bytes::Bytes;
use zk_proto::{Machine, session::RequestError};

use crate::tls::{connected, pair::SessionAndServer};

/// Returns 900 kB of counter values, so that reordered or repeated records would show.
fn large_data() -> Bytes {
    (0..300_000_u32).flat_map(|number| number.to_le_bytes()).take(900_000).collect()
}

#[test]
fn large_messages_pass_in_both_directions_in_chunks_of_any_size() {
    // 16,406 bytes are one full TLS 1.3 record: 16 KiB of data and 22 bytes of overhead.
    for chunk_size in [1000, 16_406, 100_000, usize::MAX] {
        let mut pair = connected();
        pair.chunk_size = chunk_size;
        pair.submit_write(1, &large_data());
        (2..6).for_each(|number| pair.submit_read(number));

        pair.run();

        let numbers: Vec<u32> = pair.reads.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, [2, 3, 4, 5], "chunks of {chunk_size}: {:?}", pair.client_error);
        assert!(pair.reads.iter().all(|(_, data)| *data == large_data()), "chunks of {chunk_size}");
    }
}

#[test]
fn a_large_message_is_encrypted_as_the_transport_takes_it() {
    let mut pair = connected();
    pair.submit_write(1, &large_data());

    let encrypted =
        measure(|| pair.tls_session.poll_transmit(pair.link(), pair.now).map(drop).expect("the first transmit"));
    // Only one transmit of about 64 KiB is encrypted, not the whole message.
    assert!(encrypted.bytes_max < 96 << 10, "{} bytes for one transmit", encrypted.bytes_max);
    let link = pair.link();
    let rest = measure(|| while pair.tls_session.poll_transmit(link, pair.now).is_some() {});
    // rustls allocates each record once, which accounts for 900 kB. A second copy would not fit.
    assert!(rest.bytes_total < 1_000_000, "{} bytes for the remaining transmits", rest.bytes_total);
    // The request was allocated before this measurement, and is freed once it is sent.
    assert!(rest.bytes_current < 0, "the request's memory was not freed");
}

#[test]
fn memory_for_large_messages_is_reused_and_released_when_the_link_is_idle() {
    let mut pair = connected();
    pair.submit_write(1, &large_data());
    let read_large_node = |pair: &mut SessionAndServer| {
        pair.submit_read(2);
        pair.run();
        assert!(pair.reads.pop().is_some_and(|(_, data)| data == large_data()));
    };
    // Let the buffers grow to their working size.
    (0..3).for_each(|_| read_large_node(&mut pair));

    let further_reads = measure(|| (0..10).for_each(|_| read_large_node(&mut pair)));
    // The session releases its spare buffers when a heartbeat is due, and its input buffer after
    // the next small reply. Four timer rounds are enough for both.
    let idle_period = measure(|| {
        for _ in 0..4 {
            pair.now = pair.tls_session.poll_timeout().expect("a heartbeat is due");
            pair.run();
        }
    });

    // Memory use stays level: keeping even one more reply would add 900 kB.
    assert!(further_reads.bytes_current.abs() < 10_000, "ten reads retained {} bytes", further_reads.bytes_current);
    // Two buffers are freed: that of the last reply, and the one reserved for the next reply.
    assert!(idle_period.bytes_current <= -2 * 900_000, "only {} bytes were freed", -idle_period.bytes_current);
}

#[test]
fn small_requests_are_sent_in_one_transmit() {
    let mut pair = connected();
    (0..100).for_each(|number| pair.submit_read(number));

    let link = pair.link();
    let transmits = std::iter::from_fn(|| pair.tls_session.poll_transmit(link, pair.now)).count();

    assert_eq!(transmits, 1);
}

#[test]
fn a_large_request_survives_tls_key_updates() {
    let mut pair = connected();
    // The write takes about 14 transmits of 64 KiB. At one transmit a step, it is still incomplete
    // after the ten steps below, so all five key changes happen in the middle of it.
    pair.transmits_per_step = 1;
    pair.submit_write(1, &large_data());
    for _ in 0..5 {
        pair.change_keys();
        pair.step();
        pair.step();
    }
    // A transmit stays at 64 KiB plus TLS overhead.
    assert!(pair.longest_transmit < 68 << 10, "{} bytes at once", pair.longest_transmit);
    pair.submit_read(2);
    pair.run();

    assert_eq!(pair.server_error, None);
    assert_eq!(pair.reads, [(2, large_data())], "{:?}", pair.client_error);
}

#[test]
fn a_partly_sent_message_is_lost_with_its_link() {
    let mut pair = connected();
    pair.submit_write(1, &large_data());
    pair.tls_session.poll_transmit(pair.link(), pair.now).expect("the first transmit");
    pair.submit_read(2);
    pair.tls_session.handle_disconnected(pair.link(), pair.now);
    pair.now = pair.tls_session.poll_timeout().expect("a reconnect is scheduled");
    pair.run();

    // Nothing of the first link is sent on the second one.
    assert_eq!(pair.server_error, None);
    assert_matches!(pair.failed_requests[..], [(1, RequestError::Lost)], "{:?}", pair.failed_requests);
    // The read had not been sent, so it uses the second link. It finds the node's old data, because
    // the server never received the whole write.
    assert_matches!(&pair.reads[..], [(2, data)] if *data != large_data(), "{:?}", pair.reads);
}

#[test]
fn a_large_length_prefix_allocates_little_before_the_data_arrives() {
    let mut pair = connected();
    // A frame that announces 3 MiB, of which only ten bytes arrive.
    let claim = [&(3_u32 << 20).to_be_bytes()[..], &[0; 10]].concat();

    let claimed = measure(|| {
        pair.send_unsolicited(&claim);
        pair.run();
    });

    // The session reserves only 64 KiB for now. The rest of the limit is a margin.
    assert!(claimed.bytes_max < 200 << 10, "{} bytes were allocated", claimed.bytes_max);
}
