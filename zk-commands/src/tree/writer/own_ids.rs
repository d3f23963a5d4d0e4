//! Replaces entries of the scheme `auth` by the ids that they stand for.
//!
//! A server does that when it stores an ACL. An edit and a dry run need the ids beforehand, to
//! compare them with stored entries.
//!
//! Servers ignore the id of an `auth` entry. So `auth:bob:secret:w`, which zkCli's users often
//! write, applies to every identity of the caller, whether Bob is among them or not. An edit applies
//! it only to the identity that it names. Other commands refuse it in their arguments unless it
//! names their only identity.

use std::collections::BTreeMap;

use zk_proto::{
    AuthInfo,
    acl::{Perms, digest_id},
    record::Acl,
};

use super::{UNCHANGED, grants::Grants};
use crate::{
    failure::{About, Exit, Failure, ReadError},
    note::warn_once,
    options::Options,
    session::{self, Session},
    tree::acl_entries::has_scheme,
};

const NAME_IS_IGNORED: &str = "servers ignore the name in an entry of the scheme auth, and give its permissions to all \
                               of this command's identities";
const ADVICE: &str = "write auth::PERMISSIONS for all of your credentials, or digest:ID:PERMISSIONS for one user, with \
                      the id that \"zk digest USER:PASSWORD\" prints";

/// Returns `entries` with the ids that each `auth` entry stands for in its place. Fails if such an
/// entry names none of the session's identities.
///
/// `path` is the node to change.
pub(crate) fn expand_auth(
    session: &Session,
    path: &str,
    options: &Options,
    entries: &[Acl],
) -> Result<Vec<Acl>, Failure> {
    if !has_auth_entry(entries) {
        return Ok(entries.to_vec());
    }
    let own = own_entries(session, path, options).map_err(|failure| failure.with_note(UNCHANGED)).about(path)?;
    with_named_ids(entries, &own).ok_or_else(|| {
        // The message omits the name, which may contain a password.
        let problem = "an entry of the scheme auth can stand only for this command's credentials, but names others";
        Failure::usage(format_args!("{problem}: {ADVICE}")).with_note(UNCHANGED).about(path)
    })
}

/// Returns `acl` with the command's identity in place of `auth`, if a single password is its only
/// credential. Sends no request.
pub(crate) fn with_sole_identity(options: &Options, acl: &[Acl]) -> Result<Vec<Acl>, Failure> {
    let identity = AuthNames::new(options)?.sole_identity;
    let expand = |entry: &Acl| match &identity {
        Some(identity) if has_scheme(entry, "auth") => Acl { perms: entry.perms, ..identity.clone() },
        _ => entry.clone(),
    };
    Ok(acl.iter().map(expand).collect())
}

/// Checks the names in the `auth` entries of a command's arguments, or in the default ACL if `acl`
/// is empty.
pub(crate) fn check_auth_names(options: &Options, acl: &[Acl]) -> Result<(), Failure> {
    let names = AuthNames::new(options)?;
    if acl.is_empty() {
        names.warn_if_ignored(&options.default_acl()?.unwrap_or_default());
        return Ok(());
    }
    if names.may_be_ignored(acl) {
        return Err(name_refusal());
    }
    Ok(())
}

fn name_refusal() -> Failure {
    Failure::usage(format_args!("{NAME_IS_IGNORED}: {ADVICE}")).with_note(UNCHANGED)
}

/// Checks the names in `auth` entries that the server will expand. Sends no request.
pub(super) struct AuthNames {
    /// The command's identity, if a single password is its only credential.
    sole_identity: Option<Acl>,
}

impl AuthNames {
    pub(super) fn new(options: &Options) -> Result<Self, Failure> {
        let settings = options.settings()?;
        let has_others = settings.sasl.is_some() || settings.tls.cert.is_some() || settings.tls.key_store.is_some();
        let mut passwords = digest_entries(options)?;
        Ok(Self { sole_identity: if has_others || passwords.len() > 1 { None } else { passwords.pop() } })
    }

    /// Checks an ACL from a file. Refuses different permissions for different users, and otherwise
    /// only warns.
    pub(super) fn check(&self, acl: &[Acl]) -> Result<(), Failure> {
        if tells_users_apart(acl) {
            return Err(name_refusal());
        }
        self.warn_if_ignored(acl);
        Ok(())
    }

    /// The default ACL gets only this check, because services share that setting with `zk`.
    pub(super) fn warn_if_ignored(&self, acl: &[Acl]) {
        if self.may_be_ignored(acl) {
            warn_once(format_args!("{NAME_IS_IGNORED}: {ADVICE}"));
        }
    }

