//! ACLs in the in-memory server: validation, the stored form, and permission checks.

use zk_proto::{
    acl::Perms,
    code::ErrorCode,
    record::{Acl, Id},
    wire::Text,
};

use crate::server::{
    connections::identities::{self, Identity},
    java,
    options::{Options, Version},
};

/// Returns whether an ACL grants one of the `wanted` permissions to a connection with these
/// identities.
pub(crate) fn allows(list: &[Acl], wanted: Perms, identities: &[Identity]) -> bool {
    if list.is_empty() || identities.iter().any(Identity::is_super) {
        return true;
    }
    list.iter().filter(|acl| acl.perms.0 & wanted.0 != 0).any(|acl| {
        let (scheme, id) = scheme_and_id(&acl.id);
        let is_for_anyone = scheme == "world" && id == "anyone";
        is_for_anyone || identities.iter().any(|identity| identities::matches(identity, scheme, id))
    })
}

/// Validates an ACL, and returns it as it is stored: without duplicates, `auth` replaced by the
/// identities of the connection.
///
/// # Errors
///
/// `InvalidAcl` for ACLs that real servers refuse, `MarshallingError` for null ids, which make
/// real servers fail.
pub(crate) fn to_stored(
    list: Option<&[Acl]>,
    identities: &[Identity],
    options: &Options,
) -> Result<Vec<Acl>, ErrorCode> {
    if options.version.is_keeper() {
        return to_stored_by_keeper(list.unwrap_or_default(), identities, options.version);
    }
    let mut stored = Vec::new();
    for acl in without_duplicates(list.unwrap_or_default())? {
        let scheme = acl.id.scheme.as_ref().ok_or(ErrorCode::InvalidAcl)?;
        let scheme = java::decode_string(scheme);
        let id = || acl.id.id.as_ref().map(java::decode_string).ok_or(ErrorCode::MarshallingError);
        match &*scheme {
            "world" if id()? == "anyone" => stored.push(Acl::new(acl.perms, "world", "anyone")),
            "auth" => {
                let entries = expand_auth(acl.perms, identities);
                if entries.is_empty() {
                    return Err(ErrorCode::InvalidAcl);
                }
                stored.extend(entries);
            }
            // Servers without SASL do not know the scheme.
            "sasl" if options.sasl_users.is_empty() => return Err(ErrorCode::InvalidAcl),
            "x509" if !options.certificates => return Err(ErrorCode::InvalidAcl),
            scheme @ ("digest" | "ip" | "sasl" | "x509") => {
                let id = id()?;
                // 3.4 can match addresses against networks, but does not accept networks in a new
                // ACL.
                let is_unsupported = options.version < Version::V3_5 && scheme == "ip" && id.contains('/');
                if is_unsupported || identities::is_valid(scheme, &id) != Some(true) {
                    return Err(ErrorCode::InvalidAcl);
                }
                stored.push(entry(acl.perms, scheme, &id));
            }
            _ => return Err(ErrorCode::InvalidAcl),
        }
    }
    if stored.is_empty() { Err(ErrorCode::InvalidAcl) } else { Ok(stored) }
}

/// As [`to_stored`], for ClickHouse Keeper (`fixupACL`). It drops the entries that it cannot use,
/// and refuses an ACL if none was usable. An open ACL is stored as an empty one.
fn to_stored_by_keeper(list: &[Acl], identities: &[Identity], version: Version) -> Result<Vec<Acl>, ErrorCode> {
    let mut stored = Vec::new();
    for acl in list {
        match scheme_and_id(&acl.id) {
            ("auth", _) => stored.extend(expand_auth(acl.perms, identities)),
            // The id of a digest must be `user:hash`.
            ("digest", id) if id.matches(':').count() != 1 => return Err(ErrorCode::InvalidAcl),
            ("digest", _) | ("world", "anyone") => stored.push(acl.clone()),
            _ => {}
        }
    }
    if stored.is_empty() && !list.is_empty() {
        return Err(ErrorCode::InvalidAcl);
    }
    if version == Version::Keeper {
        // The old Keeper stores no `world` entries at all.
        stored.retain(|acl| scheme_and_id(&acl.id).0 != "world");
    } else {
        // 26.6 drops this entry even beside others, which closes the node (ClickHouse#120177).
        stored.retain(|acl| *acl != Acl::anyone(Perms::ALL));
    }
    Ok(stored)
}

