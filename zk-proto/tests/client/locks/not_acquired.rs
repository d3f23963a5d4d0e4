//! The calls that give up instead of waiting: their error, and `or_none`.

use crate::prelude::*;

const LIMIT: Duration = Duration::from_secs(2);
const HOUR: Duration = Duration::from_hours(1);

/// One handle of each recipe that has such a call.
struct Recipes {
    lock: Lock,
    multi_lock: MultiLock,
    rw_lock: RwLock,
    semaphore: Semaphore,
    barrier: DoubleBarrier,
    lease: TimeLease,
    leases: MultiTimeLease,
}

impl Recipes {
    fn new(client: &Client, holder: &str, barrier_size: usize) -> Self {
        let clock = || SystemTime::UNIX_EPOCH;
        Self {
            lock: Lock::new(client, "/lock").unwrap(),
            multi_lock: MultiLock::new(client, ["/free", "/lock"]).unwrap(),
            rw_lock: RwLock::new(client, "/rw").unwrap(),
            semaphore: Semaphore::new(client, "/semaphore", 2).unwrap(),
            barrier: DoubleBarrier::new(client, "/barrier", barrier_size).unwrap(),
            lease: TimeLease::new(client, "/lease", holder, clock).unwrap(),
            leases: MultiTimeLease::new(client, "/leases", 1, holder, clock).unwrap(),
        }
    }

    fn free(env: &TestEnv) -> Self {
        Self::new(&env.client, "us", 1)
    }

    /// Returns handles whose calls all give up, and the other client's guards that cause that.
    async fn busy(env: &TestEnv) -> (Self, (LockGuard, WriteGuard, Leases)) {
        let theirs = Self::new(&env.other_client, "them", 2);
        theirs.lease.obtain_now(HOUR).await.unwrap();
        theirs.leases.obtain_now(HOUR).await.unwrap();
        let guards = (
            theirs.lock.acquire().await.unwrap(),
            theirs.rw_lock.write().await.unwrap(),
            theirs.semaphore.acquire_many(2).await.unwrap(),
        );
        (Self::new(&env.client, "us", 2), guards)
    }
}

/// Runs `$body` for each call, which `$call` starts. `$limit` is the limit that its error reports.
macro_rules! for_each_call {
    ($recipes:ident, |$call:ident, $limit:pat_param| $body:block) => {
        for_each_call!(@rows $recipes, $call, $limit, $body,
            lock.acquire_now() => None,
            lock.acquire_within(LIMIT) => Some(LIMIT),
            multi_lock.acquire_now() => None,
            multi_lock.acquire_within(LIMIT) => Some(LIMIT),
            rw_lock.read_now() => None,
            rw_lock.read_within(LIMIT) => Some(LIMIT),
            rw_lock.write_now() => None,
            rw_lock.write_within(LIMIT) => Some(LIMIT),
            semaphore.acquire_now() => None,
            semaphore.acquire_within(LIMIT) => Some(LIMIT),
            semaphore.acquire_many_now(2) => None,
            semaphore.acquire_many_within(2, LIMIT) => Some(LIMIT),
            barrier.enter_within(LIMIT) => Some(LIMIT),
            lease.obtain_now(HOUR) => None,
            leases.obtain_now(HOUR) => None,
        )
    };
    (
        @rows $recipes:ident, $call:ident, $limit:pat_param, $body:block,
        $($recipe:ident.$method:ident($($argument:expr),*) => $value:expr,)*
    ) => {$({
        println!("{}.{}", stringify!($recipe), stringify!($method));
        let $call = || $recipes.$recipe.$method($($argument),*);
        let $limit: Option<Duration> = $value;
        $body
    })*};
}

#[test]
fn a_call_that_gives_up_fails_and_leaves_no_node() {
    run(async |env| {
        let (recipes, _guards) = Recipes::busy(&env).await;

        for_each_call!(recipes, |call, expected| {
            let error = call().await.map(drop).unwrap_err();
            assert_matches!(error.kind(), ErrorKind::NotAcquired { limit, .. } if *limit == expected, "{error}");
            assert!(error.is_transient() && error.is_certainly_not_applied());
            assert!(call().or_none().await.unwrap().is_none());
        });

        env.wait_for_retries().await;
        assert_eq!(env.client.get_ephemerals("/").await.unwrap().len(), 0);
    });
}

