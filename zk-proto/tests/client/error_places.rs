//! When the server refuses a request, the error names the method that the program has called, and
//! the path that it has passed.

use std::num::NonZeroU32;

use crate::prelude::*;

const A: &str = "/a";
const LIMIT: Duration = Duration::from_secs(60);

/// Every operation of the client, but not those that keep the session alive.
const OPERATIONS: &[OpCode] = &[
    OpCode::Create,
    OpCode::Create2,
    OpCode::CreateContainer,
    OpCode::CreateTtl,
    OpCode::Delete,
    OpCode::Exists,
    OpCode::GetData,
    OpCode::SetData,
    OpCode::GetAcl,
    OpCode::SetAcl,
    OpCode::GetChildren,
    OpCode::GetChildren2,
    OpCode::GetEphemerals,
    OpCode::GetAllChildrenNumber,
    OpCode::Sync,
    OpCode::Multi,
    OpCode::MultiRead,
    OpCode::AddWatch,
];

/// Returns what is wrong with the error of a row, if anything.
fn mismatch(operation: &str, path: &str, error: Option<Error>) -> Option<String> {
    let Some(error) = error else { return Some(format!("{operation} has succeeded")) };
    let is_right = (error.operation(), error.path()) == (Some(operation), Some(path))
        && error.code() == Some(ErrorCode::NoAuth)
        && error.to_string().starts_with(&format!("{operation} {path:?}"));
    (!is_right).then(|| format!("{operation} {path:?} has failed with: {error}"))
}

/// Defines a test of rows. Each runs its preparation on a new server, which then refuses all
/// requests, and makes its call.
macro_rules! refused {
    ($name:ident |$client:ident| $($operation:literal $path:expr, { $($prepare:tt)* } $call:expr;)*) => {
        #[test]
        fn $name() {
            let mismatches = [$(run(async |env| {
                let $client = &env.client;
                $($prepare)*
                env.refuse_all(OPERATIONS, ErrorCode::NoAuth);
                mismatch($operation, $path, $call.await.err())
            })),*];
            assert_eq!(mismatches.into_iter().flatten().collect::<Vec<_>>(), [""; 0]);
        }
    };
}

/// Makes a local read of `view` once its load has failed.
async fn after_load<V, T>(client: &Client, view: V, read: fn(&V) -> Result<T, Error>) -> Result<T, Error> {
    client.sleep(SECOND).await.unwrap();
    read(&view)
}

refused! { calls_name_their_operation_and_path |c|
    "create" A, {} c.create(A, "");
    "create" A, {} c.create(A, "").ephemeral().sequential();
    "create" A, {} c.create(A, "").container();
    "create" A, {} c.create(A, "").idempotent();
    "create" "/a/b", {} c.create("/a/b", "").parents();
    "create" "/a/b", {} c.create("/a/b", "").ephemeral().sequential().protected();
    "delete" A, {} c.delete(A);
    "delete" A, {} c.delete(A).idempotent();
    "exists" A, {} c.exists(A);
    "exists" A, {} c.exists(A).watch();
    "getData" A, {} c.get_data(A);
    "getData" A, {} c.get_data(A).watch();
    "getData" A, {} c.get_data(A).send();
    "getData" A, { let below = c.chroot("/app").unwrap(); } below.get_data(A);
    "setData" A, {} c.set_data(A, "");
    "setData" A, {} c.set_data(A, "").send();
    "setData" A, {} c.set_data(A, "").idempotent();
    "getChildren" A, {} c.get_children(A);
    "getChildren" A, {} c.get_children(A).watch();
    "getACL" A, {} c.get_acl(A);
    "setACL" A, { let acl = Acl::open(); } c.set_acl(A, &acl);
    "sync" A, {} c.sync(A);
    "addWatch" A, {} c.add_watch(A, AddWatchMode::Persistent);
    "getEphemerals" A, {} c.get_ephemerals(A);
    "getAllChildrenNumber" A, {} c.get_all_children_number(A);
    "upsert" A, {} c.upsert(A, "");
    "ensure_path" A, {} ensure_path(c, A, None);
    "delete_recursive" A, {} delete_recursive(c, A);
}

fn now() -> SystemTime {
    SystemTime::UNIX_EPOCH
}

async fn lock(client: &Client) -> LockGuard {
    Lock::new(client, A).unwrap().acquire().await.unwrap()
}

