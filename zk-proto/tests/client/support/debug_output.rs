//! `Debug` of a handle prints its path and no node data, because `#[instrument]` logs arguments.
//! Views and values print their contents.

use std::fmt::Debug;

use crate::prelude::*;

/// The data of every node in these tests.
pub(crate) const SECRET: &str = "swordfish";

/// Returns whether `output` contains the secret, as text or as a list of bytes.
fn shows_secret(output: &str) -> bool {
    let as_list = format!("{:?}", SECRET.as_bytes());
    output.contains(SECRET) || output.contains(as_list.trim_matches(['[', ']']))
}

#[track_caller]
pub(crate) fn assert_prints_only_path(path: &str, handles: &[&dyn Debug]) {
    for handle in handles {
        let output = format!("{handle:?}");
        assert!(output.contains(path) && !shows_secret(&output), "{output}");
        assert!(output.len() < 2_000, "{output}");
    }
}

/// Leaves a reply with the secret in the client, as a concurrent read does for a moment.
pub(crate) async fn leave_unread_reply(env: &TestEnv) -> ResponseFuture<(Bytes, Stat)> {
    env.client.create("/unrelated", SECRET).await.unwrap();
    let read = env.client.get_data("/unrelated").send();
    env.sleep_ms(1).await;
    read
}

#[track_caller]
pub(crate) fn assert_prints_contents(view: impl Debug) {
    let output = format!("{view:?}");
    assert!(shows_secret(&output), "{output}");
}
