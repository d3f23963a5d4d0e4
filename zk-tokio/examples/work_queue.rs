//! A work queue that survives crashes of workers: a job is deleted when the work is done, not when
//! it is taken.
//!
//! ```text
//! cargo run -q -p zk-tokio --example work_queue
//! ```

use std::{collections::BTreeMap, error::Error, io, time::Duration};

use tokio::{sync::watch, time::sleep};
use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::{Utf8, WorkQueue},
};

pub(crate) const ITEMS: usize = 8;

/// The finished orders and their workers. All workers can see this.
pub(crate) type Done = watch::Sender<BTreeMap<String, &'static str>>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let connect = async || zk_tokio::connect(&server.connect_string()).await;
    let orders = WorkQueue::new(&connect().await?, "/queues/orders")?.codec(Utf8);
    for number in 1..ITEMS {
        orders.put(&format!("order {number}")).await?;
    }
    orders.put_after(&format!("order {ITEMS}"), Duration::from_secs(1)).await?;
    println!("      {} orders are waiting", orders.len().await?);

    // A worker takes an order, and loses its session, as if its machine had lost power.
    let crashing = connect().await?;
    let begun = WorkQueue::new(&crashing, "/queues/orders")?.take().await?;
    println!("anna  begins with {}, and crashes", String::from_utf8_lossy(&begun.item().data()));
    server.expire_session(crashing.session().ok_or("the client has no session")?);

    let done = Done::default();
    tokio::try_join!(work("bert", connect().await?, done.clone()), work("cleo", connect().await?, done.clone()))?;

    // The crashed worker wakes up, and tries to acknowledge its order. The ack fails, because its
    // claim is lost.
    let refused = begun.ack().await.expect_err("its claim is lost");
    println!("anna  wakes up, and may not say that it is done: {refused}");
    println!("      {} of {ITEMS} orders are done: {:?}", done.borrow().len(), *done.borrow());
    Ok(())
}

/// Works until all orders are done and acknowledged. A service would stop at a signal instead.
pub(crate) async fn work(name: &'static str, client: Client, done: Done) -> Result<(), zk_tokio::Error> {
    let orders = WorkQueue::new(&client, "/queues/orders")?.codec(Utf8);
    let all_done = async {
        _ = done.subscribe().wait_for(|done| done.len() == ITEMS).await;
        // If a worker loses its session before the ack, its order runs again.
        while !matches!(orders.is_empty().await, Ok(true)) {
            sleep(Duration::from_millis(500)).await;
        }
    };
    let runner = orders.work(async |order| {
        // After an error, the order waits for some 2 s, and twice as long after the next one.
        ship(&order, order.attempt())
            .await
            .inspect_err(|error| println!("{name}  has failed at {}: {error}", *order))?;
        println!("{name}  has done {}", *order);
        done.send_modify(|done| _ = done.insert(order.clone(), name));
        io::Result::Ok(())
    });
    runner.concurrency(2).until(all_done).await
}

/// Stands for a call to another service, which fails once.
async fn ship(order: &str, attempt: u32) -> io::Result<()> {
    if order == "order 3" && attempt == 1 { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
}
