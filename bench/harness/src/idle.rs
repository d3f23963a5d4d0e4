//! The workload `idle`: the processor time, memory and threads of sessions that only send pings.

use std::time::Duration;

use crate::{
    Args, Client, IDLE_TIMEOUT_MS, PINGS, cpu_time, print_metric, raise_file_limit, resident_bytes, thread_count,
};

const MEASURED_TIME: Duration = Duration::from_secs(5);

pub(crate) async fn run<C: Client>(args: &Args) {
    raise_file_limit();
    let resident_before = resident_bytes();
    let mut clients = Vec::with_capacity(args.operations);
    for _ in 0..args.operations {
        clients.push(C::connect(&args.server, Duration::from_millis(IDLE_TIMEOUT_MS)).await);
    }
    C::sleep(Duration::from_secs(1)).await;
    let pings_before = pings(&clients[0]).await;
    let cpu_before = cpu_time();
    C::sleep(MEASURED_TIME).await;
    let cpu = cpu_time() - cpu_before;
    let pings = pings(&clients[0]).await - pings_before;
    print_metric("cpu_us_per_ping", cpu.as_secs_f64() * 1e6 / pings);
    print_metric("cpu_ms_per_s", cpu.as_secs_f64() * 1e3 / MEASURED_TIME.as_secs_f64());
    print_metric("bytes_per_session", (resident_bytes() - resident_before) as f64 / args.operations as f64);
    print_metric("threads", thread_count());
}

/// Returns the number of pings that the server has answered so far.
async fn pings<C: Client>(client: &C) -> f64 {
    let reported = client.read(PINGS).await;
    str::from_utf8(reported.as_ref()).ok().and_then(|text| text.parse().ok()).expect("the data is a number")
}
