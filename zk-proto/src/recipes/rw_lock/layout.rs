//! The node names of readers and writers, compatible with Curator or kazoo.

use crate::recipes::{
    contention::{Contender, NamingRules, Number, always_blocking},
    support::guid::Guid,
};

/// How the nodes below an [`RwLock`](crate::recipes::RwLock) are named.
///
/// Curator and kazoo do not recognize each other's node names. This crate recognizes both,
/// regardless of the layout that it uses for its own nodes.
///
/// | the holder uses | these clients wait for it |
/// |---|---|
/// | this crate, with `Curator` | this crate, Curator |
/// | this crate, with `Kazoo` | this crate, kazoo |
/// | Curator or kazoo | this crate, with any layout |
///
/// Do not use a plain [`Lock`](crate::recipes::Lock) on the same path. A `Lock` that uses kazoo's
/// layout acts as a writer that does not wait for readers. If it uses any other layout, readers and
/// writers ignore it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RwLockLayout {
    /// `_c_<uuid>-__READ__<number>` and `_c_<uuid>-__WRIT__<number>`, as in Apache Curator's
    /// `InterProcessReadWriteLock`.
    #[default]
    Curator,
    /// `<32 hex digits>__rlock__<number>` and `<32 hex digits>__lock__<number>`, as in kazoo's
    /// `ReadLock` and `WriteLock`.
    Kazoo,
}

impl RwLockLayout {
    /// Returns the naming rules for readers, which wait only for writers.
    pub(super) fn readers(self) -> NamingRules {
        let prefix: fn(Guid) -> String = match self {
            Self::Curator => |guid| format!("_c_{}-__READ__", guid.dashed()),
            Self::Kazoo => |guid| format!("{}__rlock__", guid.to_hex()),
        };
        NamingRules { prefix, parse: parse_contender, is_blocking: is_writer }
    }

    /// Returns the naming rules for writers, which wait for readers and writers.
    pub(super) fn writers(self) -> NamingRules {
        let prefix: fn(Guid) -> String = match self {
            Self::Curator => |guid| format!("_c_{}-__WRIT__", guid.dashed()),
            Self::Kazoo => |guid| format!("{}__lock__", guid.to_hex()),
        };
        NamingRules { prefix, parse: parse_contender, is_blocking: always_blocking }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Intent {
    Read,
    Write,
}

/// The markers that precede the sequence number in a node name, and what each of them means.
const MARKERS: [(&str, Intent); 4] =
    [("__READ__", Intent::Read), ("__WRIT__", Intent::Write), ("__rlock__", Intent::Read), ("__lock__", Intent::Write)];

fn parse(name: &str) -> Option<(Intent, Number)> {
    MARKERS.iter().find_map(|(marker, intent)| {
        let (_, number) = name.rsplit_once(marker)?;
        Some((*intent, Number::parse(number)?))
    })
}

/// Parses the name of a reader's or a writer's node. Returns `None` for any other node.
fn parse_contender(name: &str) -> Option<Contender<'_>> {
    parse(name).map(|(_, number)| Contender { name, number })
}

fn is_writer(name: &str) -> bool {
    matches!(parse(name), Some((Intent::Write, _)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_and_writers_of_every_layout_are_recognized_and_other_nodes_are_not() {
        for (name, intent) in [
            ("_c_3be498f4-e420-4aaa-bb40-031367eba665-__READ__0000000007", Intent::Read),
            ("_c_3be498f4-e420-4aaa-bb40-031367eba665-__WRIT__0000000007", Intent::Write),
            ("2df2301d2b0546b1a40cb7594efb1a35__rlock__0000000007", Intent::Read),
            ("2df2301d2b0546b1a40cb7594efb1a35__lock__0000000007", Intent::Write),
        ] {
            assert_eq!(
                parse(name).map(|(intent, number)| (intent, number.to_string())),
                Some((intent, "0000000007".into()))
            );
            assert_eq!(is_writer(name), intent == Intent::Write, "{name}");
        }
        // A plain lock's node, no number, a short number, text after the number, and no marker.
        for name in ["_c_3be498f4-lock-0000000007", "x__READ__", "x__WRIT__7", "x__rlock__0000000007-", "config"] {
            assert_eq!(parse(name), None, "{name}");
            assert!(!is_writer(name) && parse_contender(name).is_none(), "{name}");
        }
        assert!(is_writer("x-__WRIT__-2147483648"), "a counter that has wrapped");
    }
}
