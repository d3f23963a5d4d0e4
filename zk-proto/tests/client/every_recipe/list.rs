//! The list of all recipes. Each entry of `recipes!` describes one as a [`Recipe`], and becomes a
//! test that runs [`check`](super::check) on it.
//!
//! The helpers after the list build the entries. The main ones are `exclusive` for a recipe with
//! one holder at a time, `view_of` for one that observes a node's data, `waiting` for one that
//! blocks, and `counted` for a write. A `View` gives all observers one interface: the text that
//! they show, and a wait for the end of the client.

use std::{cell::Cell, num::NonZeroU32};

use smol::lock::Mutex;
use zk_proto::recipes::discovery::*;

use super::{
    data::settings,
    kinds::{
        Action, Calls, Exclusive, Fallible, Followed, Holder, Keeper, Recipe, Unconfirmed, View, ViewState, Waiting,
        action,
    },
};
use crate::prelude::*;

macro_rules! recipes {
    ($($name:ident: $recipe:expr;)*) => {$(
        #[test]
        fn $name() {
            super::check(stringify!($name), &$recipe);
        }
    )*};
}

/// Makes a [`View`] of a handle that has a `changed` method.
///
/// * `$current` is the method that returns the handle's snapshot, which is bound to `$view`.
/// * `$is_doubtful` says whether the snapshot is unreliable, and `$text` extracts the observed
///   text.
/// * `$also` names another method that must return when the client ends.
macro_rules! view {
    ($handle:expr, $current:ident, |$view:ident| $is_doubtful:expr, $text:expr $(, $also:ident)?) => {{
        let handle = Rc::new($handle);
        let waiting = handle.clone();
        View {
            state: Box::new(move || {
                let $view = handle.$current();
                ViewState::new($is_doubtful, $text)
            }),
            wait_for_end: Box::new(move || {
                let handle = waiting.clone();
                Box::pin(async move {
                    $(_ = handle.$also().await;)?
                    let mut known = handle.$current();
                    while let Ok(newer) = handle.changed(&known).await {
                        known = newer;
                    }
                })
            }),
        }
    }};
}

/// Makes a [`View`] from a handle's event stream. The match arms apply each event to `$text`, the
/// observed text, and to `$is_stale`.
macro_rules! events {
    ($handle:expr, |$text:ident, $is_stale:ident| $($event:pat => $effect:expr),*) => {{
        let handle = $handle;
        // The event stream, the text, whether it is stale, and the handle, which must stay alive.
        let state = Rc::new(Mutex::new((handle.events(), None, true, handle)));
        let waiting = state.clone();
        let apply = |event, $text: &mut Option<Bytes>, $is_stale: &mut bool| match event {
            $($event => $effect,)*
            _ => {}
        };
        View {
            state: Box::new(move || {
                let (events, text, is_stale, _) = &mut *state.try_lock().expect("the stream has ended");
                while let Some(Some(event)) = smol::future::block_on(poll_once(events.next())) {
                    apply(event, text, is_stale);
                }
                ViewState::new(*is_stale, text.as_ref())
            }),
            wait_for_end: Box::new(move || {
                let state = waiting.clone();
                Box::pin(async move {
                    let (events, text, is_stale, _) = &mut *state.lock().await;
                    while let Some(event) = events.next().await {
                        apply(event, text, is_stale);
                    }
                })
            }),
        }
    }};
}

/// Describes a queue as a [`Waiting`] recipe: `take` blocks until another client puts an item.
macro_rules! plain_queue {
    (|$client:ident| $queue:expr $(, $argument:expr)?) => {
        waiting(
            async |$client| {
                ensure_path(&$client, "/a", None).await?;
                while $queue.try_take().await?.is_some() {}
                Ok(())
            },
            async |$client| discard_value($queue.take().await),
            async |$client| discard_value($queue.put($($argument,)? b"item").await),
        )
    };
}