refused! { locks_and_barriers_name_their_operation_and_path |c|
    "Lock::acquire" A, {} Lock::new(c, A).unwrap().acquire();
    "Lock::acquire_now" A, {} Lock::new(c, A).unwrap().acquire_now();
    "Lock::acquire_within" A, {} Lock::new(c, A).unwrap().acquire_within(LIMIT).or_none();
    "Lock::contenders" A, {} Lock::new(c, A).unwrap().contenders();
    "Lock::participants" A, {} Lock::new(c, A).unwrap().participants();
    "LockGuard::release" &node, { let guard = lock(c).await; let node = guard.path().to_owned(); } guard.release();
    "run_every" A, {} run_every(c, A, SECOND, async |_| Ok::<_, Error>(()));
    "run_once" A, {} run_once(c, A, async |_| Ok::<_, Error>(()));
    "revoke" A, {} revoke(c, A);
    "RwLock::read" A, {} RwLock::new(c, A).unwrap().read();
    "RwLock::read_now" A, {} RwLock::new(c, A).unwrap().read_now();
    "RwLock::read_within" A, {} RwLock::new(c, A).unwrap().read_within(LIMIT);
    "RwLock::write" A, {} RwLock::new(c, A).unwrap().write();
    "RwLock::write_now" A, {} RwLock::new(c, A).unwrap().write_now();
    "RwLock::write_within" A, {} RwLock::new(c, A).unwrap().write_within(LIMIT);
    "RwLock::contenders" A, {} RwLock::new(c, A).unwrap().contenders();
    "WriteGuard::downgrade" &node,
        { let guard = RwLock::new(c, A).unwrap().write().await.unwrap(); let node = guard.path().to_owned(); }
        guard.downgrade();
    "MultiLock::acquire" A, {} MultiLock::new(c, [A]).unwrap().acquire();
    "MultiLock::acquire_now" A, {} MultiLock::new(c, [A]).unwrap().acquire_now();
    "MultiLock::acquire_within" A, {} MultiLock::new(c, [A]).unwrap().acquire_within(LIMIT);
    "Semaphore::acquire" A, {} Semaphore::new(c, A, 2).unwrap().acquire();
    "Semaphore::acquire_now" A, {} Semaphore::new(c, A, 2).unwrap().acquire_now();
    "Semaphore::acquire_within" A, {} Semaphore::new(c, A, 2).unwrap().acquire_within(LIMIT);
    "Semaphore::acquire_many" A, {} Semaphore::new(c, A, 2).unwrap().acquire_many(2);
    "Semaphore::acquire_many_now" A, {} Semaphore::new(c, A, 2).unwrap().acquire_many_now(2);
    "Semaphore::acquire_many_within" A, {} Semaphore::new(c, A, 2).unwrap().acquire_many_within(2, LIMIT);
    "Semaphore::leases" A, {} Semaphore::new(c, A, 2).unwrap().leases();
    "TimeLease::obtain_now" A, {} TimeLease::new(c, A, "me", now).unwrap().obtain_now(LIMIT);
    "TimeLease::give_up" A, {} TimeLease::new(c, A, "me", now).unwrap().give_up();
    "MultiTimeLease::obtain_now" A, {} MultiTimeLease::new(c, A, 2, "me", now).unwrap().obtain_now(LIMIT);
    "Barrier::set" A, {} Barrier::new(c, A).unwrap().set();
    "Barrier::remove" A, {} Barrier::new(c, A).unwrap().remove();
    "Barrier::is_set" A, {} Barrier::new(c, A).unwrap().is_set();
    "Barrier::wait" A, {} Barrier::new(c, A).unwrap().wait();
    "DoubleBarrier::enter" A, {} DoubleBarrier::new(c, A, 1).unwrap().enter();
    "DoubleBarrier::enter_within" A, {} DoubleBarrier::new(c, A, 1).unwrap().enter_within(LIMIT);
    "DoubleBarrierGuard::leave" A,
        { let guard = DoubleBarrier::new(c, A, 1).unwrap().enter().await.unwrap(); } guard.leave();
}

async fn leader(client: &Client) -> (Candidate, Term) {
    let candidate = LeaderLatch::new(client, A).unwrap().campaign();
    let term = candidate.gained().await.unwrap().clone();
    (candidate, term)
}

async fn member(client: &Client) -> Membership {
    Group::new(client, A).unwrap().join("me", "").unwrap().await.unwrap()
}

async fn kept(client: &Client) -> Kept {
    KeptNode::new(client, A).unwrap().keep().await.unwrap()
}

