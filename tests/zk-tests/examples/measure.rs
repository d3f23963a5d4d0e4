//! Measures the memory use and read throughput of the in-memory server, or the overhead of
//! `dedicated_thread()` for a tokio client.
//!
//! ```text
//! cargo run --release -p zk-tests --example measure
//! cargo run --release -p zk-tests --example measure -- own-thread
//! ```
//!
//! The server runs in a child process, so that its memory is measured separately. Linux only:
//! memory and CPU time come from `/proc`.

use std::{
    env,
    error::Error,
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{self, Child, Command, Stdio},
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    code::{CreateMode, ErrorCode, OpCode},
    record::{Acl, ConnectRequest, CreateRequest, GetDataRequest, ReplyHeader, RequestHeader},
    wire::{Decoder, Encoder, Jute, Text, split_frame},
};
use zk_testing::TestServer;
use zk_tokio::Client;

const SESSIONS: usize = 10_000;
const NODES: usize = 1_000_000;
const NODES_PER_PARENT: usize = 1000;
const DATA: [u8; 10] = *b"0123456789";
const REQUESTS_PER_WRITE: usize = 1000;
const READS: usize = 5_000_000;
const FRAME_LIMIT: usize = 1 << 20;
const KIB: u64 = 1024;
/// The session timeout of a `RawClient`, which sends no pings.
const TIMEOUT_MS: i32 = 60_000;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    raise_file_limit()?;
    match env::args().nth(1).as_deref() {
        None => measure_server(&ServerProcess::start()?),
        Some("own-thread") => {
            let server = ServerProcess::start()?;
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            runtime.block_on(compare_driver_modes(&server.address))
        }
        Some("serve") => serve(),
        Some(_) => Err("usage: measure [own-thread]".into()),
    }
}

fn measure_server(server: &ServerProcess) -> Outcome<()> {
    let process = server.child.id();
    let mut client = RawClient::connect(&server.address)?;
    client.create(["/n".to_owned()].into_iter())?;

    let before = memory_bytes(process)?;
    let start = Instant::now();
    let sessions = (0..SESSIONS).map(|_| RawClient::connect(&server.address)).collect::<Outcome<Vec<_>>>()?;
    print_cost(&format!("{SESSIONS} idle sessions"), start.elapsed(), memory_bytes(process)? - before, SESSIONS);

    let parents = (0..NODES / NODES_PER_PARENT).map(|parent| format!("/n/{parent:04}"));
    client.create(parents)?;
    let before = memory_bytes(process)?;
    let start = Instant::now();
    client.create((0..NODES).map(path))?;
    print_cost(
        &format!("{NODES} nodes of {} bytes", DATA.len()),
        start.elapsed(),
        memory_bytes(process)? - before,
        NODES,
    );

    let start = Instant::now();
    let cpu = processor_time(process)?;
    client.read(READS)?;
    let elapsed = start.elapsed();
    let cpu = processor_time(process)? - cpu;
    let rate = |time: Duration| READS as f64 / time.as_secs_f64();
    println!(
        "{READS} pipelined reads: {elapsed:.2?}, {:.0} a second; {:.0} a second of the server's processor time",
        rate(elapsed),
        rate(cpu)
    );
    drop(sessions);
    Ok(())
}

/// Where a tokio client's driver runs.
#[derive(Clone, Copy)]
enum DriverMode {
    Task,
    DedicatedThread,
}

impl DriverMode {
    fn label(self) -> &'static str {
        match self {
            Self::Task => "as a task",
            Self::DedicatedThread => "in its own thread",
        }
    }

    async fn connect(self, server: &str) -> Outcome<Client> {
        let builder = zk_tokio::builder(server)?;
        match self {
            Self::Task => Ok(builder.connect().await?),
            Self::DedicatedThread => Ok(builder.dedicated_thread().connect().await?),
        }
    }
}

