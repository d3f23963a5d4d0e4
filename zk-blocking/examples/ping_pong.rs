//! Measures the latency of reads, one request at a time: with the client, or with a plain blocking
//! socket that sends the same bytes, as a lower bound.
//!
//! ```text
//! cargo run --release -p zk-blocking --example ping_pong -- localhost:2181 20000
//! cargo run --release -p zk-blocking --example ping_pong -- localhost:2181 20000 --raw
//! cargo run --release -p zk-blocking --example ping_pong -- localhost:2181 20000 --threads 256
//! ```

use std::{
    env,
    error::Error,
    io::{self, Read, Write},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use zk_blocking::Wait;

/// Requests before the measurement.
const WARM_UP: u32 = 1000;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args().skip(1);
    let (Some(servers), count) = (arguments.next(), arguments.next()) else {
        return Err("usage: ping_pong SERVERS [COUNT [--raw | --threads THREADS]]".into());
    };
    let count: u32 = count.as_deref().unwrap_or("10000").parse()?;
    match (arguments.next().as_deref(), arguments.next()) {
        (None, _) => ping_pong(&servers, count),
        (Some("--raw"), _) => ping_pong_raw(&servers, count),
        (Some("--threads"), Some(threads)) => ping_pong_in_threads(&servers, count, threads.parse()?),
        (Some(other), _) => Err(format!("what is {other}?").into()),
    }
}

pub(crate) fn ping_pong(servers: &str, count: u32) -> Result<(), Box<dyn Error>> {
    let client = zk_blocking::connect(servers)?;
    measure(count, || {
        client.exists("/").wait()?;
        Ok(())
    })
}

fn ping_pong_raw(server: &str, count: u32) -> Result<(), Box<dyn Error>> {
    let mut socket = RawSocket::connect(server)?;
    measure(count, || Ok(socket.exists()?))
}

/// Prints latency percentiles. The lines `begin` and `end` mark the measured part in a trace of
/// system calls.
fn measure(count: u32, mut request: impl FnMut() -> Result<(), Box<dyn Error>>) -> Result<(), Box<dyn Error>> {
    for _ in 0..WARM_UP {
        request()?;
    }

    let mut times: Vec<Duration> = Vec::with_capacity(count as usize);
    println!("begin");
    for _ in 0..count {
        let begin = Instant::now();
        request()?;
        times.push(begin.elapsed());
    }
    println!("end");

    times.sort_unstable();
    let percentile = |percent: usize| times.get(times.len() * percent / 100).copied().unwrap_or_default();
    println!("{count} requests: {:?} median, {:?} at 99 %", percentile(50), percentile(99));
    Ok(())
}

/// Many threads, each with one request at a time, on one client. Use another tool, such as `time`,
/// to measure the CPU time of the process.
fn ping_pong_in_threads(servers: &str, count: u32, threads: u32) -> Result<(), Box<dyn Error>> {
    let client = zk_blocking::connect(servers)?;
    let begin = Instant::now();
    println!("begin");
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads)
            .map(|_| scope.spawn(|| (0..count / threads).try_for_each(|_| client.exists("/").wait().map(|_| ()))))
            .collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker does not panic"))
    })?;
    println!("end");
    println!("{count} requests by {threads} threads: {:?} each", begin.elapsed() / count);
    Ok(())
}

/// A minimal session on a blocking socket.
struct RawSocket {
    stream: TcpStream,
    xid: i32,
}

impl RawSocket {
    fn connect(server: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(server)?;
        stream.set_nodelay(true)?;
        let mut socket = Self { stream, xid: 0 };
        // The fields and their bytes: protocol version (4), last zxid (8), timeout in ms (4),
        // session id (8), password length (4), password (16), read-only (1). Only the timeout and
        // the password length are not zero.
        let mut connect_request = vec![0; 45];
        connect_request[12..16].copy_from_slice(&30_000_i32.to_be_bytes());
        connect_request[24..28].copy_from_slice(&16_i32.to_be_bytes());
        socket.exchange(&connect_request)?;
        Ok(socket)
    }

    fn exists(&mut self) -> io::Result<()> {
        self.xid += 1;
        let mut request = [0; 14];
        request[0..4].copy_from_slice(&self.xid.to_be_bytes());
        // The opcode of `exists`, the length of the path, the path, and no watch.
        request[4..8].copy_from_slice(&3_i32.to_be_bytes());
        request[8..12].copy_from_slice(&1_i32.to_be_bytes());
        request[12] = b'/';
        self.exchange(&request)
    }

    /// Sends a frame and receives one.
    fn exchange(&mut self, body: &[u8]) -> io::Result<()> {
        let mut frame = [0; 64];
        let len = 4 + body.len();
        frame[0..4].copy_from_slice(&(body.len() as i32).to_be_bytes());
        frame[4..len].copy_from_slice(body);
        self.stream.write_all(&frame[..len])?;
        let mut reply = [0; 1024];
        let mut received = 0;
        loop {
            match self.stream.read(&mut reply[received..])? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => received += count,
            }
            // While the length prefix is incomplete, `received` is below 4, so the loop continues.
            let frame_len = reply.first_chunk().map_or(0, |len| u32::from_be_bytes(*len) as usize);
            if received >= 4 + frame_len {
                return Ok(());
            }
        }
    }
}
