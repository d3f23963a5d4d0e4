//! The `Json`, `FromJson` and `Gzip` value codecs, including encodings that other programs write.

use std::{assert_matches, collections::BTreeMap};

use bytes::Bytes;
use zk_proto::recipes::{CodecError, FromJson, Gzip, Json, Raw, SharedValue, Utf8, ValueCodec};

use crate::prelude::{ErrorKind, run};

type Sizes = BTreeMap<String, u32>;

#[track_caller]
fn assert_refused<T>(result: Result<T, CodecError>, expected: &str) {
    let message = result.err().expect("the codec should return an error").to_string();
    assert!(message.contains(expected), "{message}");
}

#[test]
fn json_is_read_with_a_byte_order_mark_and_in_utf_16() {
    let expected = Sizes::from([("Größe".into(), 7)]);
    let utf_16 = |text: &str, order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Bytes>();
    let (text, marked) = ("{\"Größe\": 7}\r\n", "\u{feff}{\"Größe\": 7}");
    for data in [text.into(), marked.into(), utf_16(marked, u16::to_le_bytes), utf_16(marked, u16::to_be_bytes)] {
        assert_eq!(Json::<Sizes>::new().read(&data).as_ref(), Ok(&expected), "{data:?}");
    }
}

#[test]
fn json_in_another_encoding_is_refused() {
    for (data, message) in [
        (&b"\"\0a\0\"\0"[..], "UTF-16 without a byte-order mark"),
        (b"\"gr\xf6\xdfe\"", "neither UTF-8 nor UTF-16"),
        (b"\xff\xfe\"\0\x00\xd8\"\0", "neither UTF-8 nor UTF-16"),
    ] {
        assert_refused(Json::<String>::new().read(&Bytes::from_static(data)), message);
    }
}

#[test]
fn the_settings_of_a_release_may_have_a_byte_order_mark() {
    let settings = BTreeMap::from([("size".to_owned(), Bytes::from("\u{feff}7"))]);

    let read = zk_proto::recipes::ReleaseCodec::read(&Json::<Sizes>::new(), &settings);

    assert_eq!(read, Ok(Sizes::from([("size".into(), 7)])));
}

#[test]
fn json_says_that_data_is_gzip() {
    let codec = Gzip::new(Json::<u32>::new());
    let data = codec.write(&7);

    assert_refused(Json::<u32>::new().read(&data), "the data is gzip");
    assert_eq!(codec.read(&data), Ok(7));
}

#[test]
fn an_update_through_gzip_keeps_unknown_json_fields() {
    #[derive(serde::Deserialize, serde::Serialize)]
    struct Limits {
        rate: u32,
    }

    run(async |env| {
        let text = Gzip::new(Utf8);
        env.client.create("/a", text.write(&r#"{"rate":1,"blocked":["shop"]}"#.into())).await.unwrap();
        let value = SharedValue::new(&env.client, "/a", Gzip::new(Json::<Limits>::new())).unwrap();

        value.update(|old| old.map(|old| Limits { rate: old.rate + 1 })).await.unwrap();

        assert_eq!(text.read(&env.data("/a").unwrap()).unwrap(), r#"{"rate":2,"blocked":["shop"]}"#);
    });
}

#[test]
fn gzip_reads_and_writes_up_to_its_limit() {
    let codec = Gzip::new(Utf8).max_unpacked_bytes(1000);
    let longest = "a".repeat(1000);
    let too_long = "a".repeat(1001);

    assert_eq!(codec.read(&codec.try_write(&longest).unwrap()), Ok(longest));
    assert_refused(codec.try_write(&too_long), "more than 1000 bytes");
    assert_refused(codec.read(&Gzip::new(Utf8).write(&too_long)), "more than 1000 bytes");
}

#[test]
fn gzip_stops_unpacking_at_its_limit() {
    // Concatenated gzip members are valid gzip. 8,192 members of 64 KiB unpack to 512 MiB.
    let member = Gzip::new(Raw).write(&vec![0; 1 << 16].into());
    let half_a_gibibyte = Bytes::from(member.repeat(1 << 13));

    let memory = allocation_counter::measure(|| {
        assert_refused(Gzip::new(Raw).read(&half_a_gibibyte), "more than 16777216 bytes");
    });

    // The default limit is 16 MiB. The bound leaves room for a buffer that grows by doubling.
    assert!(memory.bytes_max < 64 << 20, "{memory:?}");
}

#[test]
fn gzip_refuses_plain_truncated_and_changed_data() {
    let codec = Gzip::new(Utf8);
    let data = codec.write(&"some text".into());
    let mut changed = data.to_vec();
    // Corrupts the CRC in the gzip trailer.
    changed[data.len() - 8] ^= 1;

    assert_refused(codec.read(&"some text".into()), "not gzip");
    assert_refused(codec.read(&Bytes::new()), "not gzip");
    assert_refused(codec.read(&changed.into()), "damaged");
    // Keep the two magic bytes, without which the error is "not gzip".
    for end in 2..data.len() {
        assert_refused(codec.read(&data.slice(..end)), "damaged");
    }
}

#[test]
fn from_json_reads_a_type_without_serialize_and_refuses_to_write_it() {
    #[derive(Clone, Debug, PartialEq, serde::Deserialize)]
    struct Broker {
        port: u16,
    }

    run(async |env| {
        let stored = r#"{"host":"b1","port":9092}"#;
        env.client.create("/a", stored).await.unwrap();
        let value = SharedValue::new(&env.client, "/a", FromJson::<Broker>::new()).unwrap();

        assert_eq!(value.synced().await.unwrap().value(), Some(&Broker { port: 9092 }));
        assert_matches!(value.set(&Broker { port: 1 }).await.unwrap_err().kind(), ErrorKind::NotAValue(_));
        assert_matches!(value.update(|broker| broker).await.unwrap_err().kind(), ErrorKind::NotAValue(_));
        assert_eq!(env.data("/a").unwrap(), stored);
    });
}

#[test]
fn an_error_says_once_whether_decoding_or_encoding_has_failed() {
    run(async |env| {
        env.client.upsert("/a", "300").await.unwrap();
        let value = SharedValue::new(&env.client, "/a", FromJson::<u8>::new()).unwrap();

        let (read, write) = (value.synced().await.unwrap_err(), value.set(&1).await.unwrap_err());

        let expected = "cannot decode the data: invalid value: integer, expected u8 at line 1 column 3";
        assert_eq!(read.kind().to_string(), expected);
        assert!(write.kind().to_string().starts_with("cannot encode the value: the codec `FromJson` only reads"));
    });
}
