//! Tests parsing and printing ACLs as text: entries `scheme:id:permissions`, separated by commas.
//! The permissions are letters from `cdrwa`: create, delete, read, write and admin.
//!
//! An id may itself contain colons and commas. For example, the id of an `x509` entry is a
//! certificate's *subject*, such as `CN=app,O=Lab`. `str::parse` takes one entry literally.
//! `Acl::parse_list` is for user input: it finds where entries end, and rejects likely typos.

use alloc::string::ToString;

use super::*;

#[test]
fn entries_survive_a_round_trip() {
    // `auth::cdrwa` has an empty id, and `ip:::1:r` has the IPv6 address `::1`.
    for entry in ["world:anyone:cdrwa", "auth::cdrwa", "digest:bob:aGFzaA==:rw", "ip:::1:r", "world:anyone:"] {
        assert_eq!(entry.parse::<Acl>().unwrap().to_string(), entry);
    }
    assert_eq!("world:anyone:awrdc".parse(), Ok(Acl::anyone(Perms::ALL)));
}

#[test]
fn invalid_entries_are_refused() {
    for bad in ["", "world", "world:anyone", ":anyone:r", "world:anyone:x", "world:anyone:R"] {
        assert!(bad.parse::<Acl>().is_err(), "{bad}");
    }
}

#[test]
fn a_list_is_split_between_entries_but_not_at_commas_in_ids() {
    let entries = [
        "x509:CN=a,O=Lab\\, Inc.,C=US:r",
        // `auth` may have the form `auth:user:password:permissions`. The password here is `p,w`.
        "auth:bob:p,w:cdrwa",
        // Joined, the next two begin `auth:bob:rw,digest:Doe`, which resembles that form. They must
        // still be split, because `Doe` is not a set of permissions.
        "auth:bob:rw",
        "digest:Doe, Jo:AA==:w",
        "x509:CN=system:node:b,O=system:nodes:a",
        "ip:fe80::a:r",
        "world:anyone:r",
    ];
    for separator in [",", " , ", ",\r\n", "\n,", "\n", "\r\n\r\n"] {
        let list = Acl::parse_list(&entries.join(separator)).unwrap();
        assert_eq!(list.iter().map(Acl::to_string).collect::<Vec<_>>(), entries);
    }
}

/// A server compares an entry's id, as text, with the client's subject as Java prints it. Any other
/// spelling would match no client.
#[test]
fn a_subject_gets_the_spelling_of_java() {
    for (typed, stored) in [
        ("CN=app, O=Lab", "CN=app,O=Lab"),
        ("cn=app ; s=CA", "CN=app,ST=CA"),
        // Spaces around `=` identify OpenSSL's output, which has the reverse of Java's order.
        ("O = Lab, CN = app", "CN=app,O=Lab"),
        // Spaces around `+`, which joins attributes, are dropped. Those inside a value are kept.
        ("CN=a + OU=b  c", "CN=a+OU=b  c"),
        // Java uses backslashes instead of quotes, and does not escape UTF-8.
        (r#"CN=a, O="Lab, Inc.""#, r"CN=a,O=Lab\, Inc."),
        (r#"CN="a=b#c<d>;+\"""#, r#"CN=a\=b\#c\<d\>\;\+\""#),
        (r##"CN="a ", O="#b""##, r"CN=a\ ,O=\#b"),
        (r"CN=M\C3\BCller", "CN=Müller"),
        // Java writes attributes that RFC 2253 does not name as an OID and hex-encoded DER.
        ("EMAILADDRESS=a@b.c, SERIALNUMBER=12", "1.2.840.113549.1.9.1=#16056140622e63,2.5.4.5=#13023132"),
        // `GIVENNAME` would need DER too, but only the certificate shows which string type to
        // encode. The parser cannot know Java's spelling, so it leaves the subject unchanged.
        ("GIVENNAME=Jo, CN=a", "GIVENNAME=Jo, CN=a"),
        // Unchanged: this id is not a list of attributes.
        ("spiffe://lab/app", "spiffe://lab/app"),
    ] {
        // A subject that already has Java's spelling must keep it.
        for subject in [typed, stored] {
            let list = Acl::parse_list(&alloc::format!("x509:{subject}:r, world:anyone:r")).unwrap();
            assert_eq!(list, [Acl::x509(Perms::READ, stored), Acl::anyone(Perms::READ)], "{subject}");
        }
    }
}

/// Only subjects that a user has typed into a list get Java's spelling. An entry that was read from
/// a server must parse back exactly, or copying an ACL would change it. So the space before `O`
/// stays.
#[test]
fn a_stored_subject_keeps_its_spelling() {
    let entry = Acl::x509(Perms::READ, "CN=a, O=b");
    assert_eq!("x509:CN=a, O=b:r".parse().as_ref(), Ok(&entry));
    // The same entry as zkCli's `getAcl` prints it.
    assert_eq!(Acl::parse_list("'x509,'CN=a%2C O=b\n: r").unwrap(), [entry]);
}

/// zkCli's `getAcl` prints two lines per entry: `'scheme,'id` and `: permissions`. In the id, it
/// writes `,` as `%2C`, `}` as `%7D`, and `%` as `%25`.
#[test]
fn a_list_is_read_as_zkcli_prints_it() {
    // As saved on Windows, with a byte order mark and CRLF. `%252C` must be decoded only once.
    let printed = "\u{feff}'x509,'CN=a b%2CO=5%252C%7D\r\n: cdrwa\r\n'world,'anyone\r\n: r\r\n";
    let expected = [Acl::x509(Perms::ALL, "CN=a b,O=5%2C}"), Acl::anyone(Perms::READ)];
    assert_eq!(Acl::parse_list(printed).unwrap(), expected);
    // The line with the permissions is missing.
    assert_eq!(Acl::parse_list("'world,'anyone"), Err(AclError::Format));
}

/// Each text could be one entry with a long id, such as `kafka:cdrwa world:anyone`. More likely, it
/// is two entries with a typo, and the long id would match no client. So the parser refuses the
/// text instead of guessing.
#[test]
fn an_entry_that_may_be_two_is_refused() {
    for bad in [
        "sasl:kafka:cdrwa world:anyone:r",
        // `own` stands for a custom scheme.
        "sasl:kafka:cdrwa;own:bob:r",
        "sasl:kafka:cdrwaworld:anyone:r",
        // A literal backslash and `n`, typed in place of a line break.
        "sasl:kafka:cdrwa\\nworld:anyone:r",
        "sasl:kafka:cdrwa.world:anyone:r",
        "sasl:kafka:cdrwa:world:anyone:r",
        "sasl:kafka world:anyone:r",
        // `cdrwa,world` could be a password, but it begins like permissions.
        "auth:bob:cdrwa,world:r",
        // Likewise, `a:cdrwa` could be the value of `CN`, but it ends like an entry.
        "x509:CN=a:cdrwa,CN=b:r",
    ] {
        assert_eq!(Acl::parse_list(bad), Err(AclError::Ambiguous), "{bad}");
    }
}

#[test]
fn a_list_with_an_empty_or_incomplete_entry_is_refused() {
    let with_empty_entry = ["", " ", "auth::r,", ",auth::r"];
    // The first entry lacks valid permissions. Its id must not extend to the final `:r`.
    let with_bad_permissions = ["sasl:bob,auth::r", "sasl:bob:x,auth::r", "x509:CN=a,auth::r"];
    for bad in with_empty_entry.into_iter().chain(with_bad_permissions) {
        assert!(Acl::parse_list(bad).is_err(), "{bad}");
    }
}