recipes! {
    // Recipes with one holder at a time. Each closure acquires one.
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
    leader: exclusive(async |client| lead(LeaderLatch::new(&client, "/a")?).await);
    leader_with_a_prefix: exclusive(async |client| lead(LeaderLatch::new(&client, "/a")?.node_prefix("n_")?).await);
    leader_of_kazoo: exclusive(async |client| {
        lead(LeaderLatch::new(&client, "/a")?.layout(ElectionLayout::Kazoo)).await
    });
    leader_until_expired: exclusive(async |client| {
        lead(LeaderLatch::new(&client, "/a")?.on_suspend(OnSuspend::UntilExpired)).await
    });
    partition: with_rival(
        async |client| {
            let share = Partitioner::new(&client, "/a", ["p"])?.join("us")?;
            Ok((share.next().await?, share))
        },
        async |client| Ok(Lock::new(&client, "/a/locks/p")?.acquire().await?),
    );
    work_queue: work_queue_with(|queue| queue);
    work_queue_of_kazoo: work_queue_with(|queue| queue.layout(WorkLayout::Kazoo).keep_list_above(0));
    id_queue: with_item(
        async |client| {
            let queue = IdQueue::new(&client, "/a")?;
            if queue.is_empty().await? {
                _ = queue.put("id", b"item").await?;
            }
            Ok(())
        },
        async |client| Ok(IdQueue::new(&client, "/a")?.take().await?),
    );

    // Recipes that observe a text which another client writes.
    node_cache: view_of("/a/b", |client| {
        view!(NodeCache::new(client, "/a/b").unwrap(), current, |view| view.is_stale, view.data())
    });
    children_cache: view_of("/a/b", |client| {
        let cache = ChildrenCache::new(client, "/a").unwrap();
        view!(cache, snapshot, |view| view.is_stale(), view.get("b").map(|node| &node.data), synced)
    });
    tree_cache: view_of("/a/b", |client| tree(TreeCache::new(client, "/a").unwrap()));
    tree_cache_that_watches_each_node: view_of("/a/b", |client| {
        tree(TreeCache::builder(client, "/a").unwrap().watch_each_node().start())
    });
    cache_events: view_of("/a/b", |client| events!(ChildrenCache::new(client, "/a").unwrap(), |text, is_stale|
        CacheEvent::Added { node, .. } | CacheEvent::Updated { node, .. } => *text = Some(node.data.clone()),
        CacheEvent::Removed { .. } => *text = None,
        CacheEvent::Synced { .. } => *is_stale = false,
        CacheEvent::Stale => *is_stale = true
    ));
    shared_value: view_of("/a/b", |client| {
        view!(SharedValue::new(client, "/a/b", Utf8).unwrap(), current, |view| view.is_stale(), view.value(), ready)
    });
    shared_map: view_of("/a/b", |client| {
        view!(SharedMap::new(client, "/a", Utf8).unwrap(), current, |view| view.is_stale(), view.get("b"), ready)
    });
    members: view_of("/a/b", |client| {
        let members = Group::new(client, "/a").unwrap().members().unwrap();
        view!(members, snapshot, |view| view.is_stale(), view.iter().next().map(|member| &member.payload), synced)
    });
    group_events: view_of("/a/b", |client| events!(
        Group::new(client, "/a").unwrap().members().unwrap(), |text, is_stale|
        GroupEvent::Joined(one) | GroupEvent::Updated(one) | GroupEvent::Rejoined(one) => *text = Some(one.payload),
        GroupEvent::Left(_) => *text = None,
        GroupEvent::Synced => *is_stale = false,
        GroupEvent::Stale => *is_stale = true
    ));
    service_directory: followed(register, |client| {
        let directory = Discovery::new(client, "/a").unwrap().directory("db").unwrap();
        view!(directory, snapshot, |view| view.is_stale(), view.iter().find_map(|one| one.address.as_ref()), synced)
    });
    service_provider: followed(register, |client| {
        let directory = Discovery::new(client, "/a").unwrap().directory("db").unwrap();
        let provider = directory.provider(Strategy::Random);
        view!(directory, snapshot, |view| view.is_stale(), provider.pick().and_then(|one| one.address.clone()))
    });
    followed_release: followed(
        async |client, text| {
            let releases = ConfigReleases::new(&client, "/a", RawSettings).unwrap();
            releases.publish(&settings(text)).await.unwrap().applied().unwrap();
        },
        |client| {
            let release = ConfigReleases::new(client, "/a", RawSettings).unwrap().follow().unwrap();
            let is_doubtful = |view: &ReleaseView<_>| view.is_stale() || view.rejected().is_some();
            view!(release, current, |view| is_doubtful(&view), view.value().map(|all| &all["a"]), ready)
        },
    );
    leader_observer: view_of("/a/latch-0000000000", observe);

    // Recipes that keep a node alive.
    kept_node: Recipe::Kept(|client| Box::new(keep(client).keep()));
    sequential_kept_node: Recipe::Kept(|client| Box::new(keep(client).mode(KeptMode::EphemeralSequential).keep()));
    protected_kept_node: Recipe::Kept(|client| {
        Box::new(keep(client).mode(KeptMode::EphemeralSequential).protected().keep())
    });
    persistent_kept_node: Recipe::Kept(|client| Box::new(keep(client).mode(KeptMode::Persistent).keep()));
    membership: Recipe::Kept(|client| Box::new(Group::new(client, "/a").unwrap().join("us", "mine").unwrap()));
    registration: Recipe::Kept(|client| registered(client, ServiceType::Dynamic));
    sequential_registration: Recipe::Kept(|client| registered(client, ServiceType::DynamicSequential));
    static_registration: Recipe::Kept(|client| registered(client, ServiceType::Static));

    // Recipes that wait. The three closures block the recipe, wait on it, and unblock it.
    barrier: waiting(
        async |client| Ok(Barrier::new(&client, "/a")?.set().await?),
        async |client| Ok(Barrier::new(&client, "/a")?.wait().await?),
        async |client| discard_value(Barrier::new(&client, "/a")?.remove().await),
    );
    entering_a_double_barrier: waiting(
        async |client| discard_value(delete_recursive(&client, "/a").await),
        async |client| discard_value(DoubleBarrier::new(&client, "/a", 2)?.enter().await),
        async |client| {
            // Enter as a Curator client does: the last member creates `ready`.
            client.create("/a/other", b"").parents().await?;
            if client.get_children("/a").await?.0.len() == 2 {
                client.create("/a/ready", b"").await?;
            }
            Ok(())
        },
    );
    leaving_a_double_barrier: waiting(
        async |client| Ok(ensure_path(&client, "/a/other", None).await?),
        async |client| Ok(DoubleBarrier::new(&client, "/a", 2)?.enter().await?.leave().await?),
        async |client| discard_value(delete_recursive(&client, "/a/other").await),
    );
    queue: plain_queue!(|client| Queue::new(&client, "/a")?);
    exact_queue: plain_queue!(|client| Queue::new(&client, "/a")?.exact());
    queue_in_turn: plain_queue!(|client| Queue::new(&client, "/a")?.in_turn());
    priority_queue: plain_queue!(|client| PriorityQueue::new(&client, "/a")?, 1);
    delay_queue: plain_queue!(|client| DelayQueue::new(&client, "/a", clock)?, clock());
    full_queue: waiting(
        async |client| discard_value(Queue::new(&client, "/a")?.put(b"first").await),
        async |client| discard_value(Queue::new(&client, "/a")?.limit(1, WhenFull::Wait).put(b"second").await),
        async |client| discard_value(Queue::new(&client, "/a")?.try_take().await),
    );

    // Writes, each with a function that counts on the server how often it was applied.
    number: counted(|client| add_calls(client, Effect::AtMostOnce), number_at_a);
    exact_number: counted_exactly(|client| add_calls(client, Effect::ExactlyOnce), number_at_a);
    updates: counted(|client| append_calls(Update::new(client, "/a").unwrap()), bytes_at_a);
    exact_updates: counted_exactly(
        |client| append_calls(Update::new(client, "/a").unwrap().effect(Effect::ExactlyOnce)),
        bytes_at_a,
    );
    unique_updates: counted_exactly(
        |client| append_calls(Update::new(client, "/a").unwrap().unique_writes()),
        bytes_at_a,
    );
    transactions: counted(transactions_that_append, bytes_at_a);
    puts: counted(|client| put_calls(Queue::new(client, "/a").unwrap()), children_of_a);
    simple_puts: counted(
        |client| put_calls(Queue::new(client, "/a").unwrap().layout(QueueLayout::Simple)),
        children_of_a,
    );
    exact_puts: counted_exactly(
        |client| put_calls(Queue::new(client, "/a").unwrap().layout(QueueLayout::Curator).exact()),
        children_of_a,
    );

    // Other one-shot calls.
    id_allocator: Recipe::Calls(|client| {
        let ids = IdAllocator::new(AtomicNumber::new(client, "/a").unwrap(), NonZeroU32::MIN);
        calls((Mutex::new(ids), Cell::new(-1)), async |(ids, last)| match ids.lock().await.take().await {
            Ok(id) => {
                let previous = last.replace(id);
                assert!(id > previous, "{id} was given before");
                Ok(())
            }
            // The correct answer after a suite has restored a backup or deleted the counter.
            Err(NumberError::WentBack { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        })
    });
    releases: Recipe::Calls(|client| {
        let releases = ConfigReleases::new(client, "/a", RawSettings).unwrap();
        calls(releases, async |releases| require_applied(releases.publish(&settings("text")).await?))
    });
    time_lease: Recipe::Calls(|client| calls(TimeLease::new(client, "/a", "us", clock).unwrap(), async |lease| {
        discard_value(lease.try_obtain(Duration::from_secs(1)).await)
    }));
    multi_time_lease: Recipe::Calls(|client| {
        let leases = MultiTimeLease::new(client, "/a", 1, "us", clock).unwrap();
        calls(leases, async |leases| discard_value(leases.try_obtain(Duration::from_secs(1)).await))
    });
    queue_with_a_kept_list: Recipe::Calls(|client| {
        calls(Queue::new(client, "/a").unwrap().keep_list_above(0), async |queue| {
            _ = (queue.put(b"one").await?, queue.put(b"two").await?);
            discard_value(queue.take().await)
        })
    });
    write_batcher: Recipe::Calls(|client| calls((WriteBatcher::new(client), Cell::new(0)), async |(batcher, count)| {
        let number = count.get();
        count.set(number + 1);
        require_written(batcher.write(Op::create(format!("/a{number}"), b"")).await)
    }));
    protected_create: Recipe::Calls(|client| calls(client.clone(), async |client| {
        let path = match client.create("/a/n-", b"").ephemeral().sequential().parents().protected().await {
            Err(Error::Lost) => return Err(Unconfirmed::Unknown.into()),
            created => created?.0,
        };
        // The node is the caller's, so the caller retries a refused deletion.
        match delete_recursive(client, &path).await {
            Ok(_) => Ok(()),
            Err(_) => discard_value(delete_recursive(client, &path).await),
        }
    }));
    trees: Recipe::Calls(|client| calls(client.clone(), async |client| {
        ensure_path(client, "/a/c", None).await?;
        delete_recursive(client, "/a").await?;
        ensure_path(client, "/a", None).await?;
        require_written(BulkWrites::new(client, [Op::create("/a/b", b"")]).next().await.unwrap().result)?;
        let mut walk = TreeWalk::new(client, "/a")?;
        let mut count = 0;
        while let Some(walked) = walk.next().await {
            _ = walked?.node?;
            count += 1;
        }
        assert_eq!(count, 2);
        Ok(())
    }));
}

/// Erases the types of an acquire function and of the guard that it returns.
fn holders<H: Holder + 'static>(take: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static) -> Action<Box<dyn Holder>> {
    action(async move |client| Ok(Box::new(take(client).await?) as Box<dyn Holder>))
}

fn exclusive<H: Holder + 'static>(take: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static) -> Recipe {
    with_rival(take, take)
}

