//! The list of all recipes. Each entry of `recipes!` describes one as a [`Recipe`], and becomes a
//! module with one test for each suite.
//!
//! The `recipes!` blocks are grouped by kind, and followed by their helpers.

use std::{cell::Cell, num::NonZeroU32};

use smol::lock::Mutex;
use zk_proto::recipes::discovery::*;

use super::{
    constructors::{
        calls, counted, counted_exactly, exclusive, held_until_expiry, waiting, watching, with_one_item, with_rival,
    },
    kinds::{Calls, Fallible, Keeper, Recipe, Unconfirmed, View, ViewState, ignore_lost},
    view_macros::{EventReader, view_from_events, view_from_snapshots},
};
use crate::{prelude::*, support::recipes::settings};

/// The first line of a block names the kind of its recipes, and the suites that apply only to some
/// kinds. A suite with the argument `NAME` makes exceptions for some recipes.
macro_rules! recipes {
    (kind: $kind:ident, suites: $suites:tt; $($name:ident: $recipe:expr;)*) => {$(
        fn $name() -> Recipe {
            let recipe = $recipe;
            assert!(matches!(recipe, Recipe::$kind(_)), "the entry is in the block of another kind");
            recipe
        }

        mod $name {
            const NAME: &str = stringify!($name);

            suite_tests!($name, $suites);
            suite_tests!(
                $name,
                [ends, faults(NAME), full_send_queue, operators, permissions(NAME), restores, unpolled_calls(NAME)]
            );
        }
    )*};
}

macro_rules! suite_tests {
    ($recipe:ident, [$($suite:ident $(($name:ident))?),*]) => {$(
        #[test]
        fn $suite() {
            crate::every_recipe::$suite::check($($name,)? &super::$recipe());
        }
    )*};
}

// Recipes with one holder at a time.
recipes! {
    kind: Exclusive, suites: [abandoned_calls(NAME), losses, validity, withheld_events];

    lock: exclusive(async |client| Ok(Lock::new(&client, "/a")?.acquire().await?));
    lock_with_a_prefix: exclusive(async |client| Ok(Lock::new(&client, "/a")?.node_prefix("n_")?.acquire().await?));
    lock_of_kazoo: exclusive(async |client| Ok(Lock::new(&client, "/a")?.layout(LockLayout::Kazoo).acquire().await?));
    writer: exclusive(write_lock);
    reader: with_rival(async |client| Ok(RwLock::new(&client, "/a")?.read().await?), write_lock);
    downgraded_writer: with_rival(async |client| Ok(write_lock(client).await?.downgrade().await?), write_lock);
    downgraded_writer_of_kazoo: with_rival(
        async |client| Ok(RwLock::new(&client, "/a")?.layout(RwLockLayout::Kazoo).write().await?.downgrade().await?),
        async |client| Ok(RwLock::new(&client, "/a")?.layout(RwLockLayout::Kazoo).write().await?),
    );
    multi_lock: with_rival(
        async |client| Ok(MultiLock::new(&client, ["/a/1", "/a/2"])?.acquire().await?),
        async |client| Ok(Lock::new(&client, "/a/1")?.acquire().await?),
    );
    semaphore: exclusive(async |client| Ok(Semaphore::new(&client, "/a", 1)?.acquire().await?));
    semaphore_of_kazoo: exclusive(async |client| {
        Ok(Semaphore::new(&client, "/a", 1)?.layout(SemaphoreLayout::Kazoo).acquire().await?)
    });
    leader: exclusive(async |client| become_leader(LeaderLatch::new(&client, "/a")?).await);
    leader_with_a_prefix: exclusive(async |client| {
        become_leader(LeaderLatch::new(&client, "/a")?.node_prefix("n_")?).await
    });
    leader_of_kazoo: exclusive(async |client| {
        become_leader(LeaderLatch::new(&client, "/a")?.layout(ElectionLayout::Kazoo)).await
    });
    leader_until_expired: held_until_expiry(async |client| {
        become_leader(LeaderLatch::new(&client, "/a")?.on_suspend(OnSuspend::UntilExpired)).await
    });
    partition: with_rival(
        async |client| {
            let share = Partitioner::new(&client, "/a", ["p"])?.join("us")?;
            // Keep `share` with the partition, because dropping it leaves the group.
            Ok((share.next().await?, share))
        },
        // A member owns partition `p` by holding this lock. So the rival can compete for the
        // partition by acquiring the lock directly, without joining the group.
        async |client| Ok(Lock::new(&client, "/a/locks/p")?.acquire().await?),
    );
    work_queue: work_queue_with(|queue| queue);
    // With `keep_list_above(0)`, even a short queue caches its child list between takes.
    work_queue_of_kazoo: work_queue_with(|queue| queue.layout(WorkLayout::Kazoo).keep_list_above(0));
    id_queue: with_one_item(
        async |client| {
            let queue = IdQueue::new(&client, "/a")?;
            if queue.is_empty().await? {
                queue.put("id", b"item").await?;
            }
            Ok(())
        },
        async |client| Ok(IdQueue::new(&client, "/a")?.take().await?),
    );
}

