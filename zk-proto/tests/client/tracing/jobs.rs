//! The events of a periodic job.

use super::record_recipes;
use crate::prelude::*;

const PERIOD: Duration = Duration::from_secs(100);

#[test]
fn a_failure_an_overrun_skipped_periods_and_a_cancellation_are_logged() {
    record_recipes(async |env, recorder| {
        env.client.upsert("/a", "1699999700 done").await.unwrap();
        let job = async |turn: &Turn| if turn.attempt == 1 { Err("disk\nfull") } else { std::future::pending().await };

        assert!(env.timeout_ms(150_000, run_every(&env.client, "/a", PERIOD, job)).await.is_none());

        let expected = [
            r#"WARN periodic job has skipped periods without a success path="/app/a" periods=2"#,
            r#"WARN periodic job failed; it will be retried path="/app/a" attempt=1 error="disk\nfull""#,
            r#"WARN periodic job has run for a whole period, and delays the next path="/app/a""#,
            r#"INFO periodic job cancelled; it will be retried path="/app/a""#,
        ];
        assert_eq!(recorder.take_above_debug(&env).await, expected);
    });
}

#[test]
fn a_closure_that_outlives_its_time_limit_is_logged_in_each_period() {
    record_recipes(async |env, recorder| {
        let hang = Arc::new(std::sync::Barrier::new(2));
        let job = async |turn: &Turn| {
            let hang = hang.clone();
            let closure = Box::pin(turn.held().run_blocking(move |_| _ = hang.wait()));
            env.timeout_ms(1_000, closure).await.map(drop).ok_or("too slow")
        };

        assert!(env.timeout_ms(250_000, Box::pin(run_every(&env.client, "/a", PERIOD, job))).await.is_none());

        let events = recorder.take_above_debug(&env).await;
        hang.wait();
        assert_eq!(events.iter().filter(|event| event.contains("has run for a whole period")).count(), 2, "{events:?}");
    });
}

#[test]
fn a_record_from_the_future_is_logged() {
    record_recipes(async |env, recorder| {
        env.client.upsert("/a", "1800000000 done").await.unwrap();

        env.timeout_ms(1_000, run_every(&env.client, "/a", PERIOD, async |_| Err("it has run"))).await;

        recorder.assert_one_warning(&["clock is behind its record", r#"path="/app/a""#]);
    });
}
