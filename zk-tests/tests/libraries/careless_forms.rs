//! What the compiler says about careless uses of the calls that return a guard, a lease or an
//! outcome. Each row is compiled with `.await` and with `.wait()`, and never runs.
//!
//! The build fails if a row lacks its warning, or if a silent row gets one.
#![deny(unfulfilled_lint_expectations, unused_must_use, deprecated)]

use std::{collections::BTreeSet, fs, path::Path};

use zk_blocking::Wait;
use zk_tokio::{Client, Error, recipes::*};

type Fallible = Result<(), Box<dyn std::error::Error>>;

/// A placeholder for a value of any type.
fn any<T>() -> T {
    unreachable!("the rows are only compiled")
}

/// Compiles `call.await?;` and `call.wait()?;`, or with `let _guard =` in front of them.
macro_rules! forms {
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
    /// These drop a guard, or ignore an outcome.
    WARNING, dropped_results_warn: #[expect(unused_must_use)] dropped;
    Lock: acquire(), acquire_now(), acquire_within(any());
    MultiLock: acquire(), acquire_now(), acquire_within(any());
    RwLock: read(), read_now(), read_within(any()), write(), write_now(), write_within(any());
    WriteGuard: downgrade();
    Semaphore: acquire(), acquire_now(), acquire_within(any());
    TimeLease: try_obtain(any());
    DoubleBarrier: enter(), enter_within(any());
    Candidate: lead(async |_| ());
    Share: next();

    Queue: put(b""), take();
    PriorityQueue: put(1, b""), take();
    DelayQueue: put(any(), b""), take();
    IdQueue: put("", b""), take();
    WorkQueue: put(b""), put_with_priority(1, b""), put_all(&[]), take();
    Delivery: ack(), requeue_at_tail(), divert();

    Update: run(|_| Change::None), try_run(|_| Ok::<_, Error>(Change::None));
    SharedValue<Utf8>: set_if_missing(&any()), set(&any()), compare_and_set(&any(), &any()), update(|_| None),
        try_update(|_| Ok::<_, Error>(None));
    SharedMap<Utf8>: set_if_missing("", &any()), set("", &any()), compare_and_set(&any(), "", &any()), remove("");
    ConfigReleases<RawSettings>: publish(&any()), publish_after(&any(), &any()), switch_to(""),
        switch_after(&any(), "");
    AtomicNumber: add(1), update(|_| None), compare_and_set(1, 2), set(1);
}

table! {
    /// These return `Ok(None)` when they give up, so the caller would continue beside the holder.
    DEPRECATED, old_names_warn: #[expect(deprecated)] bound;
    Lock: try_acquire(), acquire_timeout(any());
    MultiLock: try_acquire(), acquire_timeout(any());
    RwLock: try_read(), read_timeout(any()), try_write(), write_timeout(any());
    Semaphore: try_acquire(), acquire_timeout(any()), try_acquire_many(2), acquire_many_timeout(2, any());
    DoubleBarrier: enter_timeout(any());
    MultiTimeLease: try_obtain(any());
}

table! {
    /// The compiler has no warning for these.
    SILENT, dropped_results_are_silent: #[deny(unused_must_use)] dropped;
    // The lint does not look into a `Vec`. The docs of each call say so.
    Semaphore: acquire_many(2), acquire_many_now(2), acquire_many_within(2, any());
    // Correct: a busy lease is an error, and a time lease has no guard to keep.
    TimeLease: obtain_now(any());
    MultiTimeLease: obtain_now(any());
    // The lint does not look into an `Option`. An empty queue is no error, and a caller that
    // ignores the result has no item to work on.
    Queue: try_take(), take_timeout(any());
    PriorityQueue: try_take(), take_timeout(any());
    DelayQueue: try_take(), take_timeout(any());
    IdQueue: try_take(), take_timeout(any());
    WorkQueue: try_take(), take_timeout(any());
}

/// The free functions in [`other_forms_warn`].
const FUNCTIONS: &[(&str, &str)] = &[("", "update"), ("", "try_update"), ("", "transact"), ("", "transact_owned")];

#[expect(dead_code)]
fn other_forms_warn(client: &Client, guard: &LockGuard) {
    forms!(#[expect(unused_must_use)] dropped update(client, "", |_| Change::None));
    forms!(#[expect(unused_must_use)] dropped try_update(client, "", |_| Ok::<_, Error>(Change::None)));
    forms!(#[expect(unused_must_use)] dropped transact(client, any(), async |_: &mut Transaction| Ok(())));
    forms!(#[expect(unused_must_use)] dropped transact_owned(client, any(), async |_| Ok(())));
    #[expect(unused_must_use)]
    let _ = || {
        guard.check();
    };
}

/// A variable silences the compiler. The docs of each call say so.
#[expect(dead_code)]
fn bound_results_are_silent(client: &Client, lock: &Lock, lease: &TimeLease) {
    // It is not deprecated, because it alone names the holder.
    forms!(bound lease.try_obtain(any()));
    // The variable has the inner `Result`.
    forms!(bound client.timeout(any(), lock.acquire()));
    let _ = || -> Fallible {
        let _guard = lock.acquire().wait_timeout(any())?;
        Ok(())
    };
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
}

/// Adds `(type, function)` for each public call below `folder` that returns a guard, a lease or an
/// outcome. The type is empty for a free function, and begins with `$` inside a macro.
fn find_calls(folder: &Path, found: &mut BTreeSet<(String, String)>) {
    const RESULTS: [&str; 9] =
        ["AcquireCall", "Guard", "Lease", "Outcome", "Delivery", "<Partition,", "Put", "Settled", "Taken"];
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
fn every_call_that_returns_a_guard_a_lease_or_an_outcome_has_a_row() {
    let mut calls = BTreeSet::new();
    find_calls(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../zk-proto/src/recipes"), &mut calls);
    // Guards against a scan that silently finds too little.
    assert!(calls.len() > 60, "{calls:?}");

    let rows = [WARNING, SILENT, FUNCTIONS].concat();
    calls.retain(|(owner, name)| !rows.iter().any(|row| row.1 == name && (row.0 == owner || owner.starts_with('$'))));

    assert!(calls.is_empty(), "add rows for these: {calls:?}");
}

#[test]
fn every_old_name_has_a_row() {
    let renamed = include_str!("../../../zk-proto/src/renamed.rs");
    let (_, old_names) = renamed.split_once("replaced_by! {").unwrap();

    assert_eq!(old_names.matches("=>").count(), DEPRECATED.len());
    for (recipe, name) in DEPRECATED {
        assert!(old_names.contains(&format!(" {recipe}::{name}(")), "{recipe}::{name}");
    }
}
