//! A semaphore's maximum number of leases, fixed or read from a node.

use std::sync::Arc;

use crate::{
    SessionId,
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::requests::recheck::CheckedWatcher,
};

/// The maximum number of leases that a [`Semaphore`](super::Semaphore) grants at a time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Maximum {
    /// A constant. All clients must use the same value: a waiter with a smaller one blocks all
    /// callers behind it until the number of leases has fallen below its own maximum.
    Fixed(u32),
    /// The number stored in the node at this path, as a 4-byte big-endian integer. That is the
    /// format of Curator's `SharedCount`. While the node is missing, the maximum is zero.
    /// Text, such as a typed `1000`, is [not a count](ErrorKind::NotAValue).
    ///
    /// Waiters notice when the number changes. If it is lowered, holders keep their leases, and no
    /// new lease is granted until enough of them have been released.
    ///
    /// An empty node is not a count. So store the number before the first acquire if a recipe could
    /// create this path as its ancestor, as the semaphore does with its own path.
    Node(Arc<str>),
}

impl From<u32> for Maximum {
    fn from(max: u32) -> Self {
        Self::Fixed(max)
    }
}

impl Maximum {
    pub(super) async fn read(&self, client: &Client, session: SessionId) -> Result<u32, Error> {
        let path = match self {
            Self::Fixed(max) => return Ok(*max),
            Self::Node(path) => path,
        };
        match client.get_data(path).in_session(session).await {
            Ok((data, _)) => parse_count(path, &data),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// Returns the current maximum and, unless it is fixed, a one-shot watcher for its node.
    pub(super) async fn watch(
        &self,
        client: &Client,
        session: SessionId,
    ) -> Result<(u32, Option<CheckedWatcher>), Error> {
        let path = match self {
            Self::Fixed(max) => return Ok((*max, None)),
            Self::Node(path) => path,
        };
        loop {
            match client.get_data(path).watch().in_session(session).await {
                Ok((data, stat, watcher)) => {
                    let max = parse_count(path, &data)?;
                    return Ok((max, Some(CheckedWatcher::of_data(client, path, Some(stat), watcher))));
                }
                Err(error) if error.is_server_code(ErrorCode::NoNode) => {}
                Err(error) => return Err(error),
            }
            // Only `exists` can watch a missing node. If the node was created meanwhile, read
            // again.
            let (stat, watcher) = client.exists(path).watch().in_session(session).await?;
            if stat.is_none() {
                return Ok((0, Some(CheckedWatcher::of_data(client, path, None, watcher))));
            }
        }
    }
}

/// Parses the data of Curator's `SharedCount`. A negative count means zero.
fn parse_count(path: &str, data: &[u8]) -> Result<u32, Error> {
    // As a binary number, four bytes of text are more than 150 million, which would lift the limit.
    let is_text = data.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    match <[u8; 4]>::try_from(data) {
        Ok(bytes) if !is_text => Ok(u32::try_from(i32::from_be_bytes(bytes)).unwrap_or(0)),
        _ => Err(not_a_count(path, data.len())),
    }
}

fn not_a_count(path: &str, length: usize) -> Error {
    let message =
        format!("the {length} bytes in {path} are not a count, which is a 4-byte big-endian integer and not text");
    ErrorKind::NotAValue(message.into()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_has_four_bytes_and_a_negative_one_means_zero() {
        // `Err` contains the data length that the error must report.
        for (data, expected) in [
            (&[0, 0, 0, 7][..], Ok(7)),
            (&[0x7F, 0xFF, 0xFF, 0xFF], Ok(i32::MAX.unsigned_abs())),
            (&[0xFF, 0xFF, 0xFF, 0xFF], Ok(0)),
            (&[0, 0, 0, b'7'], Ok(55)),
            (b"7", Err(1)),
            (b"1000", Err(4)),
            (b"100\n", Err(4)),
            (b"", Err(0)),
            (&[0; 8], Err(8)),
        ] {
            let expected = expected.map_err(|length| not_a_count("/count", length));
            assert_eq!(parse_count("/count", data), expected, "{data:?}");
        }
    }
}
