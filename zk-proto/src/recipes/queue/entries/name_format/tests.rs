//! Tests how the names of a queue's nodes (*entries*) are formatted, parsed and sorted.
//!
//! Clients can share a queue only if they agree on these names. The `Native` formats are this
//! client's own, and contain a UUID. `Simple` is that of ZooKeeper's own recipe, `Kazoo` that of
//! the Python client, and the others are Curator's.
//!
//! In `entry-005-0000000007`, the sequence number is 7, and the priority is `Label::Rank(5)`. In
//! the `Delay` format, the rank is a time in milliseconds, written in hex.
//!
//! Native and Curator priorities must sort as text. So they have a sign digit (0 if negative,
//! otherwise 1) and eight hex digits in two's complement: -1 is `0FFFFFFFF`, and 5 is `100000005`.

use super::*;

const UUID: &str = "3be498f4-e420-4aaa-bb40-031367eba665";

const FORMATS: [NameFormat; 8] = [
    NameFormat::Native,
    NameFormat::NativePriority,
    NameFormat::Simple,
    NameFormat::Kazoo,
    NameFormat::Curator,
    NameFormat::CuratorPriority,
    NameFormat::Delay,
    NameFormat::Id,
];

#[test]
fn names_match_those_of_other_clients() {
    struct Case<'a> {
        name_format: NameFormat,
        label: Label<'a>,
        name: &'a str,
    }
    let cases = [
        Case {
            name_format: NameFormat::Native,
            label: Label::Nothing,
            name: "e-3be498f4-e420-4aaa-bb40-031367eba665-0000000007",
        },
        Case {
            name_format: NameFormat::NativePriority,
            label: Label::Rank(-1),
            name: "e-0FFFFFFFF-3be498f4-e420-4aaa-bb40-031367eba665-0000000007",
        },
        Case { name_format: NameFormat::Simple, label: Label::Nothing, name: "qn-0000000007" },
        Case { name_format: NameFormat::Kazoo, label: Label::Rank(5), name: "entry-005-0000000007" },
        Case { name_format: NameFormat::Curator, label: Label::Nothing, name: "queue-0000000007" },
        // Curator puts no separator between the priority and the sequence number.
        Case { name_format: NameFormat::CuratorPriority, label: Label::Rank(5), name: "queue-1000000050000000007" },
        Case { name_format: NameFormat::CuratorPriority, label: Label::Rank(-1), name: "queue-0FFFFFFFF0000000007" },
        Case {
            name_format: NameFormat::Delay,
            label: Label::Rank(0x1A2_0296_A473),
            name: "queue-|1A20296A473|0000000007",
        },
        Case { name_format: NameFormat::Id, label: Label::Id("my_id"), name: "queue-|my_id|0000000007" },
    ];
    for Case { name_format, label, name } in cases {
        assert_eq!(name_format.prefix(label, UUID) + "0000000007", name);
        let entry = name_format.parse(name).unwrap_or_else(|| panic!("{name} does not parse as {name_format:?}"));
        assert_eq!((entry.label, Some(entry.number)), (label, Number::parse("0000000007")));
    }
}

#[test]
fn labels_are_defaulted_clamped_or_escaped_to_suit_the_format() {
    struct Case<'a> {
        name_format: NameFormat,
        label: Label<'a>,
        expected: Label<'a>,
    }
    let cases = [
        Case { name_format: NameFormat::NativePriority, label: Label::Nothing, expected: Label::Rank(0) },
        // Kazoo's priorities default to 100, and must fit into three digits.
        Case { name_format: NameFormat::Kazoo, label: Label::Nothing, expected: Label::Rank(100) },
        Case { name_format: NameFormat::Kazoo, label: Label::Rank(-5), expected: Label::Rank(0) },
        Case { name_format: NameFormat::Kazoo, label: Label::Rank(1_000), expected: Label::Rank(999) },
        Case { name_format: NameFormat::CuratorPriority, label: Label::Nothing, expected: Label::Rank(0) },
        // A slash would end the node's name, and `|` would end the id.
        Case { name_format: NameFormat::Id, label: Label::Id("a/b|c"), expected: Label::Id("a_b_c") },
        Case { name_format: NameFormat::Id, label: Label::Nothing, expected: Label::Id("") },
        // This format has no place for a label.
        Case { name_format: NameFormat::Simple, label: Label::Rank(7), expected: Label::Nothing },
    ];
    for Case { name_format, label, expected } in cases {
        let name = name_format.prefix(label, UUID) + "0000000007";
        assert_eq!(name_format.parse(&name).map(|entry| entry.label), Some(expected), "{name}");
    }
}