    /// Returns whether an entry may apply to another identity than it names.
    fn may_be_ignored(&self, acl: &[Acl]) -> bool {
        acl.iter().filter_map(auth_name).any(|name| named_ids(name, self.sole_identity.as_slice()).is_empty())
    }
}

/// Returns whether `auth` entries give different permissions to different users, which a server
/// never does.
fn tells_users_apart(acl: &[Acl]) -> bool {
    let mut perms_by_user = BTreeMap::new();
    for entry in acl {
        let Some(name) = auth_name(entry) else { continue };
        let perms = perms_by_user.entry(split_name(name).0).or_insert(Perms::NONE);
        *perms = *perms | entry.perms;
    }
    perms_by_user.values().zip(perms_by_user.values().skip(1)).any(|(one, next)| one != next)
}

/// Returns the user and the password in the name of an `auth` entry. The password may be empty.
fn split_name(name: &str) -> (&str, &str) {
    let login = match name.split_once(':') {
        Some(("sasl" | "x509", id)) => return (id, ""),
        Some(("digest", login)) => login,
        _ => name,
    };
    login.split_once(':').unwrap_or((login, ""))
}

/// Returns whether an entry has the form `auth:USER:PASSWORD:PERMISSIONS`.
pub(crate) fn names_password(acl: &[Acl]) -> bool {
    acl.iter().filter_map(auth_name).any(|name| !split_name(name).1.is_empty())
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

/// Like [`with_own_ids`], but an entry with a name gets only the ids that it names. Returns `None`
/// if it names none.
fn with_named_ids(acl: &[Acl], own: &[Acl]) -> Option<Vec<Acl>> {
    let mut expanded = Vec::new();
    for entry in acl {
        let ids = match auth_name(entry) {
            Some(name) => Some(named_ids(name, own)).filter(|ids| !ids.is_empty())?,
            None => own.to_vec(),
        };
        expanded.extend(with_own_ids(std::slice::from_ref(entry), &ids));
    }
    Some(expanded)
}

/// Returns the name in an `auth` entry, unless it is blank.
fn auth_name(entry: &Acl) -> Option<&str> {
    // Java code writes the empty id as `""`, and people copy the quotes.
    let is_blank = |name: &str| name.split(':').all(|part| matches!(part, "" | "\"\"" | "''"));
    entry.id.id.as_deref().filter(|name| has_scheme(entry, "auth") && !is_blank(name))
}

/// Returns the ids in `own` that `name` means. It may begin with the id's scheme, as the value of
/// `--auth` does.
fn named_ids(name: &str, own: &[Acl]) -> Vec<Acl> {
    let is_named_with_scheme =
        |own: &Acl| name.split_once(':').is_some_and(|(scheme, name)| has_scheme(own, scheme) && is_named(own, name));
    let mut ids: Vec<_> = own.iter().filter(|own| is_named(own, name) || is_named_with_scheme(own)).cloned().collect();
    // With its password, a digest user is not the SASL user of the same name.
    if name.trim_end_matches(':').contains(':') && ids.iter().any(|id| has_scheme(id, "digest")) {
        ids.retain(|id| has_scheme(id, "digest"));
    }
    ids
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
pub(super) fn own_entries(session: &Session, path: &str, options: &Options) -> Result<Vec<Acl>, Failure> {
    let unknown_ids = || {
        let advice = "name them in the entries (\"zk digest\", \"zk x509\")";
        Failure::new(Exit::Other, format_args!("cannot tell which ids the scheme auth stands for: {advice}"))
    };
    let identities =
        session.read(session.client.who_am_i()).map_err(|ReadError(error)| match Failure::from(error) {
            failure if failure.is(Exit::Other) => unknown_ids().with_note("servers before 3.7 do not tell"),
            failure => failure,
        })?;
    // `whoAmI` omits the hashes of digest ids, so compute these ids from the passwords.
    let mut own = digest_entries(options)?;
    // A server may use another hash algorithm.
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

/// Returns an entry for each distinct password of the options, and of `addauth` in the shell.
fn digest_entries(options: &Options) -> Result<Vec<Acl>, Failure> {
    let mut entries = Vec::new();
    for entry in options.settings()?.auth.iter().chain(&session::added_auth(options)).filter_map(digest_entry) {
        if !entries.contains(&entry) {
            entries.push(entry);
        }
    }
    Ok(entries)
}

fn digest_entry(credentials: &AuthInfo) -> Option<Acl> {
    let secret = credentials.secret.0.as_deref().filter(|_| credentials.scheme == "digest")?;
    let (user, password) = std::str::from_utf8(secret).ok()?.split_once(':')?;
    Some(Acl::digest(Perms::ALL, &digest_id(user, password)))
}