fn work_queue_with(configure: fn(WorkQueue) -> WorkQueue) -> Recipe {
    let prepare = async move |client: Client| {
        let queue = configure(WorkQueue::new(&client, "/a")?);
        if queue.is_empty().await? {
            queue.put(b"item").await?;
        }
        Ok(())
    };
    with_one_item(prepare, async move |client| Ok(configure(WorkQueue::new(&client, "/a")?).take().await?))
}

async fn write_lock(client: Client) -> Fallible<WriteGuard> {
    Ok(RwLock::new(&client, "/a")?.write().await?)
}

/// Returns the candidate too, because dropping it ends the term.
async fn become_leader(latch: LeaderLatch) -> Fallible<(Candidate, Term)> {
    let candidate = latch.campaign();
    let term = candidate.gained().await?.clone();
    Ok((candidate, term))
}

// Recipes that observe a text which another client writes.
recipes! {
    kind: Watching, suites: [catching_up, withheld_events];

    node_cache: watching_data("/a/b", |client| {
        view_from_snapshots!(NodeCache::new(client, "/a/b").unwrap(), {
            snapshot_method: snapshot,
            state: |view| ViewState::new(view.is_stale(), view.data()),
        })
    });
    children_cache: watching_data("/a/b", |client| {
        let cache = ChildrenCache::new(client, "/a").unwrap();
        view_from_snapshots!(cache, {
            snapshot_method: snapshot,
            state: |view| ViewState::of_entry(view.is_stale(), view.get("b").map(data_of)),
        })
    });
    tree_cache: watching_data("/a/b", |client| tree_view(TreeCache::new(client, "/a").unwrap()));
    tree_cache_that_watches_each_node: watching_data("/a/b", |client| {
        tree_view(TreeCache::builder(client, "/a").unwrap().watch_each_node().start())
    });
    shared_value: watching_data("/a/b", |client| {
        view_from_snapshots!(SharedValue::new(client, "/a/b", Utf8).unwrap(), {
            snapshot_method: current,
            state: |view| ViewState::new(view.is_stale(), view.value()),
        })
    });
    shared_map: watching_data("/a/b", |client| {
        view_from_snapshots!(SharedMap::new(client, "/a", Utf8).unwrap(), {
            snapshot_method: current,
            state: |view| ViewState::of_entry(view.is_stale(), view.get("b")),
        })
    });
    members: watching_data("/a/b", |client| {
        let members = Group::new(client, "/a").unwrap().members().unwrap();
        view_from_snapshots!(members, {
            snapshot_method: snapshot,
            state: |view| ViewState::of_entry(view.is_stale(), view.iter().next().map(Member::payload).transpose()),
        })
    });
    service_directory: watching(register, |client| {
        let directory = Discovery::new(client, "/a").unwrap().directory("db").unwrap();
        view_from_snapshots!(directory, {
            snapshot_method: snapshot,
            state: |view| {
                let address = view.iter().next().map(|instance| Ok(instance?.address.clone().unwrap()));
                ViewState::of_entry(view.is_stale(), address.transpose())
            },
        })
    });
    service_provider: watching(register, |client| {
        let directory = Discovery::new(client, "/a").unwrap().directory("db").unwrap();
        let provider = directory.provider(Strategy::Random);
        view_from_snapshots!(directory, {
            snapshot_method: snapshot,
            state: |view| ViewState::of_entry(view.is_stale(), pick_address(&provider)),
        })
    });
    followed_release: watching(
        async |client, text| {
            let releases = ConfigReleases::new(&client, "/a", RawSettings).unwrap();
            releases.publish(&settings(text)).await.unwrap();
        },
        |client| {
            let release = ConfigReleases::new(client, "/a", RawSettings).unwrap().follow().unwrap();
            let is_unreliable = |view: &ReleaseView<_>| view.is_stale() || view.rejected().is_some();
            view_from_snapshots!(release, {
                snapshot_method: current,
                state: |view| ViewState::new(is_unreliable(&view), view.value().map(|settings| &settings["a"])),
            })
        },
    );
}

