//! Numbers the terms of an election without gaps.
//!
//! [Fencing tokens](Term::fencing_token) grow by leaps. Where consecutive numbers are needed, a
//! node holds the number and the token of its term: `7 4294967301`. The token shows whether the
//! number was already increased for this term, so a lost reply does not increase it twice.

use super::{Candidate, Term};
use crate::{
    client::Error,
    code::ErrorCode,
    recipes::{
        lock::FencingToken,
        support::{
            parents::ensure_ancestors,
            session::{behind_sync, recover_in_session},
        },
    },
    request::{Create2, MultiFailure},
};

/// Why a term has no number.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EpochError {
    /// The term is over, or the server returned an error.
    #[error(transparent)]
    Client(#[from] Error),
    /// The node contains something other than a number.
    #[error("{path} contains no epoch")]
    Foreign {
        /// The node.
        path: String,
    },
    /// The node contains the highest possible number.
    #[error("{path} contains the last epoch")]
    Exhausted {
        /// The node.
        path: String,
    },
}

/// The content of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct EpochRecord {
    epoch: u64,
    /// Zero when another program has written the number without a token.
    token: FencingToken,
}

impl EpochRecord {
    /// Parses the content. An empty node means zero.
    fn parse(data: &[u8]) -> Option<Self> {
        if data.is_empty() {
            return Some(Self { epoch: 0, token: FencingToken(0) });
        }
        let text = std::str::from_utf8(data).ok()?;
        let (epoch, token) = text.split_once(' ').unwrap_or((text, "0"));
        let number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten();
        Some(Self { epoch: number(epoch)?, token: FencingToken(number(token)?) })
    }

    fn to_text(self) -> String {
        format!("{} {}", self.epoch, self.token)
    }
}

impl Candidate {
    /// Returns the number of `term`, which the node at `path` keeps: one more than that of the term
    /// before. The client increases it in one transaction with a [check](Term::check) that the term
    /// lasts. Further calls in the same term return the same number.
    ///
    /// Each leader must call this before it does anything else, or the numbers have gaps. The
    /// client creates the node as a persistent one when it is missing. It must not be below the
    /// election's node.
    ///
    /// # Errors
    ///
    /// [`EpochError::Client`] with [`NoNode`](ErrorCode::NoNode) of the first operation, or with
    /// [`Error::SessionChanged`], when the term is over, and with the other errors of the server.
    pub async fn epoch(&self, term: &Term, path: &str) -> Result<u64, EpochError> {
        self.latch().contenders.client.limit_call(self.epoch_unlimited(term, path)).await
    }

    async fn epoch_unlimited(&self, term: &Term, path: &str) -> Result<u64, EpochError> {
        let client = &self.latch().contenders.client;
        let session = term.session();
        loop {
            let read = client.get_data(path).in_session(session).resend();
            let version = match behind_sync(client.sync(path).in_session(session), read).await {
                Ok((data, stat)) => {
                    let mark =
                        EpochRecord::parse(&data).ok_or_else(|| EpochError::Foreign { path: path.to_string() })?;
                    if mark.token == term.fencing_token() {
                        return Ok(mark.epoch);
                    }
                    Some((mark.epoch, stat.version))
                }
                Err(Error::Server(ErrorCode::NoNode)) => None,
                Err(error) => {
                    recover_in_session(client, error).await?;
                    continue;
                }
            };
            let last = version.map_or(0, |(epoch, _)| epoch);
            let epoch = last.checked_add(1).ok_or_else(|| EpochError::Exhausted { path: path.to_string() })?;
            let text = EpochRecord { epoch, token: term.fencing_token() }.to_text();
            let write = match version {
                Some((_, version)) => self.fenced(term).set_data(path, text.as_bytes(), version),
                None => self.fenced(term).create_with(self.node(path, text.as_bytes())),
            };
            match write.await {
                Ok(_) => return Ok(epoch),
                Err(Error::Multi(failure)) if is_overtaken(&failure) => {
                    if let (ErrorCode::NoNode, None) = (failure.error, version) {
                        ensure_ancestors(client, path, self.latch().contenders.acl.as_deref()).await?;
                    }
                }
                // The next read tells whether this write was applied.
                Err(error) => recover_in_session(client, error).await?,
            }
        }
    }

    fn node<'a>(&'a self, path: &'a str, data: &'a [u8]) -> Create2<'a> {
        Create2 { acl: self.latch().contenders.acl.as_deref(), ..Create2::new(path, data) }
    }
}

/// Returns whether another client has changed the epoch's node since it was read.
fn is_overtaken(failure: &MultiFailure) -> bool {
    failure.index == 1 && matches!(failure.error, ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_is_a_number_and_the_token_of_its_term() {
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
            let mark = EpochRecord::parse(data.as_bytes()).map(|mark| (mark.epoch, mark.token.0));
            assert_eq!(mark, expected, "{data:?}");
        }
        assert_eq!(EpochRecord::parse(b"\xff"), None);
        let mark = EpochRecord { epoch: 7, token: FencingToken(9) };
        assert_eq!(EpochRecord::parse(mark.to_text().as_bytes()), Some(mark));
    }
}
