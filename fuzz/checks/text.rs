//! A text that is parsed, as any type, is printed in a form that means the same.

use std::{
    fmt::{Debug, Display},
    str::{self, FromStr},
};

use bytes::Bytes;
use zk_proto::{
    Chroot, ConnectString, Server, Servers, Utf16,
    acl::Perms,
    admin::{Member, Word},
    record::Acl,
    wire::Text,
};

/// Checks one input, whose bytes are the text.
pub fn check(data: &[u8]) {
    let wire = Text::from_wire(Bytes::copy_from_slice(data));
    assert_eq!(wire.as_wire(), data, "a text keeps its bytes");
    if let Some((encoding, text)) = Utf16::detect(data).and_then(|found| Some((found, found.decode(data)?))) {
        assert_eq!(encoding.mark_bytes + 2 * text.encode_utf16().count(), data.len(), "UTF-16 is decoded whole");
    }
    let Ok(text) = str::from_utf8(data) else { return };
    assert_eq!(wire.as_str(), text);
    if let Some(parsed) = printed_alike::<ConnectString>(text) {
        assert!(parsed.servers.iter().all(|server| server.port != 0 && !server.host.is_empty()), "{text:?}");
    }
    if let Some(member) = Member::parse(text) {
        let mut addresses = member.plain.into_iter().chain(member.secure);
        assert!(addresses.all(|(host, port)| text.contains(host) && port != 0), "{text:?}");
    }
    printed_alike::<Servers>(text);
    printed_alike::<Server>(text);
    printed_alike::<Chroot>(text);
    printed_alike::<Perms>(text);
    printed_alike::<Word>(text);
    printed_alike::<Acl>(text);
    if let Ok(list) = Acl::parse_list(text) {
        assert!((1..=text.split([',', '\r', '\n']).count()).contains(&list.len()), "{text:?}");
    }
}

/// Parses a text, and checks that what was understood survives being printed.
fn printed_alike<T>(text: &str) -> Option<T>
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
            // Messages do not grow with the text.
            assert!((1..2000).contains(&error.to_string().len()), "{text:?}: {error}");
            None
        }
    }
}
