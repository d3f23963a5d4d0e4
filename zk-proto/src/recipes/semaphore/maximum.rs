//! The number of leases in all.

use std::sync::Arc;

use super::SemaphoreError;
use crate::{
    SessionId,
    client::{Client, Error},
    code::ErrorCode,
    recipes::support::recheck::CheckedWatcher,
};

/// The number of leases in all: a constant that all clients must agree on, or the content of a
/// node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Maximum {
    /// This many.
    Fixed(u32),
    /// The number in the node at this path: 4 bytes, the most significant first, as Curator's
    /// `SharedCount`. Zero while the node is missing.
    ///
    /// Waiters react to changes. When the number shrinks, holders keep their leases, and no client
    /// gets another one until enough were given back.
    Node(Arc<str>),
}

impl From<u32> for Maximum {
    fn from(max: u32) -> Self {
        Self::Fixed(max)
    }
}

impl Maximum {
    /// Returns the current number.
    pub(super) async fn read(&self, client: &Client, session: SessionId) -> Result<u32, SemaphoreError> {
        let path = match self {
            Self::Fixed(max) => return Ok(*max),
            Self::Node(path) => path,
        };
        match client.get_data(path).in_session(session).resend().await {
            Ok((data, _)) => count(path, &data),
            Err(Error::Server(ErrorCode::NoNode)) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the current number, and a watcher that reports changes if it can change.
    pub(super) async fn watch(
        &self,
        client: &Client,
        session: SessionId,
    ) -> Result<(u32, Option<CheckedWatcher>), SemaphoreError> {
        let path = match self {
            Self::Fixed(max) => return Ok((*max, None)),
            Self::Node(path) => path,
        };
        loop {
            match client.get_data(path).watch().in_session(session).resend().await {
                Ok((data, stat, watcher)) => {
                    return Ok((count(path, &data)?, Some(CheckedWatcher::of_data(client, path, Some(stat), watcher))));
                }
                Err(Error::Server(ErrorCode::NoNode)) => {}
                Err(error) => return Err(error.into()),
            }
            let (stat, watcher) = client.exists(path).watch().in_session(session).resend().await?;
            if stat.is_none() {
                return Ok((0, Some(CheckedWatcher::of_data(client, path, None, watcher))));
            }
        }
    }
}

/// Parses a count.
fn count(path: &str, data: &[u8]) -> Result<u32, SemaphoreError> {
    match <[u8; 4]>::try_from(data) {
        Ok(bytes) => Ok(u32::try_from(i32::from_be_bytes(bytes)).unwrap_or(0)),
        Err(_) => Err(SemaphoreError::NotACount { path: path.to_string(), length: data.len() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_has_four_bytes_and_a_negative_one_means_zero() {
        for (data, expected) in [
            (&[0, 0, 0, 7][..], Ok(7)),
            (&[0x7F, 0xFF, 0xFF, 0xFF], Ok(i32::MAX.unsigned_abs())),
            (&[0xFF, 0xFF, 0xFF, 0xFF], Ok(0)),
            (b"7", Err(1)),
            (b"", Err(0)),
            (&[0; 8], Err(8)),
        ] {
            let expected = expected.map_err(|length| SemaphoreError::NotACount { path: "/count".to_string(), length });
            assert_eq!(count("/count", data), expected, "{data:?}");
        }
    }
}
