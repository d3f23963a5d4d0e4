//! A lock around a critical section, protected from a holder that has lost the lock without
//! noticing.
//!
//! One process acquires the lock and is paused for so long that its session expires. Another one
//! acquires the lock and works. Then the first process wakes up and continues. No lock service can
//! prevent that, but transactions and fencing tokens make it harmless.
//!
//! ```text
//! cargo run -q -p zk-tokio --example fenced_lock
//! ```

use std::{error::Error, time::Duration};

use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::{FencingToken, Lock, LockGuard},
};

/// How long to wait for ZooKeeper. Without a limit, a call waits through any outage.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A service outside ZooKeeper, such as a disk. It refuses a token that is older than one that it
/// has seen.
#[derive(Default)]
pub(crate) struct Disk {
    contents: String,
    newest: Option<FencingToken>,
}

impl Disk {
    pub(crate) fn write(&mut self, contents: &str, token: FencingToken) -> Result<(), String> {
        if self.newest.is_some_and(|newest| token < newest) {
            return Err(format!("token {token} is old"));
        }
        self.contents = contents.to_owned();
        self.newest = Some(token);
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let builder = zk_tokio::builder(&server.connect_string())?.request_timeout(TIMEOUT);
    let [first, second] = [builder.clone().connect().await?, builder.connect().await?];
    first.create("/balance", b"100").await?;
    let mut disk = Disk::default();

    let guard = Lock::new(&first, "/locks/balance")?.acquire().await?;
    println!("first   has the lock, with token {}", guard.fencing_token());

    println!("first   is paused, for longer than its session lives");
    server.expire_session(guard.session());

    let successor = Lock::new(&second, "/locks/balance")?.acquire().await?;
    println!("second  has the lock, with token {}", successor.fencing_token());
    withdraw(&second, &successor, 30).await?;
    disk.write("balance is 70", successor.fencing_token())?;
    println!("second  has withdrawn 30");

    println!("first   wakes up, and goes on with what it had read: 100");
    let refused = guard.transaction().set_data("/balance", b"90", None).await;
    println!("first   is refused by ZooKeeper: {}", refused.expect_err("its lock is gone"));
    let refused = disk.write("balance is 90", guard.fencing_token());
    println!("first   is refused by the disk: {}", refused.expect_err("its token is old"));
    println!("first   could have known: its lock is {:?}, valid until {:?}", guard.status(), guard.valid_until());

    successor.release().await?;
    let (balance, _) = second.get_data("/balance").await?;
    println!("in the end, the balance is {}, and on disk: {}", String::from_utf8_lossy(&balance), disk.contents);
    Ok(())
}

/// The critical section. The value does not change between the read and the write, because only the
/// holder writes.
pub(crate) async fn withdraw(client: &Client, guard: &LockGuard, amount: i64) -> Result<(), Box<dyn Error>> {
    let (balance, _) = client.get_data("/balance").await?;
    let balance: i64 = std::str::from_utf8(&balance)?.parse()?;
    let left = (balance - amount).to_string();
    // The server applies this only if the lock is still held.
    guard.transaction().set_data("/balance", left.as_bytes(), None).await?;
    Ok(())
}
