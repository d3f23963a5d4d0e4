//! A call with `stay_in_session` stays in the session that the client has when the call begins, and
//! one with `in_session` in the session that it names.

use crate::prelude::*;

type Acquire = Pin<Box<dyn Future<Output = Result<(), Error>>>>;

/// Returns a call of each kind that has the option, with its name. Each call has its own path.
fn acquires(client: &Client) -> Vec<(&'static str, Acquire)> {
    let lock = |path| Lock::new(client, path).unwrap().stay_in_session();
    let rw_lock = |path| RwLock::new(client, path).unwrap().stay_in_session();
    let multi_lock = |path| MultiLock::new(client, [path]).unwrap().stay_in_session();
    let semaphore = |path| Semaphore::new(client, path, 2).unwrap().stay_in_session();
    let kazoo_semaphore = |path| semaphore(path).layout(SemaphoreLayout::Kazoo);
    macro_rules! calls {
        ($($new:ident.$method:ident($($argument:expr),*)),* $(,)?) => {
            vec![$({
                let path = concat!("/", stringify!($new), "-", stringify!($method));
                let handle = $new(path);
                let call = async move { handle.$method($($argument),*).await.map(drop) };
                (path, Box::pin(call) as Acquire)
            }),*]
        };
    }
    let limit = 100 * SECOND;
    calls![
        lock.acquire(),
        lock.acquire_now(),
        lock.acquire_within(limit),
        rw_lock.read(),
        rw_lock.read_now(),
        rw_lock.write(),
        rw_lock.write_now(),
        multi_lock.acquire(),
        multi_lock.acquire_now(),
        semaphore.acquire(),
        semaphore.acquire_now(),
        semaphore.acquire_many(2),
        kazoo_semaphore.acquire(),
        kazoo_semaphore.acquire_now(),
    ]
}

/// Begins all calls while the client is cut off, runs `meanwhile`, and lets the client connect.
async fn assert_results_after_outage(env: &TestEnv, meanwhile: impl FnOnce(), expected: Result<(), Error>) {
    let begin = async {
        let calls = acquires(&env.client).into_iter();
        let tasks: Vec<_> = calls.map(|(name, call)| (name, env.spawn(call))).collect();
        env.sleep_ms(100).await;
        meanwhile();
        tasks
    };
    for (name, task) in env.while_disconnected(begin).await {
        assert_eq!(task.await, expected, "{name}");
    }
}

#[test]
fn a_call_that_begins_during_an_outage_fails_if_the_session_expires() {
    run(async |env| {
        assert_results_after_outage(&env, || env.expire(&env.client), Err(ErrorKind::SessionChanged.into())).await;

        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn a_call_that_begins_during_an_outage_succeeds_if_the_session_survives() {
    run(async |env| assert_results_after_outage(&env, || (), Ok(())).await);
}

#[test]
fn a_call_that_begins_without_a_session_uses_the_first_one() {
    let script = async |env| assert_results_after_outage(&env, || (), Ok(())).await;
    run_unconnected(Version::default(), |builder| builder, script);
}
