//! Replaces entries of the scheme `auth` by the ids that they stand for.
//!
//! A server does that when it stores an ACL. An edit and a dry run need the ids beforehand, to
//! compare them with stored entries.
//!
//! Servers ignore the id of an `auth` entry. So `auth:bob:secret:w`, which zkCli's users often
//! write, stands for the caller, whether that is Bob or not.

use zk_proto::{
    AuthInfo,
    acl::{Perms, digest_id},
    record::Acl,
};

use super::{UNCHANGED, grants::Grants};
use crate::{
    failure::{About, Exit, Failure, ReadError},
    session::Session,
    tree::acl_entries::has_scheme,
};

/// Returns `entries` with an entry for each id of the session in place of each `auth` entry. Fails
/// if such an entry names another identity.
///
/// `credentials` are those of the command's options, and `path` is the node to change.
pub(crate) fn expand_auth(
    session: &Session,
    path: &str,
    credentials: &[AuthInfo],
    entries: &[Acl],
) -> Result<Vec<Acl>, Failure> {
    if !has_auth_entry(entries) {
        return Ok(entries.to_vec());
    }
    let own = own_entries(session, path, credentials).map_err(|failure| failure.with_note(UNCHANGED)).about(path)?;
    let mut names = entries.iter().filter(|entry| has_scheme(entry, "auth")).filter_map(|entry| entry.id.id.as_deref());
    if names.any(|name| !means_caller(name, &own)) {
        // The message omits the name, which may contain a password.
        let message = "an entry of the scheme auth can stand only for this command's credentials, but names others: \
                       write auth::PERMISSIONS for your own, or digest:ID:PERMISSIONS for another user, with the id \
                       that \"zk digest USER:PASSWORD\" prints";
        return Err(Failure::usage(message).with_note(UNCHANGED).about(path));
    }
    Ok(with_own_ids(entries, &own))
}

pub(super) fn has_auth_entry(acl: &[Acl]) -> bool {
    acl.iter().any(|entry| has_scheme(entry, "auth"))
}

/// Returns `acl` with an entry for each id of `own` in place of each `auth` entry.
pub(super) fn with_own_ids(acl: &[Acl], own: &[Acl]) -> Vec<Acl> {
    let expand = |entry: &Acl| {
        if !has_scheme(entry, "auth") {
            return vec![entry.clone()];
        }
        own.iter().map(|own| Acl { perms: entry.perms, id: own.id.clone() }).collect()
    };
    acl.iter().flat_map(expand).collect()
}

/// Returns whether the `name` in an `auth` entry is blank, or names one of the ids in `own`. It may
/// begin with that id's scheme, as the value of `--auth` does.
fn means_caller(name: &str, own: &[Acl]) -> bool {
    // Java code writes the empty id as `""`, and people copy the quotes.
    let is_blank = name.split(':').all(|part| matches!(part, "" | "\"\"" | "''"));
    let is_named_with_scheme =
        |own: &Acl| name.split_once(':').is_some_and(|(scheme, name)| has_scheme(own, scheme) && is_named(own, name));
    is_blank || own.iter().any(|own| is_named(own, name) || is_named_with_scheme(own))
}

/// Returns whether `name` means the id of `own`. It may be that id, `USER`, `USER:` or
/// `USER:PASSWORD`.
fn is_named(own: &Acl, name: &str) -> bool {
    let id = own.id.id.as_deref().unwrap_or_default();
    if name == id {
        return true;
    }
    let (user, password) = name.split_once(':').unwrap_or((name, ""));
    if !has_scheme(own, "digest") {
        return user == id;
    }
    if password.is_empty() {
        return id.split_once(':').is_some_and(|(own_user, _)| own_user == user);
    }
    // Each password of a user is an identity of its own.
    digest_id(user, password) == id
}

/// Returns an entry with all permissions for each id under which the session has authenticated.
pub(super) fn own_entries(session: &Session, path: &str, credentials: &[AuthInfo]) -> Result<Vec<Acl>, Failure> {
    let unknown_ids = || {
        let advice = "name them in the entries (\"zk digest\", \"zk x509\")";
        Failure::new(Exit::Other, format_args!("cannot tell which ids the scheme auth stands for: {advice}"))
    };
    let identities =
        session.read(session.client.who_am_i()).map_err(|ReadError(error)| match Failure::from(error) {
            failure if failure.code() == Exit::Other as u8 => unknown_ids().with_note("servers before 3.7 do not tell"),
            failure => failure,
        })?;
    // `whoAmI` omits the hashes of digest ids, so compute these ids from the passwords.
    let mut own = Vec::new();
    for entry in credentials.iter().filter_map(digest_entry) {
        if !own.contains(&entry) {
            own.push(entry);
        }
    }
    // A server may use another hash algorithm, and `addauth` in the shell adds further passwords.
    let grants = Grants::probe(session, &session.client.root().to_server(path), [&*own].into_iter())?;
    let digest_ids = identities.iter().filter(|info| info.auth_scheme.as_deref() == Some("digest")).count();
    if digest_ids != own.len() || !own.chunks(1).all(|entry| grants.may_allow(entry, Perms::ALL)) {
        return Err(unknown_ids());
    }
    for info in &identities {
        match (info.auth_scheme.as_deref(), info.user.as_deref()) {
            // Servers do not count an address or the super user's mark as credentials.
            (Some("digest" | "ip" | "super"), _) => {}
            (Some(scheme @ ("sasl" | "x509")), Some(id)) => own.push(Acl::new(Perms::ALL, scheme, id)),
            _ => return Err(unknown_ids()),
        }
    }
    if own.is_empty() {
        let message = "invalid ACL: it has an entry of the scheme auth, and this command has no credentials (--auth)";
        return Err(Failure::new(Exit::Other, message));
    }
    Ok(own)
}

fn digest_entry(credentials: &AuthInfo) -> Option<Acl> {
    let secret = credentials.secret.0.as_deref().filter(|_| credentials.scheme == "digest")?;
    let (user, password) = std::str::from_utf8(secret).ok()?.split_once(':')?;
    Some(Acl::digest(Perms::ALL, &digest_id(user, password)))
}
