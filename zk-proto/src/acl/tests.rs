//! Tests the text form of permissions and ACLs, which is that of ZooKeeper's shell (`zkCli.sh`),
//! and the ids of the `digest` scheme.

use super::*;
use alloc::string::ToString;

#[test]
fn permissions_print_as_the_shell_prints_them() {
    assert_eq!(Perms::ALL.to_string(), "cdrwa");
    assert_eq!((Perms::READ | Perms::WRITE).to_string(), "rw");
    // Bits that ZooKeeper does not define follow in hex.
    assert_eq!(Perms(0x41).to_string(), "r+0x40");
}

#[test]
fn permissions_round_trip_and_invalid_letters_are_rejected() {
    // Every combination of the five permissions and one undefined bit, and then the extremes.
    for perms in (0..64).chain([i32::MIN, i32::MAX, -1]).map(Perms) {
        assert_eq!(perms.to_string().parse(), Ok(perms));
    }
    assert_eq!("awr".parse(), Ok(Perms::ADMIN | Perms::WRITE | Perms::READ));
    // A malformed hex suffix is reported at its `+`.
    for (text, found) in [("rx", 'x'), ("r w", ' '), ("R", 'R'), ("r+0xg", '+'), ("+0x", '+'), ("+0x-1", '+')] {
        assert_eq!(text.parse::<Perms>(), Err(PermsError { found }), "{text}");
    }
}

#[test]
fn presets_are_those_of_zookeeper() {
    let text = |list: Vec<Acl>| list.iter().map(Acl::to_string).collect::<Vec<_>>().join(" ");
    assert_eq!(text(Acl::open()), "world:anyone:cdrwa");
    assert_eq!(text(Acl::read_only()), "world:anyone:r");
    assert_eq!(text(Acl::creator_all()), "auth::cdrwa");
    assert_eq!(text(Acl::creator_all_others_read()), "auth::cdrwa world:anyone:r");
}

#[cfg(feature = "digest-id")]
#[test]
fn digest_ids_are_those_of_real_servers() {
    assert_eq!(digest_id("u", "p"), "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=");
    assert_eq!(digest_id("super", "test"), "super:D/InIHSb7yEEbrWz8b9l71RjZJU=");
    // Both hash `u:p:q`, and the server takes the text before the first colon as the user.
    assert_eq!(digest_id("u:p", "q"), "u:VIgTKUjc2iscZoJn2UUrdGNNgW4=");
    assert_eq!(digest_id("u", "p:q"), "u:VIgTKUjc2iscZoJn2UUrdGNNgW4=");
}
