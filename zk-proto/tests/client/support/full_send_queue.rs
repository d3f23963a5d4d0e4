//! Keeps the send queue beyond its limits while a test runs.

use smol::Task;
use zk_proto::Limits;

use crate::prelude::*;

/// The limit of the send queue, and of the requests in flight.
const MAX_REQUESTS: usize = 4;

/// Runs `script` while tasks read in a loop. There are more tasks than the limits admit requests.
pub(crate) fn with_full_send_queue(script: impl AsyncFnOnce(&TestEnv)) {
    let mut limits = Limits::default();
    limits.backlog_requests = MAX_REQUESTS;
    limits.in_flight_requests = MAX_REQUESTS;
    run_with(
        |builder| builder.limits(limits),
        async |env| {
            env.limit_replies_per_second(50);
            let _load: Vec<_> = (0..3 * MAX_REQUESTS).map(|_| read_for_ever(&env)).collect();
            env.sleep_ms(100).await;
            assert_eq!(env.client.exists("/").send().await, Err(ErrorKind::Full.into()));

            script(&env).await;

            assert_eq!(env.client.exists("/").send().await, Err(ErrorKind::Full.into()));
        },
    );
}

fn read_for_ever(env: &TestEnv) -> Task<()> {
    let client = env.client.clone();
    env.spawn(async move {
        loop {
            client.exists("/").await.unwrap();
        }
    })
}