/// An exclusive recipe whose competitor acquires differently, such as a writer against a reader.
fn with_rival<H: Holder + 'static, R: Holder + 'static>(
    take: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static,
    rival: impl AsyncFn(Client) -> Fallible<R> + Copy + 'static,
) -> Recipe {
    Recipe::Exclusive(Exclusive { prepare: action(async |_| Ok(())), take: holders(take), rival: holders(rival) })
}

/// A queue as an exclusive recipe: workers compete for the one item that `prepare` puts.
fn with_item(
    prepare: impl AsyncFn(Client) -> Fallible + Copy + 'static,
    take: impl AsyncFn(Client) -> Fallible<Delivery> + Copy + 'static,
) -> Recipe {
    Recipe::Exclusive(Exclusive { prepare: action(prepare), take: holders(take), rival: holders(take) })
}

fn work_queue_with(configure: fn(WorkQueue) -> WorkQueue) -> Recipe {
    let prepare = async move |client: Client| {
        let queue = configure(WorkQueue::new(&client, "/a")?);
        if queue.is_empty().await? {
            _ = queue.put(b"item").await?;
        }
        Ok(())
    };
    with_item(prepare, async move |client| Ok(configure(WorkQueue::new(&client, "/a")?).take().await?))
}

async fn write_lock(client: Client) -> Fallible<WriteGuard> {
    Ok(RwLock::new(&client, "/a")?.write().await?)
}