/// Returns the entries that replace an `auth` entry: one for each authenticated identity.
fn expand_auth(perms: Perms, identities: &[Identity]) -> Vec<Acl> {
    let authenticated = identities.iter().filter(|identity| identity.is_authenticated());
    authenticated.map(|identity| entry(perms, identity.scheme, &identity.id)).collect()
}

fn without_duplicates(list: &[Acl]) -> Result<Vec<&Acl>, ErrorCode> {
    let mut unique: Vec<&Acl> = Vec::with_capacity(list.len());
    for acl in list {
        if !contains(&unique, acl)? {
            unique.push(acl);
        }
    }
    Ok(unique)
}

fn contains(list: &[&Acl], acl: &Acl) -> Result<bool, ErrorCode> {
    for other in list {
        if equals(acl, other)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether two entries are equal. Like real servers, compares field by field until one
/// differs, and fails if it reaches a null field of `acl`.
fn equals(acl: &Acl, other: &Acl) -> Result<bool, ErrorCode> {
    if acl.perms != other.perms {
        return Ok(false);
    }
    for (field, other) in [(&acl.id.scheme, &other.id.scheme), (&acl.id.id, &other.id.id)] {
        let field = field.as_ref().ok_or(ErrorCode::MarshallingError)?;
        if other.as_ref().map(java::decode_string) != Some(java::decode_string(field)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns an entry as clients without the ADMIN permission see it: digests lack their hash.
pub(crate) fn without_digest_hash(acl: &Acl) -> Acl {
    match scheme_and_id(&acl.id) {
        ("digest", id) => entry(acl.perms, "digest", &format!("{}:x", id.split(':').next().unwrap_or_default())),
        _ => acl.clone(),
    }
}

fn entry(perms: Perms, scheme: &str, id: &str) -> Acl {
    Acl { perms, id: Id { scheme: Some(Text::from(scheme)), id: Some(java::encode_string(id)) } }
}

/// Returns the scheme and the id, with null as the empty string.
fn scheme_and_id(id: &Id) -> (&str, &str) {
    (id.scheme.as_deref().unwrap_or_default(), id.id.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeper_drops_unusable_entries_and_stores_an_open_acl_as_empty() {
        /// An ACL, and what old and current ClickHouse Keeper store for it; `None` if it is
        /// refused.
        struct Case {
            given: &'static str,
            old: Option<&'static str>,
            current: Option<&'static str>,
        }
        // The connection has not authenticated, so an `auth` entry expands to nothing.
        let identities = [Identity::of_address([127, 0, 0, 1].into())];
        let cases = [
            Case { given: "", old: Some(""), current: Some("") },
            Case { given: "world:anyone:cdrwa", old: Some(""), current: Some("") },
            Case { given: "world:anyone:r", old: Some(""), current: Some("world:anyone:r") },
            Case { given: "world:anyone:cdrwa digest:a:1:r", old: Some("digest:a:1:r"), current: Some("digest:a:1:r") },
            Case {
                given: "world:anyone:cdrw digest:a:1:r",
                old: Some("digest:a:1:r"),
                current: Some("world:anyone:cdrw digest:a:1:r"),
            },
            // Keeper does not support the scheme `ip`, so only the digest is usable.
            Case {
                given: "ip:127.0.0.1:r auth::r digest:a:1:r",
                old: Some("digest:a:1:r"),
                current: Some("digest:a:1:r"),
            },
            // No entry is usable.
            Case { given: "ip:127.0.0.1:r auth::r", old: None, current: None },
            // The digest `a` lacks its hash, which invalidates the whole ACL.
            Case { given: "world:anyone:r digest:a:r", old: None, current: None },
        ];
        let parse = |text: &str| text.split_whitespace().map(|entry| entry.parse().unwrap()).collect::<Vec<Acl>>();
        for Case { given, old, current } in cases {
            let stored = [Version::Keeper, Version::Keeper26]
                .map(|version| to_stored_by_keeper(&parse(given), &identities, version).ok());
            assert_eq!(stored, [old.map(parse), current.map(parse)], "{given}");
        }
    }

    #[test]
    fn the_super_user_and_an_empty_acl_allow_everything() {
        let super_user = Identity { scheme: "super", id: String::new() };

        assert!(allows(&[Acl::new(Perms::NONE, "world", "anyone")], Perms::WRITE, &[super_user]));
        assert!(allows(&[], Perms::WRITE, &[]));
    }
}
