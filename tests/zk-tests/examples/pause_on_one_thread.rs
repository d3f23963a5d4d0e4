//! Fails unless the driver pauses its reads on a current-thread runtime. Needs Linux.
//!
//! The driver does so only without tokio's feature `test-util`, which the workspace's tests enable.
//! So `.ci/run quickstart` builds this program outside the workspace.
//!
//! The program is its own server. It answers a deep pipeline one request at a time, and checks
//! after each reply whether the client's socket has left the runtime's poll.

use std::{
    error::Error,
    fs,
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    time::Duration,
};

use tokio::runtime::{Builder, Runtime};
use zk_tokio::Limits;

/// A pause needs more than 128 reads in flight.
const REQUESTS: usize = 500;

/// A pause also needs the oldest request to have waited 8 ms longer than a round trip.
const QUEUEING_DELAY: Duration = Duration::from_millis(10);

const LIMIT: Duration = Duration::from_secs(60);

fn main() -> Result<(), Box<dyn Error>> {
    let new_runtime = || Builder::new_current_thread().enable_all().build();
    // No thread drives this runtime, so a pause that used its timer or its poll would never end.
    let idle_runtime = new_runtime()?;
    for entered in [None, Some(&idle_runtime)] {
        let pauses = new_runtime()?.block_on(async { tokio::time::timeout(LIMIT, count_pauses(entered)).await })??;
        if pauses == 0 {
            return Err("the driver has never paused on a current-thread runtime".into());
        }
    }
    println!("the driver has paused on a current-thread runtime");
    Ok(())
}

/// Stops after a few pauses, so that the replies between them show that a pause also ends. During
/// the replies, `entered` is the thread's current runtime.
async fn count_pauses(entered: Option<&Runtime>) -> Result<usize, Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut limits = Limits::default();
    limits.min_in_flight_requests = REQUESTS;
    let client = zk_tokio::builder(&listener.local_addr()?.to_string())?.limits(limits).connect_lazy();
    let calls: Vec<_> = (0..REQUESTS).map(|_| client.exists("/a").send()).collect();
    let (mut peer, xids) = tokio::task::spawn_blocking(move || receive_requests(&listener)).await??;
    let polled_at_first = polled_descriptors()?;
    let _guard = entered.map(Runtime::enter);

    let mut pauses = 0;
    for (call, xid) in calls.into_iter().zip(xids) {
        client.sleep(QUEUEING_DELAY).await?;
        // A zxid, and the error `NoNode`.
        write_frame(&mut peer, &[&xid, &1_u64.to_be_bytes(), &(-101_i32).to_be_bytes()])?;
        call.await?;
        pauses += usize::from(polled_descriptors()? < polled_at_first);
        if pauses == 3 {
            break;
        }
    }
    Ok(pauses)
}

/// Accepts a session, and returns its connection and the xids of its requests.
fn receive_requests(listener: &TcpListener) -> io::Result<(TcpStream, Vec<Vec<u8>>)> {
    let (mut peer, _) = listener.accept()?;
    peer.set_nodelay(true)?;
    peer.set_read_timeout(Some(LIMIT))?;
    read_frame(&mut peer)?;
    // The protocol's version, a timeout that needs no heartbeat, the session's id and password, and
    // "not read-only".
    let timeout_ms = 3_600_000_u32.to_be_bytes();
    write_frame(&mut peer, &[&[0; 4], &timeout_ms, &1_u64.to_be_bytes(), &16_u32.to_be_bytes(), &[7; 16], &[0]])?;
    let xids = (0..REQUESTS).map(|_| Ok(read_frame(&mut peer)?[..4].to_vec())).collect::<io::Result<_>>()?;
    Ok((peer, xids))
}

fn read_frame(peer: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    peer.read_exact(&mut length)?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    peer.read_exact(&mut frame)?;
    Ok(frame)
}

fn write_frame(peer: &mut TcpStream, parts: &[&[u8]]) -> io::Result<()> {
    let frame = parts.concat();
    peer.write_all(&[&(frame.len() as u32).to_be_bytes()[..], &frame].concat())
}

/// Counts the descriptors in the epoll instances of this process.
fn polled_descriptors() -> io::Result<usize> {
    let infos = fs::read_dir("/proc/self/fdinfo")?.map(|file| fs::read_to_string(file?.path()));
    Ok(infos.collect::<io::Result<String>>()?.matches("tfd:").count())
}
