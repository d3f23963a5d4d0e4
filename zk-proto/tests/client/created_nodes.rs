//! The nodes that calls and recipes create: their access control lists, and which are containers.

use zk_proto::{
    recipes::discovery::{Discovery, ServiceInstance},
    request::{Create, Create2},
};

use crate::prelude::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns a list that admits the clients of a scene, and that `mark` tells from others.
fn list(mark: u8) -> Vec<Acl> {
    vec![Acl::ip(Perms::ALL, "127.0.0.1"), Acl::ip(Perms::READ, &format!("10.0.0.{mark}"))]
}

fn protected(builder: Builder) -> Builder {
    builder.default_acl(&list(0))
}

#[track_caller]
fn expect_tree<const N: usize>(scene: &Scene, expected: [(&str, Vec<Acl>); N]) {
    assert_eq!(scene.acls(), BTreeMap::from(expected.map(|(path, acl)| (path.to_string(), acl))));
}

/// Lets each recipe create nodes below a node of its name. Returns what keeps them.
async fn run_every_recipe(client: &Client) -> Result<impl Sized + use<>, Box<dyn std::error::Error>> {
    let clock = || SystemTime::UNIX_EPOCH;
    let lock = Lock::new(client, "/lock/a")?.acquire().await?;
    lock.transaction().create("/guarded", b"").await?;
    let holders = (
        lock,
        RwLock::new(client, "/rw_lock/a")?.write().await?.downgrade().await?,
        MultiLock::new(client, ["/multi_lock/a", "/multi_lock/b"])?.acquire().await?,
        Semaphore::new(client, "/semaphore/a", 2)?.acquire().await?,
        Semaphore::new(client, "/semaphore/b", 2)?.layout(SemaphoreLayout::Kazoo).acquire().await?,
    );
    _ = TimeLease::new(client, "/time_lease/a", "us", clock)?.try_obtain(HOUR).await?;
    MultiTimeLease::new(client, "/multi_time_lease/a", 2, "us", clock)?.try_obtain(HOUR).await?;
    let candidate = LeaderLatch::new(client, "/election/a")?.campaign();
    candidate.epoch(&candidate.gained().await?, "/epoch/a").await?;
    Barrier::new(client, "/barrier/a")?.set().await?;
    let double_barrier = DoubleBarrier::new(client, "/double_barrier/a", 2)?;
    let (first, second) = zip(double_barrier.enter(), double_barrier.enter()).await;

    let queue = Queue::new(client, "/queue/a")?.exact().in_turn();
    _ = (queue.put(b"1").await?, queue.put(b"2").await?, queue.take().await?);
    _ = PriorityQueue::new(client, "/priority_queue/a")?.put(1, b"").await?;
    _ = DelayQueue::new(client, "/delay_queue/a", clock)?.put(clock(), b"").await?;
    _ = IdQueue::new(client, "/id_queue/a")?.put("id", b"").await?;
    let work = WorkQueue::new(client, "/work_queue/a")?.divert_after(1);
    _ = work.put_all(&[b"1", b"2", b"3"]).await?;
    work.take().await?.nack().await?;
    _ = work.take().await?.requeue_at_tail().await?;
    let delivery = work.take().await?;

    let kept = KeptNode::new(client, "/kept/a/node")?;
    let kept = [kept.clone().keep(), kept.mode(KeptMode::EphemeralSequential).keep()];
    let with_ttl = KeptNode::new(client, "/kept/ttl")?.ttl(HOUR).keep();
    for node in kept.iter().chain([&with_ttl]) {
        node.established().await?;
    }
    let member = Group::new(client, "/group/a")?.join("us", b"")?;
    member.joined().await?;
    let share = Partitioner::new(client, "/partitioner/a", ["p"])?.join("us")?;
    let partition = share.next().await?;
    let registration = Discovery::new(client, "/discovery")?.register(&ServiceInstance::new("search", "us"))?;
    registration.registered().await?;

    _ = SharedValue::new(client, "/value/a", Utf8)?.set(&"1".into()).await?;
    _ = SharedMap::new(client, "/map/a", Utf8)?.set("b/c", &"1".into()).await?;
    _ = AtomicNumber::new(client, "/number/a")?.effect(Effect::ExactlyOnce).add(1).await?;
    let settings: Settings = ["a", "b"].into_iter().map(|key| (key.to_string(), "1".into())).collect();
    for batch in [1, 10] {
        _ = ConfigReleases::new(client, "/releases/a", RawSettings)?.batch(batch).publish(&settings).await?;
    }
    _ = update(client, "/update/a", |_| Change::set("1")).await?;
    _ = transact(client, RetryPolicy::default(), async |nodes: &mut Transaction| nodes.write("/transact", "")).await?;
    ensure_path(client, "/ensure_path/a", None).await?;
    BulkWrites::new(client, [Op::create("/bulk", b"")]).next().await.unwrap().result?;
    WriteBatcher::new(client).write(Op::create("/batched", b"")).await?;
    Ok((holders, candidate, first?, second?, delivery, kept, with_ttl, member, share, partition, registration))
}

