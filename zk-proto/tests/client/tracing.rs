//! The events that a client and its recipes emit for `tracing`, and their counters.

use std::fmt::{Debug, Write};

use tracing::{
    Event, Metadata, Subscriber,
    field::{Field, Visit},
    span,
    subscriber::NoSubscriber,
};

use crate::prelude::*;

/// Runs a test with a subscriber for its thread.
fn with_default(listener: Listener, test: impl FnOnce(&Listener)) {
    // While there is only one subscriber, a thread without one that reaches an event first turns it
    // off for all threads.
    let _second = tracing::Dispatch::new(NoSubscriber::new());
    tracing::subscriber::with_default(listener.clone(), || test(&listener));
}

/// Records each event as a line, and calls the client in between.
#[derive(Clone, Default)]
struct Listener {
    reported: Arc<Mutex<Vec<String>>>,
    spans: Arc<Mutex<Vec<String>>>,
    client: Arc<Mutex<Option<Client>>>,
    /// Whether it listens to `zk::recipes` instead of the other targets.
    is_for_recipes: bool,
}

impl Listener {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.reported.lock().unwrap())
    }

    fn look_at_client(&self) {
        if let Some(client) = &*self.client.lock().unwrap() {
            assert!(client.metrics().dials > 0);
        }
    }
}

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let targets: &[&str] =
            if self.is_for_recipes { &["zk::recipes"] } else { &["zk", "zk::request", "zk::cleanup"] };
        targets.contains(&metadata.target())
    }

    fn event(&self, event: &Event<'_>) {
        self.look_at_client();
        let mut line = Line(event.metadata().level().to_string());
        event.record(&mut line);
        self.reported.lock().unwrap().push(line.0);
    }

    fn new_span(&self, attributes: &span::Attributes<'_>) -> span::Id {
        self.look_at_client();
        let mut line = Line(attributes.metadata().name().to_string());
        attributes.record(&mut line);
        let mut spans = self.spans.lock().unwrap();
        spans.push(line.0);
        span::Id::from_u64(spans.len() as u64)
    }

    fn record(&self, id: &span::Id, values: &span::Record<'_>) {
        let mut line = Line(String::new());
        values.record(&mut line);
        self.spans.lock().unwrap()[id.into_u64() as usize - 1].push_str(&line.0);
    }

    fn try_close(&self, id: span::Id) -> bool {
        self.look_at_client();
        self.spans.lock().unwrap()[id.into_u64() as usize - 1].push_str(" closed");
        true
    }

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}

struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "message" => write!(self.0, " {value:?}").unwrap(),
            name => write!(self.0, " {name}={value:?}").unwrap(),
        }
    }
}

