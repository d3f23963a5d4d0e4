//! `is_transient` of the recipes' errors.

use zk_proto::recipes::discovery::InstanceError;

use crate::prelude::*;

#[test]
fn the_errors_of_recipes_are_transient_only_if_a_retry_can_help() {
    for (error, expected) in [(Error::TimedOut { sent: Sent::No }, true), (Error::Server(ErrorCode::NoAuth), false)] {
        assert_eq!(NumberError::Client(error.clone()).is_transient(), expected);
        assert_eq!(SemaphoreError::Client(error.clone()).is_transient(), expected);
        assert_eq!(EpochError::Client(error.clone()).is_transient(), expected);
        assert_eq!(InstanceError::Refused(error).is_transient(), expected);
    }
    assert!(NumberError::GaveUp.is_transient());
    assert!(!NumberError::Overflow.is_transient());
    assert!(!SemaphoreError::TooMany { wanted: 2, max: 1 }.is_transient());
    assert!(!EpochError::Foreign { path: "/epoch".into() }.is_transient());
    assert!(!InstanceError::Empty.is_transient());
}
