//! Measures what `dedicated_thread()` costs a client on tokio, beside one that is a task among
//! others.
//!
//! ```text
//! cargo run --release -p zk-tests --example own_thread
//! ```
//!
//! Both kinds take turns, against a server in memory in a process of its own, and the medians of
//! all rounds are compared: on a busy machine, look at the ratios. On Linux only, where `/proc`
//! tells of processor time and memory.

use std::{
    env,
    error::Error,
    fs,
    io::{BufRead, BufReader, Read},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tokio::runtime::{self, Runtime};
use zk_testing::TestServer;
use zk_tokio::{Client, Error as ClientError};

const ROUNDS: usize = 9;
/// Requests of a round: one after the other, and with so many in flight.
const ONE_BY_ONE: usize = 20_000;
const BATCHES: usize = 400;
const BATCH: usize = 1_000;
/// Idle clients whose memory is measured.
const IDLE: usize = 200;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Where a client runs.
#[derive(Clone, Copy, Debug)]
enum Place {
    AmongTasks,
    OwnThread,
}

/// Medians of what was measured in one place.
#[derive(Default)]
struct Figures {
    latency: Vec<f64>,
    cpu: Vec<f64>,
    batch_time: Vec<f64>,
    batch_cpu: Vec<f64>,
}

fn main() -> Outcome<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["serve"] => return serve(),
        ["memory", place, server] => {
            return measure_memory(if place == "own" { Place::OwnThread } else { Place::AmongTasks }, server);
        }
        _ => {}
    }
    let server = Serving::start()?;
    println!("| runtime | | a task among others | a thread of its own | ratio |\n|---|---|---:|---:|---:|");
    for (name, runtime) in [
        ("two workers", runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?),
        ("current thread", runtime::Builder::new_current_thread().enable_all().build()?),
    ] {
        let [mut among, mut own] = [Figures::default(), Figures::default()];
        for round in 0..ROUNDS {
            let mut turns = [(Place::AmongTasks, &mut among), (Place::OwnThread, &mut own)];
            if round % 2 == 1 {
                turns.reverse();
            }
            for (place, figures) in turns {
                figures.measure(&runtime, place, &server.address)?;
            }
        }
        for (what, unit, one, other) in [
            ("a read awaited, latency", "µs", median(among.latency), median(own.latency)),
            ("a read awaited, processor time", "µs", median(among.cpu), median(own.cpu)),
            ("a read of 1000 in flight, time", "µs", median(among.batch_time), median(own.batch_time)),
            ("a read of 1000 in flight, processor time", "µs", median(among.batch_cpu), median(own.batch_cpu)),
        ] {
            println!("| {name} | {what} | {one:.2} {unit} | {other:.2} {unit} | {:.2} |", other / one);
        }
    }
    let [among, own] = ["among", "own"].map(|place| memory_of(place, &server.address));
    let (among, own) = (among?, own?);
    println!("| two workers | memory of an idle client | {among:.1} KiB | {own:.1} KiB | {:.2} |", own / among);
    Ok(())
}

async fn connect(place: Place, server: &str) -> Result<Client, ClientError> {
    let builder = zk_tokio::builder(server)?;
    match place {
        Place::AmongTasks => builder.connect().await,
        Place::OwnThread => builder.dedicated_thread().connect().await,
    }
}

impl Figures {
    fn measure(&mut self, runtime: &Runtime, place: Place, server: &str) -> Outcome<()> {
        let calls = async {
            let client = connect(place, server).await?;
            let (mut latencies, cpu) = (Vec::with_capacity(ONE_BY_ONE), cpu_time()?);
            for _ in 0..ONE_BY_ONE {
                let start = Instant::now();
                client.exists("/").await?;
                latencies.push(start.elapsed().as_secs_f64() * 1e6);
            }
            self.latency.push(median(latencies));
            self.cpu.push(micros(cpu_time()? - cpu) / ONE_BY_ONE as f64);

            let (start, cpu) = (Instant::now(), cpu_time()?);
            for _ in 0..BATCHES {
                let calls: Vec<_> = (0..BATCH).map(|_| client.exists("/").send()).collect();
                for call in calls {
                    call.await?;
                }
            }
            let reads = (BATCHES * BATCH) as f64;
            self.batch_time.push(micros(start.elapsed()) / reads);
            self.batch_cpu.push(micros(cpu_time()? - cpu) / reads);
            client.close().await;
            Outcome::Ok(())
        };
        // In a task, as the program's own.
        runtime.block_on(calls)
    }
}

/// Prints the memory of an idle client in KiB.
fn measure_memory(place: Place, server: &str) -> Outcome<()> {
    let runtime = runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.block_on(async {
        let first = connect(place, server).await?;
        let before = resident_kib()?;
        let mut clients = vec![first];
        for _ in 0..IDLE {
            clients.push(connect(place, server).await?);
        }
        println!("{}", (resident_kib()? - before) / IDLE as f64);
        Ok(())
    })
}

fn memory_of(place: &str, server: &str) -> Outcome<f64> {
    let output = Command::new(env::current_exe()?).args(["memory", place, server]).output()?;
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn micros(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e6
}

/// Returns the processor time of all threads of this process, those that have ended included.
fn cpu_time() -> Outcome<Duration> {
    /// Linux counts in hundredths of a second for programs, independently of the kernel's own tick.
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').ok_or("no such format is known")?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let ticks = fields[11].parse::<u32>()? + fields[12].parse::<u32>()?;
    Ok(TICK * ticks)
}

fn resident_kib() -> Outcome<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no resident size")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

fn serve() -> Outcome<()> {
    let server = TestServer::start()?;
    println!("{}", server.connect_string());
    std::io::stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}

/// The server's process.
struct Serving {
    child: Child,
    address: String,
}

impl Serving {
    fn start() -> Outcome<Self> {
        let mut command = Command::new(env::current_exe()?);
        let mut child = command.arg("serve").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut address = String::new();
        BufReader::new(child.stdout.take().ok_or("no pipe")?).read_line(&mut address)?;
        Ok(Self { child, address: address.trim().into() })
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}
