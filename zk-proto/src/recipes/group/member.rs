//! A member of a [`Group`](super::Group), and an index of the members by id.

use std::{cmp::Ordering, sync::Arc};

use bytes::Bytes;
use rpds::RedBlackTreeMapSync;

use crate::Zxid;

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The id.
    pub id: String,
    /// The data that the member publishes.
    pub payload: Bytes,
    /// The name of the node, which distinguishes members with the same id.
    pub name: Arc<str>,
    /// The transaction that created the member's node. `None` for this process's own membership
    /// before the server shows it.
    pub joined: Option<Zxid>,
    /// The transaction that set the payload. `None` as for `joined`.
    pub updated: Option<Zxid>,
}

/// Members, sorted by id and then by node name. The map is persistent, so clones are cheap and
/// share their unchanged entries.
#[derive(Clone, Debug)]
pub(super) struct MembersById(RedBlackTreeMapSync<Key, Arc<Member>>);

#[derive(Debug, PartialEq, Eq)]
struct Key {
    id: Arc<str>,
    name: Arc<str>,
}

impl Key {
    fn of(member: &Member) -> Self {
        Self { id: member.id.as_str().into(), name: member.name.clone() }
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        // Lets the test below check that a lookup does not scan all members.
        #[cfg(test)]
        tests::COMPARISONS.set(tests::COMPARISONS.get() + 1);
        self.id.cmp(&other.id).then_with(|| self.name.cmp(&other.name))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl MembersById {
    pub(super) fn new<'a>(members: impl IntoIterator<Item = &'a Arc<Member>>) -> Self {
        let mut all = Self(RedBlackTreeMapSync::new_sync());
        members.into_iter().for_each(|member| all.insert(member));
        all
    }

    pub(super) fn insert(&mut self, member: &Arc<Member>) {
        self.0.insert_mut(Key::of(member), member.clone());
    }

    pub(super) fn remove(&mut self, member: &Member) {
        self.0.remove_mut(&Key::of(member));
    }

    /// Returns the members with this id.
    pub(super) fn get<'a>(&'a self, id: &'a str) -> impl Iterator<Item = &'a Member> {
        // The empty name sorts before every node name.
        let first = Key { id: id.into(), name: "".into() };
        self.0.range(first..).take_while(move |(key, _)| *key.id == *id).map(|(_, member)| &**member)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        pub(super) static COMPARISONS: Cell<usize> = const { Cell::new(0) };
    }

    fn member(id: &str, name: &str) -> Arc<Member> {
        let id = id.to_owned();
        let name = name.into();
        Arc::new(Member { id, payload: Bytes::new(), name, joined: None, updated: None })
    }

    #[test]
    fn members_are_found_by_their_ids_without_a_linear_scan() {
        // Each id has two members. Those of `id-700` have the node names 1400 and 1401.
        let all: Vec<_> =
            (0..50_000).map(|number| member(&format!("id-{}", number / 2), &number.to_string())).collect();
        let mut members = MembersById::new(&all);
        members.remove(&member("id-700", "1400"));
        members.insert(&member("id-700", "9"));

        COMPARISONS.set(0);
        let names: Vec<&str> = members.get("id-700").map(|member| &*member.name).collect();

        assert_eq!(names, ["1401", "9"], "names sort as strings");
        // A balanced tree of 50,000 entries is at most 32 levels deep.
        assert!(COMPARISONS.get() < 100, "{} comparisons", COMPARISONS.get());
        assert_eq!(members.get("id-").count(), 0, "a prefix does not match");
    }
}