async fn lead(latch: LeaderLatch) -> Fallible<(Candidate, Term)> {
    let candidate = latch.campaign();
    let term = candidate.gained().await?;
    Ok((candidate, term))
}

/// An observing recipe: `write` publishes a text, and `follow` starts the observer.
fn followed(write: impl AsyncFn(Client, &'static str) + Copy + 'static, follow: fn(&Client) -> View) -> Recipe {
    let write = move |client: &Client, text| {
        let client = client.clone();
        Box::pin(async move { write(client, text).await }) as _
    };
    Recipe::Followed(Followed { write: Box::new(write), follow })
}

/// A followed recipe whose text is the data of the node at `path`.
fn view_of(path: &'static str, follow: fn(&Client) -> View) -> Recipe {
    followed(async move |client, text| set(&client, path, text.into()).await, follow)
}

async fn set(client: &Client, path: &str, data: Vec<u8>) {
    update(client, path, |_| Change::set(data.clone())).await.unwrap().applied().unwrap();
}

async fn register(client: Client, address: &'static str) {
    set(&client, "/a/db/one", ServiceInstance::new("db", "one").address(address).to_json()).await;
}

fn tree(cache: TreeCache) -> View {
    view!(cache, snapshot, |view| view.is_stale(), view.get("/a/b").map(|node| &node.data), synced)
}

fn observe(client: &Client) -> View {
    let observation = Rc::new(LeaderObserver::new(client, "/a").unwrap().observe());
    let waiting = observation.clone();
    let current_state = move || {
        let observed = observation.now();
        let is_doubtful = !matches!(observed, Observed::Nobody | Observed::Leader(_));
        ViewState::new(is_doubtful, observed.leader().map(|leader| &leader.data))
    };
    let wait_for_end = move || {
        let observation = waiting.clone();
        Box::pin(async move {
            while let known @ (Observed::Unknown | Observed::Nobody | Observed::Leader(_)) = observation.now() {
                observation.changed(&known).await;
            }
        }) as _
    };
    View { state: Box::new(current_state), wait_for_end: Box::new(wait_for_end) }
}

fn keep(client: &Client) -> KeptNode {
    KeptNode::new(client, "/a/node").unwrap().data("mine")
}

fn registered(client: &Client, service_type: ServiceType) -> Box<dyn Keeper> {
    let instance = ServiceInstance::new("db", "mine").service_type(service_type);
    Box::new(Discovery::new(client, "/a").unwrap().register(&instance).unwrap())
}

fn waiting(
    block: impl AsyncFn(Client) -> Fallible + Copy + 'static,
    wait: impl AsyncFn(Client) -> Fallible + Copy + 'static,
    unblock: impl AsyncFn(Client) -> Fallible + Copy + 'static,
) -> Recipe {
    Recipe::Waiting(Waiting { block: action(block), wait: action(wait), unblock: action(unblock) })
}

/// Returns a function that runs `call` each time it is invoked, always on the same `handle`.
fn calls<H: 'static>(handle: H, call: impl AsyncFn(&H) -> Fallible + Copy + 'static) -> Calls {
    let handle = Rc::new(handle);
    Rc::new(move || {
        let handle = handle.clone();
        Box::pin(async move { call(&handle).await })
    })
}