#[test]
fn a_call_succeeds_if_nothing_blocks_it_even_if_it_is_awaited_after_its_limit() {
    run(async |env| {
        let recipes = Recipes::free(&env);

        for_each_call!(recipes, |call, _| {
            assert!(call().or_none().await.unwrap().is_some());
            let late = call();
            env.client.sleep(2 * LIMIT).await.unwrap();
            assert!(late.await.is_ok());
        });
    });
}

#[test]
fn or_none_keeps_other_errors() {
    run(async |env| {
        let recipes = Recipes::free(&env);
        env.client.close().await.unwrap();

        for_each_call!(recipes, |call, _| {
            let error = call().or_none().await.map(drop).unwrap_err();
            assert_matches!(error.kind(), ErrorKind::Ended { .. }, "{error}");
        });
    });
}

#[test]
fn the_error_says_why_the_call_gave_up() {
    run(async |env| {
        let (recipes, _guards) = Recipes::busy(&env).await;

        assert_eq!(
            recipes.lock.acquire_now().await.unwrap_err().to_string(),
            r#"Lock::acquire_now "/lock": not acquired: another contender holds the lock or lease, or waits for it"#
        );
        assert_eq!(
            recipes.lock.acquire_within(LIMIT).await.unwrap_err().to_string(),
            r#"Lock::acquire_within "/lock": not acquired: gave up after waiting 2s for other clients"#
        );
    });
}

#[test]
fn an_unreadable_time_lease_does_not_look_busy() {
    run(async |env| {
        env.client.create("/lease/lease_holder", b"other data").parents().await.unwrap();

        let error = Recipes::free(&env).lease.obtain_now(HOUR).or_none().await.unwrap_err();

        assert!(matches!(error.kind(), ErrorKind::NotAValue(_)) && !error.is_transient(), "{error}");
    });
}

#[test]
fn or_none_does_not_hide_an_outage() {
    run_with(
        |builder| builder.request_timeout(LIMIT),
        async |env| {
            let recipes = Recipes::free(&env);
            env.cut_network();

            for_each_call!(recipes, |call, _| {
                let error = call().or_none().await.map(drop).unwrap_err();
                assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
            });
        },
    );
}

#[test]
fn a_time_lease_that_is_held_names_its_holder_and_its_end() {
    run(async |env| {
        let (recipes, _guards) = Recipes::busy(&env).await;

        let error = recipes.lease.obtain_now(LIMIT).await.unwrap_err();

        let ErrorKind::NotAcquired { holder, until, .. } = error.kind() else { panic!("{error}") };
        assert_eq!((holder.as_deref(), *until), (Some("them"), Some(SystemTime::UNIX_EPOCH + HOUR)));
        assert_eq!(error.to_string(), r#"TimeLease::obtain_now "/lease": not acquired: "them" holds the lease"#);
    });
}

#[test]
fn a_time_lease_that_has_ended_before_the_call_returns_is_not_obtained() {
    run(async |env| {
        let ticker = env.other_client.clone();
        let clock = move || SystemTime::UNIX_EPOCH + Duration::from_nanos(ticker.driver_time().as_nanos());
        let ours = TimeLease::new(&env.client, "/lease", "us", clock.clone()).unwrap();
        let theirs = TimeLease::new(&env.other_client, "/lease", "them", clock).unwrap();
        // The lease is stored, but the release of its lock is throttled until the lease has ended.
        env.refuse_all(&[OpCode::Delete], ErrorCode::ThrottledOp);
        let end_throttling = async {
            env.other_client.sleep(2 * LIMIT).await.unwrap();
            assert!(env.data("/lease/lease_holder").is_some());
            env.clear_fault_filter();
        };

        let (obtained, ()) = zip(ours.obtain_now(LIMIT).or_none(), end_throttling).await;

        assert_eq!(obtained, Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()));
        theirs.obtain_now(LIMIT).await.unwrap();
    });
}
