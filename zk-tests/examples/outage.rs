//! An in-memory server that fails after a number of frames. `.ci/examples` runs examples against
//! it.
//!
//! `outage FRAMES silent|down|absent` prints its address, and sends FRAMES frames. Then `silent`
//! stops answering, and `down` closes the connection and the port. `absent` refuses connections
//! from the start.

use std::{
    env,
    error::Error,
    io::{self, Write},
    sync::{Mutex, OnceLock},
    thread,
    time::Duration,
};

use zk_testing::{
    TestServer,
    ensemble::{Proxy, read_frame},
};

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().collect();
    let [_, frames, kind] = &args[..] else { return Err("usage: outage FRAMES silent|down|absent".into()) };
    // The frames that remain, shared by all connections.
    let frames = Mutex::new(0..frames.parse::<u32>()?);
    let is_silent = kind == "silent";
    // Clients connect to `FRONT`, which relays to `counting`, which relays to the server. `FRONT`
    // does the refusing, because `Proxy::start` keeps a closed port reserved and
    // `Proxy::start_with` does not. So a client never finds another server on that port.
    static FRONT: OnceLock<Proxy> = OnceLock::new();
    let server = TestServer::start()?;
    let counting = Proxy::start_with(server.address(), move |mut client, server| {
        let mut from = client.try_clone()?;
        let mut to = server.try_clone()?;
        thread::spawn(move || io::copy(&mut from, &mut to));
        while frames.lock().unwrap().next().is_some() {
            client.write_all(&read_frame(server)?)?;
        }
        if is_silent {
            thread::sleep(Duration::MAX);
        }
        FRONT.get().expect("the client came through it").refuse();
        Ok(())
    })?;
    let front = FRONT.get_or_init(|| Proxy::start(counting.address()).expect("a port is free"));
    if kind == "absent" {
        front.refuse();
    }
    println!("{}", front.address());
    loop {
        thread::park();
    }
}
