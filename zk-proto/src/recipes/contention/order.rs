//! Orders sequential nodes by their sequence numbers.
//!
//! The server numbers the children of a node with a signed 32-bit counter. A plain comparison of
//! these numbers is wrong in three cases:
//!
//! * Before 3.6, the counter wraps around, so later nodes have negative numbers. Numbers are
//!   therefore compared by their wrapping difference, as in serial number arithmetic. That order is
//!   correct as long as the existing nodes span fewer than 2³¹ numbers.
//! * Since 3.6, the counter stays at `i32::MAX` (ZOOKEEPER-3249), so several nodes can have that
//!   number. Concurrent creates still overflow it briefly, so nodes may be numbered `MAX`, `MIN`,
//!   `MIN + 1`, and then `MAX` again. The last one would seem to precede the two before it. So
//!   `i32::MAX` and the numbers just past the wrap all count as equal.
//! * If the program has chosen the name prefix, a hyphen before ten digits may be a minus sign or
//!   the end of the prefix, as in `job-1000000000`. Such a number counts as equal to all others.
//!
//! Nodes with equal numbers are ordered by creation. The names do not show that order, so the
//! caller has to read each node's [`Stat`](crate::record::Stat).

use core::fmt;

/// A sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Number {
    value: i32,
    /// Whether the minus sign may instead be a hyphen at the end of the prefix.
    has_ambiguous_sign: bool,
}

/// An upper bound on how far past the wrap concurrent creates can push an exhausted counter.
const MAX_OVERSHOOT: i32 = 1 << 20;

impl Number {
    fn new(value: i32) -> Self {
        Self { value, has_ambiguous_sign: false }
    }

    /// Parses a sequence number in the server's format, `%010d`: ten characters, padded with zeros
    /// after any minus sign. A negative number with ten digits has eleven characters.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.strip_prefix('-').unwrap_or(text);
        let is_long_negative = text.len() == 11 && digits.len() == 10 && !digits.starts_with('0');
        let has_valid_width = text.len() == 10 || is_long_negative;
        let is_number = has_valid_width && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_number { text.parse().ok().map(Self::new) } else { None }
    }

    /// Returns how many nodes can follow this one before the counter is exhausted.
    pub(crate) fn remaining(self) -> u32 {
        i32::MAX.abs_diff(self.comparison_value())
    }

    /// Returns the number for the node that replaces this one when a write lock is downgraded.
    ///
    /// The replacement must stay ahead of the waiters, so it normally keeps the number. At
    /// `i32::MAX` it would tie with them and come last as the newest, so it gets `i32::MAX - 1`.
    pub(crate) fn after_downgrade(self) -> Self {
        if self.comparison_value() == i32::MAX { Self::new(i32::MAX - 1) } else { self }
    }

    /// Returns `self - other`, wrapping: negative if `self` comes first, and zero if the two count
    /// as equal.
    pub(crate) fn offset_from(self, other: Self) -> i32 {
        if self.has_ambiguous_sign || other.has_ambiguous_sign {
            0
        } else {
            self.comparison_value().wrapping_sub(other.comparison_value())
        }
    }

    /// Numbers just past the wrap count as `i32::MAX`.
    fn comparison_value(self) -> i32 {
        if self.value < i32::MIN + MAX_OVERSHOOT { i32::MAX } else { self.value }
    }
}

impl fmt::Display for Number {
    /// Formats the number as the server does.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}", self.value)
    }
}

/// A contender's node in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Contender<'a> {
    pub(crate) name: &'a str,
    pub(crate) number: Number,
}

/// Parses any name that ends with a sequence number.
pub(crate) fn parse_sequential(name: &str) -> Option<Contender<'_>> {
    let suffix_number = |length: usize| name.get(name.len().checked_sub(length)?..).and_then(Number::parse);
    // In Curator's names, the prefix ends with a known marker, whose hyphen is not a sign.
    let after_marker = ["lock-", "latch-"].into_iter().find_map(|marker| Number::parse(name.rsplit_once(marker)?.1));
    if let Some(number) = after_marker {
        return Some(Contender { name, number });
    }
    // Eleven characters parse only as a hyphen and ten digits. That hyphen may end the prefix.
    let number = match suffix_number(11) {
        Some(negative) => Number { has_ambiguous_sign: true, ..negative },
        None => suffix_number(10)?,
    };
    Some(Contender { name, number })
}

