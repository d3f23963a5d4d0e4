//! An `AtomicNumber` with a binary layout, on a node that has data in another format.

use crate::prelude::*;
use NumberLayout::{CuratorInt, CuratorLong};

/// The header that Curator writes, then 41 as an `i64` in a stored block, and the trailer.
const GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01\x08\0\xf7\xff\0\0\0\0\0\0\0\x29\x05\x47\x90\x27\x08\0\0\0";

#[track_caller]
fn assert_not_a_value(error: &Error, expected: &str) {
    assert_matches!(error.kind(), ErrorKind::NotAValue(why) if why.contains(expected), "{error}");
}

#[test]
fn data_of_another_length_is_corrupt_and_stays_unchanged() {
    let table: [(NumberLayout, &[u8]); 15] = [
        (CuratorLong, br#"{"count": 5}"#),
        (CuratorLong, b"\0\0\0\0\0\0\0\x29 and more"),
        (CuratorInt, b"\0\0\0\0\0\0\0\x05"),
        (CuratorInt, GZIP),
        (CuratorLong, GZIP),
        (CuratorInt, b"10000"),
        (CuratorInt, b"-1000"),
        (CuratorLong, b"100000000"),
        (CuratorLong, b"+10000000"),
        (CuratorLong, b"10000000\n"),
        (CuratorLong, b"  10000 \r\n"),
        (CuratorLong, b"18446744073709551615"),
        (CuratorLong, b"\xEF\xBB\xBF100000"),
        (CuratorLong, b"\xFF\xFE4\x002\0\r\0\n\0"),
        (CuratorInt, b"\xFE\xFF\x004\x002"),
    ];
    for (layout, data) in table {
        run(async |env| {
            env.client.create("/n", data).await.unwrap();
            let number = AtomicNumber::new(&env.client, "/n").unwrap().layout(layout);
            let corrupt = number.get().await.unwrap_err();

            assert_not_a_value(&corrupt, "does not contain a number");
            assert_eq!(number.add(1).await.unwrap_err(), corrupt);
            assert_eq!(number.update(|_| Some(1)).await.unwrap_err(), corrupt);
            assert_eq!(env.client.get_data("/n").await.unwrap().0, data);

            // An operator can still replace the data on purpose.
            assert_eq!(number.set(7).await, Ok(()));
            assert_eq!(number.get().await, Ok(7));
        });
    }
}

#[test]
fn a_number_whose_bytes_look_like_text_or_gzip_reads_back() {
    let int = |bytes: &[u8; 4]| (CuratorInt, i64::from(i32::from_be_bytes(*bytes)));
    let long = |bytes: &[u8; 8]| (CuratorLong, i64::from_be_bytes(*bytes));
    let table =
        [int(b"1000"), int(b"\x1f\x8b\x08\0"), int(b"\xFF\xFE4\0"), long(b"10000000"), long(b"\x1f\x8b\x08\0\0\0\0\0")];
    run(async |env| {
        for (layout, value) in table {
            let number = AtomicNumber::new(&env.client, "/n").unwrap().layout(layout);

            assert_eq!(number.set(value).await, Ok(()));

            assert_eq!(number.get().await, Ok(value));
        }
    });
}

#[test]
fn no_write_is_computed_from_eight_digits() {
    run(async |env| {
        env.client.create("/n", b"10000000").await.unwrap();
        let number = AtomicNumber::new(&env.client, "/n").unwrap();
        let as_binary = i64::from_be_bytes(*b"10000000");
        let ambiguous = number.add(1).await.unwrap_err();

        assert_eq!(number.get().await, Ok(as_binary));
        assert_not_a_value(&ambiguous, r#""10000000", which may be text"#);
        assert_eq!(number.update(|_| Some(1)).await.unwrap_err(), ambiguous);
        assert_eq!(number.compare_and_set(as_binary, 1).await.unwrap_err(), ambiguous);
        assert_eq!(IdAllocator::new(number.clone(), 5.try_into().unwrap()).take().await.unwrap_err(), ambiguous);
        assert_eq!(env.data("/n").unwrap(), "10000000");

        assert_eq!(number.set(7).await, Ok(()));
        assert_eq!(number.add(1).await, Ok(Counted { before: 7, after: 8 }));
    });
}

#[test]
fn no_write_is_computed_from_eight_bytes_of_other_text() {
    for text in ["1000000\n", "100000\r\n", "      42", "-1000000", "1000.000", "\t\"1000\" "] {
        run(async |env| {
            env.client.create("/n", text).await.unwrap();

            let error = AtomicNumber::new(&env.client, "/n").unwrap().add(1).await.unwrap_err();

            assert_not_a_value(&error, "which may be text");
            assert_eq!(env.data("/n").unwrap(), text);
        });
    }
}

#[test]
fn a_32_bit_counter_counts_through_numbers_that_look_like_digits() {
    run(async |env| {
        env.client.create("/n", b"0000").await.unwrap();

        let added = AtomicNumber::new(&env.client, "/n").unwrap().layout(CuratorInt).add(1).await;

        assert_eq!(added, Ok(Counted { before: 808_464_432, after: 808_464_433 }));
    });
}