#[test]
fn each_change_of_a_session_is_traced_once_and_without_secrets() {
    with_default(Listener::default(), |listener| {
        let builder =
            Builder::from_config(config()).session_timeout(TIMEOUT).auth(AuthInfo::digest("user", "swordfish"));
        let (mut world, client) = World::of(builder);
        *listener.client.lock().unwrap() = Some(client.clone());
        world.dial();
        world.cut();
        world.handshake = None;
        assert_eq!(
            listener.take(),
            ["WARN could not connect session=0x0 server=h1:2181 cause=\"connection closed or refused\""]
        );
        world.dial();
        world.accept_session(SESSION, Duration::from_secs(9));
        world.answer(&Nothing);
        assert_eq!(
            listener.take(),
            ["INFO connected session=0x77 server=h1:2181 timeout_ms=9000 resumed=false read_only=false"]
        );

        let mut read = world.start(client.get_data("/secret/path"));
        world.now = world.now + Duration::from_millis(1_500);
        world.answer(&data("secret data"));
        assert!(read.result().is_ok());
        drop(read);
        assert_eq!(listener.take(), ["WARN slow reply session=0x77 op=getData took_ms=1500"]);

        let mut refused = world.start(client.get_data("/none"));
        world.refuse(ErrorCode::NoNode);
        assert!(refused.result().is_err());
        drop(refused);
        assert_eq!(listener.take(), [""; 0], "what goes as it should is not told");

        drop(client.exists("/secret/path").send());
        let mut sent = world.start(client.delete("/secret/path").send());
        world.cut();
        assert!(sent.result().is_err());
        drop(sent);
        assert_eq!(
            *listener.spans.lock().unwrap(),
            [
                "request operation=getData closed",
                "request operation=getData error=no such node closed",
                "request operation=exists closed",
                "request operation=delete error=connection lost before the reply; the request may have been applied closed",
            ]
        );

        world.advance(Duration::from_secs(9));
        let reported = listener.take();
        assert!(
            reported[0]
                .starts_with("WARN connection lost session=0x77 cause=connection closed or refused valid_for_ms=")
        );
        let in_doubt = "WARN the session may have expired session=0x77 loss=connection lost: ";
        assert!(reported.iter().any(|line| line.starts_with(in_doubt)), "{reported:?}");
        *listener.client.lock().unwrap() = None;
        drop((client, world));
        assert_eq!(listener.take().last().map(String::as_str), Some("INFO session closed session=0x77"));

        an_undeleted_node_is_traced_once_and_again_when_it_is_gone(listener);
    });
}

fn an_undeleted_node_is_traced_once_and_again_when_it_is_gone(listener: &Listener) {
    let (mut world, client) = World::connected();
    *listener.client.lock().unwrap() = Some(client.clone());
    let kept = KeptNode::new(&client, "/node").unwrap().keep();
    let stat = Stat { ephemeral_owner: SESSION, ..Stat::default() };
    world.turn();
    world.answer(&Create2Response { path: Some("/node".into()), stat });
    world.answer(&ExistsResponse { stat });
    listener.take();

    drop(kept);
    for _ in 0..3 {
        world.advance(Duration::from_millis(500));
        while !world.asked.is_empty() {
            world.refuse(ErrorCode::ThrottledOp);
        }
    }
    let warning = "WARN could not delete a node; retrying path=\"/node\" error=throttled, not executed";
    assert_eq!(listener.take(), [warning]);

    world.expire();
    world.advance(Duration::from_secs(1));
    world.connect(SessionId(0x78));
    assert!(listener.take().contains(&"INFO the node is gone path=\"/node\"".to_string()));
    *listener.client.lock().unwrap() = None;
}

#[test]
fn too_many_ephemeral_nodes_are_traced_once() {
    with_default(Listener::default(), |listener| {
        let (mut world, client) = World::connected();
        listener.take();

        for (number, expected) in [0, 0, 1, 0].into_iter().enumerate() {
            let path = format!("/{number}{}", "x".repeat(200_000));
            let reply = Create2Response { path: Some(path.as_str().into()), stat: Stat::default() };
            world.call(client.create(&path, b"").ephemeral(), &reply).unwrap();

            let traced = listener.take();
            assert_eq!(traced.len(), expected, "{traced:?}");
            assert!(traced.iter().all(|line| line.starts_with("WARN too many ephemeral nodes")), "{traced:?}");
        }
        assert_eq!(client.metrics().ephemeral_bytes, 4 * 200_006);
    });
}

#[test]
fn a_node_that_is_larger_than_promised_is_traced_once() {
    with_default(Listener::default(), |listener| {
        let (mut world, client) = World::connected();
        let client = client.with_small_nodes(10);
        listener.take();

        for (bytes, expected) in [(10, 0), (11, 1), (11, 0)] {
            let mut read = world.start(client.get_data("/a"));
            let data = Some(vec![0; bytes].into());
            world.answer(&zk_proto::record::GetDataResponse { data, stat: Stat::default() });
            read.result().unwrap();

            let traced = listener.take();
            assert_eq!(traced.len(), expected, "{traced:?}");
            assert!(traced.iter().all(|line| line.starts_with("WARN a node is larger than promised")), "{traced:?}");
        }
    });
}

