//! Compile-time checks of `Send` and `Sync`.
//!
//! Every public future can be awaited in a spawned task, with arguments that borrow from the task.
//! Most are also `Sync`, which boxing a future can silently break.

use std::{collections::BTreeSet, fs, path::Path};

use zk_proto::{
    Config, ConnectString, Server, Session, SessionTicket,
    client::{
        Background, Builder, Client, ClockedDriver, Driver, Error, OneShotWatcher, ResponseFuture, Sleep, States,
        Watcher,
    },
    metrics::Metrics,
    recipes::{discovery::*, *},
    record::{Acl, Stat},
    request::Op,
    session::{Event, State, WatchedEvent},
};

fn assert_send_sync<T: Send + Sync + 'static>() {}

fn assert_send<T: Send>(_: T) {}

#[test]
fn handles_and_values_are_send_and_sync() {
    assert_send_sync::<Client>();
    assert_send_sync::<Background>();
    assert_send_sync::<(Watcher, OneShotWatcher)>();
    assert_send_sync::<States>();
    assert_send_sync::<Sleep>();
    assert_send_sync::<ResponseFuture<Stat>>();
    assert_send_sync::<Builder>();
    assert_send_sync::<Event<u32, u32>>();
    assert_send_sync::<Error>();
    assert_send_sync::<State>();
    assert_send_sync::<WatchedEvent>();
    assert_send_sync::<Metrics>();
    assert_send_sync::<(Config, ConnectString, SessionTicket, Server, Acl, Stat)>();
}

#[test]
fn driver_and_session_are_send() {
    // Not `Sync`, because a SASL mechanism need not be.
    // Only the types matter, and `None` saves constructing a value.
    assert_send::<Option<(Driver, ClockedDriver)>>(None);
    assert_send::<Option<Session<u32>>>(None);
}

