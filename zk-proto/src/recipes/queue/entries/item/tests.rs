use super::*;

fn item(name_format: NameFormat, name: &str, raw: &'static [u8]) -> Item {
    Item::new(format!("/q/{name}"), name_format, Bytes::from_static(raw), &Stat::default())
}

#[test]
fn priority_and_key_come_from_the_name() {
    // The sign digit 0, -2 in hex, and the sequence number.
    let priority = item(NameFormat::CuratorPriority, "queue-0FFFFFFFE0000000001", b"");
    assert_eq!((priority.priority(), priority.key()), (Some(-2), None));
    let id = item(NameFormat::Id, "queue-|me|0000000001", b"");
    assert_eq!((id.priority(), id.key()), (None, Some("me")));
    let delay = item(NameFormat::Delay, "queue-|00000001|0000000001", b"");
    assert_eq!((delay.priority(), delay.key()), (None, None));
}

#[test]
fn only_well_formed_items_of_curators_layouts_are_decoded() {
    // A 4-byte version, then tag 1, a 4-byte length and the data of each item, then tag 2.
    let packed = b"\x00\x01\x00\x01\x01\x00\x00\x00\x01a\x01\x00\x00\x00\x01b\x02";
    assert_eq!(item(NameFormat::Curator, "queue-0000000001", packed).parts(), [&b"a"[..], b"b"]);
    assert_eq!(item(NameFormat::Curator, "queue-0000000001", b"plain").parts(), [&b"plain"[..]]);
    assert_eq!(item(NameFormat::Simple, "qn-0000000001", packed).parts(), [&packed[..]]);
    let empty = item(NameFormat::Curator, "queue-0000000001", b"\x00\x01\x00\x01\x02");
    assert_eq!((empty.parts().len(), empty.data().len()), (0, 0));
}

/// The item `hello`, as Curator 5.4 encodes it.
const HELLO: &[u8] = b"\x00\x01\x00\x01\x01\x00\x00\x00\x05hello\x02";

#[test]
fn any_number_of_items_survives_a_round_trip() {
    for items in [vec![], vec![&b""[..]], vec![&b"one"[..], b"", b"\x02\x01"]] {
        let decoded = unpack_items(pack_items(&items).into());
        assert_eq!(decoded, Some(items.iter().map(|item| Bytes::copy_from_slice(item)).collect()));
    }
}

#[test]
fn truncated_or_foreign_data_is_not_decoded() {
    for end in 0..HELLO.len() {
        assert_eq!(unpack_items(Bytes::from_static(&HELLO[..end])), None, "{end}");
    }
    // No header, an unknown version, an unknown tag, and a negative length.
    for other in
        [&b"hello"[..], b"\x00\x01\x00\x02\x02", b"\x00\x01\x00\x01\x03", b"\x00\x01\x00\x01\x01\xFF\xFF\xFF\xFF\x02"]
    {
        assert_eq!(unpack_items(Bytes::from_static(other)), None, "{other:?}");
    }
}
