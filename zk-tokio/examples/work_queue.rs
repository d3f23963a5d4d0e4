//! A work queue that survives crashes of workers: an item is deleted when the work is done, not
//! when it is taken.
//!
//! ```text
//! cargo run -q -p zk-tokio --example work_queue
//! ```

use std::{collections::BTreeMap, error::Error, io, sync::Arc, time::Duration};

use tokio::{sync::Mutex, task::JoinSet};
use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::{Delivery, WorkQueue},
};

pub(crate) const ITEMS: usize = 8;

/// The finished orders and their workers. All workers can see this.
pub(crate) type Done = Arc<Mutex<BTreeMap<String, &'static str>>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    // With `exact`, a `put` whose reply is lost finds out whether its item was added. That may be
    // impossible if the session has ended too. With `put_again`, it then adds the item again, and
    // risks a duplicate rather than a lost item.
    let queue = WorkQueue::new(&client, "/queues/orders")?.exact().put_again();
    for number in 0..ITEMS {
        queue.put(format!("order {number}").as_bytes()).await?;
    }
    println!("      {ITEMS} orders are waiting");

    // A worker takes an order, and loses its session, as if its machine had lost power.
    let crashing = zk_tokio::connect(&server.connect_string()).await?;
    let begun = WorkQueue::new(&crashing, "/queues/orders")?.take().await?;
    println!("anna  begins with {}, and crashes", text(&begun));
    server.expire_session(crashing.session().ok_or("the client has no session")?);

    let done = Done::default();
    let mut workers = JoinSet::new();
    for name in ["bert", "cleo"] {
        workers.spawn(work(name, zk_tokio::connect(&server.connect_string()).await?, done.clone()));
    }
    while let Some(worker) = workers.join_next().await {
        worker??;
    }

    // The crashed worker wakes up, and tries to acknowledge its order. The ack fails, because its
    // claim is lost.
    let refused = begun.ack().await.expect_err("its claim is lost");
    println!("anna  wakes up, and may not say that it is done: {refused}");
    let done = done.lock().await;
    println!("      {} of {ITEMS} orders are done: {done:?}", done.len());
    Ok(())
}

/// Works until all orders are done.
pub(crate) async fn work(name: &'static str, client: Client, done: Done) -> Result<(), zk_tokio::Error> {
    // With more than about ten workers, also set `among` to twice their number.
    let queue = WorkQueue::new(&client, "/queues/orders")?.divert_after(8);
    loop {
        // A service that never stops calls `take`, which waits for the next item.
        let Some(delivery) = queue.try_take().await? else {
            if done.lock().await.len() == ITEMS {
                return Ok(());
            }
            // The remaining orders are claimed by other workers, or wait for their next attempt.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let order = text(&delivery);
        let attempt = delivery.count().unwrap_or(1);
        let finished = match delivery.run(ship(&order, attempt)).await {
            Ok(Ok(())) => {
                println!("{name}  has done {order}");
                done.lock().await.insert(order, name);
                delivery.ack().await
            }
            Ok(Err(error)) if error.kind() == io::ErrorKind::InvalidInput => {
                println!("{name}  moves the invalid {order} to the dead letters");
                delivery.divert().await
            }
            Ok(Err(error)) => {
                println!("{name}  has failed at {order}: {error}");
                // The order waits 2 s, then 4 s, and so on: four minutes until its eighth attempt.
                let delayed = delivery.nack_after(Duration::from_secs(2_u64.pow(attempt.min(8)))).await;
                // This worker's host may be broken, so pause the worker too.
                tokio::time::sleep(Duration::from_secs(1)).await;
                delayed
            }
            Err(loss) => {
                println!("{name}  was interrupted at {order}: {loss}");
                continue;
            }
        };
        // No error loses the order. If it is still in the queue, a worker gets it again.
        if let Err(error) = finished {
            eprintln!("{name}  {error}");
        }
    }
}

/// Stands for a call to another service, which fails once.
async fn ship(order: &str, attempt: u32) -> io::Result<()> {
    if order == "order 3" && attempt == 1 { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
}

fn text(delivery: &Delivery) -> String {
    String::from_utf8_lossy(&delivery.item().data()).into_owned()
}
