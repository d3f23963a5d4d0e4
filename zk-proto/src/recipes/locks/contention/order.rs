//! Orders the contenders of a queue by their sequence [`Number`]s, and tied ones by creation.

use crate::recipes::nodes::sequence_number::Number;

/// A contender's node in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Contender<'a> {
    pub(crate) name: &'a str,
    pub(crate) number: Number,
}

/// Parses any name that ends with a sequence number.
pub(crate) fn parse_sequential(name: &str) -> Option<Contender<'_>> {
    // In Curator's names, the prefix ends with a known marker, whose hyphen is not a sign.
    let after_marker = ["lock-", "latch-"].into_iter().find_map(|marker| Number::parse(name.rsplit_once(marker)?.1));
    Some(Contender { name, number: after_marker.or_else(|| Number::parse_suffix(name))? })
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
    let Some(reference) = numbers.max_by_key(|number| number.has_ambiguous_sign()) else { return Vec::new() };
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
mod tests {
    use std::assert_matches;

    use super::*;

    /// Parses test names of the form `<label>#<sequence number>`, and skips all others.
    fn contenders<'a>(names: &'a [&'a str]) -> impl Iterator<Item = Contender<'a>> + Clone {
        names.iter().filter_map(|name| {
            let number = Number::parse(name.rsplit_once('#')?.1)?;
            Some(Contender { name, number })
        })
    }

    #[test]
    fn each_contender_waits_for_the_next_ahead_and_ignores_other_nodes() {
        // `x#5` is not a contender, because its number is not padded.
        let names = ["c#0000000007", "a#0000000003", "stranger", "b#0000000005", "x#5"];
        assert_eq!(place("a#0000000003", contenders(&names)), Place::First);
        assert_eq!(place("b#0000000005", contenders(&names)), Place::After("a#0000000003"));
        assert_eq!(place("c#0000000007", contenders(&names)), Place::After("b#0000000005"));
        assert_eq!(place("d#0000000009", contenders(&names)), Place::Missing);
        assert_eq!(place("stranger", contenders(&names)), Place::Missing);
    }

    #[test]
    fn the_nodes_ahead_are_known_unless_the_waiter_is_tied() {
        let names = ["d#2147483647", "a#0000000003", "stranger", "c#0000000007", "b#0000000005", "e#2147483647"];
        let ahead_of = |own| ahead(own, contenders(&names));
        assert_eq!(ahead_of("a#0000000003"), None, "it is first");
        assert_eq!(ahead_of("b#0000000005"), Some(Ahead::Only("a#0000000003")));
        assert_eq!(
            ahead_of("c#0000000007"),
            Some(Ahead::Several { predecessor: "b#0000000005", before_predecessor: "a#0000000003" })
        );
        assert_eq!(ahead_of("d#2147483647"), None, "it is tied with e");

        // A tie between other nodes does not matter: both are ahead of `c`, in either order.
        let tied = ["a#0000000003", "b#0000000003", "c#0000000004"];
        assert_matches!(ahead("c#0000000004", contenders(&tied)), Some(Ahead::Several { .. }));
    }

    #[test]
    fn every_name_that_ends_with_a_number_is_a_contender() {
        for (name, expected) in [
            ("V_0000000007", Some(7)),
            ("V_-000000007", Some(-7)),
            ("V_-2147483648", Some(i32::MIN)),
            ("größe:3181_2147483647", Some(i32::MAX)),
            // Curator's prefixes end with `lock-` or `latch-`, so that hyphen is not a minus sign.
            ("x-lock-2147483647", Some(i32::MAX)),
            ("x-latch--000000007", Some(-7)),
            ("0000000007", Some(7)),
            ("host-7", None),
            ("V_", None),
            ("", None),
        ] {
            assert_eq!(
                parse_sequential(name).map(|contender| contender.number.to_string()),
                expected.map(|value| format!("{value:010}")),
                "{name}"
            );
        }
    }

    #[test]
    fn a_number_whose_hyphen_may_be_a_sign_is_tied_with_all_others() {
        // The second name has no `lock-` or `latch-`, so it is either `theirs-` with a positive
        // number, or `theirs` with a negative one. Its place is unknown, so all three remain
        // candidates for the first place.
        let names = ["ours_1000000001", "theirs-1000000000", "ours_1000000002"];
        let contenders = names.into_iter().filter_map(parse_sequential);

        // Seen from `ours_1000000001`, only that name is tied: `ours_1000000002` is behind.
        assert_eq!(place("ours_1000000001", contenders.clone()), Place::Tied(vec!["theirs-1000000000"]));
        assert_eq!(lowest_numbered(contenders), names);
    }

    #[test]
    fn numbers_stay_in_order_after_the_counter_wraps() {
        // These negative numbers are millions past the wrap. Only a counter that really wraps gets
        // that far, so they are not tied, unlike those of the next test.
        let names = ["new#-2140000000", "old#2147483646", "newer#-2139999999"];
        assert_eq!(place("old#2147483646", contenders(&names)), Place::First);
        assert_eq!(place("new#-2140000000", contenders(&names)), Place::After("old#2147483646"));
        assert_eq!(place("newer#-2139999999", contenders(&names)), Place::After("new#-2140000000"));
        let order: Vec<_> = sort_by_number(contenders(&names)).iter().map(|contender| contender.name).collect();
        assert_eq!(order, ["old#2147483646", "new#-2140000000", "newer#-2139999999"]);
    }

    /// Even since 3.6, concurrent creates overflow the counter briefly. Nodes may then be numbered
    /// `MAX`, `MIN`, `MIN + 1`, and `MAX` again, so these numbers do not show which came first.
    #[test]
    fn the_maximum_and_numbers_just_past_the_wrap_are_tied() {
        let names = ["a#2147483646", "b#-2147483648", "c#2147483647", "d#-2147483647", "e#-2140000000"];
        assert_eq!(place("a#2147483646", contenders(&names)), Place::First);
        assert_eq!(place("b#-2147483648", contenders(&names)), Place::Tied(vec!["c#2147483647", "d#-2147483647"]));
        assert_eq!(place("c#2147483647", contenders(&names)), Place::Tied(vec!["b#-2147483648", "d#-2147483647"]));
        assert_eq!(nearest_lower(Number::new(i32::MIN), contenders(&names)), Some("a#2147483646"));
        // `e` is millions past the wrap, so it follows the tie, and may wait for any node of it.
        assert_matches!(
            place("e#-2140000000", contenders(&names)),
            Place::After("b#-2147483648" | "c#2147483647" | "d#-2147483647")
        );
    }

    /// A downgrade replaces the node of a write lock with a successor, which normally keeps its
    /// number. At `i32::MAX` it would be tied with the waiters, and lose as the newest node. So it
    /// gets `i32::MAX - 1`. `i32::MIN` is just past the wrap, and counts as `i32::MAX`.
    #[test]
    fn a_downgraded_lock_stays_ahead_of_its_waiters() {
        for (number, successor) in
            [(7, 7), (i32::MAX - 1, i32::MAX - 1), (i32::MAX, i32::MAX - 1), (i32::MIN, i32::MAX - 1)]
        {
            assert_eq!(Number::new(number).after_downgrade(), Number::new(successor));
            let successor_name = format!("new#{}", Number::new(successor));
            let waiter_name = format!("behind#{}", Number::new(i32::MAX));
            let names = [successor_name.as_str(), waiter_name.as_str()];
            assert_eq!(place(&waiter_name, contenders(&names)), Place::After(successor_name.as_str()), "{number}");
        }
    }

    #[test]
    fn the_nodes_with_the_lowest_number_come_first() {
        assert_eq!(lowest_numbered(contenders(&["stranger"])), [""; 0]);
        assert_eq!(lowest_numbered(contenders(&["c#0000000007", "stranger", "b#0000000005"])), ["b#0000000005"]);
        // `MAX - 1` comes before `MIN`, which is past the wrap.
        assert_eq!(lowest_numbered(contenders(&["new#-2147483648", "old#2147483646"])), ["old#2147483646"]);
        // But `MAX` is tied with `MIN`, and with another `MAX`.
        assert_eq!(
            lowest_numbered(contenders(&["new#-2147483648", "old#2147483647"])),
            ["new#-2147483648", "old#2147483647"]
        );
        assert_eq!(lowest_numbered(contenders(&["a#2147483647", "b#2147483647"])), ["a#2147483647", "b#2147483647"]);
    }

    #[test]
    fn equal_numbers_are_ordered_by_creation() {
        let names = ["a#2147483647", "b#2147483647", "c#2147483646"];
        assert_eq!(place("a#2147483647", contenders(&names)), Place::Tied(vec!["b#2147483647"]));
        let ahead_of_tie = nearest_lower(Number::new(i32::MAX), contenders(&names));
        assert_eq!(ahead_of_tie, Some("c#2147483646"));

        // Each pair is another tied node and its `czxid`. A node waits for the newest of the older
        // ones.
        assert_eq!(break_tie(7, &[("b", 5), ("d", 6), ("e", 8)], ahead_of_tie), Place::After("d"));
        // The oldest node of a tie waits for the node ahead of the tie, if there is one.
        let oldest_czxid = 4;
        assert_eq!(break_tie(oldest_czxid, &[("b", 5)], ahead_of_tie), Place::After("c#2147483646"));
        assert_eq!(break_tie(oldest_czxid, &[("b", 5)], None), Place::First);
    }
}
