//! Tests the queue of requests that wait to be sent, whose frames share one buffer.
//!
//! Removing a frame from the middle would move all later ones. So `remove` only marks the request's
//! entry as a *hole*, which is skipped when sending. The queue *compacts* itself when it has more
//! than `MAX_IGNORED_HOLES` holes and they make up more than half of its entries.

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
    // Compilers inline copies of up to 128 bytes. Each request is moved six times.
    assert!(size_of::<Entry<usize>>() <= 128, "{}", size_of::<Entry<usize>>());
}

fn push(send_queue: &mut SendQueue<char>, number: u64, tag: char, payload: &Payload<'_>) {
    let xid = 1;
    let resend = false;
    let has_timeout = false;
    let draft = send_queue.draft_plain(xid, OpCode::SetData, |out| out.payload(payload));
    send_queue.push(draft, id(number), caller(tag), resend, has_timeout);
}

const UNLIMITED: usize = usize::MAX;

struct Batch {
    entries: Vec<Entry<char>>,
    bytes: Vec<u8>,
}

fn take_all(send_queue: &mut SendQueue<char>) -> Batch {
    take_batch(send_queue, UNLIMITED, UNLIMITED)
}

/// Takes one write batch from the queue, for a server that supports every operation.
fn take_batch(send_queue: &mut SendQueue<char>, limit_bytes: usize, limit_frames: usize) -> Batch {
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
    let bundler = None;
    send_queue.drain_into(&mut transmit, limits, bundler, &mut Gate::new(OpSet::EMPTY), sent, refused);
    let mut bytes = Vec::new();
    bytes.put(transmit);
    Batch { entries, bytes }
}

/// Returns the frame that `push` encodes: length, xid 1, operation 5 (`setData`) and payload.
fn frame(payload: &[u8]) -> Vec<u8> {
    let mut frame = Vec::new();
    // The xid, the operation and the payload's length take four bytes each.
    frame.put_i32(i32::try_from(12 + payload.len()).unwrap());
    frame.put_slice(&[0, 0, 0, 1, 0, 0, 0, 5]);
    frame.put_i32(i32::try_from(payload.len()).unwrap());
    frame.put_slice(payload);
    frame
}

#[test]
fn holes_and_large_payloads_do_not_damage_the_stream() {
    // A large payload is not copied into the buffer, but spliced in when its frame is sent.
    let large = Bytes::from(alloc::vec![7; 10_000]);
    let mut send_queue = SendQueue::new();
    for (number, tag) in ('a'..='f').enumerate() {
        let payload = if tag == 'c' { Payload::from(large.clone()) } else { Payload::from(&[1, 2][..]) };
        push(&mut send_queue, number as u64, tag, &payload);
    }
    // Remove the request before the large one, and the last request.
    assert_eq!(send_queue.remove(id(1)).and_then(|removed| removed.tag), Some('b'));
    assert_eq!(send_queue.remove(id(5)).and_then(|removed| removed.tag), Some('f'));
    assert!(send_queue.remove(id(1)).is_none());
    assert_eq!(send_queue.len(), 4);

    let Batch { entries, bytes } = take_all(&mut send_queue);
    assert_eq!(entries.iter().map(|entry| entry.id).collect::<Vec<_>>(), [id(0), id(2), id(3), id(4)]);
    assert_eq!(bytes, [frame(&[1, 2]), frame(&large), frame(&[1, 2]), frame(&[1, 2])].concat());
    assert!(send_queue.is_empty() && send_queue.retained_bytes() == 0 && send_queue.buffer.is_empty());
}

#[test]
fn one_transmit_is_bounded_in_bytes_and_in_requests() {
    let mut send_queue = SendQueue::new();
    for number in 0..10 {
        push(&mut send_queue, number, 'x', &Payload::from(&[0; 16][..]));
    }
    let frame_bytes = frame(&[0; 16]).len();

    let limit_bytes = 3 * frame_bytes;
    assert_eq!(take_batch(&mut send_queue, limit_bytes, UNLIMITED).bytes.len(), limit_bytes);
    // The first frame is sent even if it exceeds the limit.
    let limit_bytes = 1;
    assert_eq!(take_batch(&mut send_queue, limit_bytes, UNLIMITED).bytes.len(), frame_bytes);
    let limit_frames = 4;
    assert_eq!(take_batch(&mut send_queue, UNLIMITED, limit_frames).entries.len(), limit_frames);
    // The batches have taken 3 + 1 + 4 of the ten requests.
    assert_eq!(send_queue.len(), 2);
}

#[test]
fn the_queue_compacts_itself_when_most_entries_are_holes() {
    let mut send_queue = SendQueue::new();
    for number in 0..1000 {
        push(&mut send_queue, number, 'x', &Payload::from(&[3; 10][..]));
    }
    for number in 0..999 {
        send_queue.remove(id(number));
    }
    assert_eq!(send_queue.len(), 1);
    // Without compaction, 1000 entries would remain. With it, up to `MAX_IGNORED_HOLES` (32) holes
    // may stay. Any bound a little above that would do.
    assert!(send_queue.entries.len() < 70, "{} entries left for one request", send_queue.entries.len());
    assert_eq!(take_all(&mut send_queue).bytes, frame(&[3; 10]));
}

#[test]
fn withdrawing_all_requests_moves_no_more_entries_than_there_are() {
    let mut send_queue = SendQueue::new();
    (0..1000).for_each(|number| push(&mut send_queue, number, 'x', &Payload::from(&[3; 10][..])));

    let mut moved = 0;
    for number in 0..1000 {
        send_queue.remove(id(number));
        // If the removal has left no hole, the queue has compacted, which moves every entry.
        if send_queue.holes == 0 {
            moved += send_queue.len();
        }
    }

    // Each compaction at least halves the queue, so the total is below 500 + 250 + 125 + ... Zero
    // would mean that the queue never compacted.
    assert!((1..=1000).contains(&moved), "compaction moved {moved} entries");
}