#[test]
fn no_recipe_leaves_an_open_node() {
    let configure = |builder: Builder| builder.auth(AuthInfo::digest("u", "p")).default_acl(&Acl::creator_all());
    run_with(configure, async |scene| {
        let _kept = run_every_recipe(&scene.client.chroot("/team/app").unwrap()).await.unwrap();

        let acls = scene.acls();
        assert!(scene.children("/team/app").len() >= 28 && acls.len() > 90, "{:#?}", acls.keys());
        for (path, acl) in acls {
            assert_eq!(acl, [Acl::digest(Perms::ALL, "u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=")], "{path}");
        }
    });
}

#[test]
fn calls_get_the_default_unless_they_give_a_list_even_the_open_one() {
    run_with(protected, async |scene| {
        let client = &scene.client;
        let open = Acl::open();
        client.create("/a", b"").await.unwrap();
        client.request(Create(Create2::new("/b", b""))).await.unwrap();
        client.create("/c", b"").acl(&open).await.unwrap();
        let explicit = Op::Create(Create2::new("/f", b"").acl(&open)).into_owned();
        client.multi().create("/d", b"").ops([Op::create("/e", b""), explicit]).await.unwrap();

        let default = || list(0);
        let expected = [("/a", default()), ("/b", default()), ("/c", open.clone()), ("/d", default())];
        let [a, b, c, d] = expected;
        expect_tree(&scene, [a, b, c, d, ("/e", default()), ("/f", open)]);
    });
}

#[test]
fn the_list_of_a_multi_covers_nodes_that_are_added_before_and_after_it() {
    run_with(protected, async |scene| {
        let ours = list(1);
        let open = Acl::open();
        let multi = scene.client.multi().create("/a", b"").op(Op::create("/b", b"")).acl(&ours);
        let multi = multi.create("/c", b"").ops([Op::create("/d", b"")]);
        multi.create_with(Create2::new("/e", b"").acl(&open)).await.unwrap();

        expect_tree(&scene, [("/a", list(1)), ("/b", list(1)), ("/c", list(1)), ("/d", list(1)), ("/e", open)]);
    });
}

#[test]
fn a_transaction_and_time_leases_take_a_list() {
    run_with(protected, async |scene| {
        let written = transact_owned(&scene.client, RetryPolicy::never(), async |mut nodes| {
            nodes.write("/a", "1")?;
            nodes.acl(&list(1));
            nodes.read("/a").await
        });
        assert_eq!(written.await, Ok(Outcome::Applied(Some("1".into()))));
        let leases = MultiTimeLease::new(&scene.client, "/b", 1, "us", || SystemTime::UNIX_EPOCH).unwrap();
        leases.acl(&list(2)).try_obtain(HOUR).await.unwrap();

        expect_tree(&scene, [("/a", list(1)), ("/b", list(2)), ("/b/0", list(2)), ("/b/0/lease_holder", list(2))]);
    });
}

#[test]
fn the_choice_by_path_sees_the_path_of_the_server() {
    let choose = |path: &str| match path {
        "/services" => Some(Acl::open()),
        "/services/app/" => Some(list(1)),
        "/services/app/own" => Some(list(2)),
        _ => None,
    };
    run_with(
        |builder| protected(builder.default_acl_by_path(choose)),
        async |scene| {
            let client = scene.client.chroot("/services/app").unwrap();
            ensure_path(&client, "/", None).await.unwrap();
            client.create("/", b"").sequential().await.unwrap();
            client.multi().create("/own", b"").create("/services", b"").await.unwrap();

            expect_tree(
                &scene,
                [
                    ("/services", Acl::open()),
                    ("/services/app", list(0)),
                    ("/services/app/0000000000", list(1)),
                    ("/services/app/own", list(2)),
                    ("/services/app/services", list(0)),
                ],
            );
        },
    );
}

#[test]
fn an_open_node_does_not_open_its_parents() {
    run_with(protected, async |scene| {
        let client = &scene.client;
        let open = Acl::open();
        let theirs = list(1);
        client.create("/a/b", b"").acl(&open).parents().await.unwrap();
        ensure_path(client, "/c/d", Some(&open)).await.unwrap();
        client.create("/e/f", b"").parents().parents_acl(&theirs).await.unwrap();

        expect_tree(
            &scene,
            [
                ("/a", list(0)),
                ("/a/b", open.clone()),
                ("/c", list(0)),
                ("/c/d", open),
                ("/e", theirs),
                ("/e/f", list(0)),
            ],
        );
    });
}

