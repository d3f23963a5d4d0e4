//! Several workers, of which only the leader works. When it crashes, the next one continues. A
//! former leader's writes fail, so no piece of work is done twice.
//!
//! ```text
//! cargo run -q -p zk-tokio --example leader_worker
//! ```

use std::{error::Error, time::Duration};

use tokio::{sync::mpsc, task::JoinSet, time};
use zk_testing::TestServer;
use zk_tokio::{
    Client, SessionId,
    recipes::{Candidate, LeadOutcome, LeaderLatch, Term},
};

/// How many pieces of work there are.
pub(crate) const PIECES: usize = 6;

/// Takes part in the election until all work is done, and works while it leads. Sends its session
/// id to `done` after each piece, so that `main` knows which session to expire.
pub(crate) async fn work(name: &str, client: &Client, done: mpsc::Sender<SessionId>) -> Result<(), zk_tokio::Error> {
    let candidate = LeaderLatch::new(client, "/leader")?.data(name.as_bytes()).campaign();
    loop {
        // A term is one period of leadership. When it ends, `lead` cancels `do_pieces`.
        match candidate.lead(|term| do_pieces(name, client, &candidate, term, &done)).await? {
            LeadOutcome::Done(Ok(())) => return Ok(()),
            LeadOutcome::Done(Err(error)) => {
                println!("{name}  fails: {error}");
                // Back off: the work may fail again, and each term costs two writes.
                time::sleep(Duration::from_secs(1)).await;
            }
            LeadOutcome::Lost(reason) => println!("{name}  no longer leads: {reason:?}"),
        }
    }
}

/// Continues where the previous leader has stopped.
async fn do_pieces(
    name: &str,
    client: &Client,
    candidate: &Candidate,
    term: Term,
    done: &mpsc::Sender<SessionId>,
) -> Result<(), zk_tokio::Error> {
    loop {
        let piece = client.get_children("/done").await?.0.len();
        if piece == PIECES {
            return Ok(());
        }
        // The sleep stands in for the actual work.
        time::sleep(Duration::from_millis(20)).await;
        // The server checks in the same transaction that this worker still leads.
        candidate.transaction(&term).create(&format!("/done/{piece}"), name.as_bytes()).await?;
        println!("{name}  has done piece {piece}");
        _ = done.send(term.session()).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    client.create("/done", b"").await?;

    let (done, mut pieces) = mpsc::channel(1);
    let mut workers = JoinSet::new();
    for name in ["anna", "bert", "cleo"] {
        let client = zk_tokio::connect(&server.connect_string()).await?;
        let done = done.clone();
        workers.spawn(async move { work(name, &client, done).await });
    }
    drop(done);

    // The first leader loses its session half way, as if its machine had lost power.
    let mut count = 0;
    while let Some(leader) = pieces.recv().await {
        count += 1;
        if count == PIECES / 2 {
            println!("      the leader's session expires");
            server.expire_session(leader);
        }
    }
    while let Some(worker) = workers.join_next().await {
        worker??;
    }
    assert_eq!(count, PIECES, "each piece is done once");
    println!("      all {count} pieces are done");
    Ok(())
}
