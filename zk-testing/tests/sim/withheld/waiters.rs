//! Waiters and holders.

use std::future::Future;
use std::pin::pin;

use zk_proto::{
    code::{ErrorCode, OpCode},
    recipes::{
        Barrier, DoubleBarrier, KeptNode, LeaderLatch, Lock, LockStatus, Loss, Maximum, PriorityQueue, Queue,
        Semaphore, WhenFull, WorkQueue,
    },
    record::Acl,
};

use super::{BOUND, Bench, MOMENT};

/// Lets a waiter begin, withholds the event that it waits for by `change`, and returns its result.
#[track_caller]
fn after_withheld<T>(bench: &mut Bench, waiter: impl Future<Output = T>, change: impl FnOnce(&mut Bench)) -> T {
    let mut waiter = pin!(waiter);
    assert!(bench.within(MOMENT, waiter.as_mut()).is_none(), "it has to wait");
    change(bench);
    assert!(bench.within(MOMENT, waiter.as_mut()).is_none(), "the event was withheld");
    bench.within(BOUND, waiter).expect("it notices the change")
}

#[test]
fn a_lock_is_acquired_after_a_hidden_holder_has_left() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let guard = bench.ok(Lock::new(&owner, "/lock").unwrap().acquire());

        let acquired = after_withheld(&mut bench, Lock::new(&reader, "/lock").unwrap().acquire(), |bench| {
            bench.hide(guard.path());
            bench.ok(guard.release());
        });

        assert_eq!(acquired.unwrap().status(), LockStatus::Held);
    }
}

#[test]
fn a_holder_learns_that_its_hidden_node_was_deleted() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let guard = bench.ok(Lock::new(&reader, "/lock").unwrap().acquire());

        after_withheld(&mut bench, guard.lost(), |bench| {
            bench.hide(guard.path());
            bench.ok(owner.delete(guard.path()));
        });

        assert_eq!(guard.status(), LockStatus::Lost(Loss::Removed));
    }
}

#[test]
fn a_follower_leads_after_a_hidden_leader_has_left() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let leader = LeaderLatch::new(&owner, "/latch").unwrap().campaign();
        bench.pass(MOMENT);
        let node = format!("/latch/{}", bench.server.children("/latch").unwrap()[0]);
        let follower = LeaderLatch::new(&reader, "/latch").unwrap().campaign();

        let gained = after_withheld(&mut bench, follower.gained(), |bench| {
            bench.hide(&node);
            drop(leader);
        });

        assert!(gained.is_ok() && follower.is_leading());
    }
}

#[test]
fn a_semaphore_is_acquired_after_a_lease_was_released_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let lease = bench.within(MOMENT, Semaphore::new(&owner, "/sem", 1).unwrap().acquire()).unwrap().unwrap();

        let acquired = after_withheld(&mut bench, Semaphore::new(&reader, "/sem", 1).unwrap().acquire(), |bench| {
            bench.hide("/sem/leases");
            bench.ok(lease.release());
            bench.show("/sem/leases");
        });

        assert_eq!(acquired.unwrap().status(), LockStatus::Held);
    }
}

#[test]
fn a_semaphore_is_acquired_after_its_maximum_was_raised_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        bench.ok(owner.create("/max", &1_i32.to_be_bytes()));
        let semaphore = Semaphore::new(&reader, "/sem", Maximum::Node("/max".into())).unwrap();

        let acquired = after_withheld(&mut bench, semaphore.acquire_many(2), |bench| {
            bench.hide("/max");
            bench.ok(owner.set_data("/max", &2_i32.to_be_bytes()));
            bench.show("/max");
        });

        assert_eq!(acquired.unwrap().len(), 2);
    }
}

#[test]
fn a_consumer_takes_an_item_that_was_put_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();

        let taken = after_withheld(&mut bench, Queue::new(&reader, "/queue").unwrap().take(), |bench| {
            bench.hide("/queue");
            _ = bench.ok(Queue::new(&owner, "/queue").unwrap().put(b"item"));
            bench.show("/queue");
        });

        assert!(taken.is_ok());
        assert_eq!(bench.server.children("/queue"), Some(Vec::new()));
    }
}

#[test]
fn a_producer_puts_after_room_was_made_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let queue = Queue::new(&reader, "/queue").unwrap().limit(1, WhenFull::Wait);
        _ = bench.ok(queue.put(b"first"));

        let put = after_withheld(&mut bench, queue.put(b"second"), |bench| {
            bench.hide("/queue");
            _ = bench.ok(Queue::new(&owner, "/queue").unwrap().take());
            bench.show("/queue");
        });

        assert!(put.is_ok());
        assert_eq!(bench.server.children("/queue").unwrap().len(), 1);
    }
}

#[test]
fn a_worker_takes_an_item_that_was_put_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();

        let taken = after_withheld(&mut bench, WorkQueue::new(&reader, "/work").unwrap().take(), |bench| {
            let nodes = bench.server.dump("/work");
            nodes.iter().for_each(|node| bench.hide(&node.path));
            _ = bench.ok(WorkQueue::new(&owner, "/work").unwrap().put(b"item"));
            nodes.iter().for_each(|node| bench.show(&node.path));
        });

        assert_eq!(taken.unwrap().item().data(), &b"item"[..]);
    }
}

