//! Locks, semaphores, elections and leases admit no more holders than they should.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::{Duration, SystemTime},
};

use zk_blocking::{Client, recipes::*};
use zk_tests::program::wait_until;

use super::{ROUND_TRIP, ROUNDS, Run, paced_rounds, with_each_side_distant};
use crate::peers::prelude::*;

/// Acquires a lock, calls its argument, and releases the lock.
type Turn = Box<dyn Fn(&dyn Fn()) + Send>;

/// The units that all holders together may use. A worker's turn takes [`EXCLUSIVE`] or [`SHARED`].
const CAPACITY: usize = 2;
const EXCLUSIVE: usize = CAPACITY;
const SHARED: usize = 1;

fn our_turn<G>(run: &Run, acquire: impl Fn(&Client) -> G + Send + 'static) -> Turn {
    let client = run.client();
    Box::new(move |work| {
        let _guard = acquire(&client);
        work();
    })
}

fn their_turn(run: &Run, recipe: &'static str, arguments: &'static str) -> Turn {
    let peer = run.peer();
    let path = arguments.split(' ').next().unwrap();
    Box::new(move |work| {
        assert_eq!(peer.request(&format!("{recipe} acquire {arguments}")), "held");
        work();
        peer.request(&format!("{recipe} release {path}"));
    })
}

fn their_term(run: &Run, recipe: &'static str) -> Turn {
    let peer = run.peer();
    Box::new(move |work| {
        peer.request(&format!("{recipe} stand /l theirs"));
        assert_eq!(peer.request(&format!("{recipe} lead /l")), "leads");
        work();
        peer.request(&format!("{recipe} resign /l"));
    })
}

/// Lets all workers take turns until each has had its rounds, so a worker that starves times out.
fn assert_take_turns(workers: [(usize, Turn); 4]) {
    let in_use = &AtomicUsize::new(0);
    let most_in_use = &AtomicUsize::new(0);
    // Each worker holds a clone until it has had its rounds, or panics.
    let unfinished = Arc::new(());
    let unfinished_workers = &Arc::downgrade(&unfinished);
    thread::scope(move |scope| {
        for (units, turn) in workers {
            let unfinished = unfinished.clone();
            let work = move |time| {
                most_in_use.fetch_max(in_use.fetch_add(units, SeqCst) + units, SeqCst);
                thread::sleep(time);
                in_use.fetch_sub(units, SeqCst);
            };
            scope.spawn(move || {
                // Short turns provoke races, and long ones reveal an overlap.
                let mut times = [Duration::ZERO, ROUND_TRIP].into_iter().cycle();
                times.by_ref().take(ROUNDS).for_each(|time| turn(&|| work(time)));
                drop(unfinished);
                times.take_while(|_| unfinished_workers.strong_count() > 0).for_each(|time| turn(&|| work(time)));
            });
        }
    });
    assert!(most_in_use.load(SeqCst) <= CAPACITY, "too many holders at once");
}

