//! An in-memory server that fails after a number of frames. `.ci/checks/examples` runs examples
//! against it.
//!
//! `outage FRAMES silent|down|absent` prints its address, and sends FRAMES frames. Then `silent`
//! stops answering, and `down` closes the connection and the port. `absent` refuses connections
//! from the start.
//!
//! Connections pass through two proxies: client -> `FRONT` -> `counting_proxy` -> server.

use std::{
    env,
    error::Error,
    io::{self, Write},
    net::TcpStream,
    sync::{Mutex, OnceLock},
    thread,
    time::Duration,
};

use zk_testing::{
    TestServer,
    ensemble::{Proxy, read_frame},
};

/// The proxy that refuses connections. Its port stays reserved while it is closed, whereas another
/// process could take the ephemeral port of `counting_proxy`.
static FRONT: OnceLock<Proxy> = OnceLock::new();

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().collect();
    let [_, frames, kind] = &args[..] else { return Err("usage: outage FRAMES silent|down|absent".into()) };
    let frames_left = Mutex::new(frames.parse::<u32>()?);
    let is_silent = kind == "silent";
    let server = TestServer::start()?;
    let counting_proxy = Proxy::start_with(server.address(), move |client, server| {
        forward_until_outage(client, server, &frames_left)?;
        if is_silent {
            // Keep the connection open: the proxy closes it when this closure returns.
            thread::sleep(Duration::MAX);
        }
        FRONT.get().expect("the client came through it").refuse();
        Ok(())
    })?;
    let front = FRONT.get_or_init(|| Proxy::start(counting_proxy.address()).expect("a port is free"));
    if kind == "absent" {
        front.refuse();
    }
    println!("{}", front.address());
    loop {
        thread::park();
    }
}

/// Forwards both directions, and returns when the server's frames have used up `frames_left`.
fn forward_until_outage(mut client: &TcpStream, server: &TcpStream, frames_left: &Mutex<u32>) -> io::Result<()> {
    let mut from_client = client.try_clone()?;
    let mut to_server = server.try_clone()?;
    thread::spawn(move || io::copy(&mut from_client, &mut to_server));
    while try_decrement(frames_left) {
        client.write_all(&read_frame(server)?)?;
    }
    Ok(())
}

/// Returns false if the counter is already zero.
fn try_decrement(counter: &Mutex<u32>) -> bool {
    let mut count = counter.lock().unwrap();
    if *count == 0 {
        return false;
    }
    *count -= 1;
    true
}
