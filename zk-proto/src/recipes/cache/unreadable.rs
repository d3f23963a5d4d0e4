//! The nodes of a view that the client cannot read.

use core::cmp::Ordering;
use std::{collections::BTreeMap, sync::Arc};

use crate::client::Error;

/// The errors of unreadable nodes, by path or by a map's key. An error also covers all that is
/// below its node, because the cache cannot list that.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Unreadable(BTreeMap<Arc<str>, Error>);

impl Unreadable {
    pub(crate) fn check(&self, path: &str) -> Result<(), Error> {
        if self.0.is_empty() { Ok(()) } else { check_with(path, |path| self.0.get(path)) }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Error)> {
        self.0.iter()
    }

    /// Returns the paths whose errors differ in `other`.
    pub(crate) fn differences<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<str>> {
        self.0.keys().chain(other.0.keys()).filter(|path| self.0.get(*path) != other.0.get(*path))
    }

    /// Lists the errors in their places among `entries`, which are sorted.
    pub(crate) fn merge<'a, T>(
        &'a self,
        entries: impl Iterator<Item = (&'a str, T)>,
    ) -> impl Iterator<Item = (&'a str, Result<T, Error>)> {
        let mut entries = entries.peekable();
        let mut errors = self.0.iter().peekable();
        std::iter::from_fn(move || {
            let order = match (entries.peek(), errors.peek()) {
                (Some((entry, _)), Some((unreadable, _))) => (*entry).cmp(unreadable),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            if order == Ordering::Less {
                return entries.next().map(|(path, entry)| (path, self.check(path).map(|()| entry)));
            }
            if order == Ordering::Equal {
                entries.next();
            }
            errors.next().map(|(path, error)| (&**path, Err(error.clone())))
        })
    }
}

impl FromIterator<(Arc<str>, Error)> for Unreadable {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, Error)>>(errors: I) -> Self {
        Self(errors.into_iter().collect())
    }
}

/// Fails with the error of `path`, or of its nearest ancestor that has one.
pub(super) fn check_with<'a>(path: &str, error_of: impl Fn(&str) -> Option<&'a Error>) -> Result<(), Error> {
    let mut ancestors = std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0));
    ancestors.find_map(error_of).map_or(Ok(()), |error| Err(error.clone()))
}
