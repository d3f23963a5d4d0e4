//! An `AtomicNumber` with a binary layout, on a node that has data in another format.

use crate::prelude::*;
use NumberLayout::{CuratorInt, CuratorLong};

/// The header that Curator writes, then 41 as an `i64` in a stored block, and the trailer.
const GZIP: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01\x08\0\xf7\xff\0\0\0\0\0\0\0\x29\x05\x47\x90\x27\x08\0\0\0";

#[test]
fn longer_text_and_gzip_are_corrupt_and_stay_unchanged() {
    let table: [(NumberLayout, &[u8]); 12] = [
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
            let corrupt = NumberError::Corrupt(Bytes::from_static(data));

            assert_eq!(number.get().await.unwrap_err(), corrupt);
            assert_eq!(number.add(1).await.unwrap_err(), corrupt);
            assert_eq!(number.update(|_| Some(1)).await.unwrap_err(), corrupt);
            assert_eq!(env.client.get_data("/n").await.unwrap().0, data);

            // An operator can still replace the data on purpose.
            assert_eq!(number.set(7).await, Ok(Outcome::Applied(())));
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

            assert_eq!(number.set(value).await, Ok(Outcome::Applied(())));

            assert_eq!(number.get().await, Ok(value));
        }
    });
}

#[test]
fn other_data_after_the_number_is_ignored() {
    run(async |env| {
        env.client.create("/n", b"\0\0\0\0\0\0\0\x29 and more").await.unwrap();

        assert_eq!(AtomicNumber::new(&env.client, "/n").unwrap().get().await, Ok(41));
    });
}
