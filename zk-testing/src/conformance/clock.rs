//! Timers for scenarios. They run on the thread of `async-io`, so that the suite needs no timer of
//! the adapter.

use std::{pin::pin, time::Duration};

use async_io::Timer;
use futures_lite::future::or;

/// Waits for a future for at most `limit`, and then drops it. Returns `None` on a timeout.
pub async fn within<F: Future>(limit: Duration, future: F) -> Option<F::Output> {
    let future = pin!(future);
    let timer = Timer::after(limit);
    let timeout = async {
        timer.await;
        None
    };
    or(async { Some(future.await) }, timeout).await
}

/// Waits for a duration. For scenarios that poll a condition, or in which time must pass.
pub fn pause(duration: Duration) -> impl Future<Output = ()> + Send {
    let timer = Timer::after(duration);
    async { _ = timer.await }
}