refused! { elections_and_members_name_their_operation_and_path |c|
    "Candidate::gained" A, {} LeaderLatch::new(c, A).unwrap().campaign().gained();
    "Candidate::lead" A, {} LeaderLatch::new(c, A).unwrap().campaign().lead(async |_| ());
    "Candidate::lead_blocking" A, {} LeaderLatch::new(c, A).unwrap().campaign().lead_blocking(|_, _| ());
    "Candidate::proclaim" A, { let (candidate, term) = leader(c).await; } candidate.proclaim(&term, b"");
    "Candidate::epoch" "/epoch", { let (candidate, term) = leader(c).await; } candidate.epoch(&term, "/epoch");
    "Candidate::participants" A, { let (candidate, _) = leader(c).await; } candidate.participants();
    "LeaderLatch::participants" A, {} LeaderLatch::new(c, A).unwrap().participants();
    "LeaderObserver::participants" A, {} LeaderObserver::new(c, A).unwrap().participants();
    "Kept::established" A, {} KeptNode::new(c, A).unwrap().keep();
    "Kept::detach" A, {} KeptNode::new(c, A).unwrap().keep().detach();
    "Kept::remove" A, { let kept = kept(c).await; } kept.remove();
    "Kept::withdraw" A, { let kept = kept(c).await; } kept.withdraw();
    "Membership::joined" "/a/me", {} Group::new(c, A).unwrap().join("me", "").unwrap();
    "Membership::leave" "/a/me", { let member = member(c).await; } member.leave();
    "Membership::withdraw" "/a/me", { let member = member(c).await; } member.withdraw();
    "Members::synced" A, {} Group::new(c, A).unwrap().members().unwrap().synced();
    "Members::caught_up" A, {} Group::new(c, A).unwrap().members().unwrap().caught_up();
    "Members::snapshot" A, {} after_load(c, Group::new(c, A).unwrap().members().unwrap(), Members::snapshot);
    "Share::leave" A,
        { let share = Partitioner::new(c, A, ["p"]).unwrap().join("me").unwrap(); drop(share.next().await.unwrap()); }
        share.leave();
}

refused! { caches_name_their_operation_and_path |c|
    "NodeCache::synced" A, {} NodeCache::new(c, A).unwrap().synced();
    "NodeCache::caught_up" A, {} NodeCache::new(c, A).unwrap().caught_up();
    "NodeCache::when" A, {} NodeCache::new(c, A).unwrap().when(|_| Some(()));
    "NodeCache::snapshot" A, {} after_load(c, NodeCache::new(c, A).unwrap(), NodeCache::snapshot);
    "ChildrenCache::synced" A, {} ChildrenCache::new(c, A).unwrap().synced();
    "ChildrenCache::caught_up" A, {} ChildrenCache::new(c, A).unwrap().caught_up();
    "ChildrenCache::settled" A, {} ChildrenCache::new(c, A).unwrap().settled(SECOND);
    "ChildrenCache::snapshot" A, {} after_load(c, ChildrenCache::new(c, A).unwrap(), ChildrenCache::snapshot);
    "ChildrenCache::get" A, {} after_load(c, ChildrenCache::new(c, A).unwrap(), |cache| cache.get("b"));
    "TreeCache::synced" A, {} TreeCache::new(c, A).unwrap().synced();
    "TreeCache::caught_up" A, {} TreeCache::new(c, A).unwrap().caught_up();
    "TreeCache::snapshot" A, {} after_load(c, TreeCache::new(c, A).unwrap(), TreeCache::snapshot);
    "TreeCache::get" "/a/b", {} after_load(c, TreeCache::new(c, A).unwrap(), |cache| cache.get("/a/b"));
    "TreeCache::children" "/a/b", {} after_load(c, TreeCache::new(c, A).unwrap(), |cache| cache.children("/a/b"));
}

fn value(client: &Client) -> SharedCount {
    SharedValue::new(client, A, Count).unwrap()
}

fn map(client: &Client) -> SharedMap<Count> {
    SharedMap::new(client, A, Count).unwrap()
}

fn number(client: &Client) -> AtomicNumber {
    AtomicNumber::new(client, A).unwrap()
}

fn releases(client: &Client) -> ConfigReleases<RawSettings> {
    ConfigReleases::new(client, A, RawSettings).unwrap()
}

