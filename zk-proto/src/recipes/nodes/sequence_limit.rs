//! Refuses sequence numbers that recipes cannot order.
//!
//! ZooKeeper's sequence counter has 32 bits, and recipes ignore a name with any other number.
//! ClickHouse Keeper's counter has 64 bits (ClickHouse#99120), so it continues with 2147483648. A
//! queue's item with that number would never be taken, and a contender would not find its own node.

use crate::{
    client::{Error, ErrorKind},
    path,
};

/// Checks the new node at `created`, whose name is `name_prefix` and a sequence number.
///
/// # Errors
///
/// [`ErrorKind::SequenceTooHigh`] if the number does not fit into ZooKeeper's counter.
pub(crate) fn ensure_orderable(name_prefix: &str, created: &str) -> Result<(), Error> {
    let number = path::name(created).strip_prefix(name_prefix).and_then(|number| number.parse::<i64>().ok());
    if number.is_some_and(|number| number > i64::from(i32::MAX)) {
        return Err(ErrorKind::SequenceTooHigh { parent: path::parent(created).unwrap_or("/").into() }.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_beyond_32_bits_are_refused() {
        for number in ["0000000000", "2147483647", "-2147483648", "-000000001"] {
            assert_eq!(ensure_orderable("n-", &format!("/a/n-{number}")), Ok(()), "{number}");
        }
        for number in ["2147483648", "9999999999", "10000000001"] {
            let refused = ErrorKind::SequenceTooHigh { parent: "/a".into() }.into();
            assert_eq!(ensure_orderable("n-", &format!("/a/n-{number}")), Err(refused), "{number}");
        }
    }
}