#[test]
fn the_cause_of_a_loss_is_traced_and_a_move_is_no_warning() {
    with_default(Listener::default(), |listener| {
        let (mut world, client) = World::connected();
        listener.take();

        client.move_to_another_server();
        world.connect(SESSION);
        let reported = listener.take();
        assert!(reported.iter().all(|line| line.starts_with("INFO") && !line.contains("loss")), "{reported:?}");

        let Wants::Link { id, .. } = world.driver.wants() else { panic!("it is connected") };
        world.driver.handle_failure(id, &"Connection reset by peer", world.now);
        assert!(listener.take()[0].ends_with(r#"error="Connection reset by peer""#));

        world.now = world.now + Duration::from_secs(20);
        world.dial();
        world.accept_session(SESSION, Duration::ZERO);
        let reported = listener.take();
        let ended = "WARN session ended session=0x77 end=expired loss=session lost: the program did not run the client";
        assert!(reported.iter().any(|line| line.starts_with(ended)), "{reported:?}");

        drop(world);
        assert!(listener.take()[0].ends_with("the program dropped the client's driver"));
    });
}

#[test]
fn a_lost_connection_names_its_server_and_not_the_next_one() {
    with_default(Listener::default(), |listener| {
        let (mut world, client) = World::of(Builder::new("h1,h2").unwrap());
        world.connect(SESSION);
        world.call(client.get_data("/a"), &data("")).unwrap();
        world.advance(Duration::from_secs(2));
        let lost = client.metrics().server.unwrap();

        world.cut();

        assert_ne!(client.metrics().server.unwrap(), lost);
        let events = listener.take_matching("WARN connection lost");
        assert!(matches!(&events[..], [event] if event.contains(&format!(" server={lost}"))), "{events:?}");
    });
}

#[test]
fn a_changed_session_timeout_is_traced_once() {
    for requested_ms in [1_000, 60_000] {
        with_default(Listener::default(), |listener| {
            let builder = Builder::from_config(config()).session_timeout(Duration::from_millis(requested_ms));
            let (mut world, _client) = World::of(builder);

            world.connect(SESSION);
            world.cut();
            world.connect(SESSION);
            world.expire();
            world.connect(SessionId(0x78));

            let events = listener.take_matching("WARN the server changed the session timeout");
            let fields = format!("session=0x77 requested_ms={requested_ms} timeout_ms=9000");
            assert!(matches!(&events[..], [event] if event.ends_with(&fields)), "{events:?}");
        });
    }
}

#[test]
fn a_timeout_that_was_rounded_or_comes_from_a_ticket_is_no_warning() {
    with_default(Listener::default(), |listener| {
        let builder = |timeout| Builder::from_config(config()).session_timeout(timeout);
        let (mut world, client) = World::of(builder(TIMEOUT + Duration::from_micros(1)));
        world.connect(SESSION);

        let (mut world, _successor) = World::of(builder(2 * TIMEOUT).resume(client.session_ticket().unwrap()));
        world.dial();
        world.accept_session(SESSION, 2 * TIMEOUT);

        assert_eq!(listener.take_matching("WARN"), [""; 0]);
    });
}

#[test]
fn a_healthy_client_logs_only_debug_events_between_connect_and_close() {
    for is_for_recipes in [false, true] {
        with_default(Listener { is_for_recipes, ..Listener::default() }, |listener| {
            run(async |scene| {
                let client = &scene.client;
                let at_start = listener.notices(&scene).await;
                // A scene refuses the first connection.
                let mut since_connect = at_start.iter().skip_while(|line| line.contains("could not connect"));
                assert!(since_connect.all(|line| line.starts_with("INFO connected")), "{at_start:?}");

                let _cache = TreeCache::new(client, "/").unwrap();
                let _member = Group::new(client, "/group").unwrap().join("me", b"").unwrap();
                let held = Lock::new(client, "/lock").unwrap().acquire().await.unwrap();
                let (_, mut watcher) = client.exists("/a").watch().await.unwrap();
                client.create("/a", b"").await.unwrap();
                client.create("/a", b"").await.unwrap_err();
                watcher.changed().await.unwrap();
                scene.sleep(10 * SESSION_MILLIS).await;
                held.release().await.unwrap();

                assert_eq!(listener.notices(&scene).await, [""; 0]);
            });
        });
    }
}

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
    with_default(listener.clone(), |_| run(script));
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
        let path = format!("/app{}", held.path());
        let token = held.fencing_token().0;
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
        let released = lock("/a").await;
        let dropped = lock("/b").await;
        let _closed = lock("/c").await;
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

/// The session timeout of a [`Scene`], in milliseconds.
const SESSION_MILLIS: u64 = 60_000;

impl Listener {
    /// Returns the events since the last call that contain `text`.
    fn take_matching(&self, text: &str) -> Vec<String> {
        self.take().into_iter().filter(|line| line.contains(text)).collect()
    }
}

fn own_guard_warning(path: &str) -> String {
    format!(
        "WARN acquire waits behind this client's lost or once doubted guard; if its work has ended, drop it path={path:?}"
    )
}

/// Acquires twice more behind a guard that was in doubt, and expects one warning about `path`.
fn assert_warns_of_own_guard<T>(path: &str, acquire: impl AsyncFn(&Client) -> T) {
    listen(async |scene, listener| {
        let _held = acquire(&scene.client).await;
        scene.offline(scene.sleep(10)).await;
        scene.settle().await;
        let waits = async {
            zip(acquire(&scene.client), acquire(&scene.client)).await;
            panic!("the guard still holds");
        };
        let checks = async {
            scene.sleep(SESSION_MILLIS - 1).await;
            assert_eq!(listener.take_matching("acquire waits"), [""; 0]);
            scene.sleep(2).await;
            assert_eq!(listener.take_matching("acquire waits"), [own_guard_warning(path)]);
            scene.sleep(5 * SESSION_MILLIS).await;
            assert_eq!(listener.take_matching("acquire waits"), [""; 0]);
        };

        smol::future::or(Box::pin(waits), checks).await;
    });
}

#[test]
fn an_acquire_warns_once_after_a_session_timeout_behind_a_doubted_guard_of_its_client() {
    assert_warns_of_own_guard("/app/a", async |client| Lock::new(client, "/a").unwrap().acquire().await.unwrap());
    assert_warns_of_own_guard("/app/a", async |client| RwLock::new(client, "/a").unwrap().write().await.unwrap());
    assert_warns_of_own_guard("/app/a", async |client| {
        MultiLock::new(client, ["/a", "/b"]).unwrap().acquire().await.unwrap()
    });
    assert_warns_of_own_guard("/app/a/leases", async |client| {
        Semaphore::new(client, "/a", 2).unwrap().acquire_many(2).await.unwrap()
    });
}

#[test]
fn an_acquire_warns_when_the_guard_ahead_is_lost_during_the_wait() {
    listen(async |scene, listener| {
        let lock = Lock::new(&scene.client, "/a").unwrap();
        let held = lock.acquire().await.unwrap();
        let waiting = scene.spawn(async move { lock.acquire().await.unwrap() });
        scene.sleep(5 * SESSION_MILLIS).await;
        assert_eq!(listener.take_matching("acquire waits"), [""; 0], "tasks may share a lock");

        let mut states = scene.client.states();
        scene.offline(async { while states.next().await != Some(State::PresumedLost) {} }).await;
        scene.sleep(2 * SESSION_MILLIS).await;

        assert_eq!(listener.take_matching("acquire waits"), [own_guard_warning("/app/a")]);
        drop(held);
        assert_eq!(waiting.await.status(), LockStatus::Held);
    });
}

/// Lets `end` pass the lock to another client, and waits behind that one.
fn assert_no_warning_after(end: impl AsyncFnOnce(&Scene, &mut Option<LockGuard>)) {
    listen(async |scene, listener| {
        let lock = Lock::new(&scene.client, "/a").unwrap();
        let mut held = Some(lock.acquire().await.unwrap());
        let rival = Lock::new(&scene.other, "/app/a").unwrap();
        let _rival = scene.spawn(async move { rival.acquire().await.unwrap() });
        scene.sleep(1).await;
        scene.offline(end(&scene, &mut held)).await;

        let waited = lock.acquire_timeout(Duration::from_millis(5 * SESSION_MILLIS)).await.unwrap();

        assert!(waited.is_none());
        assert_eq!(listener.take_matching("acquire waits"), [""; 0]);
    });
}

#[test]
fn an_acquire_does_not_warn_of_a_guard_whose_node_is_gone() {
    assert_no_warning_after(async |_, held| *held = None);
    assert_no_warning_after(async |_, held| _ = held.as_ref().unwrap().lost().await);
    assert_no_warning_after(async |scene, _| scene.sleep(2 * SESSION_MILLIS).await);
}

#[test]
fn work_that_outlives_its_term_is_traced() {
    for is_polled in [true, false] {
        listen(async |scene, listener| {
            let candidate = LeaderLatch::new(&scene.client, "/a").unwrap().campaign();
            let path = format!("/app{}", candidate.gained().await.unwrap().path());
            let mut leading = Box::pin(candidate.lead(|_| std::future::pending::<()>()));
            assert!(poll_once(&mut leading).await.is_none());

            scene.other.delete(&path).await.unwrap();
            if is_polled {
                assert_eq!((&mut leading).await, Ok(LeadOutcome::Lost(LeadershipLoss::Removed)));
            }
            scene.settle().await;

            let warning = format!("WARN `lead` cannot stop its work: it blocks, or is not polled path={path:?}");
            assert_eq!(listener.take_matching("`lead`"), Vec::from_iter((!is_polled).then_some(warning)));
        });
    }
}

fn late_work_warning(guard: &LockGuard) -> String {
    format!("WARN `run` cannot stop its work: it blocks, or is not polled path=\"/app{}\"", guard.path())
}

#[test]
fn work_that_outlives_its_guard_is_traced() {
    for is_polled in [true, false] {
        listen(async |scene, listener| {
            let lock = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
            let locks = MultiLock::new(&scene.client, ["/b", "/c"]).unwrap().acquire().await.unwrap();
            let mut running = Box::pin(lock.run(locks.run(std::future::pending::<()>())));
            assert!(poll_once(&mut running).await.is_none());
            // Other work that has ended does not hide the work that continues.
            lock.run(scene.sleep(1)).await.unwrap();

            let lost = [&lock, locks.get("/c").unwrap()];
            for guard in lost {
                scene.client.delete(guard.path()).await.unwrap();
                scene.sleep(1).await;
            }
            if is_polled {
                assert!((&mut running).await.is_err());
            }
            scene.settle().await;

            let expected = if is_polled { vec![] } else { lost.map(late_work_warning).to_vec() };
            assert_eq!(listener.take_matching("`run`"), expected);
        });
    }
}

#[test]
fn work_that_blocks_the_driver_until_after_the_loss_is_traced_once_for_each_guard() {
    listen(async |scene, listener| {
        let lock = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        let locks = MultiLock::new(&scene.client, ["/b"]).unwrap().acquire().await.unwrap();
        let work = async { scene.block_for(Duration::from_millis(SESSION_MILLIS)) };

        assert_eq!(locks.run(lock.run(lock.run(work))).await, Ok(Ok(Ok(()))));

        assert_eq!(listener.take_matching("`run`"), [&lock, locks.get("/b").unwrap()].map(late_work_warning));
    });
}

#[test]
fn a_duplicate_registration_is_traced_and_counted_once_after_two_session_timeouts() {
    listen(async |scene, listener| {
        let instance = discovery::ServiceInstance::new("orders", "one");
        let register = |client, path| discovery::Discovery::new(client, path).unwrap().register(&instance).unwrap();
        let first = register(&scene.other, "/app/services");
        first.registered().await.unwrap();
        let second = register(&scene.client, "/services");
        let failures = || scene.client.metrics().kept_node_failures;

        scene.sleep(2 * SESSION_MILLIS - 1).await;
        assert_eq!((listener.take_matching("kept node"), failures()), (vec![], 0));
        scene.sleep(2).await;
        let path = "/app/services/orders/one";
        let owner = scene.other.session().unwrap();
        let warning = format!("WARN kept node blocked by another client's node path={path:?} owner={owner}");
        assert_eq!((listener.take_matching("kept node"), failures()), (vec![warning], 1));

        scene.expire(&scene.client);
        scene.sleep(5 * SESSION_MILLIS).await;
        assert_eq!((listener.take_matching("kept node"), failures()), (vec![], 1));
        drop(first);
        second.registered().await.unwrap();
        assert_eq!(listener.notices(&scene).await, [format!("INFO kept node recovered path={path:?}")]);
    });
}

#[test]
fn a_member_that_waits_for_the_session_of_its_predecessor_is_no_failure() {
    listen(async |scene, listener| {
        let predecessor = scene.new_client();
        let old = Group::new(&predecessor, "/app/g").unwrap().join("me", b"").unwrap();
        old.joined().await.unwrap();
        predecessor.detach().unwrap();

        let member = Group::new(&scene.client, "/g").unwrap().join("me", b"").unwrap();
        let took = crate::load::timed(&scene, async { member.joined().await.unwrap() }).await;
        scene.sleep(5 * SESSION_MILLIS).await;

        assert!(took >= Duration::from_millis(SESSION_MILLIS), "{took:?}");
        assert_eq!((listener.take_matching("kept node"), scene.client.metrics().kept_node_failures), (vec![], 0));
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

#[test]
fn five_failed_dials_and_five_slow_replies_a_minute_are_warnings() {
    with_default(Listener::default(), |listener| {
        run(async |scene| {
            let count = |text: &str| {
                let lines = listener.take();
                ["WARN", "DEBUG"]
                    .map(|level| lines.iter().filter(|line| line.starts_with(&format!("{level} {text}"))).count())
            };

            scene.offline(scene.sleep(110_000)).await;
            assert_eq!(count("could not connect"), [10, scene.client.metrics().links_failed as usize - 10]);

            scene.settle().await;
            scene.limit_replies(10);
            for read in Vec::from_iter((0..30).map(|_| scene.client.get_data("/").send())) {
                read.await.unwrap();
            }
            assert_eq!(count("slow reply"), [5, scene.client.metrics().slow as usize - 5]);
        });
    });
}

#[test]
fn a_rejected_value_is_traced_once_and_without_its_data() {
    listen(async |scene, listener| {
        let _value = SharedValue::new(&scene.client, "/value", Count).unwrap();
        let _map = SharedMap::new(&scene.client, "/map", Count).unwrap();
        let _releases = ConfigReleases::new(&scene.client, "/releases", RawSettings).unwrap().follow().unwrap();

        for path in ["/app/value", "/app/map/key", "/app/releases/current"] {
            scene.other.create(path, b"swordfish").parents().await.unwrap();
            scene.sleep(60_000).await;
            scene.offline(async {}).await;

            let rejected = format!("WARN value rejected; `rejected` of the view says why path={path:?}");
            assert_eq!(listener.notices(&scene).await, [rejected]);
        }
    });
}