#[test]
fn the_list_of_a_recipe_covers_its_parents_but_not_the_chroot_or_a_chosen_path() {
    let choose = |path: &str| (path == "/app/shared").then(|| list(2));
    run_with(
        |builder| protected(builder).default_acl_by_path(choose),
        async |scene| {
            let client = scene.client.chroot("/app").unwrap();
            let kept = KeptNode::new(&client, "/shared/a/b").unwrap().acl(&list(1)).keep();
            kept.established().await.unwrap();

            let parent = "/app/shared/a";
            let node = "/app/shared/a/b";
            expect_tree(&scene, [("/app", list(0)), ("/app/shared", list(2)), (parent, list(1)), (node, list(1))]);
        },
    );
}

#[test]
fn a_default_that_the_server_refuses_creates_nothing() {
    for acl in [Vec::new(), Acl::creator_all()] {
        run_with(
            |builder| builder.default_acl(&acl),
            async |scene| {
                let refused = Error::Server(ErrorCode::InvalidAcl);
                assert_eq!(scene.client.create("/a", b"").await.unwrap_err(), refused);
                assert_eq!(ensure_path(&scene.client, "/b/c", None).await.unwrap_err(), refused);
                expect_tree(&scene, []);
            },
        );
    }
}

#[test]
fn batches_count_the_bytes_of_the_default() {
    const NODES: usize = 100;
    let large = [list(0), vec![Acl::digest(Perms::READ, &format!("{}:AA==", "u".repeat(12_000)))]].concat();
    run_with(
        |builder| builder.default_acl(&large),
        async |scene| {
            let mut writes =
                BulkWrites::new(&scene.client, (0..NODES).map(|number| Op::create(format!("/{number}"), b"")));
            while let Some(written) = writes.next().await {
                written.result.unwrap();
            }
            assert_eq!(scene.requests().iter().filter(|request| request.entries.len() > 1).count(), 3);

            let settings: Settings = (0..NODES).map(|key| (key.to_string(), "1".into())).collect();
            let releases = ConfigReleases::new(&scene.client, "/releases", RawSettings).unwrap();
            assert!(releases.publish(&settings).await.unwrap().applied().is_some());
        },
    );
}

/// Runs every recipe, and deletes all nodes that never had children. Returns the nodes at the top
/// before that, and all nodes that the server has not deleted in turn.
fn before_and_after(configure: fn(Builder) -> Builder) -> (Vec<String>, Vec<String>) {
    run_with(configure, async |scene| {
        let running = run_every_recipe(&scene.client).await.unwrap();
        let is_parent = |path: &String| path != "/zookeeper" && !scene.children(path).is_empty();
        let tops = scene.children("/").iter().map(|name| format!("/{name}")).filter(is_parent).collect();
        drop(running);
        scene.client.close().await;
        for path in scene.acls().keys() {
            if scene.other.exists(path).await.unwrap().is_some_and(|stat| stat.cversion == 0) {
                scene.other.delete(path).await.unwrap();
            }
        }
        scene.sleep(60_000).await;
        (tops, scene.acls().into_keys().collect())
    })
}

#[test]
fn only_the_own_node_of_a_recipe_is_a_container() {
    let (tops, left) = before_and_after(|builder| builder);

    assert!(tops.len() > 20, "{tops:?}");
    for ancestor in tops.iter().map(String::as_str).chain(["/kept/a", "/work_queue/a"]) {
        assert!(left.iter().any(|path| path == ancestor), "{ancestor} is gone");
    }
    for own in ["/lock/a", "/semaphore/a", "/election/a", "/group/a", "/queue/a", "/discovery/search", "/number/a-ops"]
    {
        assert!(!left.iter().any(|path| path == own), "{own} is left");
    }
}

#[test]
fn an_option_makes_the_ancestors_containers_too() {
    let (mut tops, left) = before_and_after(Builder::container_ancestors);

    tops.retain(|top| left.contains(top));
    tops.sort();
    // These are no recipe, or have a persistent node of their own below them.
    assert_eq!(tops, ["/delay_queue", "/ensure_path", "/id_queue", "/kept", "/map", "/releases", "/semaphore"]);
}

#[test]
fn a_semaphore_whose_path_stores_its_maximum_keeps_that_node() {
    use zk_proto::recipes::{Maximum, Semaphore};
    run_with(
        |builder| builder,
        async |scene| {
            let semaphore = Semaphore::new(&scene.client, "/limit", Maximum::Node("/limit".into())).unwrap();
            // The waiter creates the path, which has no count yet.
            semaphore.acquire().await.unwrap_err();
            scene.other.set_data("/limit", &2_i32.to_be_bytes()).await.unwrap();

            scene.sleep(60_000).await;

            assert!(semaphore.try_acquire().await.unwrap().is_some());
        },
    );
}