/// The place of a node in its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    /// The node is not in the queue.
    Missing,
    First,
    /// The node is directly behind the named node.
    After(&'a str),
    /// The named nodes have the same number as the node, so the order of creation decides.
    Tied(Vec<&'a str>),
}

/// Finds the place of the node called `own` among the contenders that can block it.
pub(crate) fn place<'a>(own: &str, contenders: impl Iterator<Item = Contender<'a>> + Clone) -> Place<'a> {
    let Some(own) = contenders.clone().find(|contender| contender.name == own) else { return Place::Missing };
    let is_tied = |other: &Contender<'_>| other.number.offset_from(own.number) == 0 && other.name != own.name;
    let tied: Vec<&str> = contenders.clone().filter(is_tied).map(name).collect();
    if !tied.is_empty() {
        return Place::Tied(tied);
    }
    nearest_lower(own.number, contenders).map_or(Place::First, Place::After)
}

/// The nearest one or two nodes ahead of a waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ahead<'a> {
    /// This node is the only one ahead.
    Only(&'a str),
    Several {
        predecessor: &'a str,
        before_predecessor: &'a str,
    },
}

/// Finds the nearest nodes ahead of the node named `own`. Returns `None` unless its [`place`] is
/// [`Place::After`].
pub(crate) fn ahead<'a>(own: &str, contenders: impl Iterator<Item = Contender<'a>> + Clone) -> Option<Ahead<'a>> {
    let Place::After(predecessor) = place(own, contenders.clone()) else { return None };
    match place(own, contenders.filter(|other| other.name != predecessor)) {
        Place::First => Some(Ahead::Only(predecessor)),
        Place::After(before_predecessor) => Some(Ahead::Several { predecessor, before_predecessor }),
        Place::Missing | Place::Tied(_) => None,
    }
}

/// Resolves a tie by the order of creation. `tied` has the name and `czxid` of each other tied
/// node. The oldest node of the tie waits for `nearest_lower`.
pub(crate) fn break_tie<'a>(own_czxid: i64, tied: &[(&'a str, i64)], nearest_lower: Option<&'a str>) -> Place<'a> {
    let older = tied.iter().filter(|(_, czxid)| *czxid < own_czxid);
    match older.max_by_key(|(_, czxid)| *czxid) {
        Some((predecessor, _)) => Place::After(predecessor),
        None => nearest_lower.map_or(Place::First, Place::After),
    }
}

/// Returns the nearest node with a number lower than `own`.
pub(crate) fn nearest_lower<'a>(own: Number, contenders: impl Iterator<Item = Contender<'a>>) -> Option<&'a str> {
    contenders
        .filter(|other| other.number.offset_from(own) < 0)
        .max_by_key(|other| other.number.offset_from(own))
        .map(name)
}

/// Returns the nodes with the lowest number: one, or several if they are tied. The result is empty
/// if there are no contenders.
pub(crate) fn lowest_numbered<'a>(contenders: impl Iterator<Item = Contender<'a>> + Clone) -> Vec<&'a str> {
    let numbers = contenders.clone().map(|contender| contender.number);
    // Wrapping numbers can only be compared by their distance from a reference. Choose an ambiguous
    // number if there is one: it equals all others, so all contenders are then tied.
    let Some(reference) = numbers.max_by_key(|number| number.has_ambiguous_sign) else { return Vec::new() };
    let lowest = contenders.clone().map(|other| other.number.offset_from(reference)).min();
    contenders.filter(|other| Some(other.number.offset_from(reference)) == lowest).map(name).collect()
}

pub(crate) fn sort_by_number<'a>(contenders: impl Iterator<Item = Contender<'a>>) -> Vec<Contender<'a>> {
    let mut contenders: Vec<_> = contenders.collect();
    if let Some(reference) = contenders.first().map(|contender| contender.number) {
        contenders.sort_by_key(|contender| contender.number.offset_from(reference));
    }
    contenders
}

fn name<'a>(contender: Contender<'a>) -> &'a str {
    contender.name
}

#[cfg(test)]
mod tests;