#[test]
fn names_in_other_formats_are_not_entries() {
    let table = [
        // The UUID is missing, or has a `z` among its hex digits.
        (NameFormat::Native, "e-0000000007"),
        (NameFormat::Native, "e-zbe498f4-e420-4aaa-bb40-031367eba665-0000000007"),
        // The sign digit says positive, but the priority is -1.
        (NameFormat::NativePriority, "e-1FFFFFFFF-3be498f4-e420-4aaa-bb40-031367eba665-0000000007"),
        // The priority is missing.
        (NameFormat::NativePriority, "e-3be498f4-e420-4aaa-bb40-031367eba665-0000000007"),
        // The sequence number is too short.
        (NameFormat::Simple, "qn-7"),
        // The priority is missing, signed or empty.
        (NameFormat::Kazoo, "entry-0000000007"),
        (NameFormat::Kazoo, "entry-+05-0000000007"),
        (NameFormat::Kazoo, "entry--0000000007"),
        // These two formats share a prefix, but must reject each other's names.
        (NameFormat::Curator, "queue-1000000050000000007"),
        (NameFormat::CuratorPriority, "queue-0000000007"),
        // 2 is not a sign digit, and neither `+` nor `é` is a hex digit.
        (NameFormat::CuratorPriority, "queue-2000000050000000007"),
        (NameFormat::CuratorPriority, "queue-1+00000050000000007"),
        (NameFormat::CuratorPriority, "queue-1é"),
        // The time is empty or negative.
        (NameFormat::Delay, "queue-||0000000007"),
        (NameFormat::Delay, "queue-|-1|0000000007"),
        // The id and its delimiters are missing.
        (NameFormat::Id, "queue-0000000007"),
    ];
    for (name_format, name) in table {
        assert_eq!(name_format.parse(name), None, "{name_format:?}: {name}");
    }
    // No format accepts an unrelated node, a bare number or a bare prefix.
    for name_format in FORMATS {
        for name in ["", "config", "receipts", "0000000007", "e-", "entry-", "queue-", "queue-|"] {
            assert_eq!(name_format.parse(name), None, "{name_format:?}: {name}");
        }
    }
}

#[test]
fn lower_priorities_and_earlier_times_come_first() {
    let named = |name_format: NameFormat, rank, number| name_format.prefix(Label::Rank(rank), UUID) + number;
    for name_format in [NameFormat::NativePriority, NameFormat::CuratorPriority] {
        let ranks = [i64::from(i32::MIN), -1, 0, 5, i64::from(i32::MAX)];
        let expected: Vec<_> = ranks.iter().map(|rank| named(name_format, *rank, "0000000003")).collect();
        assert!(expected.is_sorted(), "other clients sort them as text: {expected:?}");
        let reversed = expected.iter().rev().map(String::as_str);
        let order: Vec<_> = name_format.parse_sorted(reversed).iter().map(|entry| entry.name).collect();
        assert_eq!(order, expected);
    }
    // These times have eight and nine digits, so sorting them as text would give the wrong
    // order.
    let early = named(NameFormat::Delay, 0xFFFF_FFFF, "0000000009");
    let late = named(NameFormat::Delay, 1 << 32, "0000000001");
    let order = NameFormat::Delay.parse_sorted([late.as_str(), "config", early.as_str()].into_iter());
    assert_eq!(order.iter().map(|entry| entry.name).collect::<Vec<_>>(), [&early, &late]);
}

#[test]
fn a_counter_past_its_end_sorts_after_earlier_numbers() {
    let names = ["qn--2147483648", "qn-2147483647", "qn-2147483646"];
    let order: Vec<_> = NameFormat::Simple.parse_sorted(names.into_iter()).iter().map(|entry| entry.name).collect();
    // The server's counter is exhausted at `i32::MAX`, and then no longer shows which node came
    // first. So `i32::MAX` and the negative number compare as equal, and keep their input order.
    assert_eq!(order, ["qn-2147483646", "qn--2147483648", "qn-2147483647"]);
}