fn two_of_each(units: usize, ours: impl Fn() -> Turn, theirs: impl Fn() -> Turn) -> [(usize, Turn); 4] {
    [ours(), ours(), theirs(), theirs()].map(|turn| (units, turn))
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_lock_has_one_holder() {
    for (library, layout, arguments) in [
        (Library::Curator, LockLayout::Curator, "/l"),
        (Library::Kazoo, LockLayout::Kazoo, "/l"),
        (Library::Kazoo, LockLayout::default(), "/l theirs lock-"),
    ] {
        let acquire =
            move |client: &Client| block_on(Lock::new(client, "/l").unwrap().layout(layout).acquire()).unwrap();
        with_each_side_distant(library, |run| {
            run.ensure_path_for_kazoo("/l");
            assert_take_turns(two_of_each(EXCLUSIVE, || our_turn(run, acquire), || their_turn(run, "lock", arguments)));
        });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_multi_lock_has_one_holder() {
    let acquire = |client: &Client| block_on(MultiLock::new(client, ["/a", "/b"]).unwrap().acquire()).unwrap();
    with_each_side_distant(Library::Curator, |run| {
        assert_take_turns(two_of_each(EXCLUSIVE, || our_turn(run, acquire), || their_turn(run, "multi", "/a /b")));
    });
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_writer_excludes_all_others() {
    for (library, layout) in [(Library::Curator, RwLockLayout::Curator), (Library::Kazoo, RwLockLayout::Kazoo)] {
        let lock = move |client: &Client| RwLock::new(client, "/l").unwrap().layout(layout);
        with_each_side_distant(library, |run| {
            run.ensure_path_for_kazoo("/l");
            assert_take_turns([
                (SHARED, our_turn(run, move |client| block_on(lock(client).read()).unwrap())),
                (EXCLUSIVE, our_turn(run, move |client| block_on(lock(client).write()).unwrap())),
                (SHARED, their_turn(run, "read", "/l")),
                (EXCLUSIVE, their_turn(run, "write", "/l")),
            ]);
        });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_semaphore_keeps_its_maximum() {
    for (library, layout, leases, recipe, arguments) in [
        (Library::Curator, SemaphoreLayout::Curator, 1_u32, "semaphore-mutex", "/l"),
        (Library::Curator, SemaphoreLayout::Curator, 2, "semaphore", "/l 2"),
        (Library::Kazoo, SemaphoreLayout::Kazoo, 2, "semaphore", "/l 2"),
    ] {
        let units = CAPACITY / leases as usize;
        let acquire = move |client: &Client| {
            block_on(Semaphore::new(client, "/l", leases).unwrap().layout(layout).acquire()).unwrap()
        };
        with_each_side_distant(library, |run| {
            run.ensure_path_for_kazoo("/l-__lock__");
            assert_take_turns(two_of_each(units, || our_turn(run, acquire), || their_turn(run, recipe, arguments)));
        });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn an_election_has_one_leader_and_an_observer_keeps_up() {
    for (library, layout, recipe) in [
        (Library::Curator, ElectionLayout::Curator, "latch"),
        (Library::Curator, ElectionLayout::CuratorSelector, "selector"),
        (Library::Kazoo, ElectionLayout::Kazoo, "election"),
    ] {
        let lead = move |client: &Client| {
            let candidate = LeaderLatch::new(client, "/l").unwrap().layout(layout).campaign();
            _ = block_on(candidate.gained()).unwrap();
            candidate
        };
        with_each_side_distant(library, |run| {
            run.ensure_path_for_kazoo("/l");
            let client = run.client();
            let observation = LeaderObserver::new(&client, "/l").unwrap().layout(layout).observe();

            assert_take_turns(two_of_each(EXCLUSIVE, || our_turn(run, lead), || their_term(run, recipe)));

            wait_until("the observer sees no leader", || matches!(observation.leader(), Ok(None)));
            their_term(run, recipe)(&|| {
                wait_until("the observer sees a leader", || matches!(observation.leader(), Ok(Some(_))))
            });
        });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_time_lease_goes_to_one_side() {
    // Both sides race for the first lease that neither has been granted or denied.
    let compete = |next: &AtomicUsize, obtain: &dyn Fn(&str) -> bool| {
        let obtained = paced_rounds().filter_map(|_| {
            let number = next.load(SeqCst);
            let is_obtained = obtain(&format!("/lease-{number}"));
            next.fetch_max(number + 1, SeqCst);
            is_obtained.then_some(number)
        });
        obtained.collect::<Vec<_>>()
    };
    let obtain = |client: &Client, path: &str| {
        let lease = TimeLease::new(client, path, "ours", SystemTime::now).unwrap();
        block_on(lease.obtain_now(Duration::from_hours(1)).or_none()).unwrap().is_some()
    };
    with_each_side_distant(Library::Kazoo, |run| {
        let next = AtomicUsize::new(0);

        let obtained = run.race(
            |client| compete(&next, &|path| obtain(client, path)),
            |peer| compete(&next, &|path| peer.request(&format!("lease obtain {path} theirs 3600")) == "yes"),
        );

        let mut obtained = obtained.concat();
        obtained.sort_unstable();
        assert_eq!(obtained, Vec::from_iter(0..next.into_inner()));
    });
}
