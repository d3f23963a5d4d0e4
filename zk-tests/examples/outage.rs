//! Cuts a hundred clients off from their servers until shortly before their sessions end. Prints
//! how many keep them, and how the clients that come back spread over time.
//!
//! ```text
//! cargo run -p zk-tests --example outage
//! ```

#[cfg(unix)]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(outages::run())
}

#[cfg(not(unix))]
fn main() {}

#[cfg(unix)]
mod outages {
    use std::time::{Duration, Instant};

    use zk_testing::{TestServer, ensemble::Proxy};
    use zk_tokio::State;

    const CLIENTS: usize = 100;

    /// The number of parts into which the time until the last client is back is divided.
    const PARTS: usize = 10;

    /// An outage, in tenths of the session timeout.
    #[derive(Clone, Copy)]
    struct Outage {
        servers: usize,
        session_timeout: Duration,
        begins: u32,
        lasts: u32,
    }

    pub(crate) async fn run() -> Result<(), Box<dyn std::error::Error>> {
        let ten = Duration::from_secs(10);
        let two = Duration::from_secs(2);
        let outages = [
            Outage { servers: 1, session_timeout: ten, begins: 2, lasts: 7 },
            Outage { servers: 3, session_timeout: ten, begins: 2, lasts: 7 },
            Outage { servers: 1, session_timeout: two, begins: 2, lasts: 7 },
            Outage { servers: 3, session_timeout: two, begins: 2, lasts: 7 },
        ];
        for outage in outages {
            outage.run().await?;
        }
        Ok(())
    }

    impl Outage {
        async fn run(self) -> Result<(), Box<dyn std::error::Error>> {
            let Self { servers, session_timeout, begins, lasts } = self;
            let server = TestServer::start()?;
            // Several proxies to one server are as good as an ensemble here.
            let proxies = (0..servers).map(|_| Proxy::start(server.address())).collect::<Result<Vec<_>, _>>()?;
            let list = proxies.iter().map(Proxy::connect_string).collect::<Vec<_>>().join(",");
            let mut clients = Vec::new();
            for _ in 0..CLIENTS {
                let client = zk_tokio::builder(&list)?.session_timeout(session_timeout).connect().await?;
                clients.push((client.session(), client));
            }

            tokio::time::sleep(session_timeout * begins / 10).await;
            proxies.iter().for_each(Proxy::refuse);
            proxies.iter().for_each(Proxy::cut);
            tokio::time::sleep(session_timeout * lasts / 10).await;
            let back = Instant::now();
            proxies.iter().try_for_each(Proxy::allow)?;

            let mut kept = 0;
            let mut arrivals = Vec::new();
            let mut waiting = Vec::new();
            for (session, client) in clients {
                waiting.push(tokio::spawn(async move {
                    let mut states = client.states();
                    while !matches!(client.state(), State::Connected { .. }) {
                        states.next().await;
                    }
                    (client.session() == session, back.elapsed())
                }));
            }
            for task in waiting {
                let (is_kept, arrival) = task.await?;
                kept += usize::from(is_kept);
                arrivals.push(arrival);
            }
            let last = arrivals.iter().max().copied().unwrap_or_default();
            let mut spread = [0; PARTS];
            for arrival in &arrivals {
                let part = arrival.as_nanos() * PARTS as u128 / (last.as_nanos() + 1);
                spread[part as usize] += 1;
            }
            println!(
                "{servers} servers, sessions of {session_timeout:?}: {kept} of {CLIENTS} kept, all back within {last:.1?}: {spread:?}"
            );
            Ok(())
        }
    }
}
