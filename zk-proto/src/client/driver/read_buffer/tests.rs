//! Unit tests of `client::driver::read_buffer`.

use super::*;

const HEARTBEAT_REPLY_BYTES: usize = 20;
const CONNECT_RESPONSE_BYTES: usize = 41;

/// Reads this many bytes in as few reads as the sizer allows, consumes them, and returns the
/// number of reads.
fn read(sizer: &mut ReadBufferSizer, input: &mut BytesMut, mut bytes: usize) -> usize {
    let mut reads = 0;
    while bytes > 0 {
        let room = sizer.make_room(input);
        let count = bytes.min(room);
        input.resize(count, 0);
        sizer.record_read(count, room);
        input.clear();
        bytes -= count;
        reads += 1;
    }
    reads
}

#[test]
fn the_buffer_grows_under_load_and_shrinks_when_little_comes() {
    let mut sizer = ReadBufferSizer::default();
    let mut input = BytesMut::new();
    // Five reads grow the room to 256 KiB, and four more take the rest.
    assert!(read(&mut sizer, &mut input, 1 << 20) < 10);
    assert_eq!(sizer.target_room, ReadBufferSizer::MAX_ROOM);

    for _ in 0..100 {
        read(&mut sizer, &mut input, HEARTBEAT_REPLY_BYTES);
    }

    assert_eq!(sizer.target_room, ReadBufferSizer::MIN_ROOM);
    assert!(
        input.capacity() <= ReadBufferSizer::GROWTH_FACTOR * ReadBufferSizer::MIN_ROOM,
        "{} kept",
        input.capacity()
    );
}

#[test]
fn a_connection_with_only_heartbeats_keeps_next_to_no_buffer() {
    let mut sizer = ReadBufferSizer::default();
    let mut input = BytesMut::new();
    read(&mut sizer, &mut input, CONNECT_RESPONSE_BYTES);
    for _ in 0..2 {
        sizer.shrink_if_quiet(&mut input);
        read(&mut sizer, &mut input, HEARTBEAT_REPLY_BYTES);
    }
    assert!(input.capacity() <= ReadBufferSizer::IDLE_ROOM, "{} kept", input.capacity());
    sizer.free_if_idle(&mut input);
    assert_eq!(input.capacity(), 0);

    // A reply above `IDLE_ROOM` takes two reads. That grows the buffer, so the next takes one.
    assert_eq!(read(&mut sizer, &mut input, 192), 2);
    assert_eq!(read(&mut sizer, &mut input, 192), 1);
}

#[test]
fn the_beginning_of_a_large_frame_stays_where_it_is() {
    let mut sizer = ReadBufferSizer { target_room: ReadBufferSizer::MAX_ROOM, ..ReadBufferSizer::default() };
    let mut input = BytesMut::with_capacity(1_000_000);
    input.resize(999_000, 0);
    let place = input.as_ptr();

    let room = sizer.make_room(&mut input);

    assert_eq!((room, input.as_ptr()), (1_000, place));
}

#[test]
fn memory_for_large_frames_is_kept_until_little_comes() {
    let mut sizer = ReadBufferSizer::default();
    let mut input = BytesMut::new();
    // Leave the idle state.
    read(&mut sizer, &mut input, 5000);
    // The session has reserved room for a large frame, which a slow network delivers in pieces.
    input = BytesMut::with_capacity(2_000_000);
    for _ in 0..100 {
        sizer.make_room(&mut input);
        sizer.record_read(60_000, 2_000_000);
        assert!(input.capacity() >= 2_000_000);
    }

    for _ in 0..100 {
        read(&mut sizer, &mut input, HEARTBEAT_REPLY_BYTES);
    }

    assert!(
        input.capacity() <= ReadBufferSizer::GROWTH_FACTOR * ReadBufferSizer::MIN_ROOM,
        "{} kept",
        input.capacity()
    );
}

#[test]
fn there_is_always_room() {
    let mut input = BytesMut::with_capacity(100_000);
    input.resize(100_000, 0);

    assert!(ReadBufferSizer::default().make_room(&mut input) > 0);
}
