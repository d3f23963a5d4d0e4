use super::*;

#[test]
fn a_connection_with_a_session_has_all_values() {
    let text = " /127.0.0.1:41234[1](queued=0,recved=2,sent=2,sid=0x100000f0a0b0001,lop=GETD,est=1700000000000,to=10000,\
                lcxid=0x1,lzxid=0x5,lresp=17,llat=0,minlat=0,avglat=0,maxlat=3)\n /10.0.0.9:5[0](queued=0,recved=1,sent=0)\n\n";

    let connections = parse_all(text).unwrap();

    let [with, without] = &connections[..] else { panic!("{connections:?}") };
    assert_eq!(with.peer, "127.0.0.1:41234");
    assert_eq!(with.session(), Some(SessionId(0x0100_000f_0a0b_0001)));
    assert_eq!(with.get("lop"), Some("GETD"));
    assert_eq!(with.number("to"), Some(10_000));
    assert_eq!(with.number("lcxid"), None, "`number` must not parse hexadecimal");
    assert_eq!(without.peer.as_str(), "10.0.0.9:5");
    assert_eq!(without.session(), None);
}

#[test]
fn a_line_of_another_form_is_rejected() {
    // An empty line, and lines without the leading space, the `[0]`, the `)` and the `=`.
    for line in ["", "/1:2[0](a=1)", " /1:2(a=1)", " /1:2[0](a=1", " /1:2[0](a)"] {
        assert_eq!(parse(line), None, "{line:?}");
    }
    assert_eq!(parse_all("\n"), Some(Vec::new()));
}

#[test]
fn session_ids_with_the_highest_bit_are_negative() {
    assert_eq!(parse_hex("0xffffffffffffffff"), Some(-1));
    assert_eq!(parse_hex("0x0"), Some(0));
    for bad in ["0x", "12", "0x10000000000000000", "0x+1", "0xg"] {
        assert_eq!(parse_hex(bad), None, "{bad}");
    }
}
