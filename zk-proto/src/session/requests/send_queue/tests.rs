//! Unit tests of `session::requests::send_queue`.

use bytes::{BufMut, Bytes};

use super::{super::write_batch::BatchLimits, *};
use crate::{Chroot, Instant, Transmit, session::requests::capabilities::gate::Gate, wire::Payload};

fn id(number: u64) -> RequestId {
    RequestId(number)
}

fn caller(tag: char) -> Owner<char> {
    Owner::Caller { tag, root: Chroot::default(), extras: None, watch: None }
}

#[test]
fn an_entry_is_small_enough_to_be_moved_without_memcpy() {
    // Compilers copy up to 128 bytes in place. Each request is moved six times.
    assert!(size_of::<Entry<usize>>() <= 128, "{}", size_of::<Entry<usize>>());
}

fn push(send_queue: &mut SendQueue<char>, number: u64, tag: char, payload: &Payload<'_>) {
    let watch = false;
    let resend = false;
    let has_timeout = false;
    let draft = send_queue.draft(1, OpCode::SetData, &Chroot::default(), None, watch, |out| out.payload(payload));
    send_queue.push(draft, id(number), caller(tag), resend, has_timeout);
}

fn drain_into(
    send_queue: &mut SendQueue<char>,
    limit_bytes: usize,
    limit_frames: usize,
) -> (Vec<Entry<char>>, Vec<u8>) {
    let mut transmit = Transmit::default();
    let mut entries = Vec::new();
    let now = Instant::ORIGIN;
    let unsupported = OpSet::EMPTY;
    let limits = BatchLimits {
        limit_bytes,
        limit_weight: usize::MAX,
        limit_frames,
        limit_requests: limit_frames,
        is_idle: true,
        now,
        unsupported,
    };
    let refused = |entry: Entry<char>| panic!("{entry:?}");
    let sent = |entry| entries.push(entry);
    send_queue.drain_into(&mut transmit, limits, None, &mut Gate::new(OpSet::EMPTY), sent, refused);
    let mut bytes = Vec::new();
    bytes.put(transmit);
    (entries, bytes)
}

/// Returns the frame that `push` encodes: length, xid 1, operation 5 (`setData`) and payload.
fn frame(payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.put_i32(i32::try_from(12 + payload.len()).unwrap());
    frame.put_slice(&[0, 0, 0, 1, 0, 0, 0, 5]);
    frame.put_i32(i32::try_from(payload.len()).unwrap());
    frame.put_slice(payload);
    frame
}

#[test]
fn holes_and_large_payloads_do_not_damage_the_stream() {
    let large = Bytes::from(alloc::vec![7; 10_000]);
    let mut send_queue = SendQueue::new();
    for (number, tag) in ('a'..='f').enumerate() {
        let payload = if tag == 'c' { Payload::from(large.clone()) } else { Payload::from(&[1, 2][..]) };
        push(&mut send_queue, number as u64, tag, &payload);
    }
    assert_eq!(send_queue.remove(id(1)).and_then(|removed| removed.tag), Some('b'));
    assert_eq!(send_queue.remove(id(5)).and_then(|removed| removed.tag), Some('f'));
    assert!(send_queue.remove(id(1)).is_none());
    assert_eq!(send_queue.len(), 4);

    let (entries, bytes) = drain_into(&mut send_queue, usize::MAX, usize::MAX);
    assert_eq!(entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), [id(0), id(2), id(3), id(4)]);
    assert_eq!(bytes, [frame(&[1, 2]), frame(&large), frame(&[1, 2]), frame(&[1, 2])].concat());
    assert!(send_queue.is_empty() && send_queue.bytes() == 0 && send_queue.buffer.is_empty());
}

#[test]
fn one_transmit_is_bounded_in_bytes_and_in_requests() {
    let mut send_queue = SendQueue::new();
    for number in 0..10 {
        push(&mut send_queue, number, 'x', &Payload::from(&[0; 16][..]));
    }
    let each = frame(&[0; 16]).len();
    assert_eq!(drain_into(&mut send_queue, 3 * each, usize::MAX).1.len(), 3 * each);
    // The first frame is sent even if it exceeds the limit.
    assert_eq!(drain_into(&mut send_queue, 1, usize::MAX).1.len(), each);
    assert_eq!(drain_into(&mut send_queue, usize::MAX, 4).0.len(), 4);
    assert_eq!(send_queue.len(), 2);
}

#[test]
fn many_holes_are_closed() {
    let mut send_queue = SendQueue::new();
    for number in 0..1000 {
        push(&mut send_queue, number, 'x', &Payload::from(&[3; 10][..]));
    }
    for number in 0..999 {
        send_queue.remove(id(number));
    }
    assert_eq!(send_queue.len(), 1);
    // Up to `MAX_IGNORED_HOLES` holes may stay. The bound is generous.
    assert!(send_queue.entries.len() < 70, "{} entries left for one request", send_queue.entries.len());
    assert_eq!(drain_into(&mut send_queue, usize::MAX, usize::MAX).1, frame(&[3; 10]));
}

#[test]
fn withdrawing_all_requests_moves_no_more_entries_than_there_are() {
    let mut send_queue = SendQueue::new();
    (0..1000).for_each(|number| push(&mut send_queue, number, 'x', &Payload::from(&[3; 10][..])));

    let mut moved = 0;
    for number in 0..1000 {
        send_queue.remove(id(number));
        // No withdrawn entries right after a removal means that the queue was just rebuilt.
        if send_queue.holes == 0 {
            moved += send_queue.len();
        }
    }

    assert!((1..=1000).contains(&moved), "{moved} entries");
}
