//! The program: tasks that increment a counter.

use std::{
    error::Error,
    future::Future,
    pin::pin,
    str::from_utf8,
    sync::{Arc, mpsc},
    task::{Context, Poll, Wake},
    thread::{self, Thread},
    time::Duration,
};

use zk_proto::{
    client::{Builder, Client, drive},
    code::ErrorCode,
};

use super::{executor::Executor, io::ToyIo};

type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The number of tasks that count on the executor.
const TASKS: i32 = 3;
const INCREMENTS_PER_TASK: i32 = 10;

/// How long to wait for a reply or an event. Without a limit, a call waits through any outage.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Runs the client's driver and the counting tasks until all have finished.
pub(crate) fn run(servers: &str) -> Result<(), Box<dyn Error>> {
    let executor = Executor::new()?;
    let (client, driver) = Builder::new(servers)?.request_timeout(TIMEOUT).build(seed());
    let (sender, outcome) = mpsc::channel();

    let io = ToyIo::new(&executor);
    let driving = drive(driver.with_clock(io.clock()), io);
    executor.spawn(async { println!("session   {}", driving.await) });
    executor.spawn({
        let executor = executor.clone();
        async move {
            let counted = count_together(&executor, &client).await;
            let printed = counted.map(|counted| println!("counted   {counted}"));
            _ = sender.send(printed.and(client.close().await.map_err(Into::into)));
        }
    });
    executor.run()?;
    outcome.recv()?.map_err(|error| error as _)
}

/// Starts tasks and a thread that count, and watches the node until they are done. Returns the
/// counter.
async fn count_together(executor: &Executor, client: &Client) -> Outcome<i32> {
    let (path, _) = client.create("/counter-", b"0").ephemeral().sequential().await?;
    for task in 0..TASKS {
        let client = client.clone();
        let path = path.clone();
        executor.spawn(async move {
            match count(&client, &path).await {
                Ok(conflicts) => println!("task {task}    {conflicts} conflicts"),
                Err(error) => eprintln!("task {task}    {error}"),
            }
        });
    }
    // The client also works outside of the executor that runs its driver.
    let thread = thread::spawn({
        let client = client.clone();
        let path = path.clone();
        move || block_on(count(&client, &path))
    });

    // The thread counts as often as each task does.
    let goal = (TASKS + 1) * INCREMENTS_PER_TASK;
    loop {
        let (data, stat, watcher) = client.get_data(&path).watch().await?;
        let counted = from_utf8(&data)?.parse::<i32>()?;
        // Counter and version both start at 0, and each write adds 1 to both.
        assert_eq!(stat.version, counted, "each write was one step");
        if counted == goal {
            // The thread has made all of its increments, so it is about to end.
            let conflicts = thread.join().expect("it does not panic")?;
            println!("thread    {conflicts} conflicts");
            return Ok(counted);
        }
        client.timeout(TIMEOUT, watcher.changed()).await?;
    }
}

/// Increments the counter, and returns the number of version conflicts.
async fn count(client: &Client, path: &str) -> Outcome<usize> {
    let mut counted = 0;
    let mut conflicts = 0;
    while counted < INCREMENTS_PER_TASK {
        let (data, stat) = client.get_data(path).await?;
        let next = from_utf8(&data)?.parse::<i32>()? + 1;
        match client.set_data(path, next.to_string().as_bytes()).version(stat.version).await {
            Ok(_) => counted += 1,
            Err(error) if error.code() == Some(ErrorCode::BadVersion) => conflicts += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(conflicts)
}

/// Runs a future on this thread, which sleeps until it is woken.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Arc::new(Unpark(thread::current())).into();
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

fn seed() -> [u8; 32] {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).expect("the system provides randomness");
    seed
}