#[test]
fn a_worker_takes_an_item_that_the_first_in_line_leaves() {
    let mut bench = Bench::new();
    let (owner, reader) = bench.clients();
    let theirs = WorkQueue::new(&owner, "/work").unwrap();
    let mut hanging = pin!(theirs.take());
    assert!(bench.within(MOMENT, hanging.as_mut()).is_none());

    let taken = after_withheld(&mut bench, WorkQueue::new(&reader, "/work").unwrap().take(), |bench| {
        _ = bench.ok(theirs.put(b"item"));
    });

    assert_eq!(taken.unwrap().item().data(), &b"item"[..]);
}

#[test]
fn a_busy_consumer_of_a_long_queue_finds_an_item_that_was_hidden_at_first() {
    let mut bench = Bench::new();
    let (owner, reader) = bench.clients();
    let producer = PriorityQueue::new(&owner, "/queue").unwrap();
    let consumer = PriorityQueue::new(&reader, "/queue").unwrap();
    for _ in 0..200 {
        _ = bench.ok(producer.put(5, b"later"));
    }
    for _ in 0..3 {
        _ = bench.ok(consumer.take());
    }
    _ = bench.ok(producer.clone().acl(&Acl::creator_all()).put(1, b"urgent"));
    let is_urgent = |data: &[u8]| data.ends_with(b"urgent");
    let nodes = bench.server.dump("/queue");
    let urgent = &nodes.iter().find(|node| node.data.as_deref().is_some_and(is_urgent)).unwrap().path;
    bench.show(urgent);

    for _ in 0..10 {
        bench.pass(BOUND / 10);
        _ = bench.ok(consumer.take());
    }

    assert_eq!(bench.server.node(urgent), None);
}

#[test]
fn a_barrier_is_passed_after_it_was_removed_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        bench.ok(Barrier::new(&owner, "/barrier").unwrap().set());

        let passed = after_withheld(&mut bench, Barrier::new(&reader, "/barrier").unwrap().wait(), |bench| {
            bench.hide("/barrier");
            bench.ok(owner.delete("/barrier"));
        });

        assert_eq!(passed, Ok(()));
    }
}

#[test]
fn a_double_barrier_is_entered_after_it_was_opened_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let other = DoubleBarrier::new(&owner, "/room", 2).unwrap().acl(&Acl::creator_all());
        let mut inside = None;

        let entered = after_withheld(&mut bench, DoubleBarrier::new(&reader, "/room", 2).unwrap().enter(), |bench| {
            inside = Some(bench.ok(other.enter()));
            bench.show("/room/ready");
        });

        assert!(entered.is_ok());
    }
}

#[test]
fn a_kept_node_comes_back_after_it_was_deleted_unseen() {
    for mut bench in Bench::both() {
        let (owner, reader) = bench.clients();
        let _kept = KeptNode::new(&reader, "/kept").unwrap().keep();
        bench.pass(MOMENT);

        bench.hide("/kept");
        bench.ok(owner.delete("/kept"));
        bench.pass(MOMENT);
        assert_eq!(bench.server.node("/kept"), None);
        bench.pass(BOUND);

        assert!(bench.server.node("/kept").is_some());
    }
}

#[test]
fn a_wait_survives_one_denied_check_and_fails_after_the_second() {
    let mut bench = Bench::new();
    let (owner, reader) = bench.clients();
    bench.ok(Barrier::new(&owner, "/barrier").unwrap().set());
    let barrier = Barrier::new(&reader, "/barrier").unwrap();
    let mut wait = pin!(barrier.wait());
    bench.within(MOMENT, wait.as_mut());
    let before = bench.requests(OpCode::Exists);

    bench.hide("/barrier");
    while bench.requests(OpCode::Exists) == before {
        assert_eq!(bench.within(MOMENT, wait.as_mut()), None);
    }
    bench.show("/barrier");
    assert_eq!(bench.within(3 * BOUND, wait.as_mut()), None);
    bench.hide("/barrier");

    assert_eq!(bench.within(2 * BOUND, wait).unwrap().unwrap_err().code(), Some(ErrorCode::NoAuth));
}

#[test]
fn a_throttled_check_is_made_again() {
    let mut bench = Bench::new();
    let (owner, reader) = bench.clients();
    bench.ok(Barrier::new(&owner, "/barrier").unwrap().set());
    let barrier = Barrier::new(&reader, "/barrier").unwrap();
    let mut wait = pin!(barrier.wait());
    bench.within(MOMENT, wait.as_mut());

    bench.hide("/barrier");
    bench.ok(owner.delete("/barrier"));
    bench.server.throttle_request(OpCode::Exists);

    assert_eq!(bench.within(2 * BOUND, wait), Some(Ok(())));
}
