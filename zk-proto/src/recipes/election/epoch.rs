//! Gives the terms of an election consecutive epochs: 1, 2, 3 and so on.
//!
//! A separate node stores the latest epoch and the [fencing token](Term::fencing_token) of its
//! term, as text: `7 4294967301`. The next leader writes 8 and its own token. If the reply is lost,
//! the leader reads the node again. Its own token there shows that the write was applied, so it
//! does not increment the epoch twice.

use super::{Candidate, Term};
use crate::{
    client::{Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        locks::lock::FencingToken,
        nodes::{open_node::refuse_if_more_open, parents::ensure_ancestors_of},
        requests::session::{retry_in_any_session, sync_then_read, wait_if_retryable_in_session},
    },
    request::{Create2, MultiFailure},
};

/// The data of the epoch node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EpochRecord {
    epoch: u64,
    /// The token of the epoch's term. Zero if another program has written an epoch without a token.
    token: FencingToken,
}

impl EpochRecord {
    /// Parses the node's data. Empty data means epoch zero.
    fn parse(data: &[u8]) -> Option<Self> {
        if data.is_empty() {
            return Some(Self { epoch: 0, token: FencingToken(0) });
        }
        let text = std::str::from_utf8(data).ok()?;
        let (epoch, token) = text.split_once(' ').unwrap_or((text, "0"));
        Some(Self { epoch: parse_digits(epoch)?, token: FencingToken(parse_digits(token)?) })
    }

    fn to_text(self) -> String {
        format!("{} {}", self.epoch, self.token)
    }
}

/// Parses a number. Unlike `str::parse`, refuses a leading `+`.
fn parse_digits(text: &str) -> Option<u64> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) { text.parse().ok() } else { None }
}

impl Candidate {
    /// Returns the epoch of `term`: a number that is one higher than the previous term's. Use it
    /// where fencing tokens do not suffice because they are not consecutive.
    ///
    /// The node at `path` stores the epoch. The first call in a term increments it, in a
    /// transaction that also [checks](Term::check) that the term is not over. Further calls for the
    /// same term return the same number, until the next term has taken its own. So a successful
    /// call does not prove that the candidate still leads.
    ///
    /// Each leader must call this before it does anything else. A term without this call gets no
    /// number, so the epochs do not show that it existed.
    ///
    /// The call rewrites a plain counter such as `41` as `42 <fencing token>`, so do not use a node
    /// that other programs read as a number.
    ///
    /// `path` must not be below the election's path, where other clients may mistake the node for a
    /// participant. If the node is missing, the client creates it as a persistent node.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::SessionChanged`] if the term's session has ended, or
    ///   [`NoNode`](ErrorCode::NoNode) for the first operation of the transaction if its node is
    ///   gone before it has a number.
    /// * [`ErrorKind::OpenNode`] if the node is more open than the latch's `acl`.
    /// * Any other error that the server returns.
    /// * [`ErrorKind::NotAValue`] if the node contains no epoch, and [`ErrorKind::Overflow`] if it
    ///   contains the last one.
    pub async fn epoch(&self, term: &Term, path: &str) -> Result<u64, Error> {
        let client = &self.latch().contenders.client;
        client
            .with_request_timeout(self.epoch_without_timeout(term, path))
            .await
            .map_err(client.at("Candidate::epoch", path))
    }

    async fn epoch_without_timeout(&self, term: &Term, path: &str) -> Result<u64, Error> {
        let client = &self.latch().contenders.client;
        let session = term.session();
        loop {
            let read = client.get_data(path).in_session(session);
            // The stored epoch and the node's version, or `None` if the node is missing.
            let stored = match sync_then_read(client.sync(path).in_session(session), read).await {
                Ok((data, stat)) => {
                    let record = EpochRecord::parse(&data)
                        .ok_or_else(|| ErrorKind::NotAValue("the node contains no epoch".into()))?;
                    if record.token == term.fencing_token() {
                        return Ok(record.epoch);
                    }
                    Some((record.epoch, stat.version))
                }
                Err(error) if error.is_server_code(ErrorCode::NoNode) => None,
                Err(error) => {
                    wait_if_retryable_in_session(client, error).await?;
                    continue;
                }
            };

            if stored.is_some() {
                let acl = self.latch().contenders.acl.as_deref();
                retry_in_any_session(client, || refuse_if_more_open(client, path, acl)).await?;
            }

            // Write the next epoch. The transaction fails if the term is over.
            let last = stored.map_or(0, |(epoch, _)| epoch);
            let epoch = last.checked_add(1).ok_or(ErrorKind::Overflow)?;
            let text = EpochRecord { epoch, token: term.fencing_token() }.to_text();
            let write = match stored {
                Some((_, version)) => self.fenced_multi(term).set_data(path, text.as_bytes(), version),
                None => self.fenced_multi(term).create_with(self.epoch_node_request(path, text.as_bytes())),
            };
            match write.await {
                Ok(_) => return Ok(epoch),
                Err(error) if matches!(error.kind(), ErrorKind::Multi(failure) if is_retryable(failure)) => {
                    let is_parent_missing = stored.is_none() && error.code() == Some(ErrorCode::NoNode);
                    if is_parent_missing {
                        ensure_ancestors_of(client, path, self.latch().contenders.acl.as_deref()).await?;
                    }
                }
                // If the reply was lost, the next read shows whether this write was applied.
                Err(error) => wait_if_retryable_in_session(client, error).await?,
            }
        }
    }

    fn epoch_node_request<'a>(&'a self, path: &'a str, data: &'a [u8]) -> Create2<'a> {
        Create2 { acl: self.latch().contenders.acl.as_deref(), ..Create2::new(path, data) }
    }
}

/// Returns whether the write failed because the epoch node has changed since it was read, or its
/// parent is missing. The write is operation 1; operation 0 checks the term.
fn is_retryable(failure: &MultiFailure) -> bool {
    failure.index == 1 && matches!(failure.error, ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_parses_as_an_epoch_and_an_optional_token() {
        for (data, expected) in [
            ("", Some((0, 0))),
            ("7", Some((7, 0))),
            ("7 4294967301", Some((7, 4_294_967_301))),
            ("18446744073709551615 1", Some((u64::MAX, 1))),
            ("18446744073709551616 1", None),
            ("7 ", None),
            (" 7", None),
            ("7 8 9", None),
            ("+7", None),
            ("seven", None),
        ] {
            let record = EpochRecord::parse(data.as_bytes()).map(|record| (record.epoch, record.token.0));
            assert_eq!(record, expected, "{data:?}");
        }
        assert_eq!(EpochRecord::parse(b"\xff"), None);
        let record = EpochRecord { epoch: 7, token: FencingToken(9) };
        assert_eq!(EpochRecord::parse(record.to_text().as_bytes()), Some(record));
    }
}