refused! { writes_and_shared_data_name_their_operation_and_path |c|
    "update" A, {} update(c, A, |_| Change::set(""));
    "try_update" A, {} try_update(c, A, |_| Ok::<_, Error>(Change::set("")));
    "Update::run" A, {} Update::new(c, A).unwrap().run(|_| Change::set(""));
    "Update::try_run" A, {} Update::new(c, A).unwrap().try_run(|_| Ok::<_, Error>(Change::set("")));
    "transact" A, {} transact(c, RetryPolicy::default(), async |nodes| nodes.write(A, ""));
    // The function's own errors pass through unchanged.
    "getData" A, {} transact(c, RetryPolicy::default(), async |nodes| nodes.read(A).await.map(drop));
    "AtomicNumber::get" A, {} number(c).get();
    "AtomicNumber::get_in" A, {} transact(c, RetryPolicy::default(), async |nodes| number(c).get_in(nodes).await);
    "AtomicNumber::add" A, {} number(c).add(1);
    "AtomicNumber::set" A, {} number(c).set(1);
    "AtomicNumber::update" A, {} number(c).update(Some);
    "AtomicNumber::compare_and_set" A, {} number(c).compare_and_set(0, 1);
    "IdAllocator::take" A, {} IdAllocator::new(number(c), NonZeroU32::MIN).take();
    "SharedValue::synced" A, {} value(c).synced();
    "SharedValue::caught_up" A, {} value(c).caught_up();
    "SharedValue::current" A, {} after_load(c, value(c), SharedValue::current);
    "SharedValue::get_in" A, {} transact(c, RetryPolicy::default(), async |nodes| value(c).get_in(nodes).await);
    "SharedValue::set" A, {} value(c).set(&1);
    "SharedValue::set_if_missing" A, {} value(c).set_if_missing(&1);
    "SharedValue::update" A, {} value(c).update(|_| Some(1));
    "SharedValue::try_update" A, {} value(c).try_update(|_| Ok::<_, Error>(Some(1)));
    "SharedValue::compare_and_set" A, { let seen = value(c).synced().await.unwrap(); } value(c).compare_and_set(&seen, &1);
    "SharedMap::synced" A, {} map(c).synced();
    "SharedMap::caught_up" A, {} map(c).caught_up();
    "SharedMap::current" A, {} after_load(c, map(c), SharedMap::current);
    "SharedMap::set" "/a/b", {} map(c).set("b", &1);
    "SharedMap::set_if_missing" "/a/b", {} map(c).set_if_missing("b", &1);
    "SharedMap::remove" "/a/b", {} map(c).remove("b");
    "SharedMap::compare_and_set" "/a/b", { let seen = map(c).synced().await.unwrap(); } map(c).compare_and_set(&seen, "b", &1);
    "ConfigReleases::publish" A, {} releases(c).publish(&Settings::new());
    "ConfigReleases::publish_after" A,
        { let seen = releases(c).follow().unwrap().synced().await.unwrap(); }
        releases(c).publish_after(&seen, &Settings::new());
    "ConfigReleases::switch_to" A,
        { let name = releases(c).publish(&Settings::new()).await.unwrap(); } releases(c).switch_to(&name);
    "ConfigReleases::switch_after" A,
        {
            let name = releases(c).publish(&Settings::new()).await.unwrap();
            let seen = releases(c).follow().unwrap().synced().await.unwrap();
        }
        releases(c).switch_after(&seen, &name);
    "ConfigReleases::list" A, {} releases(c).list();
    "ConfigReleases::prune" A, {} releases(c).prune();
    "FollowedRelease::synced" A, {} releases(c).follow().unwrap().synced();
    "FollowedRelease::caught_up" A, {} releases(c).follow().unwrap().caught_up();
    "FollowedRelease::current" A, {} after_load(c, releases(c).follow().unwrap(), FollowedRelease::current);
}

fn work(client: &Client) -> WorkQueue {
    WorkQueue::new(client, A).unwrap()
}

/// Returns a delivery, and the path of its item.
async fn delivery(client: &Client) -> (Delivery, String) {
    work(client).put(b"").await.unwrap();
    let delivery = work(client).take().await.unwrap();
    let path = delivery.item().path().to_owned();
    (delivery, path)
}

