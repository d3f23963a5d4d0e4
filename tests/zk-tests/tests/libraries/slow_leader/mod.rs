//! Three real servers, whose leader applies commits seconds after its followers have answered them.

use std::{process::Command, time::Duration};

use zk_blocking::{
    Client, Wait,
    recipes::{Barrier, NodeCache, SharedMap, Utf8, delete_recursive},
};
use zk_testing::ensemble::{Builder, Ensemble};

const JARS: &str = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-simple.jar";

/// How far the leader falls behind: `SlowWatches.java` delays each of the slow writes by 100 ms.
const LAG: Duration = Duration::from_secs(4);
const SLOW_WRITES: usize = 40;

/// The leader lags only if all slow writes reach it within one flush, which a busy machine can prevent.
const ATTEMPTS: usize = 3;

fn start_ensemble() -> Ensemble {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/libraries/slow_leader/SlowWatches.java");
    let classes = concat!(env!("CARGO_TARGET_TMPDIR"), "/slow-leader");
    let compiled = Command::new("javac").args(["-nowarn", "-cp", JARS, "-d", classes, source]).status();
    assert!(compiled.expect("javac is there: run .ci/install foreign").success());
    // The leader takes only one new request after each commit. The delayed flush lets it take all
    // slow writes before it commits the first, so that a later read does not queue behind them.
    Builder::new()
        .class_path(Some(format!("{classes}:{JARS}").as_ref()))
        .tick_time(Duration::from_secs(2))
        .system_property("zookeeper.watchManagerName", "SlowWatches")
        .system_property("zookeeper.flushDelay", "300")
        .system_property("zookeeper.maxWriteQueuePollTime", "300")
        .start_ensemble(3)
        .unwrap()
}

struct Clients {
    on_leader: Client,
    on_follower: Client,
    slow_node: String,
}

impl Clients {
    fn connect(ensemble: &Ensemble) -> Self {
        let leader = ensemble.leader().unwrap();
        let connect = |index| zk_blocking::connect(&ensemble.server(index).connect_string()).unwrap();
        let on_follower = connect((leader + 1) % 3);
        let slow_node = format!("/slow-{}", ensemble.server(leader).process_id().unwrap());
        on_follower.create(&slow_node, b"").wait().unwrap();
        Self { on_leader: connect(leader), on_follower, slow_node }
    }

    /// Completes the create of a node, which the leader applies only after [`LAG`].
    fn create_ahead_of_leader(&self, path: &str) {
        // Ends an earlier lag, and begins the delay of the next flush.
        self.on_leader.set_data("/", b"").wait().unwrap();
        self.on_follower.set_data("/", b"").wait().unwrap();
        let _slow: Vec<_> = (0..SLOW_WRITES).map(|_| self.on_follower.set_data(&self.slow_node, b"").send()).collect();
        self.on_follower.create(path, b"new").wait().unwrap();
    }
}

#[test]
#[ignore = "takes a minute: .ci/nightly slow-leader"]
fn calls_that_promise_completed_writes_see_them_where_a_plain_sync_does_not() {
    let ensemble = start_ensemble();
    let clients = Clients::connect(&ensemble);
    let client = &clients.on_leader;
    let create_unseen = |path| {
        for _ in 0..ATTEMPTS {
            clients.create_ahead_of_leader(path);
            client.sync(path).wait().unwrap();
            if client.exists(path).wait().unwrap().is_none() {
                return;
            }
            client.delete(path).wait().unwrap();
        }
        panic!("the control: a plain sync must miss {path}");
    };

    create_unseen("/plain");
    client.quorum_sync().wait().unwrap();
    assert!(client.exists("/plain").wait().unwrap().is_some());

    let cache = NodeCache::new(client, "/cached").unwrap();
    cache.synced().wait().unwrap();
    create_unseen("/cached");
    assert_eq!(cache.caught_up().wait().unwrap().data().unwrap(), "new");

    create_unseen("/closed");
    assert!(Barrier::new(client, "/closed").unwrap().wait().wait_or_none(LAG * 2).is_none());

    create_unseen("/removed");
    assert_eq!(Barrier::new(client, "/removed").unwrap().remove().wait(), Ok(true));

    create_unseen("/tree");
    assert_eq!(delete_recursive(client, "/tree").wait(), Ok(1));

    client.create("/map", b"").wait().unwrap();
    let map = SharedMap::new(client, "/map", Utf8).unwrap();
    create_unseen("/map/key");
    assert_eq!(map.remove("key").wait(), Ok(true));
}
