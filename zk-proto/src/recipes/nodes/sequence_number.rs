//! The sequence numbers of sequential nodes, and how they compare.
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
//! Nodes with equal numbers are tied, and the order of creation breaks the tie. The names do not
//! show that order, so the caller has to read each node's [`Stat`](crate::record::Stat).

use core::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Number {
    value: i32,
    /// Whether the minus sign may instead be a hyphen at the end of the prefix.
    has_ambiguous_sign: bool,
}

/// An upper bound on how far past the wrap concurrent creates can push an exhausted counter.
const MAX_OVERSHOOT: i32 = 1 << 20;

impl Number {
    pub(crate) fn new(value: i32) -> Self {
        Self { value, has_ambiguous_sign: false }
    }

    /// Parses a sequence number in the server's format, `%010d`: ten characters, padded with zeros
    /// after any minus sign. A negative number with ten digits has eleven characters.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let digits = text.trim_prefix('-');
        let is_long_negative = text.len() == 11 && digits.len() == 10 && !digits.starts_with('0');
        let has_valid_width = text.len() == 10 || is_long_negative;
        let is_number = has_valid_width && digits.bytes().all(|byte| byte.is_ascii_digit());
        if is_number { text.parse().ok().map(Self::new) } else { None }
    }

    /// Parses the number at the end of a name whose prefix is unknown.
    pub(crate) fn parse_suffix(name: &str) -> Option<Self> {
        let suffix = |length: usize| name.get(name.len().checked_sub(length)?..).and_then(Self::parse);
        // Eleven characters parse only as a hyphen and ten digits. That hyphen may end the prefix.
        match suffix(11) {
            Some(negative) => Some(Self { has_ambiguous_sign: true, ..negative }),
            None => suffix(10),
        }
    }

    pub(crate) fn value(self) -> i32 {
        self.value
    }

    pub(crate) fn has_ambiguous_sign(self) -> bool {
        self.has_ambiguous_sign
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The server's format is `%010d`: zeros pad a number to ten characters, including any minus
    /// sign.
    #[test]
    fn numbers_are_read_as_the_server_writes_them() {
        for (text, expected) in [
            ("0000000000", Some(0)),
            ("2147483647", Some(i32::MAX)),
            ("-2147483648", Some(i32::MIN)),
            // Above `i32::MAX`.
            ("2147483648", None),
            // Nine and eleven digits.
            ("000000001", None),
            ("00000000001", None),
            // The minus sign takes the place of a padding zero, if there is one.
            ("-1000000000", Some(-1_000_000_000)),
            ("-999999999", Some(-999_999_999)),
            ("-000000007", Some(-7)),
            // One zero too many.
            ("-0000000007", None),
            // Malformed.
            ("+000000001", None),
            ("", None),
            ("-", None),
            ("--00000000", None),
        ] {
            assert_eq!(Number::parse(text), expected.map(Number::new), "{text}");
            if let Some(number) = expected {
                assert_eq!(Number::new(number).to_string(), text);
            }
        }
    }

    #[test]
    fn remaining_counts_up_to_the_maximum() {
        // `i32::MIN` is just past the wrap, so the counter is exhausted there too.
        for (number, left) in [(0, 2_147_483_647), (i32::MAX - 3, 3), (i32::MAX, 0), (i32::MIN, 0)] {
            assert_eq!(Number::new(number).remaining(), left, "{number}");
        }
    }
}
