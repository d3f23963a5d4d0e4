//! Tasks of one session that compete for the lock of the crate `zookeeper-client`, on tokio with
//! one thread. Its arguments are `ROW HOST:PORT PATH WORKERS`, as those of `client-contention`.

use std::{env, error::Error, thread};

use bench_harness::contention::{count_operations, report};
use tokio::task::JoinSet;
use zookeeper_client::{Acls, Client, LockPrefix};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [_row, server, path, workers] = &args[..] else {
        return Err("usage: client-zookeeper-client-lock ROW HOST:PORT PATH WORKERS".into());
    };
    let client = Client::connect(server).await?;
    // Contenders of one session need different prefixes. A number makes the child list a third as
    // long as the UUID of `LockPrefix::new_curator` does.
    let prefixes = (0..workers.parse::<usize>()?).map(|number| format!("{path}/{number}-"));
    let mut running: JoinSet<_> = prefixes.map(|prefix| lock(client.clone(), prefix)).collect();
    thread::spawn(report);
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(())
}

async fn lock(client: Client, prefix: String) -> Result<(), zookeeper_client::Error> {
    loop {
        // Dropping the guard is the crate's only way to release.
        drop(client.lock(LockPrefix::new_custom(prefix.clone(), "")?, b"", Acls::anyone_all()).await?);
        count_operations(1);
    }
}
