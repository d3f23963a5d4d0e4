//! The node names of an election's participants, compatible with Curator or kazoo.

use crate::recipes::{
    contention::{Contender, NamingRules, Number, always_blocking},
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
    pub(super) fn naming(self) -> NamingRules {
        match self {
            Self::Curator => {
                let prefix: fn(Guid) -> String = |guid| format!("_c_{}-latch-", guid.dashed());
                NamingRules { prefix, parse: parse_contender, is_blocking: always_blocking }
            }
            Self::CuratorSelector => LockLayout::Curator.naming(),
            Self::Kazoo => LockLayout::Kazoo.naming(),
        }
    }
}

fn parse_contender(name: &str) -> Option<Contender<'_>> {
    let number = name.rsplit_once("latch-").and_then(|(_, number)| Number::parse(number))?;
    Some(Contender { name, number })
}

#[cfg(test)]
mod tests;
