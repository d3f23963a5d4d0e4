//! What new access control lists grant: to the command itself, and to all clients.

use std::{
    collections::{BTreeMap, HashMap},
    rc::Rc,
};

use zk_proto::{
    acl::Perms,
    code::ErrorCode,
    path,
    record::Acl,
    request::{Create2, Op},
};

use super::trial;
use crate::{
    failure::{Exit, Failure},
    session::Session,
    text::and_others,
    tree::lists::{grants_anyone, has_scheme, is_open},
};

/// Counts the nodes whose new lists grant all clients more than their old ones.
#[derive(Default)]
pub(super) struct Opened {
    first: Option<String>,
    count: usize,
}

impl Opened {
    pub(super) fn add(&mut self, path: &str, old: &[Acl], new: &[Acl]) {
        if new.iter().any(|entry| has_scheme(entry, "world") && !grants_anyone(old, entry.perms)) {
            self.first.get_or_insert_with(|| path.to_owned());
            self.count += 1;
        }
    }

    /// Names the first node and counts the others, if there are any.
    pub(super) fn describe(self) -> Option<String> {
        let path = self.first?;
        let others = and_others(self.count - 1);
        Some(format!("{path} is protected, but its new list grants more to all clients{others}"))
    }
}

/// What the server makes of an id in a list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meaning {
    Invalid,
    ThisCommand,
    OtherClients,
    /// The command may create no node on which to try it.
    Unknown,
}

/// What lists grant to the command.
#[derive(Default)]
pub(super) struct Access(HashMap<String, Meaning>);

impl Access {
    /// Tries each id of the lists once, at or above `root`, which is the server's path.
    pub(super) fn learn<'l>(
        session: &Session,
        root: &str,
        lists: impl Iterator<Item = &'l [Acl]>,
    ) -> Result<Self, Failure> {
        let lists = lists.filter(|acl| !is_open(acl));
        let mut ids: BTreeMap<_, _> = lists.flatten().map(|entry| (id_of(entry), entry.clone())).collect();
        if ids.is_empty() {
            return Ok(Self::default());
        }
        ids.extend([own_entry(), no_client()].map(|entry| (id_of(&entry), entry)));
        let places =
            trial::each(session, path::ancestors(root), |parent| vec![trial::create(&trial::child_of(parent))])?;
        let place = places.iter().find(|(_, refused)| refused.is_none()).map_or("/", |(parent, _)| parent);
        let node = trial::child_of(place);
        let tried = trial::each(session, ids, |(_, entry)| {
            let mut acl = vec![Acl { perms: Perms::ALL, id: entry.id.clone() }];
            // Old releases of ClickHouse Keeper drop this entry, and an empty list is open.
            acl.extend(has_scheme(entry, "world").then(no_client));
            let create = Op::Create(Create2 { acl: Some(&acl), ..Create2::new(&node, b"") });
            vec![create.into_owned(), Op::set_data(&*node, b"", None).into_owned()]
        })?;
        let meaning = |refused| match refused {
            None => Meaning::ThisCommand,
            Some((0, ErrorCode::InvalidAcl | ErrorCode::BadArguments)) => Meaning::Invalid,
            Some((1, ErrorCode::NoAuth)) => Meaning::OtherClients,
            Some(_) => Meaning::Unknown,
        };
        Ok(Self(tried.into_iter().map(|((id, _), refused)| (id, meaning(refused))).collect()))
    }

    /// Refuses a list that the server would refuse.
    pub(super) fn check_valid(&self, acl: &[Acl]) -> Result<(), Failure> {
        match acl.iter().find(|entry| self.meaning(entry) == Meaning::Invalid) {
            Some(entry) if has_scheme(entry, "auth") => Err(invalid(entry, "this command has no credentials (--auth)")),
            Some(entry) => Err(invalid(entry, "the server does not accept its scheme or its id")),
            None => Ok(()),
        }
    }

    /// Refuses a list that the server would refuse or change.
    pub(super) fn check_kept(&self, acl: &[Acl]) -> Result<(), Failure> {
        self.check_valid(acl)?;
        self.dropped(acl).map_or(Ok(()), |entry| Err(invalid(entry, "the server would drop it")))
    }

    /// Returns an entry that the server would accept, but not store.
    pub(super) fn dropped<'l>(&self, acl: &'l [Acl]) -> Option<&'l Acl> {
        acl.iter()
            .find(|entry| has_scheme(entry, "world") && self.meaning(entry) == Meaning::OtherClients && !is_open(acl))
    }

    fn meaning(&self, entry: &Acl) -> Meaning {
        self.0.get(&id_of(entry)).copied().unwrap_or(Meaning::Unknown)
    }

    fn includes_command(&self, entry: &Acl) -> bool {
        has_scheme(entry, "world") || has_scheme(entry, "auth") || self.meaning(entry) == Meaning::ThisCommand
    }

    pub(super) fn grants(&self, acl: &[Acl], needs: Perms) -> bool {
        let own = acl.iter().filter(|entry| self.includes_command(entry));
        // The super user passes every list.
        own.fold(Perms::NONE, |perms, entry| perms | entry.perms).contains(needs) || self.includes_command(&no_client())
    }

    /// As [`grants`](Self::grants), but also counts the ids that could not be tried.
    pub(super) fn may_grant(&self, acl: &[Acl], needs: Perms) -> bool {
        self.grants(acl, needs)
            || acl.iter().any(|entry| entry.perms.contains(needs) && self.meaning(entry) == Meaning::Unknown)
    }

    /// Returns the list with all permissions for the command. Without credentials, it extends an
    /// entry whose clients may change the list anyway.
    pub(super) fn with_own_entry(&self, acl: &[Acl]) -> Option<Rc<[Acl]>> {
        let own = if self.meaning(&own_entry()) == Meaning::Invalid {
            let entry = acl.iter().find(|entry| entry.perms.contains(Perms::ADMIN) && self.includes_command(entry))?;
            Acl { perms: entry.perms | Perms::CREATE | Perms::DELETE | Perms::WRITE, id: entry.id.clone() }
        } else {
            own_entry()
        };
        Some(acl.iter().cloned().chain([own]).collect())
    }
}

fn invalid(entry: &Acl, why: &str) -> Failure {
    // The id may be a password that was taken for a hash.
    let scheme = entry.id.scheme.as_deref().unwrap_or_default();
    Failure::new(
        Exit::Other,
        format_args!("invalid access control list: it has an entry of the scheme {scheme}, and {why}"),
    )
}

fn own_entry() -> Acl {
    Acl::new(Perms::ALL, "auth", "")
}

/// Returns an entry that no password matches.
fn no_client() -> Acl {
    Acl::digest(Perms::ALL, "zk-trial:none")
}

fn id_of(entry: &Acl) -> String {
    [&entry.id.scheme, &entry.id.id].map(|part| part.as_deref().unwrap_or_default()).join(":")
}