// The same, but without a `caught_up` method.
recipes! {
    kind: Watching, suites: [withheld_events];

    cache_events: watching_data("/a/b", |client| view_from_events!(
        ChildrenCache::new(client, "/a").unwrap(),
        |event, text, is_stale| match event {
            CacheEvent::Added { node, .. } | CacheEvent::Updated { node, .. } => *text = Some(node.data.clone()),
            CacheEvent::Removed { .. } => *text = None,
            CacheEvent::Synced { .. } => *is_stale = false,
            CacheEvent::Stale => *is_stale = true,
            _ => {}
        }
    ));
    group_events: watching_data("/a/b", |client| view_from_events!(
        Group::new(client, "/a").unwrap().members().unwrap(),
        |event, text, is_stale| match event {
            GroupEvent::Joined(member) | GroupEvent::Updated(member) | GroupEvent::Rejoined(member) => {
                *text = member.payload().ok().cloned();
            }
            GroupEvent::Left(_) => *text = None,
            GroupEvent::Synced => *is_stale = false,
            GroupEvent::Stale => *is_stale = true,
            _ => {}
        }
    ));
    // The observer shows the data of the leader's node. This path is named like a candidate's node,
    // and the only candidate is the leader, so the observer shows the text that is written here.
    leader_observer: watching_data("/a/latch-0000000000", leader_view);
}

fn watching_data(path: &'static str, follow: fn(&Client) -> View) -> Recipe {
    watching(async move |client, text| create_or_set(&client, path, text.into()).await, follow)
}

async fn create_or_set(client: &Client, path: &str, data: Vec<u8>) {
    update(client, path, |_| Change::set(data.clone())).await.unwrap();
}

async fn register(client: Client, address: &'static str) {
    create_or_set(&client, "/a/db/one", ServiceInstance::new("db", "one").address(address).to_json()).await;
}

fn pick_address(provider: &ServiceProvider) -> Result<Option<String>, Error> {
    match provider.pick() {
        Err(error) if *error.kind() == ErrorKind::NoInstance => Ok(None),
        picked => Ok(picked?.address.clone()),
    }
}

fn data_of(node: Option<&Arc<CachedNode>>) -> Option<&Bytes> {
    node.map(|node| &node.data)
}

fn tree_view(cache: TreeCache) -> View {
    view_from_snapshots!(cache, {
        snapshot_method: snapshot,
        state: |view| ViewState::of_entry(view.is_stale(), view.get("/a/b").map(data_of)),
    })
}

fn leader_view(client: &Client) -> View {
    let observation = Rc::new(LeaderObserver::new(client, "/a").unwrap().observe());
    let for_waiter = observation.clone();
    let current_state = move || {
        let observed = observation.now();
        ViewState::of_entry(false, observed.leader().map(|leader| leader.map(|leader| &leader.data)))
    };
    let wait_for_end = move || {
        let observation = for_waiter.clone();
        Box::pin(async move {
            // Loops until `Observed::Over` (the client has ended) or `Observed::Refused`.
            while let known @ (Observed::Unknown | Observed::Nobody | Observed::Leader(_)) = observation.now() {
                observation.changed(&known).await;
            }
        }) as _
    };
    View { state: Box::new(current_state), wait_for_end: Box::new(wait_for_end), caught_up: None }
}

