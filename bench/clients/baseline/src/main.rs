//! The baseline: a program that writes prepared requests to a blocking socket and counts the
//! replies, without decoding them. Over TLS, it shows the cost of rustls for the same bytes.

mod connection;

use std::{
    io::{self, Read, Write},
    thread,
    time::{Duration, Instant},
};

use bench_harness::{
    Args, DROP, FIRE, IDLE_TIMEOUT_MS, LARGE_DATA, LARGE_NODE, LARGE_WINDOW, Measurement, NODES, PINGS, REWATCHED,
    SMALL_DATA, SMALL_NODE, TASKS, WINDOW, Workload, blocking, cpu_time, print_metric, raise_file_limit, requests,
    resident_bytes, thread_count, watched_path,
};

use crate::connection::Connection;

/// The number of paths in one `SetWatches` request. At 22 bytes per encoded path, this is about the
/// 128 kB at which other clients split the request.
const PATHS_PER_FRAME: usize = 5900;

/// How many pings each idle session sends, one every third of the session timeout.
const IDLE_PINGS: usize = 5;

fn main() -> io::Result<()> {
    let args = Args::from_command_line();
    match args.workload {
        Workload::Watches => watches(&args),
        Workload::Idle => idle(&args),
        Workload::Rewatch => rewatch(&args),
        workload if workload.is_tls() => {
            Connection::connect_tls(&args.server).map(|connection| reads_or_writes(connection, &args))
        }
        _ => Connection::connect(&args.server).map(|connection| reads_or_writes(connection, &args)),
    }
}

/// Measures a workload of reads or writes.
fn reads_or_writes<S: Read + Write>(mut connection: Connection<S>, args: &Args) {
    let reads_of_nodes = || NODES.iter().flat_map(|path| requests::get_data(path)).collect();
    // The encoded requests, which are sent in a cycle, and how many may be in flight.
    let (bytes, window) = match args.workload {
        Workload::OneByOne => (requests::get_data(SMALL_NODE), 1),
        Workload::Reads | Workload::TlsReads => (reads_of_nodes(), WINDOW),
        Workload::Tasks => (reads_of_nodes(), TASKS),
        Workload::Writes => (requests::set_data(SMALL_NODE, &SMALL_DATA), WINDOW),
        Workload::LargeReads | Workload::TlsLargeReads => (requests::get_data(LARGE_NODE), LARGE_WINDOW),
        Workload::LargeWrites | Workload::TlsLargeWrites => (requests::set_data(LARGE_NODE, &LARGE_DATA), LARGE_WINDOW),
        _ => args.exit_unsupported(),
    };
    let mut run = |count| connection.pipeline(&bytes, count, window).expect("the server answers");
    if window == 1 { blocking::one_by_one(args, || run(1)) } else { blocking::measure(args, run) }
}

/// Measures setting one-shot watches, and then receiving an event for each. A write to `FIRE`
/// makes the benchmark's server trigger all watches.
fn watches(args: &Args) -> io::Result<()> {
    let mut connection = Connection::connect(&args.server)?;
    let watched_reads: Vec<u8> =
        (0..args.operations).flat_map(|number| requests::get_data_and_watch(&watched_path(number))).collect();
    let resident = resident_bytes();
    let measurement = Measurement::begin();
    connection.send_in_batches(&watched_reads, args.operations, WINDOW)?;
    measurement.print_watches(args, resident);
    let measurement = Measurement::begin();
    connection.send(&requests::set_data(FIRE, b""))?;
    // An event for each watch, and the reply to the write.
    connection.receive(args.operations + 1)?;
    measurement.print_events(args, args.operations);
    Ok(())
}

/// Measures sessions that only send pings.
fn idle(args: &Args) -> io::Result<()> {
    raise_file_limit();
    let resident_before = resident_bytes();
    let mut connections = Vec::with_capacity(args.operations);
    for _ in 0..args.operations {
        // An idle session needs only a small read buffer.
        connections.push(Connection::connect_small(&args.server)?);
    }
    // The benchmark's server reports its count of pings as the data of the node `PINGS`.
    let pings_before = connections[0].read_number(PINGS)?.unwrap_or_default();
    let cpu_before = cpu_time();
    for _ in 0..IDLE_PINGS {
        let round = Instant::now();
        for connection in &mut connections {
            connection.send(requests::PING)?;
            connection.receive(1)?;
        }
        thread::sleep(Duration::from_millis(IDLE_TIMEOUT_MS / 3).saturating_sub(round.elapsed()));
    }
    let cpu = cpu_time() - cpu_before;
    let pings = connections[0].read_number(PINGS)?.unwrap_or_default() - pings_before;
    print_metric("cpu_us_per_ping", cpu.as_secs_f64() * 1e6 / pings);
    print_metric("bytes_per_session", (resident_bytes() - resident_before) as f64 / args.operations as f64);
    print_metric("threads", thread_count());
    Ok(())
}

/// Measures reconnecting and setting all watches again.
fn rewatch(args: &Args) -> io::Result<()> {
    let mut connection = Connection::connect(&args.server)?;
    let paths: Vec<String> = (0..args.operations).map(watched_path).collect();
    let watched_reads: Vec<u8> = paths.iter().flat_map(|path| requests::get_data_and_watch(path)).collect();
    connection.send_in_batches(&watched_reads, args.operations, WINDOW)?;
    let set_watches: Vec<Vec<u8>> = paths.chunks(PATHS_PER_FRAME).map(requests::set_watches).collect();
    let measurement = Measurement::begin();
    // A write to `DROP` makes the benchmark's server close the connection. Send it once.
    connection.pipeline(&requests::set_data(DROP, b""), 1, 1)?;
    let mut connection = Connection::connect(&args.server)?;
    // The window equals the number of requests, so all are sent at once.
    connection.send_in_batches(&set_watches.concat(), set_watches.len(), set_watches.len())?;
    let (cpu, _) = measurement.end();
    // The server has measured the time from the disconnect until all watches were set again.
    print_metric("rewatch_ms", connection.read_number(REWATCHED)?.unwrap_or(f64::NAN));
    print_metric("rewatch_cpu_ms", cpu.as_secs_f64() * 1e3);
    connection.send(&requests::set_data(FIRE, b""))?;
    // An event for each watch, and the reply to the write.
    connection.receive(args.operations + 1)?;
    print_metric("events", args.operations);
    Ok(())
}