#[test]
fn recipes_and_guards_are_send_and_sync() {
    assert_send_sync::<(Lock, LockGuard, RwLock, Semaphore, Lease, MultiLock, MultiLockGuard)>();
    assert_send_sync::<(LeaderLatch, LeaderObserver, Candidate, Group, Membership, KeptNode, Kept)>();
    assert_send_sync::<(NodeCache, ChildrenCache, TreeCache, SharedCount, AtomicNumber, Update)>();
    assert_send_sync::<(Barrier, DoubleBarrier, DoubleBarrierGuard, Queue, IdQueue, Taken, WorkQueue, Delivery)>();
    assert_send_sync::<WriteBatcher>();
    assert_send_sync::<(CacheEvents, GroupEvents, ServiceEvents, ServiceChanges, Leases, Gained<'static>)>();
}

/// Has the bounds of `tokio::spawn`.
///
/// Asserting `Send` on the future alone is not enough: inside an `async` block the compiler erases
/// lifetimes, and may then fail to prove it.
fn spawn(_: impl Future<Output: Send> + Send + 'static) {}

/// As [`spawn`], for a future that is also `Sync`.
fn spawn_sync(_: impl Future<Output: Send> + Send + Sync + 'static) {}

/// A placeholder for a value of any type.
fn any<T>() -> T {
    unreachable!("the tasks are only compiled")
}

/// Takes rows of the form `Type: method(arguments), ...;`. For each method, compiles a spawned task
/// that awaits it, and adds `(type, method)` to `METHODS`. `$text` names a local `String` of the
/// task, from which the arguments can borrow.
macro_rules! methods {
    (|$text:ident| $($type:ident $(<$($parameter:ty),*>)?: $($method:ident($($argument:expr),*)),+;)*) => {
        const METHODS: &[(&str, &str)] = &[$($((stringify!($type), stringify!($method))),+),*];

        #[expect(unused, reason = "the tasks are only compiled")]
        fn tasks() {
            $({
                type Receiver = $type $(<$($parameter),*>)?;
                $(spawn_sync(async move {
                    let mut receiver = any::<Receiver>();
                    let $text = String::new();
                    receiver.$method($($argument),*).await;
                });)+
            })*
        }
    };
}

methods! { |text|
    Client: connected(), ended(), run_until(async {}, async { Ok::<_, Error>(text.len()) }),
        next_challenge(), follow_ensemble(), close(), sleep(any()), add_auth(any()),
        timeout(any(), async { Ok::<_, Error>(text.len()) }), create(&text, &text), delete(&text), exists(&text),
        get_data(&text),
        set_data(&text, &text), get_children(&text), get_acl(&text), set_acl(&text, &any::<Vec<_>>()), sync(&text),
        add_watch(&text, any()), get_ephemerals(&text), get_all_children_number(&text), who_am_i(), get_config(),
        quorum_sync(),
        reconfig(), multi(), multi_read();
    States: next();
    Watcher: changed(), recv();
    OneShotWatcher: changed();

    Lock: acquire(), acquire_now(), acquire_within(any()), contenders(), participants();
    LockGuard: changed(any()), lost(), run(async { text.len() }), run_blocking(|_| ()), revoked(), release(),
        transaction();
    RwLock: read(), read_now(), read_within(any()), write(), write_now(), write_within(any()), contenders();
    WriteGuard: downgrade(), release();
    MultiLock: acquire(), acquire_now(), acquire_within(any());
    MultiLockGuard: lost(), run_blocking(|_| ()), run(async { text.len() }), release();
    Semaphore: acquire(), acquire_many(2), acquire_now(), acquire_many_now(2), acquire_within(any()),
        acquire_many_within(2, any()), leases();
    Lease: changed(any()), lost(), run_blocking(|_| ()), run(async { text.len() }), release();
    TimeLease: obtain_now(any()), give_up();
    MultiTimeLease: obtain_now(any());
    Barrier: set(), remove(), is_set(), wait();
    DoubleBarrier: enter(), enter_within(any());
    DoubleBarrierGuard: leave();

    LeaderLatch: participants();
    Candidate: changed(&any()), gained(), lost(&any()), lead(async |_| text.len()), lead_blocking(|_, _| ()),
        proclaim(&any(), text.as_bytes()), participants(), epoch(&any(), &text);
    LeaderObserver: participants();
    Observation: changed(&any());

    Kept: changed(&any()), into_future(), established(), detach(), remove(), withdraw();
    Membership: changed(&any()), into_future(), joined(), leave(), withdraw();
    Members: synced(), caught_up(), changed(&any());
    GroupEvents: next();
    Share: next(), changed(&any()), leave();
    Partition: ended(), release();
    Discovery: services();
    ServiceDirectory: synced(), caught_up(), changed(&any());
    ServiceEvents: next();
    ServiceChanges: next();
    ServiceProvider: synced(), caught_up();
    ServiceRegistration: changed(&any()), into_future(), registered(), unregister(), withdraw();

    Queue: put(text.as_bytes()), take(), take_timeout(any()), try_take(), peek(), len(), is_empty();
    PriorityQueue: put(1, text.as_bytes()), take(), take_timeout(any()), try_take(), peek(), len(), is_empty();
    DelayQueue: put(any(), text.as_bytes()), take(), take_timeout(any()), try_take(), peek(), len(), is_empty();
    IdQueue: put(&text, text.as_bytes()), remove(&text), take(), take_timeout(any()), try_take(), len(), is_empty();
    WorkQueue: put(text.as_bytes()), put_with_priority(1, text.as_bytes()), put_all(&[text.as_bytes()]), take(),
        take_timeout(any()), try_take(), len(), is_empty(), end_delays();
    WorkQueue<Utf8>: put(&text), put_with_priority(1, &text), put_all(&[]), put_after(&text, any());
    Delivery: changed(any()), lost(), run(async { text.len() }), ack(), nack(), nack_after(any()), requeue_at_tail(),
        divert(), run_blocking(|_| ()), ack_with(async |nodes| nodes.write(&text, "")), reason();
    Job<String>: ack_with(async |nodes| nodes.write(&text, ""));

    NodeCache: synced(), caught_up(), changed(&any()),
        when(|view| view.data().filter(|data| **data == text).cloned());
    ChildrenCache: synced(), caught_up(), changed(&any()), settled(any());
    TreeCache: synced(), caught_up(), changed(&any());
    CacheEvents: next();

    Update: run(|_| Change::set(text.clone())), try_run(|_| Ok::<_, Error>(Change::set(text.clone())));
    Transaction: read(&text);
    SharedValue<Utf8>: synced(), caught_up(), changed(&any()), set_if_missing(&text), set(&text),
        compare_and_set(&any(), &text), update(|_| Some(text.clone())),
        try_update(|_| Ok::<_, Error>(Some(text.clone()))), get_in(&mut any());
    SharedMap<Utf8>: synced(), caught_up(), changed(&any()), set_if_missing(&text, &text), set(&text, &text),
        compare_and_set(&any(), &text, &text), remove(&text);
    ConfigReleases<RawSettings>: publish(&any()), publish_after(&any(), &any()), switch_to(&text),
        switch_after(&any(), &text), list();
    FollowedRelease<Settings>: synced(), caught_up(), changed(&any());
    AtomicNumber: get(), add(1), update(|_| text.parse().ok()), compare_and_set(1, 2), set(1), get_in(&mut any());
    IdAllocator: take();
    WriteBatcher: write(Op::Check { path: &text, version: any() });
}

/// The `(type, function)` pairs that `methods!` does not list. A free function has an empty type.
///
/// [`other_tasks`] covers those that are not marked as exempt.
const OUTSIDE_METHODS_MACRO: &[(&str, &str)] = &[
    ("Client", "upsert"),
    ("AcquireCall", "or_none"),
    ("ConfigReleases", "prune"),
    ("TreeWalk", "next"),
    ("BulkWrites", "next"),
    ("", "delete_recursive"),
    ("", "ensure_path"),
    ("", "revoke"),
    ("", "run_every"),
    ("", "run_once"),
    ("", "update"),
    ("", "try_update"),
    ("", "transact"),
    ("Worker", "until"),
    // Exempt: these two are only `Send` if their runtime is.
    ("Builder", "connect"),
    ("", "dial"),
];

#[expect(unused, reason = "the tasks are only compiled")]
fn other_tasks() {
    spawn(async {
        let (client, path, paths) = any::<(Client, String, Vec<String>)>();
        client.upsert(&path, &path).await;
        run_once(&client, &path, async |held| held.transaction().create(&path, &path).await.map(drop)).await;
        let job = async |turn: &Turn| turn.held().transaction().create(&path, &path).await.map(drop);
        client.run_until(client.ended(), run_every(&client, &path, any(), job)).await;
        client.create(&path, &path).parents().await;
        client.create(&path, &path).protected().await;
        client.create(&path, &path).parents().protected().await;
        let ops: Vec<_> = paths.iter().map(|path| Op::Check { path, version: any() }).collect();
        BulkWrites::new(&client, ops).next().await;
        delete_recursive(&client, &path).await;
        any::<ConfigReleases<RawSettings>>().prune().await;
        any::<TreeWalk>().next().await;
        any::<WorkQueue<Utf8>>().work(async |job| client.delete(&job).await).until(client.sleep(any())).await;
    });
    spawn_sync(async {
        let (client, path) = any::<(Client, String)>();
        client.get_data(&path).watch().await;
        client.get_data(&path).send().await;
        any::<Lock>().acquire_now().or_none().await;
        client.multi().create(&path, &path).await;
        ensure_path(&client, &path, Some(&any::<Vec<_>>())).await;
        revoke(&client, &path).await;
        update(&client, &path, |_| Change::set(path.clone())).await;
        try_update(&client, &path, |_| Ok::<_, Error>(Change::set(path.clone()))).await;
        transact(&client, any(), async |nodes| nodes.read(&path).await).await;
        let (borrowed, owned) = (path.as_str(), path.clone());
        transact(&client, any(), async |nodes| nodes.read(borrowed).await).await;
        transact(&client, any(), async move |nodes| nodes.read(&owned).await).await;
    });
}

/// Scans the sources below `folder`, and adds `(type, function)` for each `pub async fn`. The type
/// is empty for a free function, and is a variable such as `$queue` inside a macro.
fn find_public_async_fns(folder: &Path, found: &mut BTreeSet<(String, String)>) {
    let first_word = |text: &str| text.split(['<', '(', ' ']).next().unwrap().to_string();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_public_async_fns(&path, found);
            continue;
        }
        let mut owner = String::new();
        for line in fs::read_to_string(path).unwrap().lines() {
            if let Some(header) = line.trim_start().strip_prefix("impl") {
                // Skip the generics of `impl<T> Name<T>`.
                let after_generics = header.split_once("> ").map_or(header.trim_start(), |(_, rest)| rest);
                owner = first_word(after_generics);
            } else if let Some((indent, name)) = line.split_once("pub async fn ") {
                let is_free_function = indent.is_empty();
                let type_name = if is_free_function { String::new() } else { owner.clone() };
                found.insert((type_name, first_word(name)));
            }
        }
    }
}

#[test]
fn no_public_future_is_left_out() {
    let mut public = BTreeSet::new();
    for folder in ["src/client", "src/recipes"] {
        find_public_async_fns(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut public);
    }
    // Guards against a scan that silently finds too little.
    assert!(public.len() > 150, "{public:?}");

    let is_covered = |(owner, name): &&(String, String)| {
        // The scan cannot tell which types a macro expands to, so the method's name has to suffice.
        let is_in_macro = owner.starts_with('$');
        METHODS
            .iter()
            .chain(OUTSIDE_METHODS_MACRO)
            .any(|&(listed_type, listed_name)| listed_name == name && (listed_type == owner || is_in_macro))
    };
    let missing: Vec<_> = public.iter().filter(|function| !is_covered(function)).collect();
    assert!(missing.is_empty(), "add these to `methods!`: {missing:?}");
}
