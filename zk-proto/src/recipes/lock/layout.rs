//! The node names of a lock's contenders, compatible with clients in other languages.

use crate::recipes::{
    contention::{Contender, NamingRules, Number, always_blocking},
    support::guid::Guid,
};

/// How the nodes below a [`Lock`](crate::recipes::Lock) are named.
///
/// A contender waits for another only if it recognizes the other's node name. This crate recognizes
/// the names of all three layouts, regardless of the layout that it uses for its own nodes.
///
/// | the holder uses | these clients wait for it |
/// |---|---|
/// | this crate, with `Curator` or `GoZookeeper` | this crate, Curator, go-zookeeper, kazoo* |
/// | this crate, with `Kazoo` | this crate, kazoo, go-zookeeper |
/// | Curator, go-zookeeper or kazoo | this crate, with any layout |
///
/// \* Only with `extra_lock_patterns=["lock-"]`. kazoo also needs this setting to wait for Curator.
/// Curator never waits for kazoo.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LockLayout {
    /// `_c_<uuid>-lock-<number>`, as in Apache Curator's `InterProcessMutex` and `LeaderSelector`.
    #[default]
    Curator,
    /// `<32 hex digits>__lock__<number>`, as in kazoo's `Lock` and `Election`.
    Kazoo,
    /// `_c_<32 hex digits>-lock-<number>`, as in go-zookeeper's `Lock`.
    GoZookeeper,
}

impl LockLayout {
    pub(crate) fn naming(self) -> NamingRules {
        let prefix: fn(Guid) -> String = match self {
            Self::Curator => |guid| format!("_c_{}-lock-", guid.dashed()),
            Self::Kazoo => |guid| format!("{}__lock__", guid.to_hex()),
            Self::GoZookeeper => |guid| format!("_c_{}-lock-", guid.to_hex()),
        };
        NamingRules { prefix, parse: parse_contender, is_blocking: always_blocking }
    }
}

/// Parses the name of a contender's node, in any layout.
pub(crate) fn parse_contender(name: &str) -> Option<Contender<'_>> {
    let after = |mark| name.rsplit_once(mark).and_then(|(_, number)| Number::parse(number));
    let number = after("lock-").or_else(|| after("__lock__"))?;
    Some(Contender { name, number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_every_layout_are_recognized_and_others_are_not() {
        for name in [
            "_c_3be498f4-e420-4aaa-bb40-031367eba665-lock-0000000007",
            "2df2301d2b0546b1a40cb7594efb1a35__lock__0000000007",
            "_c_2df2301d2b0546b1a40cb7594efb1a35-lock-0000000007",
            "lock-0000000007",
        ] {
            assert_eq!(parse_contender(name).map(|contender| contender.number), Number::parse("0000000007"), "{name}");
        }
        // A name must end with a lock's marker and ten digits.
        for name in ["lease-0000000007", "lock-", "lock-7", "__rlock__", "config", "lock-0000000007-x"] {
            assert_eq!(parse_contender(name), None, "{name}");
        }
        assert!(parse_contender("x-lock--2147483648").is_some(), "a counter that has wrapped");
    }
}
