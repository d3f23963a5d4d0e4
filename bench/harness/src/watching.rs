//! The workloads `watches` and `rewatch`, which need the control nodes of `bench-server`.
//!
//! A write to `FIRE` triggers all watches, and a write to `DROP` closes the connection. A read of
//! `REWATCHED` returns how many milliseconds the client then took to set its watches again.

use std::{
    io::Write,
    process::exit,
    thread,
    time::{Duration, Instant},
};

use crate::{
    Args, Client, DROP, FIRE, Measurement, REWATCHED, WINDOW, client::windowed, print_metric, resident_bytes,
    watched_path,
};

/// A client that has not set its watches again after this time never will.
const REWATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for the events of all watches.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection works before it is cut.
const CONNECTION_AGE: Duration = Duration::from_secs(3);

/// How often the program asks the server whether all watches are set again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Measures setting one-shot watches, and then receiving an event for each.
pub(crate) async fn watches<C: Client>(client: &C, args: &Args) {
    let paths = paths(args);
    let resident = resident_bytes();
    let measurement = Measurement::begin();
    let watchers = set_watches(client, &paths).await;
    measurement.print_watches(args, resident);

    give_up_after(EVENTS_TIMEOUT, || print_metric("events", 0));
    let measurement = Measurement::begin();
    client.start_write(FIRE, b"").await;
    let events = C::all_fired(watchers).await;
    measurement.print_events(args, events);
}

/// Measures how long the client takes to set its watches again after a disconnect.
pub(crate) async fn rewatch<C: Client>(client: &C, args: &Args) {
    let paths = paths(args);
    let watchers = set_watches(client, &paths).await;
    // Some clients reconnect at once only after a connection that has lasted for a while.
    C::sleep(CONNECTION_AGE).await;
    // `wait_for_rewatch_ms` checks its timeout only between calls, so also guard against a call
    // that hangs.
    give_up_after(REWATCH_TIMEOUT + REWATCH_TIMEOUT / 2, print_rewatch_failure);
    let measurement = Measurement::begin();
    client.start_write(DROP, b"").await;
    let time = wait_for_rewatch_ms(client).await;
    let (cpu, _) = measurement.end();
    let Some(time) = time else { return print_rewatch_failure() };
    print_metric("rewatch_ms", time);
    print_metric("rewatch_cpu_ms", cpu.as_secs_f64() * 1e3);
    client.start_write(FIRE, b"").await;
    print_metric("events", C::all_fired(watchers).await);
}

/// Polls the server for its measurement. Returns `None` on timeout.
async fn wait_for_rewatch_ms<C: Client>(client: &C) -> Option<f64> {
    let began = Instant::now();
    loop {
        C::sleep(POLL_INTERVAL).await;
        let reported = client.read(REWATCHED).await;
        // The data is empty until the client has set all its watches again.
        let time = str::from_utf8(reported.as_ref()).ok().and_then(|text| text.parse::<f64>().ok());
        if time.is_some() || began.elapsed() > REWATCH_TIMEOUT {
            return time;
        }
    }
}

fn print_rewatch_failure() {
    print_metric("rewatch_ms", f64::NAN);
    print_metric("events", 0);
}

fn paths(args: &Args) -> Vec<String> {
    (0..args.operations).map(watched_path).collect()
}

async fn set_watches<C: Client>(client: &C, paths: &[String]) -> Vec<C::Watcher> {
    let mut watchers = Vec::with_capacity(paths.len());
    let mut paths = paths.iter();
    let count = paths.len();
    let call = || client.start_watch(paths.next().expect("as many calls as paths"));
    // Makes `count` calls, at most `WINDOW` of them in flight.
    windowed::<C, _, _>(count, WINDOW, call, |watcher| watchers.push(watcher)).await;
    watchers
}

/// Starts a watchdog that ends the program after `time`, because some clients wait for ever.
fn give_up_after(time: Duration, print_failure: impl FnOnce() + Send + 'static) {
    thread::spawn(move || {
        thread::sleep(time);
        print_failure();
        _ = std::io::stdout().flush();
        // The printed metrics report the failure, not the exit status.
        exit(0);
    });
}
