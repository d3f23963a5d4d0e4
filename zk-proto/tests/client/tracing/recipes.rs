//! The events and counters of recipes.

use super::with_default;
use zk_proto::{
    acl::Perms,
    recipes::{KeptNode, LeaderLatch, Lock, MultiLock, RwLock, Semaphore, Settled, WorkQueue, ensure_path},
    record::Acl,
};

use crate::{
    refusals::world::{Scene, run_with},
    tracing::Listener,
};

/// Runs a script in which the first client has the chroot `/app`.
fn listen(script: impl AsyncFnOnce(Scene, &Listener)) {
    let listener = Listener { is_for_recipes: true, ..Listener::default() };
    let script = async |mut scene: Scene| {
        scene.other.create("/app", b"").await.unwrap();
        scene.client = scene.client.chroot("/app").unwrap();
        *listener.client.lock().unwrap() = Some(scene.client.clone());
        script(scene, &listener).await;
        *listener.client.lock().unwrap() = None;
    };
    with_default(listener.clone(), || run_with(|builder| builder, script));
}

impl Listener {
    /// Returns the events since the last call that are above the level debug.
    async fn notices(&self, scene: &Scene) -> Vec<String> {
        scene.settle().await;
        self.take().into_iter().filter(|line| !line.starts_with("DEBUG")).collect()
    }
}

#[test]
fn a_lock_is_traced_when_it_is_acquired_and_when_it_is_lost() {
    listen(async |scene, listener| {
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        let (path, token) = (format!("/app{}", held.path()), held.fencing_token().0);
        assert!(listener.take().contains(&format!("DEBUG lock acquired path={path:?} token={token}")));

        scene.other.delete(&path).await.unwrap();

        assert_eq!(listener.notices(&scene).await, [format!("WARN lock lost path={path:?} cause=Removed")]);
        assert_eq!(scene.client.metrics().locks_lost, 1);
    });
}

#[test]
fn a_lock_that_outlasts_its_connection_is_lost_once() {
    listen(async |scene, listener| {
        let _held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();

        scene.offline(scene.sleep(100_000)).await;

        let notices = listener.notices(&scene).await;
        assert!(matches!(&notices[..], [lost] if lost.ends_with("cause=Presumed")), "{notices:?}");
        assert_eq!(scene.client.metrics().locks_lost, 1);
    });
}

#[test]
fn what_the_program_ends_itself_is_no_loss() {
    listen(async |scene, listener| {
        let client = &scene.client;
        let queue = WorkQueue::new(client, "/queue").unwrap();
        _ = queue.put(b"").await.unwrap();
        let lock = async |path| Lock::new(client, path).unwrap().acquire().await.unwrap();
        let (released, dropped, _closed) = (lock("/a").await, lock("/b").await, lock("/c").await);
        let several = MultiLock::new(client, ["/d", "/e"]).unwrap().acquire().await.unwrap();
        let writer = RwLock::new(client, "/f").unwrap().write().await.unwrap();
        let lease = Semaphore::new(client, "/g", 1).unwrap().acquire().await.unwrap();
        let delivery = queue.take().await.unwrap();
        // By now each holder watches its node.
        scene.settle().await;

        released.release().await.unwrap();
        drop(dropped);
        several.release().await.unwrap();
        let _reader = writer.downgrade().await.unwrap();
        lease.release().await.unwrap();
        assert_eq!(delivery.ack().await, Ok(Settled::Done));
        client.close().await;

        assert_eq!(listener.notices(&scene).await, [""; 0]);
        assert_eq!(client.metrics().locks_lost, 0);
    });
}

#[test]
fn each_gain_and_end_of_leadership_is_traced() {
    listen(async |scene, listener| {
        let candidate = LeaderLatch::new(&scene.client, "/a").unwrap().campaign();
        let lead = async || {
            let term = candidate.gained().await.unwrap();
            (format!("path=\"/app{}\" token={}", term.path(), term.fencing_token().0), term)
        };
        let gained = |fields| format!("INFO leadership gained {fields}");
        let (first, term) = lead().await;
        assert_eq!(listener.notices(&scene).await, [gained(&first)]);

        scene.offline(scene.sleep(10)).await;
        let lost = format!("WARN leadership lost {first} cause=Suspended");
        assert_eq!(listener.notices(&scene).await, [lost, gained(&first)]);

        scene.other.delete(&format!("/app{}", term.path())).await.unwrap();
        let notices = listener.notices(&scene).await;
        let (second, term) = lead().await;
        assert_eq!(notices, [format!("WARN leadership lost {first} cause=Removed"), gained(&second)]);

        candidate.relinquish(&term);
        let notices = listener.notices(&scene).await;
        let (third, _) = lead().await;
        assert_eq!(notices, [format!("INFO leadership given up {second}"), gained(&third)]);

        drop(candidate);
        assert_eq!(listener.notices(&scene).await, [format!("INFO leadership given up {third}")]);
        let metrics = scene.client.metrics();
        assert_eq!((metrics.leaderships_lost, metrics.locks_lost), (2, 0));
    });
}

#[test]
fn a_kept_node_that_fails_is_traced_once_and_again_when_it_recovers() {
    listen(async |scene, listener| {
        scene.other.set_acl("/app", &[Acl::anyone(Perms::READ | Perms::ADMIN)]).await.unwrap();
        let kept = KeptNode::new(&scene.client, "/a").unwrap().keep();
        let failed = r#"WARN kept node failed path="/app/a" error=permission missing"#;
        assert_eq!(listener.notices(&scene).await, [failed]);

        scene.other.set_acl("/app", &Acl::open()).await.unwrap();
        scene.sleep(60_000).await;

        assert_eq!(listener.notices(&scene).await, [r#"INFO kept node recovered path="/app/a""#]);
        assert!(kept.presence().is_some());
        assert_eq!(scene.client.metrics().kept_node_failures, 1);
    });
}

#[test]
fn a_refused_request_of_a_recipe_is_traced_with_operation_and_path() {
    listen(async |scene, listener| {
        scene.other.set_acl("/app", &Acl::read_only()).await.unwrap();

        scene.client.create("/own", b"").await.unwrap_err();
        ensure_path(&scene.client, "/a/b", None).await.unwrap_err();

        let expected = [
            r#"DEBUG request failed operation=create2 path="/app/a/b" error=no such node"#,
            r#"WARN request refused operation=create2 path="/app/a" error=permission missing"#,
        ];
        assert_eq!(listener.take(), expected);

        let _candidate = LeaderLatch::new(&scene.client, "/a").unwrap().campaign();
        let notices = listener.notices(&scene).await;
        let refused = r#"WARN candidate refused path="/app/a" error=permission missing"#;
        assert!(!notices.is_empty() && notices.iter().all(|line| line == refused), "{notices:?}");
    });
}
