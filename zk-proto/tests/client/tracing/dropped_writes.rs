//! The failures of sent writes whose futures were dropped.

use super::{DATA, Recorder, with_recorder};
use crate::prelude::*;

fn record(script: impl AsyncFnOnce(&TestEnv, &Recorder)) {
    with_recorder(Recorder::default(), |recorder| run(async |env| script(&env, recorder).await));
}

#[test]
fn each_kind_of_failure_is_logged_with_its_path() {
    record(async |env, recorder| {
        env.client.create("/app", b"").await.unwrap();
        let client = env.client.chroot("/app").unwrap();
        recorder.take_matching("could not connect");

        drop(client.set_data("/missing", DATA).send());
        env.sleep_ms(10).await;
        recorder.assert_one_warning(&["future was dropped", "setData", r#""/app/missing""#, "no such node"]);

        drop(client.multi().create("/a", DATA).delete("/b", None).send());
        env.sleep_ms(10).await;
        recorder.assert_one_warning(&["future was dropped", "delete", r#""/app/b""#]);

        // The error arrives before the drop.
        let sent = client.delete("/c").send();
        env.sleep_ms(10).await;
        drop(sent);
        recorder.assert_one_warning(&["future was dropped", r#""/app/c""#]);

        drop(client.create("/large", vec![0; 2 << 20]).send());
        recorder.assert_one_warning(&["future was dropped", r#""/app/large""#, "it was not sent"]);
    });
}

#[test]
fn failures_beyond_five_a_minute_are_debug_events() {
    record(async |env, recorder| {
        (0..100).for_each(|_| drop(env.client.delete("/missing").send()));
        env.sleep_ms(100).await;

        let events = recorder.take_matching("future was dropped");
        assert_eq!((events.len(), events.iter().filter(|line| line.starts_with("WARN")).count()), (100, 5));
    });
}

#[test]
fn a_failure_that_the_caller_has_seen_or_given_up_is_not_logged() {
    record(async |env, recorder| {
        env.client.delete("/missing").send().await.unwrap_err();
        env.client.delete("invalid").send().await.unwrap_err();
        env.client.delete("/missing").send().withdraw();
        env.client.delete("invalid").send().withdraw();
        assert!(poll_once(&mut env.client.delete("/missing").into_future()).await.is_none());
        drop(env.client.get_data("/missing").send());
        env.sleep_ms(100).await;

        assert_eq!(recorder.take_matching("future was dropped"), [""; 0]);
        assert_eq!(env.client.close().await, Ok(()));
    });
}
