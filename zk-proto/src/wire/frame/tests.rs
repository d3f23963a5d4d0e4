//! Unit tests of `wire::frame`.

use super::*;

#[test]
fn a_large_frame_gets_its_room_only_after_64_kib_have_arrived() {
    let limit = 4 << 20;
    let mut input = BytesMut::from(&(3i32 << 20).to_be_bytes()[..]);
    reserve_frame(&mut input, limit).unwrap();
    // About 64 KiB are expected. Any bound far below the claimed 3 MiB would do.
    assert!(input.capacity() < 256 * 1024, "{} reserved for a mere claim", input.capacity());

    input.resize(64 * 1024, 0);
    reserve_frame(&mut input, limit).unwrap();
    assert!(input.capacity() >= (3 << 20) + 4);
}

#[test]
fn the_room_of_a_frame_above_four_megabytes_grows_with_what_has_arrived() {
    let limit = 64 << 20;
    let mut input = BytesMut::from(&(60i32 << 20).to_be_bytes()[..]);
    let mut moves = 0;
    while input.len() < 20 << 20 {
        input.resize(input.len() + (100 << 10), 0);
        let place = input.as_ptr();
        reserve_frame(&mut input, limit).unwrap();
        moves += usize::from(input.as_ptr() != place);
        // A loose bound, because `BytesMut` may double its capacity instead of growing exactly.
        let most = 2 * input.len().max(4 << 20) + 1024;
        assert!(input.capacity() <= most, "{} of room for {}", input.capacity(), input.len());
    }
    // About 200 reads, but only a few reallocations: the room grows to 4, 8, 16 and 32 MiB.
    // The limit leaves a margin of two.
    assert!(moves <= 6, "moved {moves} times");
}

#[test]
fn the_memory_of_a_giant_frame_is_not_kept() {
    let mut input = BytesMut::from(&(1i32 << 20).to_be_bytes()[..]);
    input.resize(4 + (1 << 20), 7);
    let frame = split_frame(&mut input, 4 << 20).unwrap().unwrap();
    drop(frame);
    // If `input` still shared the frame's allocation, this would reclaim all of it.
    input.reserve(64);
    assert!(input.capacity() < 4096, "{} kept", input.capacity());
}
