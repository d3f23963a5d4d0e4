//! Restarts the server of clients with caches, and measures until all caches are ready.
//!
//! Other clients do not tell when their caches are up to date again. So the runner asks the server:
//! the caches are ready when it gets no more requests than idle clients send.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use zk_testing::ensemble::Server;

use crate::{Outcome, round::numbers};

/// The interval between questions to the server.
const INTERVAL: Duration = Duration::from_millis(20);
/// More requests than this in an interval are not only heartbeats, and checks for withheld events,
/// which at most double them.
const HEARTBEATS: u64 = 10;
/// The server has nothing more to do after so long without other requests. Longer than the pauses
/// of clients between attempts to connect, which are 5 s at most.
const QUIET: Duration = Duration::from_secs(8);

/// Runs a client that prints `filled`, and the numbers of its caches when its input ends. A client
/// that fails has no numbers.
pub(crate) fn run(command: &mut Command, server: &Server) -> Outcome<Vec<(String, f64)>> {
    let mut client = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    let mut output = BufReader::new(client.stdout.take().ok_or("it is piped")?);
    let mut reported = String::new();
    output.read_line(&mut reported)?;
    let mut measured = Vec::new();
    if reported.starts_with("filled") {
        server.stop()?;
        server.start_again()?;
        measured = await_all_clients(server)?;
    }
    drop(client.stdin.take());
    output.read_to_string(&mut reported)?;
    if !client.wait()?.success() {
        eprintln!("  failed");
        return Ok(Vec::new());
    }
    // The start of the server itself takes processor time, too.
    server.stop()?;
    server.start_again()?;
    let idle = cpu_ms(server)?;
    for (name, value) in &mut measured {
        if name == "server_cpu_ms" {
            *value -= idle;
        }
    }
    measured.extend(numbers(&reported));
    Ok(measured)
}

/// Waits until a server that was just started has answered all clients.
fn await_all_clients(server: &Server) -> Outcome<Vec<(String, f64)>> {
    let began = Instant::now();
    let mut requests = 0;
    let mut ready = Duration::ZERO;
    let mut cpu = 0.0;
    while began.elapsed() < ready + QUIET {
        let now = received(server)?;
        if now > requests + HEARTBEATS {
            ready = began.elapsed();
            cpu = cpu_ms(server)?;
        }
        requests = now;
        thread::sleep(INTERVAL);
    }
    let named = [("ready_ms", ready.as_secs_f64() * 1e3), ("server_cpu_ms", cpu), ("requests", requests as f64)];
    Ok(named.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Returns how many requests the server has received since its start.
fn received(server: &Server) -> Outcome<u64> {
    let answer = server.four_letter("srvr")?;
    let count = answer.lines().find_map(|line| line.strip_prefix("Received: "));
    Ok(count.ok_or("srvr tells no number of requests")?.trim().parse()?)
}

/// Returns the processor time of the server since its start.
fn cpu_ms(server: &Server) -> Outcome<f64> {
    /// Linux counts in hundredths of a second.
    const TICK_MS: f64 = 10.0;
    let id = server.process_id().ok_or("the server runs")?;
    let stat = fs::read_to_string(format!("/proc/{id}/stat"))?;
    // The name of the program, in parentheses, may contain spaces. The times in user mode and in
    // the kernel are the 12th and 13th field behind it.
    let (_, fields) = stat.rsplit_once(')').ok_or("a name in parentheses")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? * TICK_MS)
}