// Recipes that keep a node alive. They must restore it after a deletion or an overwrite.
recipes! {
    kind: KeptNode, suites: [abandoned_calls(NAME), withheld_events];

    kept_node: Recipe::KeptNode(|client| Box::new(kept_node_builder(client).keep()));
    sequential_kept_node: Recipe::KeptNode(|client| {
        Box::new(kept_node_builder(client).mode(KeptMode::EphemeralSequential).keep())
    });
    protected_kept_node: Recipe::KeptNode(|client| {
        Box::new(kept_node_builder(client).mode(KeptMode::EphemeralSequential).protected().keep())
    });
    persistent_kept_node: Recipe::KeptNode(|client| {
        Box::new(kept_node_builder(client).mode(KeptMode::Persistent).keep())
    });
    membership: Recipe::KeptNode(|client| Box::new(Group::new(client, "/a").unwrap().join("us", "mine").unwrap()));
    registration: Recipe::KeptNode(|client| registered(client, ServiceType::Dynamic));
    sequential_registration: Recipe::KeptNode(|client| registered(client, ServiceType::DynamicSequential));
    static_registration: Recipe::KeptNode(|client| registered(client, ServiceType::Static));
}

fn kept_node_builder(client: &Client) -> KeptNode {
    KeptNode::new(client, "/a/node").unwrap().data("mine")
}

fn registered(client: &Client, service_type: ServiceType) -> Box<dyn Keeper> {
    let instance = ServiceInstance::new("db", "mine").service_type(service_type);
    Box::new(Discovery::new(client, "/a").unwrap().register(&instance).unwrap())
}

/// Describes a queue as a waiting recipe: `take` blocks until another client puts an item.
/// The optional second argument is the item's priority or due time, if `put` needs one.
macro_rules! waiting_for_item {
    (|$client:ident| $queue:expr $(, $priority_or_time:expr)?) => {
        waiting(
            async |$client| {
                ensure_path(&$client, "/a", None).await?;
                while $queue.try_take().await?.is_some() {}
                Ok(())
            },
            async |$client| discard_value($queue.take().await),
            async |$client| discard_value($queue.put($($priority_or_time,)? b"item").await),
        )
    };
}

// Recipes that wait.
recipes! {
    kind: Waiting, suites: [abandoned_calls(NAME), withheld_events];

    barrier: waiting(
        async |client| Ok(Barrier::new(&client, "/a")?.set().await?),
        async |client| Ok(Barrier::new(&client, "/a")?.wait().await?),
        async |client| discard_value(Barrier::new(&client, "/a")?.remove().await),
    );
    entering_a_double_barrier: waiting(
        // Remove all members, so that the waiter is alone in a barrier that needs two.
        async |client| discard_value(delete_recursive(&client, "/a").await),
        async |client| discard_value(DoubleBarrier::new(&client, "/a", 2)?.enter().await),
        async |client| {
            // Fake a second member that follows Curator's protocol: the last member to enter
            // creates `ready`. If the waiter has not entered yet, it will create `ready` itself.
            client.create("/a/other", b"").parents().await?;
            if client.get_children("/a").await?.0.len() == 2 {
                client.create("/a/ready", b"").await?;
            }
            Ok(())
        },
    );
    leaving_a_double_barrier: waiting(
        // `/a/other` is the second member: it lets the waiter enter, and then keeps it from
        // leaving.
        async |client| Ok(ensure_path(&client, "/a/other", None).await?),
        async |client| Ok(DoubleBarrier::new(&client, "/a", 2)?.enter().await?.leave().await?),
        async |client| discard_value(delete_recursive(&client, "/a/other").await),
    );
    queue: waiting_for_item!(|client| Queue::new(&client, "/a")?);
    exact_queue: waiting_for_item!(|client| Queue::new(&client, "/a")?.exact());
    queue_in_turn: waiting_for_item!(|client| Queue::new(&client, "/a")?.in_turn());
    priority_queue: waiting_for_item!(|client| PriorityQueue::new(&client, "/a")?, 1);
    delay_queue: waiting_for_item!(|client| DelayQueue::new(&client, "/a", clock)?, clock());
    full_queue: waiting(
        async |client| ignore_lost(Queue::new(&client, "/a")?.put(b"first").await),
        async |client| ignore_lost(Queue::new(&client, "/a")?.limit(1, WhenFull::Wait).put(b"second").await),
        async |client| discard_value(Queue::new(&client, "/a")?.try_take().await),
    );
}