async fn compare_driver_modes(server: &str) -> Outcome<()> {
    const ROUNDS: usize = 9;
    let task_client = DriverMode::Task.connect(server).await?;
    let thread_client = DriverMode::DedicatedThread.connect(server).await?;
    measure_idle_clients(server).await?;

    // The clients alternate, so that changes in the machine's load affect both.
    let mut task_reads = ReadTimes::default();
    let mut thread_reads = ReadTimes::default();
    for _ in 0..ROUNDS {
        task_reads.measure_round(&task_client).await?;
        thread_reads.measure_round(&thread_client).await?;
    }
    task_reads.print(DriverMode::Task);
    thread_reads.print(DriverMode::DedicatedThread);
    Ok(())
}

async fn measure_idle_clients(server: &str) -> Outcome<()> {
    const IDLE_CLIENTS: usize = 200;
    // Keep all clients alive, so that none reuses memory that another has freed.
    let mut idle = Vec::new();
    for mode in [DriverMode::Task, DriverMode::DedicatedThread] {
        let start = Instant::now();
        let before = memory_bytes(process::id())?;
        for _ in 0..IDLE_CLIENTS {
            idle.push(mode.connect(server).await?);
        }
        let what = format!("{IDLE_CLIENTS} idle clients, each {}", mode.label());
        print_cost(&what, start.elapsed(), memory_bytes(process::id())? - before, IDLE_CLIENTS);
    }
    Ok(())
}

#[derive(Default)]
struct ReadTimes {
    latencies: Vec<Duration>,
    total_cpu: Duration,
}

impl ReadTimes {
    async fn measure_round(&mut self, client: &Client) -> Outcome<()> {
        const READS_PER_ROUND: u32 = 20_000;
        let before = processor_time(process::id())?;
        for _ in 0..READS_PER_ROUND {
            let start = Instant::now();
            client.exists("/").await?;
            self.latencies.push(start.elapsed());
        }
        self.total_cpu += processor_time(process::id())? - before;
        Ok(())
    }

    fn print(mut self, mode: DriverMode) {
        self.latencies.sort_unstable();
        let median = self.latencies[self.latencies.len() / 2];
        let cpu = self.total_cpu.div_f64(self.latencies.len() as f64);
        println!("a read of a client {}: {median:.2?} in the median, {cpu:.2?} of processor time", mode.label());
    }
}

fn print_cost(what: &str, time: Duration, bytes: u64, count: usize) {
    let each = bytes as f64 / count as f64;
    println!("{what}: {time:.2?}, {} MiB, {each:.0} bytes each", bytes / KIB / KIB);
}

/// Returns the path of a node. Consecutive numbers have different parents.
fn path(number: usize) -> String {
    let parents = NODES / NODES_PER_PARENT;
    format!("/n/{:04}/{:04}", number % parents, number / parents)
}

/// The child process: prints the server's address, and serves until stdin closes.
fn serve() -> Outcome<()> {
    let server = TestServer::start()?;
    println!("{}", server.connect_string());
    io::stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}

/// Raises the limit of open files as far as the system allows.
#[cfg(unix)]
fn raise_file_limit() -> io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

#[cfg(not(unix))]
fn raise_file_limit() -> io::Result<()> {
    Ok(())
}

fn memory_bytes(process: u32) -> Outcome<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).ok_or("no memory")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? * KIB)
}

/// Returns the processor time of all threads of a process, those that have ended included.
fn processor_time(process: u32) -> Outcome<Duration> {
    /// The unit of CPU times in `/proc` (`USER_HZ`).
    const TICK: Duration = Duration::from_millis(10);
    let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
    let (_, fields) = stat.rsplit_once(')').ok_or("no name in parentheses")?;
    // `utime` and `stime` are the 12th and 13th fields after the name; see proc(5).
    Ok(TICK * fields.split_whitespace().skip(11).take(2).map(str::parse::<u32>).sum::<Result<u32, _>>()?)
}

