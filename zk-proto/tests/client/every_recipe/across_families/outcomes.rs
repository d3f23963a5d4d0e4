//! What the recipes' errors say about a retry.

use crate::prelude::*;

#[test]
fn each_error_of_a_recipe_says_whether_a_write_was_applied_and_whether_a_retry_can_help() {
    let lasting = [
        ErrorKind::Declined,
        ErrorKind::NotHeld,
        ErrorKind::Overflow,
        ErrorKind::WentBack { expected: 2, found: 1 },
        ErrorKind::TooManyLeases { wanted: 2, max: 1 },
        ErrorKind::OtherMaximum { stored: 2, max: 1 },
        ErrorKind::NotAValue("other data".into()),
    ];
    let transient = [ErrorKind::GaveUp, ErrorKind::QueueFull, ErrorKind::NotLoaded, ErrorKind::NoInstance];

    for error in lasting.map(Error::from) {
        assert!(error.is_certainly_not_applied() && !error.is_transient(), "{error}");
    }
    for error in transient.map(Error::from) {
        assert!(error.is_certainly_not_applied() && error.is_transient(), "{error}");
    }
    let lost = Error::from(ErrorKind::Lost);
    assert!(!lost.is_certainly_not_applied() && lost.is_transient());
}
