//! The scope of the default timeout, `Builder::request_timeout`.
//!
//! It limits calls that wait only for the server, such as `acquire_now`. It does not limit
//! background tasks, or waits for another client, as in `acquire`.
//!
//! Several tests end by checking that no ephemeral node is left, and that the session is the same.
//! Together, these show that the nodes were deleted by the client, and not by an expiry.

use crate::prelude::*;

pub(crate) const LIMIT: Duration = Duration::from_millis(500);
/// The timeout of a request that was certainly not applied. `Sent::No` covers both a request that
/// was never sent, and one that the server refused as throttled.
pub(crate) const NOT_APPLIED: ErrorKind = ErrorKind::TimedOut { sent: Sent::No };

pub(crate) fn with_request_timeout(builder: Builder) -> Builder {
    builder.request_timeout(LIMIT)
}

/// Awaits `call`, and asserts its duration on the clock of the client that gets no faults.
pub(crate) async fn assert_duration<T>(env: &TestEnv, expected: Duration, call: impl IntoFuture<Output = T>) -> T {
    // Sleeping for no time lets the driver run, which updates `driver_time`.
    env.sleep_ms(0).await;
    let begun = env.other_client.driver_time();
    let result = call.await;
    env.sleep_ms(0).await;
    assert_eq!(env.other_client.driver_time().saturating_since(begun), expected);
    result
}

/// Asserts that each call fails with `TimedOut`, exactly at the limit.
///
/// These calls have one timer around all their requests. It does not know which of them were sent,
/// so it reports `Sent::Perhaps` even if the client was disconnected throughout.
macro_rules! assert_time_out {
    ($env:expr, $($call:expr),+ $(,)?) => {$(
        let error = assert_duration($env, LIMIT, Box::pin($call)).await.err();
        assert_eq!(error, Some(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()), stringify!($call));
    )+};
}
pub(crate) use assert_time_out;