struct ServerProcess {
    child: Child,
    address: String,
}

impl ServerProcess {
    fn start() -> Outcome<Self> {
        let mut command = Command::new(env::current_exe()?);
        let mut child = command.arg("serve").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().ok_or("the output is piped")?;
        let mut address = String::new();
        BufReader::new(output).read_line(&mut address)?;
        Ok(Self { child, address: address.trim().to_owned() })
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// A session that sends many requests at a time.
struct RawClient {
    stream: TcpStream,
    input: BytesMut,
}

impl RawClient {
    fn connect(address: &str) -> Outcome<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        let mut client = Self { stream, input: BytesMut::new() };
        let mut output = BytesMut::new();
        let request = ConnectRequest { timeout_ms: TIMEOUT_MS, read_only: Some(false), ..ConnectRequest::default() };
        put_frame(&mut output, |out| out.put(&request));
        client.stream.write_all(&output)?;
        client.receive()?;
        Ok(client)
    }

    fn create(&mut self, paths: impl Iterator<Item = String>) -> Outcome<()> {
        let requests = paths.map(|path| CreateRequest {
            path: Some(Text::from(path)),
            data: Some(Bytes::from_static(&DATA)),
            acl: Some(Acl::open()),
            mode: CreateMode::Persistent,
        });
        self.pipeline(OpCode::Create, requests)
    }

    fn read(&mut self, count: usize) -> Outcome<()> {
        // The paths are built beforehand, so that only the server is measured. The prime stride of
        // 997 spreads the reads over the tree.
        let paths: Vec<_> = (0..REQUESTS_PER_WRITE).map(|number| Text::from(path(number * 997 % NODES))).collect();
        let requests = paths.iter().cycle().take(count);
        let request = |path: &Text| GetDataRequest { path: Some(path.clone()), watch: false };
        self.pipeline(OpCode::GetData, requests.map(request))
    }

    /// Sends requests in batches, each before reading the replies to the previous one.
    fn pipeline(&mut self, op: OpCode, requests: impl Iterator<Item = impl Jute>) -> Outcome<()> {
        let mut requests = requests.peekable();
        let mut unanswered = 0;
        while requests.peek().is_some() {
            let mut output = BytesMut::new();
            let mut count = 0;
            for request in requests.by_ref().take(REQUESTS_PER_WRITE) {
                count += 1;
                put_frame(&mut output, |out| {
                    // Replies are only counted, so all requests can share one xid.
                    out.put(&RequestHeader { xid: 1, op });
                    out.put(&request);
                });
            }
            self.stream.write_all(&output)?;
            self.receive_replies(unanswered)?;
            unanswered = count;
        }
        self.receive_replies(unanswered)
    }

    fn receive_replies(&mut self, count: usize) -> Outcome<()> {
        for _ in 0..count {
            let header: ReplyHeader = Decoder::new(self.receive()?).get()?;
            if header.err != ErrorCode::Ok {
                return Err(header.err.to_string().into());
            }
        }
        Ok(())
    }

    fn receive(&mut self) -> Outcome<Bytes> {
        loop {
            if let Some(frame) = split_frame(&mut self.input, FRAME_LIMIT)? {
                return Ok(frame);
            }
            let mut buffer = [0; 1 << 16];
            match self.stream.read(&mut buffer)? {
                0 => return Err("the server hung up".into()),
                count => self.input.extend_from_slice(&buffer[..count]),
            }
        }
    }
}

fn put_frame(output: &mut BytesMut, write: impl FnOnce(&mut Encoder<'_>)) {
    let start = output.len();
    // A placeholder for the four-byte length prefix.
    output.extend_from_slice(&[0; 4]);
    write(&mut Encoder::new(output));
    let len = u32::try_from(output.len() - start - 4).expect("the frames here are small");
    output[start..start + 4].copy_from_slice(&len.to_be_bytes());
}