refused! { queues_name_their_operation_and_path |c|
    "Queue::put" A, {} Queue::new(c, A).unwrap().put(b"");
    "Queue::take" A, {} Queue::new(c, A).unwrap().take();
    "Queue::take_timeout" A, {} Queue::new(c, A).unwrap().take_timeout(LIMIT);
    "Queue::try_take" A, {} Queue::new(c, A).unwrap().try_take();
    "Queue::len" A, {} Queue::new(c, A).unwrap().len();
    "Queue::is_empty" A, {} Queue::new(c, A).unwrap().is_empty();
    "PriorityQueue::put" A, {} PriorityQueue::new(c, A).unwrap().put(1, b"");
    "PriorityQueue::take" A, {} PriorityQueue::new(c, A).unwrap().take();
    "DelayQueue::put" A, {} DelayQueue::new(c, A, now).unwrap().put(SystemTime::UNIX_EPOCH, b"");
    "DelayQueue::take" A, {} DelayQueue::new(c, A, now).unwrap().take();
    "IdQueue::put" A, {} IdQueue::new(c, A).unwrap().put("id", b"");
    "IdQueue::take" A, {} IdQueue::new(c, A).unwrap().take();
    "IdQueue::remove" A, {} IdQueue::new(c, A).unwrap().remove("id");
    "WorkQueue::put" A, {} work(c).put(b"");
    "WorkQueue::put_all" A, {} work(c).put_all(&[b""]);
    "WorkQueue::take" A, {} work(c).take();
    "WorkQueue::take_timeout" A, {} work(c).take_timeout(LIMIT);
    "WorkQueue::try_take" A, {} work(c).try_take();
    "WorkQueue::len" A, {} work(c).len();
    "Delivery::ack" &item, { let (delivery, item) = delivery(c).await; } delivery.ack();
    "Delivery::ack_with" &item, { let (delivery, item) = delivery(c).await; } delivery.ack_with(async |_| Ok(()));
    "Delivery::nack" &item, { let (delivery, item) = delivery(c).await; } delivery.nack();
    "Delivery::nack_after" &item, { let (delivery, item) = delivery(c).await; } delivery.nack_after(SECOND);
    "Delivery::requeue_at_tail" &item, { let (delivery, item) = delivery(c).await; } delivery.requeue_at_tail();
    "Delivery::divert" &item, { let (delivery, item) = delivery(c).await; } delivery.divert();
}

#[cfg(feature = "discovery")]
mod services {
    use zk_proto::recipes::discovery::{
        Discovery, ServiceDirectory, ServiceInstance, ServiceProvider, ServiceRegistration, Strategy,
    };

    use super::*;

    fn register(client: &Client) -> ServiceRegistration {
        Discovery::new(client, A).unwrap().register(&ServiceInstance::new("b", "me")).unwrap()
    }

    fn directory(client: &Client) -> ServiceDirectory {
        Discovery::new(client, A).unwrap().directory("b").unwrap()
    }

    fn provider(client: &Client) -> ServiceProvider {
        directory(client).provider(Strategy::RoundRobin)
    }

    refused! { discovery_names_its_operation_and_path |c|
        "Discovery::services" A, {} Discovery::new(c, A).unwrap().services();
        "ServiceRegistration::registered" "/a/b/me", {} register(c);
        "ServiceRegistration::unregister" "/a/b/me", { let own = register(c).await.unwrap(); } own.unregister();
        "ServiceRegistration::withdraw" "/a/b/me", { let own = register(c).await.unwrap(); } own.withdraw();
        "ServiceDirectory::synced" "/a/b", {} directory(c).synced();
        "ServiceDirectory::caught_up" "/a/b", {} directory(c).caught_up();
        "ServiceDirectory::snapshot" "/a/b", {} after_load(c, directory(c), ServiceDirectory::snapshot);
        "ServiceProvider::synced" "/a/b", {} provider(c).synced();
        "ServiceProvider::caught_up" "/a/b", {} provider(c).caught_up();
        "ServiceProvider::pick" "/a/b", {} after_load(c, provider(c), ServiceProvider::pick);
        "ServiceProvider::pick_for" "/a/b", {} after_load(c, provider(c), |provider| provider.pick_for("key"));
        "ServiceProvider::all" "/a/b", {} after_load(c, provider(c), ServiceProvider::all);
    }
}

#[test]
fn the_error_of_a_sent_call_has_its_whole_path_whatever_the_length() {
    run(async |env| {
        let name: String = ('a'..='z').cycle().take(70).collect();
        for path in (1..=name.len()).rev().map(|len| format!("/{}", &name[..len])) {
            let error = env.client.get_data(&path).send().await.unwrap_err();

            assert_eq!(error.path(), Some(&*path));
        }
    });
}
