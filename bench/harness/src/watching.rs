//! Watches: setting them, receiving their events, and losing them with the connection.

use std::{
    io::Write,
    process::exit,
    thread,
    time::{Duration, Instant},
};

use crate::{
    Client, DROP, FIRE, Measure, Order, REWATCHED, WINDOW, client::windowed, print_metric, resident_bytes, watched_path,
};

/// A client that has not set its watches again after this time never will.
const REWATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a connection works before it is cut.
const LASTING: Duration = Duration::from_secs(3);

/// The interval between checks.
const PAUSE: Duration = Duration::from_millis(5);

pub(crate) async fn watches<C: Client>(client: &C, order: &Order) {
    let paths = paths(order);
    let resident = resident_bytes();
    let measure = Measure::begin();
    let watchers = set(client, &paths).await;
    measure.print_watches(order, resident);

    give_up_after(Duration::from_secs(30), || print_metric("events", 0));
    let measure = Measure::begin();
    client.start_write(FIRE, b"").await;
    let events = C::all_fired(watchers).await;
    measure.print_events(order, events);
}

pub(crate) async fn rewatch<C: Client>(client: &C, order: &Order) {
    let paths = paths(order);
    let watchers = set(client, &paths).await;
    // Some clients reconnect at once only after a connection that has lasted for a while.
    C::sleep(LASTING).await;
    give_up_after(REWATCH_TIMEOUT + REWATCH_TIMEOUT / 2, || {
        print_metric("rewatch_ms", f64::NAN);
        print_metric("events", 0);
    });
    let measure = Measure::begin();
    client.start_write(DROP, b"").await;
    let began = Instant::now();
    let time = loop {
        C::sleep(PAUSE).await;
        let reported = client.read(REWATCHED).await;
        let time = str::from_utf8(reported.as_ref()).ok().and_then(|text| text.parse::<f64>().ok());
        if time.is_some() || began.elapsed() > REWATCH_TIMEOUT {
            break time;
        }
    };
    let (cpu, _) = measure.end();
    let Some(time) = time else {
        print_metric("rewatch_ms", f64::NAN);
        return print_metric("events", 0);
    };
    print_metric("rewatch_ms", time);
    print_metric("rewatch_cpu_ms", cpu.as_secs_f64() * 1e3);
    client.start_write(FIRE, b"").await;
    print_metric("events", C::all_fired(watchers).await);
}

fn paths(order: &Order) -> Vec<String> {
    (0..order.operations).map(watched_path).collect()
}

async fn set<C: Client>(client: &C, paths: &[String]) -> Vec<C::Watcher> {
    let mut watchers = Vec::with_capacity(paths.len());
    let mut paths = paths.iter();
    let count = paths.len();
    let call = || client.start_watch(paths.next().expect("as many calls as paths"));
    windowed::<C, _, _>(count, WINDOW, call, |watcher| watchers.push(watcher)).await;
    watchers
}

/// Ends the program after some time, because some clients wait for ever.
fn give_up_after(time: Duration, print_metric: impl FnOnce() + Send + 'static) {
    thread::spawn(move || {
        thread::sleep(time);
        print_metric();
        _ = std::io::stdout().flush();
        exit(0);
    });
}
