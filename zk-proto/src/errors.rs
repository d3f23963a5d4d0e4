//! Makes `Debug` of errors print the message, because `fn main() -> Result<…>` and `unwrap` show it
//! to users.
//!
//! Types that are part of the session's events, such as why a link was lost, print their variants
//! instead: those are for logs. The losses of recipes print both: see
//! `recipes/reporting/loss_debug.rs`.

use core::fmt;

macro_rules! debug_as_display {
    ($($error:ty),* $(,)?) => {$(
        impl fmt::Debug for $error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )*};
}

debug_as_display! {
    crate::ConnectStringError,
    crate::acl::AclError,
    crate::acl::PermsError,
    crate::admin::NoAnswer,
    crate::admin::UnknownWord,
    crate::metrics::LabelError,
    crate::path::PathError,
    crate::record::FromValueError,
    crate::request::InvalidRequest,
    crate::request::MultiFailure,
    crate::session::SubmitErrorKind,
    crate::wire::DecodeError,
}

#[cfg(feature = "client")]
debug_as_display! {
    crate::client::ConnectFailure,
    crate::client::DialError,
    crate::client::Error,
    crate::client::WatchEnd,
}

#[cfg(feature = "recipes")]
debug_as_display! {
    crate::recipes::CodecError,
}

#[cfg(feature = "discovery")]
debug_as_display! {
    crate::recipes::discovery::InstanceError,
    crate::recipes::discovery::UriSpecError,
}

#[cfg(feature = "storage")]
debug_as_display!(crate::storage::StorageError, crate::storage::StorageErrorKind);

#[cfg(feature = "digest-md5")]
debug_as_display!(crate::sasl::digest_md5::Malformed);

#[cfg(feature = "tls")]
debug_as_display!(crate::tls::TlsError);

impl<T> fmt::Debug for crate::session::SubmitError<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, string::ToString};

    use crate::{ConnectString, acl::Perms, admin::Word, path, wire::Decoder};

    fn check<T>(result: Result<T, impl core::error::Error>) {
        let Err(error) = result else { panic!("expected an error") };
        let message = error.to_string();
        assert_eq!(format!("{error:?}"), message);
        assert_eq!(format!("{error:#?}"), message);
    }

    #[test]
    fn debug_prints_the_error_message() {
        check("a:x".parse::<ConnectString>());
        check("x".parse::<Perms>());
        check("x".parse::<Word>());
        check(path::validate("a"));
        check(Decoder::new(bytes::Bytes::new()).int());
        check(Err::<(), _>(crate::metrics::LabelError::DuplicateClient));
        #[cfg(feature = "digest-md5")]
        check(Err::<(), _>(crate::sasl::digest_md5::Malformed));
        #[cfg(feature = "client")]
        check(Err::<(), _>(crate::client::Error::from(crate::client::ErrorKind::Lost)));
        #[cfg(feature = "tls")]
        check(Err::<(), _>(crate::tls::TlsError::NoRoots));
    }
}
