//! Tests of `Rng`, the seeded generator for shuffling, jitter and unique names.

use alloc::vec::Vec;

use super::*;

/// A recorded seed must keep reproducing its run.
#[test]
fn the_stream_never_changes_between_releases() {
    let mut rng = Rng::new([0; 32]);

    assert_eq!([rng.next_u64(), rng.next_u64()], [4_807_066_701_476_426_873, 971_230_515_770_282_912]);
}

#[test]
fn the_step_is_xoshiro256_plus_plus() {
    let mut rng = Rng([1, 2, 3, 4]);

    // The values that the authors' own program gives for this state.
    let expected = [41_943_041, 58_720_359, 3_588_806_011_781_223, 3_591_011_842_654_386, 9_228_616_714_210_784_205];
    assert_eq!(expected.map(|_| rng.next_u64()), expected);
}

#[test]
fn any_one_bit_of_the_seed_changes_the_whole_stream() {
    for bit in 0..256 {
        let mut seed = [0; 32];
        seed[bit / 8] |= 1 << (bit % 8);
        let mut plain = Rng::new([0; 32]);
        let mut flipped = Rng::new(seed);

        let differing: u32 = (0..64).map(|_| (plain.next_u64() ^ flipped.next_u64()).count_ones()).sum();

        // Unrelated streams differ in about half of their bits.
        assert!((1_800..2_300).contains(&differing), "bit {bit}: {differing} of 4096 bits differ");
    }
}

#[test]
fn the_all_zero_state_is_avoided() {
    let mut seed = [0; 32];
    // `split_mix` adds `GOLDEN` and maps 0 to 0, so this seed gives the all-zero state.
    for word in seed.chunks_exact_mut(8) {
        word.copy_from_slice(&GOLDEN.wrapping_neg().to_le_bytes());
    }
    let mut rng = Rng::new(seed);

    assert!((0..16).any(|_| rng.next_u64() != 0));
}

#[test]
fn bounded_numbers_are_uniform() {
    let mut rng = Rng::new([1; 32]);
    let mut seen = [0_u32; 7];

    for _ in 0..70_000 {
        seen[rng.below(7) as usize] += 1;
    }

    // 10,000 each, give or take about four standard deviations.
    assert!(seen.iter().all(|count| (9_600..10_400).contains(count)), "{seen:?}");
    assert_eq!(rng.below(0), 0);
    assert_eq!(rng.below(1), 0);
}

#[test]
fn a_bound_near_the_limit_is_unbiased_too() {
    // The bound is three quarters of 2^64. A third of the draws must fall into its lowest
    // third. With a plain `next_u64() % bound`, half of them would.
    let bound = 3 << 62;
    let mut rng = Rng::new([2; 32]);

    let low = (0..30_000).filter(|_| rng.below(bound) < 1 << 62).count();

    assert!((9_600..10_400).contains(&low), "{low}");
}

#[test]
fn unit_returns_floats_from_zero_to_below_one() {
    let mut rng = Rng::new([3; 32]);
    let units: Vec<f64> = (0..10_000).map(|_| rng.unit()).collect();

    assert!(units.iter().all(|unit| (0.0..1.0).contains(unit)));
    let mean = units.iter().sum::<f64>() / 10_000.0;
    assert!((0.49..0.51).contains(&mean), "{mean}");
}

#[test]
fn every_order_is_equally_likely() {
    let mut rng = Rng::new([4; 32]);
    let mut seen = [0_u32; 27];

    for _ in 0..60_000 {
        let mut items = [0, 1, 2];
        rng.shuffle(&mut items);
        // Read the order as a number in base 3.
        seen[items[0] * 9 + items[1] * 3 + items[2]] += 1;
    }

    let orders: Vec<u32> = seen.into_iter().filter(|count| *count > 0).collect();
    assert_eq!(orders.len(), 6);
    assert!(orders.iter().all(|count| (9_500..10_500).contains(count)), "{orders:?}");
}

#[test]
fn a_buffer_of_any_length_is_filled_to_the_end() {
    for len in 0..40 {
        let mut rng = Rng::new([5; 32]);
        let mut merged = [0_u8; 40];

        // Any one byte may be zero by chance, but not in twenty fillings.
        for _ in 0..20 {
            let mut buffer = [0_u8; 40];
            rng.fill(&mut buffer[..len]);
            merged.iter_mut().zip(buffer).for_each(|(merged, byte)| *merged |= byte);
        }

        assert!(merged[..len].iter().all(|byte| *byte != 0));
        assert!(merged[len..].iter().all(|byte| *byte == 0));
    }
}
