//! What the compiler says about careless uses of guards, leases, handles and writes. No row runs,
//! and most are compiled with `.await` and with `.wait()`.
//!
//! The build fails if a row lacks its warning, or if a silent row gets one. The forms that must not
//! compile are in [`rejected`].
#![deny(unfulfilled_lint_expectations, unused_must_use)]

mod rejected;

use std::{collections::BTreeSet, fs, path::Path, sync::Arc};

use zk_blocking::Wait;
use zk_tokio::{
    Client, Error, Watcher,
    recipes::{discovery::Discovery, *},
};

type Fallible = Result<(), Box<dyn std::error::Error>>;

/// A placeholder for a value of any type.
fn any<T>() -> T {
    unreachable!("the rows are only compiled")
}

/// Compiles `call.await?;` and `call.wait()?;`. With `unchecked` they lack the `?`, and with
/// `bound` they follow `let _guard =`.
macro_rules! forms {
    ($(#[$lint:meta])? unchecked $call:expr) => {
        $(#[$lint])?
        let _ = async || -> Fallible { $call.await; Ok(()) };
        $(#[$lint])?
        let _ = || -> Fallible { $call.wait(); Ok(()) };
    };
    ($(#[$lint:meta])? dropped $call:expr) => {
        $(#[$lint])?
        let _ = async || -> Fallible { $call.await?; Ok(()) };
        $(#[$lint])?
        let _ = || -> Fallible { $call.wait()?; Ok(()) };
    };
    ($(#[$lint:meta])? bound $call:expr) => {
        $(#[$lint])?
        let _ = async || -> Fallible { let _guard = $call.await?; Ok(()) };
        $(#[$lint])?
        let _ = || -> Fallible { let _guard = $call.wait()?; Ok(()) };
    };
}

/// Defines a function that compiles each row in a form, and a constant with the rows' names.
macro_rules! table {
    (
        $(#[doc = $doc:literal])*
        $names:ident, $function:ident: #[$lint:meta] $form:ident;
        $($type:ident $(<$parameter:ty>)?: $($method:ident($($argument:expr),*)),+;)*
    ) => {
        const $names: &[(&str, &str)] = &[$($((stringify!($type), stringify!($method))),+),*];

        $(#[doc = $doc])*
        #[expect(dead_code)]
        fn $function() {
            $({
                type Receiver = $type $(<$parameter>)?;
                $(forms!(#[$lint] $form any::<Receiver>().$method($($argument),*));)+
            })*
        }
    };
}

table! {
    /// These drop a guard, or ignore a result that says more than success.
    WARNING, dropped_results_warn: #[expect(unused_must_use)] dropped;
    Lock: acquire(), acquire_now(), acquire_within(any());
    MultiLock: acquire(), acquire_now(), acquire_within(any());
    RwLock: read(), read_now(), read_within(any()), write(), write_now(), write_within(any());
    WriteGuard: downgrade();
    Semaphore: acquire(), acquire_now(), acquire_within(any()),
        acquire_many(2), acquire_many_now(2), acquire_many_within(2, any());
    DoubleBarrier: enter(), enter_within(any());
    Candidate: lead(async |_| ()), lead_blocking(|_, _| ());
    Share: next();

    Queue: take();
    PriorityQueue: take();
    DelayQueue: take();
    IdQueue: take();
    WorkQueue: take();
}

table! {
    /// The compiler has no warning for these.
    SILENT, dropped_results_are_silent: #[deny(unused_must_use)] dropped;
    // Correct: a busy lease is an error, and a time lease has no guard to keep.
    TimeLease: obtain_now(any());
    MultiTimeLease: obtain_now(any());
    // Correct: the candidate keeps the term.
    Candidate: gained();
    // The lint does not look into an `Option`. An empty queue is no error, and a caller that
    // ignores the result has no item to work on.
    Queue: try_take(), take_timeout(any());
    PriorityQueue: try_take(), take_timeout(any());
    DelayQueue: try_take(), take_timeout(any());
    IdQueue: try_take(), take_timeout(any());
    WorkQueue: try_take(), take_timeout(any());
}

/// A write that was not done is an error. So `?` is enough, and only its absence warns.
macro_rules! writes {
    ($($call:expr),* $(,)?) => {$(
        forms!(dropped $call);
        forms!(#[expect(unused_must_use)] unchecked $call);
    )*};
}

#[expect(dead_code)]
fn writes_of_queues_need_only_a_question_mark() {
    writes!(
        any::<Queue>().put(b""),
        any::<PriorityQueue>().put(1, b""),
        any::<DelayQueue>().put(any(), b""),
        any::<IdQueue>().put("", b""),
        any::<WorkQueue>().put(b""),
        any::<WorkQueue>().put_with_priority(1, b""),
        any::<WorkQueue>().put_all(&[]),
        any::<Delivery>().ack(),
        any::<Delivery>().ack_with(async |_| Ok::<_, Error>(())),
        any::<Delivery>().requeue_at_tail(),
        any::<Delivery>().divert(),
    );
}

#[expect(dead_code)]
fn writes_of_data_need_only_a_question_mark(
    client: &Client,
    value: &SharedValue<Count>,
    map: &SharedMap<Count>,
    releases: &ConfigReleases<RawSettings>,
    number: &AtomicNumber,
) {
    writes!(
        update(client, "", |_| Change::None),
        try_update(client, "", |_| Ok::<_, Error>(Change::None)),
        any::<Update>().run(|_| Change::None),
        any::<Update>().try_run(|_| Ok::<_, Error>(Change::None)),
        transact(client, any(), async |_| Ok::<_, Error>(())),
        client.multi().set_data("/a", "", None).delete("/b", None),
        value.set_if_missing(&1),
        value.set(&1),
        value.compare_and_set(&any(), &1),
        value.update(|_| None),
        value.try_update(|_| Ok::<_, Error>(None)),
        map.set_if_missing("", &1),
        map.set("", &1),
        map.compare_and_set(&any(), "", &1),
        map.remove(""),
        releases.publish(&any()),
        releases.publish_after(&any(), &any()),
        releases.switch_to(""),
        releases.switch_after(&any(), ""),
        number.add(1),
        number.update(|_| None),
        number.compare_and_set(1, 2),
        number.set(1),
        any::<Kept>().detach(),
        client.close(),
    );
}

/// Each of these ends a candidacy, a membership, a registration or a node at once.
#[expect(dead_code)]
fn dropped_handles_warn(client: &Client, latch: &LeaderLatch, group: &Group, discovery: &Discovery) {
    #[expect(unused_must_use)]
    let _ = || {
        latch.campaign();
    };
    forms!(#[expect(unused_must_use)] dropped group.join("a", "")?);
    forms!(#[expect(unused_must_use)] dropped client.timeout(any(), group.join("a", "")?));
    forms!(#[expect(unused_must_use)] dropped discovery.register(&any())?);
    forms!(#[expect(unused_must_use)] dropped KeptNode::new(client, "/k")?.keep());
    #[expect(unused_must_use)]
    let _ = || -> Fallible {
        group.join("a", "")?;
        Ok(())
    };
    #[expect(unused_must_use)]
    let _ = async || -> Fallible {
        let membership = group.join("a", "")?;
        membership.await?;
        Ok(())
    };
}

#[expect(dead_code)]
fn other_forms_warn(client: &Client, lock: &Lock, guard: &LockGuard, kept: Kept) {
    forms!(#[expect(unused_must_use)] dropped client.timeout(any(), lock.acquire()));
    #[expect(unused_must_use)]
    let _ = || -> Fallible {
        lock.acquire().wait_timeout(any())?;
        Ok(())
    };
    #[expect(unused_must_use)]
    let _ = || {
        guard.check();
    };
    #[expect(unused_must_use)]
    let _ = || {
        kept.detach();
    };
}

/// These never start the closure, ignore the loss, or ignore the closure's own error.
#[expect(dead_code)]
fn careless_blocking_work_warns(lock: &Lock, guard: &LockGuard) {
    #[expect(unused_must_use)]
    let _ = async || -> Fallible {
        lock.acquire().await?.run_blocking(|_| ());
        Ok(())
    };
    forms!(#[expect(unused_must_use)] unchecked guard.run_blocking(|_| ()));
    forms!(#[expect(unused_must_use)] dropped guard.run_blocking(|_| fs::write("x", "")));
}

/// The futures that go to `tokio::spawn` also show that these calls are `Send`.
#[expect(dead_code)]
fn correct_blocking_work_and_fences_are_silent(client: &Client, lock: &Lock, latch: &LeaderLatch) {
    let _ = || -> Fallible {
        let guard = lock.acquire().wait()?;
        let work = |hold: &Hold| {
            while !hold.should_stop() {
                hold.sleep(any());
            }
        };
        guard.run_blocking(work).wait()?;
        guard.release().wait()?;
        Ok(())
    };
    let _ = async |value: SharedValue<Count>| -> Fallible {
        let (guard, client) = (lock.acquire().await?, client.clone());
        let work = move |hold: &Hold| {
            hold.wait(transact(&client, any(), async |nodes| {
                nodes.fence(hold)?;
                value.set_in(nodes, &1)
            }))
        };
        tokio::spawn(async move { guard.run_blocking(work).await });
        Ok(())
    };
    let _ = async |value: SharedValue<Count>| -> Fallible {
        let candidate = latch.campaign();
        let term = candidate.gained().await?;
        transact(client, any(), async |nodes| {
            nodes.fence(&term)?;
            value.set_in(nodes, &1)
        })
        .await?;
        Ok(())
    };
    let _ = |delivery: Delivery, shard: LockGuard, done: AtomicNumber, value: SharedValue<Count>| {
        tokio::spawn(async move {
            delivery
                .ack_with(async |nodes| {
                    nodes.fence(&shard)?;
                    value.get_in(nodes).await?;
                    let count = done.get_in(nodes).await?;
                    done.set_in(nodes, count + 1)
                })
                .await
        })
    };
}

#[expect(dead_code)]
fn correct_uses_of_guards_are_silent(client: &Client, lock: &Lock, latch: &LeaderLatch) {
    let _ = async || -> Fallible {
        let _guard: LockGuard = client.timeout(any(), lock.acquire()).await?;
        Ok(())
    };
    let _ = || -> Fallible {
        let guard: LockGuard = lock.acquire().wait_timeout(any())?;
        if let Some(loss) = guard.lost().wait_or_none(any()) {
            return Err(loss.into());
        }
        guard.release().wait()?;
        Ok(())
    };
    let _ = async || -> Fallible {
        let candidate = latch.campaign();
        let term = candidate.gained().await?;
        candidate.transaction(&term).set_data("/a", "", None).await?;
        Ok(())
    };
    let candidate = latch.campaign();
    forms!(dropped candidate.gained());
}

/// These withdraw at the end of the statement. They have the same types as the correct forms.
#[expect(dead_code)]
fn a_temporary_candidate_is_silent_unless_its_result_is_bound(latch: &LeaderLatch) {
    forms!(dropped latch.campaign().gained());
    let _ = async || latch.campaign().gained().await.is_ok();
    let _ = async || -> Fallible {
        let _term: Term = latch.campaign().gained().await?.clone();
        Ok(())
    };
}

#[expect(dead_code)]
fn correct_uses_of_handles_are_silent(
    group: &Group,
    cache: &TreeCache,
    value: &SharedValue<Count>,
    tree: &mut Watcher,
) {
    let _ = async || -> Fallible {
        let membership = group.join("a", "")?;
        if matches!(membership.state(), KeptState::Blocked { .. }) {
            membership.set_payload("x");
        }
        membership.joined().await?;
        membership.leave().await?;
        Ok(())
    };
    let _ = || -> Fallible {
        let membership = Arc::new(group.join("a", "")?);
        tokio::spawn(async move { membership.joined().await.map(drop) });
        Ok(())
    };
    forms!(bound cache.synced());
    forms!(bound value.synced());
    let _ = async || -> Fallible {
        loop {
            tree.changed().await?;
        }
    };
}

/// A multi takes an optional version, unlike a single call.
#[expect(dead_code)]
async fn an_optional_version_in_a_multi_is_silent(client: &Client) -> Fallible {
    client.multi().delete("/a", client.exists("/a").await?.map(|stat| stat.version)).await?;
    Ok(())
}

/// A variable or a pattern silences the compiler. No type prevents these.
#[expect(dead_code)]
fn bound_results_are_silent(lock: &Lock, group: &Group, tree: &mut Watcher) {
    // The result lacks its `?`, or is dropped together with its guard.
    let _ = async || {
        let _guard = lock.acquire_now().await;
        lock.acquire_now().await.is_ok()
    };
    let _ = || {
        let _guard = lock.acquire_now().wait();
        lock.acquire_now().wait().is_ok()
    };
    // The caller has asked for the option.
    forms!(bound lock.acquire_now().or_none());
    // The member leaves at once.
    let _ = async || -> Fallible {
        let _ = group.join("a", "")?.await?;
        Ok(())
    };
    // The loop ends at the first gap.
    let _ = async || while let Ok(_event) = tree.recv().await {};
}

/// Adds `(type, function)` for each public call below `folder` that returns a guard, a lease or an
/// item. The type is empty for a free function, and begins with `$` inside a macro.
fn find_calls(folder: &Path, found: &mut BTreeSet<(String, String)>) {
    const RESULTS: [&str; 8] =
        ["AcquireCall", "Guard", "Lease", "Gained", "LeadOutcome", "Delivery", "<Partition,", "Taken"];
    let first_word = |text: &str| text.split(['<', '(', ' ']).next().unwrap().to_string();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            find_calls(&path, found);
            continue;
        }
        let source = fs::read_to_string(path).unwrap();
        let mut owner = String::new();
        let mut rest = source.as_str();
        while let Some((line, after)) = rest.split_once('\n') {
            let code = line.trim_start();
            if let Some(header) = code.strip_prefix("impl") {
                owner = first_word(header.split_once("> ").map_or(header.trim_start(), |(_, name)| name));
            } else if let Some(name) = code.strip_prefix("pub async fn ").or(code.strip_prefix("pub fn ")) {
                let signature = rest.split(" {\n").next().unwrap();
                let result = signature.rsplit_once(") -> ").map_or("", |(_, result)| result);
                let is_call = code.starts_with("pub async") || result.starts_with("AcquireCall");
                if is_call && RESULTS.iter().any(|name| result.contains(name)) {
                    let is_free_function = code == line;
                    found.insert((if is_free_function { String::new() } else { owner.clone() }, first_word(name)));
                }
            }
            rest = after;
        }
    }
}

#[test]
fn every_call_that_returns_a_guard_a_lease_or_an_item_has_a_row() {
    let mut calls = BTreeSet::new();
    find_calls(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../zk-proto/src/recipes"), &mut calls);
    // Guards against a scan that silently finds too little.
    assert!(calls.len() > 30, "{calls:?}");

    let rows = [WARNING, SILENT].concat();
    calls.retain(|(owner, name)| !rows.iter().any(|row| row.1 == name && (row.0 == owner || owner.starts_with('$'))));

    assert!(calls.is_empty(), "add rows for these: {calls:?}");
}
