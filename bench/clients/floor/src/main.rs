//! The baseline: a program that writes prepared requests to a blocking socket and counts the
//! replies, without decoding them. Over TLS, it shows the cost of rustls for the same bytes.

mod wire;

use std::{
    io::{self, Read, Write},
    thread,
    time::{Duration, Instant},
};

use bench_harness::{
    BIG, BIG_DATA, BIG_WINDOW, DROP, FIRE, IDLE_TIMEOUT_MS, Measure, NODES, Order, PINGS, REWATCHED, SMALL, SMALL_DATA,
    TASKS, WINDOW, Workload, blocking, cpu_time, print_metric, raise_file_limit, requests, resident_bytes,
    thread_count, watched_path,
};

use crate::wire::Wire;

/// The number of paths in a frame that sets watches again. Other clients use frames of 128 kB.
const PATHS_A_FRAME: usize = 5900;

fn main() -> io::Result<()> {
    let order = Order::from_args();
    match order.workload {
        Workload::Watches => watches(&order),
        Workload::Idle => idle(&order),
        Workload::Rewatch => rewatch(&order),
        workload if workload.is_tls() => Wire::connect_tls(&order.server).map(|wire| calls(wire, &order)),
        _ => Wire::connect(&order.server).map(|wire| calls(wire, &order)),
    }
}

/// Measures a workload of reads or writes.
fn calls<S: Read + Write>(mut wire: Wire<S>, order: &Order) {
    let reads_of_nodes = || NODES.iter().flat_map(|path| requests::get_data(path, false)).collect();
    let (bytes, window) = match order.workload {
        Workload::OneByOne => (requests::get_data(SMALL, false), 1),
        Workload::Reads | Workload::TlsReads => (reads_of_nodes(), WINDOW),
        Workload::Crowd => (reads_of_nodes(), TASKS),
        Workload::Writes => (requests::set_data(SMALL, &SMALL_DATA), WINDOW),
        Workload::BigReads | Workload::TlsBigReads => (requests::get_data(BIG, false), BIG_WINDOW),
        Workload::BigWrites | Workload::TlsBigWrites => (requests::set_data(BIG, &BIG_DATA), BIG_WINDOW),
        _ => order.refuse(),
    };
    let mut run = |count| wire.window(&bytes, count, window).expect("the server answers");
    if window == 1 { blocking::one_by_one(order, || run(1)) } else { blocking::measure(order, run) }
}

fn watches(order: &Order) -> io::Result<()> {
    let mut wire = Wire::connect(&order.server)?;
    let register: Vec<u8> =
        (0..order.operations).flat_map(|number| requests::get_data(&watched_path(number), true)).collect();
    let resident = resident_bytes();
    let measure = Measure::begin();
    wire.stream_all(&register, order.operations, WINDOW)?;
    measure.print_watches(order, resident);
    let measure = Measure::begin();
    wire.send(&requests::set_data(FIRE, b""))?;
    wire.receive(order.operations + 1)?;
    measure.print_events(order, order.operations);
    Ok(())
}

fn idle(order: &Order) -> io::Result<()> {
    raise_file_limit();
    let before = resident_bytes();
    let mut wires = Vec::with_capacity(order.operations);
    for _ in 0..order.operations {
        wires.push(Wire::connect_small(&order.server)?);
    }
    let pings = wires[0].number(PINGS)?.unwrap_or_default();
    let began = cpu_time();
    for _ in 0..5 {
        let round = Instant::now();
        for wire in &mut wires {
            wire.send(requests::PING)?;
            wire.receive(1)?;
        }
        thread::sleep(Duration::from_millis(IDLE_TIMEOUT_MS / 3).saturating_sub(round.elapsed()));
    }
    let cpu = cpu_time() - began;
    let pings = wires[0].number(PINGS)?.unwrap_or_default() - pings;
    print_metric("cpu_us_per_ping", cpu.as_secs_f64() * 1e6 / pings);
    print_metric("bytes_per_session", (resident_bytes() - before) as f64 / order.operations as f64);
    print_metric("threads", thread_count());
    Ok(())
}

fn rewatch(order: &Order) -> io::Result<()> {
    let mut wire = Wire::connect(&order.server)?;
    let paths: Vec<String> = (0..order.operations).map(watched_path).collect();
    let register: Vec<u8> = paths.iter().flat_map(|path| requests::get_data(path, true)).collect();
    wire.stream_all(&register, order.operations, WINDOW)?;
    let again: Vec<Vec<u8>> = paths.chunks(PATHS_A_FRAME).map(requests::set_watches).collect();
    let measure = Measure::begin();
    wire.window(&requests::set_data(DROP, b""), 1, 1)?;
    let mut wire = Wire::connect(&order.server)?;
    wire.stream_all(&again.concat(), again.len(), again.len())?;
    let (cpu, _) = measure.end();
    print_metric("rewatch_ms", wire.number(REWATCHED)?.unwrap_or(f64::NAN));
    print_metric("rewatch_cpu_ms", cpu.as_secs_f64() * 1e3);
    wire.send(&requests::set_data(FIRE, b""))?;
    wire.receive(order.operations + 1)?;
    print_metric("events", order.operations);
    Ok(())
}
