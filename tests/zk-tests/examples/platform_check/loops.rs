//! Starts a client on an adapter, or in the loop of an embedding example.

// Cargo cannot import examples, so this compiles them as modules.
#[path = ".."]
#[expect(dead_code, reason = "only their loops are used")]
pub(crate) mod examples {
    pub(super) mod calloop_loop;
    pub(super) mod compio_io;
    #[path = "../../../zk-proto/examples/mio_loop/main.rs"]
    pub(super) mod mio_loop;
    #[path = "../../../zk-proto/examples/one_thread.rs"]
    pub(crate) mod one_thread;
    #[path = "../../../zk-proto/examples/smol_io.rs"]
    pub(super) mod smol_io;
}

use std::{
    future::pending,
    net::{Ipv4Addr, TcpListener},
    sync::Arc,
    thread,
    time::Duration,
};

use zk_blocking::{Blocking, MioDriver, mio_waker};
use zk_proto::{
    Next,
    client::{Builder, Client, Driver, Runtime},
};

use self::examples::{calloop_loop, compio_io::OnCompio, mio_loop, smol_io::OnSmol};
use crate::Outcome;

/// Long enough for a connection to outlast a paused server.
pub(crate) const SESSION_TIMEOUT: Duration = Duration::from_secs(3600);

pub(crate) async fn connect(name: &str, servers: &str) -> Outcome<Client> {
    let (client, driver) = Builder::new(servers)?.session_timeout(SESSION_TIMEOUT).build(Blocking.seed());
    let name = name.to_owned();
    let loop_client = client.clone();
    thread::spawn(move || drive(&name, loop_client, driver).unwrap());
    client.connected().await?;
    Ok(client)
}

fn drive(name: &str, client: Client, driver: Driver) -> Outcome {
    match name {
        "zk-tokio" => tokio::runtime::Runtime::new()?.block_on(start_and_stay(zk_tokio::Tokio, driver)),
        "zk-async-std" => zk_async_std::AsyncStd.start(driver),
        "zk-blocking" => Blocking.start(driver),
        "MioDriver" => run_mio_driver(driver)?,
        "mio_loop" => _ = mio_loop::serve(client, driver, TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?)?,
        "calloop_loop" => run_calloop(driver)?,
        "smol_io" => OnSmol.start(driver),
        "compio_io" => compio::runtime::Runtime::new()?.block_on(start_and_stay(OnCompio, driver)),
        _ => return Err(format!("there is no loop {name}").into()),
    }
    Ok(())
}

async fn start_and_stay(runtime: impl Runtime, driver: Driver) {
    runtime.start(driver);
    pending().await
}

fn run_mio_driver(driver: Driver) -> Outcome {
    let mut poll = mio::Poll::new()?;
    let waker = mio_waker(Arc::new(mio::Waker::new(poll.registry(), mio::Token(0))?));
    let mut driver = MioDriver::new(driver, poll.registry(), 1..2, waker)?;
    let mut events = mio::Events::with_capacity(8);
    while driver.turn().is_none() {
        poll.poll(&mut events, driver.timeout())?;
        events.iter().for_each(|event| _ = driver.handle(event));
    }
    Ok(())
}

fn run_calloop(driver: Driver) -> Outcome {
    let mut events = calloop::EventLoop::try_new()?;
    let waker = Arc::new(calloop_loop::LoopWaker(events.get_signal()));
    let mut zookeeper = calloop_loop::ZooKeeper::new(driver, waker.into());
    loop {
        let timeout = match zookeeper.turn(&events.handle()) {
            Next::End(_) => return Ok(()),
            Next::Wait { timeout, .. } => timeout,
            Next::Work | Next::Dial { .. } => Some(Duration::ZERO),
        };
        events.dispatch(timeout, &mut ())?;
    }
}
