//! A service that stops without losing a request: it unregisters, finishes the requests in
//! progress, and then closes its session. Each step has a time limit, so it also stops while
//! ZooKeeper is unavailable.
//!
//! ```text
//! cargo run -q -p zk-tokio --example graceful_shutdown
//! ```

use std::{error::Error, future::Future, pin::pin, time::Duration};

use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
    time,
};
use zk_testing::TestServer;
use zk_tokio::{Client, recipes::Group};

/// How long the service waits until its registration is deleted.
pub(crate) const LEAVE: Duration = Duration::from_secs(5);

/// How long requests in progress may take when the service stops.
const GRACE: Duration = Duration::from_secs(10);

/// A request, with a channel for its answer.
type Request = (u32, oneshot::Sender<String>);

/// Serves requests until `stop` completes, such as `zk_tokio::stop_signal()?`, and then shuts down
/// gracefully.
pub(crate) async fn serve(
    client: Client,
    mut requests: mpsc::Receiver<Request>,
    stop: impl Future,
) -> Result<(), zk_tokio::Error> {
    let registration = Group::new(&client, "/services/orders")?.join("10.0.0.1:8080", b"")?;

    // Callers can discover the service until its node is deleted, so the loop below keeps serving
    // while this future unregisters it.
    let mut unregister_on_stop = pin!(async {
        // Waits for `stop`. Only a failed registration ends the wait early.
        tokio::select! {
            Err(error) = registration.joined() => return Err(error),
            _ = stop => {}
        }
        // Without a limit, this waits for as long as no server answers.
        if let Err(error) = client.timeout(LEAVE, registration.leave()).await {
            eprintln!("the registration stays until the session ends: {error}");
        }
        Ok(())
    });
    let mut handlers = JoinSet::new();
    let outcome = loop {
        tokio::select! {
            Some(request) = requests.recv() => {
                handlers.spawn(handle(request));
            }
            // Removes finished handlers from the set.
            Some(_) = handlers.join_next() => {}
            outcome = &mut unregister_on_stop => break outcome,
        }
    };

    // Refuses new requests, but still serves those that are already in the channel.
    requests.close();
    while let Some(request) = requests.recv().await {
        handlers.spawn(handle(request));
    }
    println!("unregistered; {} requests are in progress", handlers.len());
    let finished = async { while handlers.join_next().await.is_some() {} };
    if time::timeout(GRACE, finished).await.is_err() {
        eprintln!("{} requests take too long and are cancelled", handlers.len());
        handlers.abort_all();
    }
    // The server deletes locks and other ephemeral nodes now, not when the session would expire.
    // `close` waits up to 2 s for the client's background tasks, and as long again for the server,
    // or longer while writes remain. During an outage, it then fails.
    outcome.and(client.close().await)
}

async fn handle((number, answer): Request) {
    time::sleep(Duration::from_millis(20)).await;
    // The caller may have stopped waiting.
    _ = answer.send(format!("order {number} is placed"));
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    let (sender, requests) = mpsc::channel(16);
    let (stop, stopped) = oneshot::channel::<()>();
    let service = tokio::spawn(serve(client, requests, stopped));

    let mut answers = Vec::new();
    for number in 1..=3 {
        let (answer, answered) = oneshot::channel();
        sender.send((number, answer)).await?;
        answers.push(answered);
    }
    // Dropping the sender completes `stopped`, as Ctrl-C would in a real service.
    drop(stop);
    for answered in answers {
        println!("{}", answered.await?);
    }
    service.await??;
    println!("stopped");

    let observer = zk_tokio::connect(&server.connect_string()).await?;
    assert!(Group::new(&observer, "/services/orders")?.members()?.caught_up().await?.is_empty());
    Ok(())
}