fn discard_value<T>(result: Result<T, Error>) -> Fallible {
    Ok(result.map(drop)?)
}

fn require_applied<T>(outcome: Outcome<T>) -> Fallible {
    match outcome {
        Outcome::Applied(_) => Ok(()),
        Outcome::NotApplied(_) => Err(Unconfirmed::NotApplied.into()),
        Outcome::Unknown => Err(Unconfirmed::Unknown.into()),
    }
}

/// Converts the result of a write that reports an unknown outcome as [`Error::Lost`].
fn require_written<T>(result: Result<T, Error>) -> Fallible {
    if matches!(result, Err(Error::Lost)) { Err(Unconfirmed::Unknown.into()) } else { discard_value(result) }
}

/// A write. `effects` reads from the server how often it was applied.
fn counted(new: fn(&Client) -> Calls, effects: fn(&Scene) -> usize) -> Recipe {
    Recipe::Counted { new, effects, is_exact: false }
}

/// As `counted`, for a write that knows its outcome even after a lost connection.
fn counted_exactly(new: fn(&Client) -> Calls, effects: fn(&Scene) -> usize) -> Recipe {
    Recipe::Counted { new, effects, is_exact: true }
}

fn add_calls(client: &Client, effect: Effect) -> Calls {
    calls(AtomicNumber::new(client, "/a").unwrap().effect(effect), async |number| require_applied(number.add(1).await?))
}

