//! Tests how much memory the read buffer holds for a frame: a length field, followed by a body.
//!
//! Reserving *room* (capacity) for the whole frame avoids copying it as it arrives. But the length
//! comes from the network, and may be false. So `reserve_frame` reserves 64 KiB at first, and up to
//! 4 MiB once those have arrived. Beyond that, it doubles the room whenever it is full.

use super::*;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
const LENGTH_FIELD_BYTES: usize = 4;

/// Returns a read buffer in which only the length field of a frame has arrived.
fn length_field(body_bytes: usize) -> BytesMut {
    BytesMut::from(&i32::try_from(body_bytes).unwrap().to_be_bytes()[..])
}

#[test]
fn a_large_frame_gets_its_room_only_after_64_kib_have_arrived() {
    let limit = 4 * MIB;
    let mut input = length_field(3 * MIB);
    reserve_frame(&mut input, limit).unwrap();
    // About 64 KiB are expected. Any bound far below the claimed 3 MiB would do.
    assert!(input.capacity() < 256 * KIB, "{} bytes reserved too early", input.capacity());

    input.resize(64 * KIB, 0);
    reserve_frame(&mut input, limit).unwrap();
    assert!(input.capacity() >= LENGTH_FIELD_BYTES + 3 * MIB);
}

#[test]
fn the_room_of_a_frame_above_four_megabytes_grows_with_what_has_arrived() {
    let limit = 64 * MIB;
    let mut input = length_field(60 * MIB);
    let mut moves = 0;
    while input.len() < 20 * MIB {
        input.resize(input.len() + 100 * KIB, 0);
        let address = input.as_ptr();
        reserve_frame(&mut input, limit).unwrap();
        moves += usize::from(input.as_ptr() != address);
        // `BytesMut` may double its capacity instead of growing exactly. 1 KiB is arbitrary slack.
        let most = 2 * input.len().max(4 * MIB) + KIB;
        assert!(input.capacity() <= most, "capacity {} for {} bytes", input.capacity(), input.len());
    }
    // About 200 reads, but only a few reallocations: the room grows to 4, 8, 16 and 32 MiB.
    // The test tolerates two more than those four.
    assert!(moves <= 6, "moved {moves} times");
}

/// After a frame of at least 512 KiB (`SHRINK_FROM_BYTES`), an empty buffer is released.
#[test]
fn the_memory_of_a_giant_frame_is_not_kept() {
    let limit = 4 * MIB;
    let mut input = length_field(MIB);
    input.resize(LENGTH_FIELD_BYTES + MIB, 0);
    let frame = split_frame(&mut input, limit).unwrap().unwrap();
    drop(frame);
    // If `input` still shared the frame's allocation, any small reservation would reclaim all of
    // it. So any bound far below 1 MiB would do.
    input.reserve(64);
    assert!(input.capacity() < 4 * KIB, "{} kept", input.capacity());
}
