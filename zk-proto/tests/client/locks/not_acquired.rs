//! The calls that give up instead of waiting: their error, `or_none`, and their deprecated names.

use crate::prelude::*;

const LIMIT: Duration = Duration::from_secs(2);
const HOUR: Duration = Duration::from_secs(3_600);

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
    async fn busy(env: &TestEnv) -> (Self, (LockGuard, WriteGuard, Vec<Lease>)) {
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

fn client_error(error: impl Into<SemaphoreError>) -> Error {
    match error.into() {
        SemaphoreError::Client(error) => error,
        other => panic!("{other}"),
    }
}

#[test]
fn a_call_that_gives_up_fails_and_leaves_no_node() {
    run(async |env| {
        let (recipes, _guards) = Recipes::busy(&env).await;

        for_each_call!(recipes, |call, expected| {
            let error = client_error(call().await.map(drop).unwrap_err());
            assert!(matches!(error, Error::NotAcquired { limit, .. } if limit == expected), "{error}");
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
        env.client.close().await;

        for_each_call!(recipes, |call, _| {
            let error = client_error(call().or_none().await.map(drop).unwrap_err());
            assert!(matches!(error, Error::Ended { .. }), "{error}");
        });
    });
}

#[test]
fn the_error_says_why_the_call_gave_up() {
    run(async |env| {
        let (recipes, _guards) = Recipes::busy(&env).await;

        assert_eq!(
            recipes.lock.acquire_now().await.unwrap_err().to_string(),
            "not acquired: another contender holds the lock or lease, or waits for it"
        );
        assert_eq!(
            recipes.lock.acquire_within(LIMIT).await.unwrap_err().to_string(),
            "not acquired: gave up after waiting 2s for other clients"
        );
    });
}

#[test]
fn an_unreadable_time_lease_does_not_look_busy() {
    run(async |env| {
        env.client.create("/lease/lease_holder", b"other data").parents().await.unwrap();

        let error = Recipes::free(&env).lease.obtain_now(HOUR).or_none().await.unwrap_err();

        assert!(matches!(error, Error::NotAValue(_)) && !error.is_transient(), "{error}");
    });
}

#[test]
#[expect(deprecated, reason = "the old names must keep their behaviour")]
fn each_old_name_returns_an_option() {
    async fn assert_each(recipes: &Recipes, is_free: bool) {
        let Recipes { lock, multi_lock, rw_lock, semaphore, barrier, leases, .. } = recipes;
        let two_leases = is_free.then_some(2);
        assert_eq!(lock.try_acquire().await.unwrap().is_some(), is_free);
        assert_eq!(lock.acquire_timeout(LIMIT).await.unwrap().is_some(), is_free);
        assert_eq!(multi_lock.try_acquire().await.unwrap().is_some(), is_free);
        assert_eq!(multi_lock.acquire_timeout(LIMIT).await.unwrap().is_some(), is_free);
        assert_eq!(rw_lock.try_read().await.unwrap().is_some(), is_free);
        assert_eq!(rw_lock.read_timeout(LIMIT).await.unwrap().is_some(), is_free);
        assert_eq!(rw_lock.try_write().await.unwrap().is_some(), is_free);
        assert_eq!(rw_lock.write_timeout(LIMIT).await.unwrap().is_some(), is_free);
        assert_eq!(semaphore.try_acquire().await.unwrap().is_some(), is_free);
        assert_eq!(semaphore.acquire_timeout(LIMIT).await.unwrap().is_some(), is_free);
        assert_eq!(semaphore.try_acquire_many(2).await.unwrap().map(|leases| leases.len()), two_leases);
        assert_eq!(semaphore.acquire_many_timeout(2, LIMIT).await.unwrap().map(|leases| leases.len()), two_leases);
        assert_eq!(barrier.enter_timeout(LIMIT).await.unwrap().is_some(), is_free);
        assert_eq!(leases.try_obtain(HOUR).await.unwrap(), is_free.then_some((0, SystemTime::UNIX_EPOCH + HOUR)));
    }

    run(async |env| assert_each(&Recipes::free(&env), true).await);
    run(async |env| {
        let (recipes, _guards) = Recipes::busy(&env).await;
        assert_each(&recipes, false).await;
    });
}