/// Appends a byte that differs between clients, as `unique_writes` requires.
fn append_calls(update: Update) -> Calls {
    calls(update, async |update| {
        let byte = [update.client().session().map_or(0, |session| session.0.to_le_bytes()[0])];
        let append = |found: Option<&Found>| Change::set([found.map_or(&[][..], |found| &found.data), &byte].concat());
        require_applied(update.run(append).await?)
    })
}

fn transactions_that_append(client: &Client) -> Calls {
    calls(client.clone(), async |client| {
        let append = async |nodes: &mut Transaction| {
            let data = nodes.read("/a").await?.unwrap_or_default();
            nodes.write("/a", [&data[..], b"x"].concat())
        };
        require_applied(transact(client, RetryPolicy::default(), append).await?)
    })
}

fn put_calls(queue: Queue) -> Calls {
    calls(
        queue,
        async |queue| if queue.put(b"item").await? == Put::Done { Ok(()) } else { Err(Unconfirmed::Unknown.into()) },
    )
}

/// Returns the low byte of the big-endian `i64` at `/a`.
fn number_at_a(scene: &Scene) -> usize {
    scene.data("/a").unwrap()[7].into()
}

fn bytes_at_a(scene: &Scene) -> usize {
    scene.data("/a").unwrap().len()
}

fn children_of_a(scene: &Scene) -> usize {
    scene.children("/a").len()
}

fn clock() -> SystemTime {
    SystemTime::UNIX_EPOCH
}