// Writes whose effects on the server can be counted.
recipes! {
    kind: CountedWrite, suites: [abandoned_calls(NAME)];

    number: counted(|client| calls_that_add(client, Effect::AtMostOnce), number_at_a);
    exact_number: counted_exactly(|client| calls_that_add(client, Effect::ExactlyOnce), number_at_a);
    updates: counted(|client| calls_that_append(Update::new(client, "/a").unwrap()), bytes_at_a);
    exact_updates: counted_exactly(
        |client| calls_that_append(Update::new(client, "/a").unwrap().effect(Effect::ExactlyOnce)),
        bytes_at_a,
    );
    unique_updates: counted_exactly(
        |client| calls_that_append(Update::new(client, "/a").unwrap().unique_writes()),
        bytes_at_a,
    );
    transactions: counted(transactions_that_append, bytes_at_a);
    puts: counted(|client| calls_that_put(Queue::new(client, "/a").unwrap()), children_of_a);
    simple_puts: counted(
        |client| calls_that_put(Queue::new(client, "/a").unwrap().layout(QueueLayout::Simple)),
        children_of_a,
    );
    exact_puts: counted_exactly(
        |client| calls_that_put(Queue::new(client, "/a").unwrap().layout(QueueLayout::Curator).exact()),
        children_of_a,
    );
}

fn calls_that_add(client: &Client, effect: Effect) -> Calls {
    calls(AtomicNumber::new(client, "/a").unwrap().effect(effect), async |number| mark_unconfirmed(number.add(1).await))
}

/// Appends the low byte of the session id, because `unique_writes` requires that clients write
/// different data.
fn calls_that_append(update: Update) -> Calls {
    calls(update, async |update| {
        let session_byte = update.client().session().map_or(0, |session| session.0.to_le_bytes()[0]);
        let append = |found: Option<&Found>| {
            let old_data = found.map_or(&[][..], |found| &found.data);
            Change::set([old_data, &[session_byte]].concat())
        };
        mark_unconfirmed(update.run(append).await)
    })
}

fn transactions_that_append(client: &Client) -> Calls {
    calls(client.clone(), async |client| {
        let append = async |nodes: &mut Transaction| {
            let data = nodes.read("/a").await?.unwrap_or_default();
            nodes.write("/a", [&data[..], b"x"].concat())
        };
        mark_unconfirmed(transact(client, RetryPolicy::default(), append).await)
    })
}

fn calls_that_put(queue: Queue) -> Calls {
    calls(queue, async |queue| mark_unconfirmed(queue.put(b"item").await))
}

/// Returns the low byte of the big-endian `i64` at `/a`.
fn number_at_a(env: &TestEnv) -> usize {
    env.data("/a").unwrap()[7].into()
}

fn bytes_at_a(env: &TestEnv) -> usize {
    env.data("/a").unwrap().len()
}

fn children_of_a(env: &TestEnv) -> usize {
    env.children("/a").len()
}

// Other calls, which finish without help from another client.
recipes! {
    kind: OneShot, suites: [abandoned_calls(NAME)];

    id_allocator: Recipe::OneShot(increasing_id_calls);
    releases: Recipe::OneShot(|client| {
        let releases = ConfigReleases::new(client, "/a", RawSettings).unwrap();
        calls(releases, async |releases| mark_unconfirmed(releases.publish(&settings("text")).await))
    });
    time_lease: Recipe::OneShot(|client| calls(TimeLease::new(client, "/a", "us", clock).unwrap(), async |lease| {
        discard_value(lease.obtain_now(Duration::from_secs(1)).or_none().await)
    }));
    multi_time_lease: Recipe::OneShot(|client| {
        let leases = MultiTimeLease::new(client, "/a", 1, "us", clock).unwrap();
        calls(leases, async |leases| discard_value(leases.obtain_now(Duration::from_secs(1)).or_none().await))
    });
    queue_with_a_kept_list: Recipe::OneShot(|client| {
        calls(Queue::new(client, "/a").unwrap().keep_list_above(0), async |queue| {
            // Put more than is taken, so that the cached child list never runs empty.
            ignore_lost(queue.put(b"one").await)?;
            ignore_lost(queue.put(b"two").await)?;
            discard_value(queue.take().await)
        })
    });
    write_batcher: Recipe::OneShot(|client| calls((WriteBatcher::new(client), Cell::new(0)), async |(batcher, count)| {
        let number = count.get();
        count.set(number + 1);
        mark_unconfirmed(batcher.write(Op::create(format!("/a{number}"), b"")).await)
    }));
    upserts: Recipe::OneShot(|client| calls(client.clone(), async |client| mark_unconfirmed(client.upsert("/a/b", "text").await)));
    periodic_job: Recipe::OneShot(|client| calls(client.clone(), run_one_period));
    single_job: Recipe::OneShot(|client| calls(client.clone(), async |client| run_once(client, "/a", async |_| Ok(())).await));
    protected_create: Recipe::OneShot(|client| calls(client.clone(), create_protected_and_delete));
    trees: Recipe::OneShot(|client| calls(client.clone(), rebuild_and_walk_tree));
}

