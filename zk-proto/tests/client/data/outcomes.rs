//! `into_result` and `Display` of the outcomes of writes.

use crate::prelude::*;

#[test]
fn a_write_during_an_outage_fails_through_into_result() {
    run_with(
        |builder| builder.request_timeout(SECOND),
        async |env| {
            let value = SharedValue::new(&env.client, "/value", Count).unwrap();
            let number = AtomicNumber::new(&env.client, "/number").unwrap();
            let save = async || -> Result<(), Error> {
                value.set(&1).await?.into_result()?;
                Ok(())
            };
            let count = async || -> Result<i64, Box<dyn std::error::Error + Send + Sync>> {
                Ok(number.add(1).await?.into_result()?.after)
            };
            assert_eq!(save().await, Ok(()));
            assert_eq!(count().await.unwrap(), 1);

            env.cut_network();
            env.sleep_ms(10).await;

            let gave_up = OutcomeError::NotApplied(Reason::GaveUp);
            assert_eq!(save().await, Err(Error::Outcome(gave_up)));
            assert_eq!(count().await.unwrap_err().downcast_ref(), Some(&gave_up));
        },
    );
}

#[test]
fn each_failed_outcome_says_whether_it_was_applied_and_whether_a_retry_can_help() {
    let of_write = |outcome: Outcome<()>| (outcome.to_string(), outcome.into_result());
    let of_put = |put: Put| (put.to_string(), put.into_result());
    let of_ack = |settled: Settled| (settled.to_string(), settled.into_result());
    let (declined, gave_up) = (Reason::Declined, Reason::GaveUp);
    for ((message, result), expected, is_transient) in [
        (of_write(Outcome::NotApplied(declined)), OutcomeError::NotApplied(declined), false),
        (of_write(Outcome::NotApplied(gave_up)), OutcomeError::NotApplied(gave_up), true),
        (of_write(Outcome::Unknown), OutcomeError::Unknown, true),
        (of_put(Put::Full), OutcomeError::Full, true),
        (of_put(Put::Unknown), OutcomeError::Unknown, true),
        (of_ack(Settled::ClaimLost), OutcomeError::ClaimLost, false),
        (of_ack(Settled::Gone), OutcomeError::Gone, false),
        (of_ack(Settled::Unknown), OutcomeError::Unknown, true),
    ] {
        assert_eq!(result, Err(expected));
        let is_unknown = expected == OutcomeError::Unknown;
        assert!(message.starts_with(if is_unknown { "outcome unknown: " } else { "not applied: " }), "{message}");
        assert_eq!(format!("{expected:?}"), message);
        let error = Error::from(expected);
        assert_eq!(error.to_string(), message);
        assert_eq!(error.is_certainly_not_applied(), !is_unknown, "{message}");
        assert_eq!(error.is_transient(), is_transient, "{message}");
    }
}

#[test]
fn a_successful_outcome_is_ok_and_prints_no_value() {
    assert_eq!(Outcome::Applied("secret").into_result(), Ok("secret"));
    assert_eq!(Outcome::Applied("secret").to_string(), "applied");
    assert_eq!((Put::Done.into_result(), Put::Done.to_string()), (Ok(()), "done".into()));
    assert_eq!((Settled::Done.into_result(), Settled::Done.to_string()), (Ok(()), "done".into()));
}

#[test]
#[expect(deprecated, reason = "a program for a release in which outcomes had no `Display`")]
fn a_call_of_fmt_with_both_traits_in_scope_still_means_debug() {
    use std::fmt::{Debug, Display, Formatter, Result};

    struct Report(Outcome<u8>, Put, Settled);

    impl Display for Report {
        fn fmt(&self, f: &mut Formatter<'_>) -> Result {
            self.0.fmt(f)?;
            self.1.fmt(f)?;
            self.2.fmt(f)?;
            ().fmt(f)
        }
    }

    assert_eq!(Report(Outcome::Applied(7), Put::Full, Settled::Gone).to_string(), "Applied(7)FullGone()");
}
