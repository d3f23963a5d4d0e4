//! The option `--version` of conditional writes.

use zk_proto::{client::Error, request::InvalidRequest};

/// The version with which servers apply a request to any version of the node.
const ANY_VERSION: i32 = -1;

/// Rejects `--version -1`. The client would reject it in the write, but a dry run sends no write.
pub(crate) fn validate(version: Option<i32>) -> Result<(), Error> {
    if version == Some(ANY_VERSION) { Err(Error::Invalid(Box::new(InvalidRequest::Version))) } else { Ok(()) }
}
