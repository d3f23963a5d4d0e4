//! Connect strings, ACLs and other types with a text form print as text that parses to the same
//! value.

use std::{
    fmt::{Debug, Display},
    str::{self, FromStr},
};

use bytes::Bytes;
use zk_proto::{
    Chroot, ConnectString, Server, Servers,
    acl::Perms,
    admin::{Member, Word},
    record::Acl,
    wire::Text,
};

/// Checks one input, whose bytes are the text.
pub fn check(data: &[u8]) {
    let wire = Text::from_wire(Bytes::copy_from_slice(data));
    assert_eq!(wire.as_wire(), data, "`Text` changed the bytes");
    let Ok(text) = str::from_utf8(data) else { return };
    assert_eq!(wire.as_str(), text);
    if let Some(parsed) = check_roundtrip::<ConnectString>(text) {
        assert!(parsed.servers.iter().all(|server| server.port != 0 && !server.host.is_empty()), "{text:?}");
    }
    // A `Member` is a server's line in the ensemble's configuration.
    if let Some(member) = Member::parse(text) {
        let mut addresses = member.plain.into_iter().chain(member.secure);
        assert!(addresses.all(|(host, port)| text.contains(host) && port != 0), "{text:?}");
    }
    check_roundtrip::<Servers>(text);
    check_roundtrip::<Server>(text);
    check_roundtrip::<Chroot>(text);
    check_roundtrip::<Perms>(text);
    check_roundtrip::<Word>(text);
    check_roundtrip::<Acl>(text);
    if let Ok(list) = Acl::parse_list(text) {
        let max_entries = text.split([',', '\r', '\n']).count();
        assert!((1..=max_entries).contains(&list.len()), "{text:?}");
    }
}

/// Parses `text`, and checks that the value can be printed and parsed again.
fn check_roundtrip<T>(text: &str) -> Option<T>
where
    T: FromStr<Err: Display> + Display + PartialEq + Debug,
{
    match text.parse::<T>() {
        Ok(parsed) => {
            let printed = parsed.to_string();
            match printed.parse::<T>() {
                Ok(again) => assert_eq!(again, parsed, "{text:?} is printed as {printed:?}"),
                Err(error) => panic!("{text:?} is printed as {printed:?}: {error}"),
            }
            Some(parsed)
        }
        Err(error) => {
            // The error message is not empty, and stays short even for a long input.
            assert!((1..2000).contains(&error.to_string().len()), "{text:?}: {error}");
            None
        }
    }
}
