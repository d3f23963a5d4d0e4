//! Recipes that do not recognize each other's nodes, on one path.

use std::{any::Any, time::Duration};

use tokio::time::{Instant, sleep};
use zk_proto::{
    client::{Client, Error, ErrorKind},
    recipes::*,
};
use zk_testing::tokio::{Cluster, Explorer};

const SECOND: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const PATH: &str = "/shared";

#[derive(Clone, Copy, Debug)]
enum Recipe {
    Lock,
    Reader,
    Writer,
    Leader,
    Semaphore,
    /// A node of an unknown library, with this prefix.
    Unknown(&'static str),
}

const PAIRS: [(Recipe, Recipe); 14] = [
    (Recipe::Lock, Recipe::Reader),
    (Recipe::Lock, Recipe::Writer),
    (Recipe::Lock, Recipe::Leader),
    (Recipe::Reader, Recipe::Lock),
    (Recipe::Writer, Recipe::Lock),
    (Recipe::Writer, Recipe::Leader),
    (Recipe::Leader, Recipe::Lock),
    (Recipe::Leader, Recipe::Writer),
    (Recipe::Semaphore, Recipe::Lock),
    (Recipe::Lock, Recipe::Semaphore),
    (Recipe::Leader, Recipe::Semaphore),
    (Recipe::Unknown("n-"), Recipe::Lock),
    (Recipe::Unknown("host1"), Recipe::Leader),
    (Recipe::Unknown("n-"), Recipe::Semaphore),
];

async fn hold(client: &Client, recipe: Recipe) -> Result<Box<dyn Any + Send>, Error> {
    Ok(match recipe {
        Recipe::Lock => Box::new(Lock::new(client, PATH)?.acquire().await?),
        Recipe::Reader => Box::new(RwLock::new(client, PATH)?.read().await?),
        Recipe::Writer => Box::new(RwLock::new(client, PATH)?.write().await?),
        Recipe::Leader => {
            let candidate = LeaderLatch::new(client, PATH)?.campaign();
            _ = candidate.gained().await?;
            Box::new(candidate)
        }
        Recipe::Semaphore => Box::new(Semaphore::new(client, PATH, 1)?.acquire().await?),
        Recipe::Unknown(prefix) => {
            client.create(&format!("{PATH}/{prefix}"), b"").ephemeral().sequential().parents().await?;
            // Dropping the last handle closes the session.
            Box::new(client.clone())
        }
    })
}

fn is_foreign<T>(result: &Result<T, Error>) -> bool {
    let kind = result.as_ref().err().map(Error::kind);
    matches!(kind, Some(ErrorKind::ForeignContender { node, .. }) if node.starts_with(PATH))
}

#[tokio::test(start_paused = true)]
async fn a_contender_fails_if_one_of_another_recipe_stays_ahead_for_a_session_timeout() {
    for (is_counter_exhausted, (first, second)) in [false, true].into_iter().flat_map(|is| PAIRS.map(|pair| (is, pair)))
    {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        ensure_path(&client, PATH, None).await.unwrap();
        if is_counter_exhausted {
            cluster.set_sequence(PATH, i32::MAX);
        }
        let _held = hold(&cluster.connect().await.unwrap(), first).await.unwrap();
        let start = Instant::now();

        let result = hold(&client, second).await;

        assert!(is_foreign(&result), "{second:?} behind {first:?}: {result:?}");
        assert_eq!(start.elapsed().as_secs(), SESSION_TIMEOUT.as_secs());
        sleep(SECOND).await;
        assert_eq!(client.get_ephemerals("/").await.unwrap().len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_contender_holds_as_soon_as_the_one_of_another_recipe_has_left() {
    for (first, second) in PAIRS {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        let held = hold(&cluster.connect().await.unwrap(), first).await.unwrap();
        let start = Instant::now();
        let release = async {
            sleep(2 * SECOND).await;
            drop(held);
        };

        let (result, ()) = tokio::join!(hold(&client, second), release);

        assert!(result.is_ok(), "{second:?} behind {first:?}: {result:?}");
        assert_eq!(start.elapsed().as_secs(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_gives_up_names_the_foreign_contender() {
    let cluster = Cluster::new();
    let _held = hold(&cluster.connect().await.unwrap(), Recipe::Writer).await.unwrap();
    let lock = Lock::new(&cluster.connect().await.unwrap(), PATH).unwrap();

    assert!(is_foreign(&lock.acquire_now().or_none().await));
    assert!(is_foreign(&lock.acquire_within(SECOND).or_none().await));
}

#[tokio::test(start_paused = true)]
async fn nested_locks_and_persistent_nodes_are_no_contenders() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let _nested = Lock::new(&client, &format!("{PATH}/leases")).unwrap().acquire().await.unwrap();
    client.create(&format!("{PATH}/x-1-"), b"").sequential().await.unwrap();

    assert!(Lock::new(&client, PATH).unwrap().acquire_now().await.is_ok());
}

#[test]
fn no_fault_lets_a_lock_pass_a_writer() {
    Explorer::new().run(|cluster: Cluster| async move {
        let _held = hold(&cluster.reliable().connect().await?, Recipe::Writer).await?;
        let result = hold(&cluster.connect().await?, Recipe::Lock).await;
        assert!(is_foreign(&result), "{result:?}");
        Ok::<_, Error>(())
    });
}
