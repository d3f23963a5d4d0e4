//! Random choices that spread competing consumers over the first entries of a queue.

use super::name_format::Entry;
use crate::client::Client;

/// Returns all `entries`, starting at a random one of the first `head_candidates`. Consumers of
/// one queue then mostly try different entries first.
///
/// With the entries A to E and three candidates, the order is ABCDE, BCADE or CABDE.
pub(crate) fn with_random_start<'a, 'b>(
    client: &Client,
    entries: &'a [Entry<'b>],
    head_candidates: usize,
) -> impl Iterator<Item = &'a Entry<'b>> {
    let head_len = head_candidates.max(1).min(entries.len());
    let (head, tail) = entries.split_at(head_len);
    let (before_start, from_start) = head.split_at(random_below(client, head_len));
    from_start.iter().chain(before_start).chain(tail)
}

/// Returns a random number in `0..end`, from the client's seeded generator. Returns 0 if `end` is
/// 0.
pub(crate) fn random_below(client: &Client, end: usize) -> usize {
    if end <= 1 {
        return 0;
    }
    let mut bytes = [0; 8];
    client.fill_random(&mut bytes);
    // The conversion cannot fail: the remainder is less than `end`, which is a `usize`.
    usize::try_from(u64::from_be_bytes(bytes) % end as u64).unwrap_or(0)
}
