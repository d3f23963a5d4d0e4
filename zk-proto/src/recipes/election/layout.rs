//! The node names of an election's participants, compatible with Curator or kazoo.

use crate::recipes::{
    contention::{Contender, Names, Number, every_contender},
    lock::LockLayout,
    support::guid::Guid,
};

/// How the nodes below a [`LeaderLatch`](super::LeaderLatch) are named.
///
/// All participants and observers of an election must use the same layout. As an exception,
/// `CuratorSelector` and `Kazoo` are lock layouts, and recognize each other's names as far as
/// [`LockLayout`] describes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ElectionLayout {
    /// `_c_<uuid>-latch-<number>`, as in Apache Curator's `LeaderLatch`.
    #[default]
    Curator,
    /// `_c_<uuid>-lock-<number>`, as in Curator's `LeaderSelector`. These are the names of a lock,
    /// so the leader also holds Curator's `InterProcessMutex` and a [`Lock`](crate::recipes::Lock)
    /// at the same path.
    CuratorSelector,
    /// `<32 hex digits>__lock__<number>`, as in kazoo's `Election`. The leader also holds kazoo's
    /// `Lock` at the same path.
    Kazoo,
}

impl ElectionLayout {
    /// Returns how this layout builds a node's name (`prefix`), how it parses one (`contender`),
    /// and which nodes ahead a participant waits for (`is_awaited`).
    pub(super) fn names(self) -> Names {
        match self {
            Self::Curator => {
                let prefix: fn(Guid) -> String = |guid| format!("_c_{}-latch-", guid.dashed());
                Names { prefix, contender, is_awaited: every_contender }
            }
            Self::CuratorSelector => LockLayout::Curator.names(),
            Self::Kazoo => LockLayout::Kazoo.names(),
        }
    }
}

/// Parses the name of a participant's node.
fn contender(name: &str) -> Option<Contender<'_>> {
    let number = name.rsplit_once("latch-").and_then(|(_, number)| Number::parse(number))?;
    Some(Contender { name, number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_layout_recognizes_its_own_names_and_no_others() {
        let latch = "_c_3be498f4-e420-4aaa-bb40-031367eba665-latch-0000000007";
        let selector = "_c_3be498f4-e420-4aaa-bb40-031367eba665-lock-0000000007";
        let kazoo = "2df2301d2b0546b1a40cb7594efb1a35__lock__0000000007";
        let strangers = ["latch-7", "latch-0000000007-x", "epoch", "_c_3be498f4-latch-", "latch0000000007"];
        // Each layout with the names that it must accept. A sequence number is negative after
        // overflow.
        for (layout, counted) in [
            (ElectionLayout::Curator, &[latch, "latch-0000000007", "x-latch--2147483648"][..]),
            (ElectionLayout::CuratorSelector, &[selector, kazoo]),
            (ElectionLayout::Kazoo, &[selector, kazoo]),
        ] {
            let contender = layout.names().contender;
            let is_counted = |name: &&str| contender(name).is_some();
            let all = [latch, selector, kazoo, "latch-0000000007", "x-latch--2147483648"];
            let found: Vec<&str> = all.into_iter().filter(is_counted).collect();
            assert_eq!(found.len(), counted.len(), "{layout:?}: {found:?}");
            assert!(counted.iter().all(|name| found.contains(name)), "{layout:?}: {found:?}");
            assert!(!strangers.iter().any(is_counted), "{layout:?}");
        }
    }

    #[test]
    fn new_names_follow_the_layout() {
        for (layout, end) in [
            (ElectionLayout::Curator, "-latch-"),
            (ElectionLayout::CuratorSelector, "-lock-"),
            (ElectionLayout::Kazoo, "__lock__"),
        ] {
            let client = crate::client::Builder::new("a").expect("a name").build([7; 32]).0;
            let names = layout.names();
            let prefix = (names.prefix)(Guid::new(&client, crate::SessionId(1)));
            assert!(prefix.ends_with(end), "{layout:?}: {prefix}");
            let name = format!("{prefix}0000000003");
            assert!((names.contender)(&name).is_some(), "{layout:?}: {name}");
        }
    }
}
