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

const SESSIONS: usize = 10_000;
const NODES: usize = 1_000_000;
/// The number of children of each parent.
const SIBLINGS: usize = 1000;
const DATA: [u8; 10] = *b"0123456789";
/// The number of requests in one write.
const PIPELINE: usize = 1000;
const READS: usize = 5_000_000;
const FRAME_LIMIT: usize = 1 << 20;
const KIB: u64 = 1024;
const TIMEOUT_MS: i32 = 60_000;

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    raise_file_limit()?;
    match env::args().nth(1).as_deref() {
        None => measure_server(&ServerProcess::start()?),
        Some("own-thread") => {
            let server = ServerProcess::start()?;
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            runtime.block_on(measure_own_thread(&server.address))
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

    let parents = (0..NODES / SIBLINGS).map(|parent| format!("/n/{parent:04}"));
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

/// Compares a client whose driver is a tokio task with one whose driver has a dedicated thread.
/// Their rounds alternate, so that changes in the machine's load affect both.
async fn measure_own_thread(server: &str) -> Outcome<()> {
    const IDLE_CLIENTS: usize = 200;
    const ROUNDS: usize = 9;
    const READS_PER_ROUND: u32 = 20_000;
    let connect = async |has_own_thread: bool| {
        let builder = zk_tokio::builder(server)?;
        if has_own_thread { builder.dedicated_thread().connect().await } else { builder.connect().await }
    };
    let names = ["as a task", "in its own thread"];
    let clients = [connect(false).await?, connect(true).await?];

    // Keep all clients alive, so that none reuses memory that another has freed.
    let mut idle = Vec::new();
    for (name, has_own_thread) in names.into_iter().zip([false, true]) {
        let start = Instant::now();
        let before = memory_bytes(process::id())?;
        for _ in 0..IDLE_CLIENTS {
            idle.push(connect(has_own_thread).await?);
        }
        print_cost(
            &format!("{IDLE_CLIENTS} idle clients, each {name}"),
            start.elapsed(),
            memory_bytes(process::id())? - before,
            IDLE_CLIENTS,
        );
    }
    drop(idle);

    // For each of the two clients: the latency of every read, and the total CPU time.
    let mut figures = [(Vec::new(), Duration::ZERO), (Vec::new(), Duration::ZERO)];
    for _ in 0..ROUNDS {
        for (client, (latencies, cpu)) in clients.iter().zip(&mut figures) {
            let before = processor_time(process::id())?;
            for _ in 0..READS_PER_ROUND {
                let start = Instant::now();
                client.exists("/").await?;
                latencies.push(start.elapsed());
            }
            *cpu += processor_time(process::id())? - before;
        }
    }
    for (name, (mut latencies, cpu)) in names.into_iter().zip(figures) {
        latencies.sort_unstable();
        let median = latencies[latencies.len() / 2];
        let cpu = cpu.div_f64(latencies.len() as f64);
        println!("a read of a client {name}: {median:.2?} in the median, {cpu:.2?} of processor time");
    }
    Ok(())
}

fn print_cost(what: &str, time: Duration, bytes: u64, count: usize) {
    let each = bytes as f64 / count as f64;
    println!("{what}: {time:.2?}, {} MiB, {each:.0} bytes each", bytes / KIB / KIB);
}

/// Returns the path of a node. Consecutive numbers have different parents.
fn path(number: usize) -> String {
    let parents = NODES / SIBLINGS;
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

/// The process of the server.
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
        frame(&mut output, |out| out.put(&request));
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
        let paths: Vec<_> = (0..PIPELINE).map(|number| Text::from(path(number * 997 % NODES))).collect();
        let requests = paths.iter().cycle().take(count);
        let request = |path: &Text| GetDataRequest { path: Some(path.clone()), watch: false };
        self.pipeline(OpCode::GetData, requests.map(request))
    }

    /// Sends requests in batches of `PIPELINE`. Writes each batch before it reads the replies to
    /// the previous one.
    fn pipeline(&mut self, op: OpCode, requests: impl Iterator<Item = impl Jute>) -> Outcome<()> {
        let mut requests = requests.peekable();
        let mut unanswered = 0;
        while requests.peek().is_some() {
            let mut output = BytesMut::new();
            let mut count = 0;
            for request in requests.by_ref().take(PIPELINE) {
                count += 1;
                frame(&mut output, |out| {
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

/// Appends a frame.
fn frame(output: &mut BytesMut, write: impl FnOnce(&mut Encoder<'_>)) {
    let start = output.len();
    output.extend_from_slice(&[0; 4]);
    write(&mut Encoder::new(output));
    let len = u32::try_from(output.len() - start - 4).expect("the frames here are small");
    output[start..start + 4].copy_from_slice(&len.to_be_bytes());
}
