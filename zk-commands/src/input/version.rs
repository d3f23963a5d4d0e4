//! The option `--version` of conditional writes.
//!
//! A version wraps around after 2^31 writes, so each such option allows negative numbers.

use zk_proto::{
    client::{Error, ErrorKind},
    request::InvalidRequest,
};

/// The protocol's wildcard, which would make a conditional write unconditional.
const ANY_VERSION: i32 = -1;

/// Rejects `--version -1`. The client library rejects it too, but only in a write, which a dry run
/// never makes.
pub(crate) fn validate(version: Option<i32>) -> Result<(), Error> {
    if version == Some(ANY_VERSION) {
        Err(ErrorKind::Invalid(Box::new(InvalidRequest::Version)).into())
    } else {
        Ok(())
    }
}