/// Stops `run_every` as soon as its job has returned, as a signal would.
async fn run_one_period(client: &Client) -> Fallible {
    let has_run = Cell::new(false);
    let job = async |_: &Turn| {
        has_run.set(true);
        Ok::<_, Error>(())
    };
    let periods = async { discard_value(run_every(client, "/a", SECOND, job).await) };
    // Needs no waker, because `or` polls it right after `periods`.
    let stop = std::future::poll_fn(|_| if has_run.get() { Poll::Ready(Ok(())) } else { Poll::Pending });
    smol::future::or(periods, stop).await
}

fn increasing_id_calls(client: &Client) -> Calls {
    // With blocks of one id, every call reaches the server.
    let block_size = NonZeroU32::MIN;
    let ids = IdAllocator::new(AtomicNumber::new(client, "/a").unwrap(), block_size);
    // `take` needs `&mut self`, but the calls share their handle.
    calls((Mutex::new(ids), Cell::new(-1)), async |(ids, last)| match ids.lock().await.take().await {
        Ok(id) => {
            let previous = last.replace(id);
            assert!(id > previous, "id {id} is not above the previous id {previous}");
            Ok(())
        }
        // Some tests restore a backup or delete the counter. The allocator must then fail rather
        // than repeat an id, so this error is the correct result.
        Err(error) if matches!(error.kind(), ErrorKind::WentBack { .. }) => Ok(()),
        Err(error) => Err(error.into()),
    })
}

async fn create_protected_and_delete(client: &Client) -> Fallible {
    let path = match client.create("/a/n-", b"").ephemeral().sequential().parents().protected().await {
        Err(error) if *error.kind() == ErrorKind::Lost => return Err(Unconfirmed(error).into()),
        created => created?.0,
    };
    // No recipe cleans up this node, so retry if an injected fault refuses the deletion.
    match delete_recursive(client, &path).await {
        Ok(_) => Ok(()),
        Err(_) => discard_value(delete_recursive(client, &path).await),
    }
}

async fn rebuild_and_walk_tree(client: &Client) -> Fallible {
    ensure_path(client, "/a/c", None).await?;
    delete_recursive(client, "/a").await?;
    ensure_path(client, "/a", None).await?;
    mark_unconfirmed(BulkWrites::new(client, [Op::create("/a/b", b"")]).next().await.unwrap().result)?;
    let mut walk = TreeWalk::new(client, "/a")?;
    let mut count = 0;
    while let Some(walked) = walk.next().await {
        _ = walked?.node?;
        count += 1;
    }
    // `/a` and `/a/b`. `/a/c` was deleted with the first tree.
    assert_eq!(count, 2);
    Ok(())
}

// Helpers that several kinds of recipe share.

fn discard_value<T>(result: Result<T, Error>) -> Fallible {
    Ok(result.map(drop)?)
}

/// Marks the errors with which a write can end after a lost connection.
fn mark_unconfirmed<T>(result: Result<T, Error>) -> Fallible {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::Lost | ErrorKind::GaveUp) => Err(Unconfirmed(error).into()),
        result => discard_value(result),
    }
}

/// A wall clock that stands still, so that no test depends on real time.
fn clock() -> SystemTime {
    SystemTime::UNIX_EPOCH
}
