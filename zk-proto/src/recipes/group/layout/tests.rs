use super::*;

#[test]
fn names_of_other_libraries_are_parsed_as_members() {
    struct Case {
        layout: GroupLayout,
        name: &'static str,
        data: &'static str,
        /// The id and the payload.
        expected: Option<(&'static str, &'static str)>,
    }
    let cases = [
        Case { layout: GroupLayout::Curator, name: "worker-1", data: "here", expected: Some(("worker-1", "here")) },
        Case {
            layout: GroupLayout::KazooParty,
            name: "2df2301d2b0546b1a40cb7594efb1a35__party__",
            data: "ann",
            expected: Some(("ann", "")),
        },
        Case {
            layout: GroupLayout::KazooParty,
            name: "2df2301d2b0546b1a40cb7594efb1a35__lock__0000000000",
            data: "ann",
            expected: None,
        },
        Case {
            layout: GroupLayout::KazooShallowParty,
            name: "2df2301d2b0546b1a40cb7594efb1a35-ann-2",
            data: "ann-2",
            expected: Some(("ann-2", "ann-2")),
        },
        Case { layout: GroupLayout::KazooShallowParty, name: "stranger", data: "", expected: None },
    ];
    for Case { layout, name, data, expected } in cases {
        let expected = expected.map(|(id, payload)| (id.to_string(), Bytes::from(payload)));
        assert_eq!(layout.read(name, &Bytes::from(data)), expected, "{layout:?} {name}");
    }
}
