//! Conformance scenarios for [`TimeLease`] and [`MultiTimeLease`], which expire at a wall-clock
//! time. Each scenario controls that clock.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use zk_proto::{
    client::{Client, Error, ErrorKind},
    recipes::{MultiTimeLease, TimeLease},
};

use crate::conformance::{TestContext, assert_not_a_value, assert_persistent, losing_replies, with_timeout};

const HOUR: Duration = Duration::from_hours(1);

/// A clock that the scenario sets, in hours.
#[derive(Clone, Default)]
struct Clock(Arc<AtomicU64>);

impl Clock {
    fn advance_hours(&self, hours: u64) {
        self.0.fetch_add(hours, Ordering::Relaxed);
    }

    fn now(&self) -> SystemTime {
        at_hour(self.0.load(Ordering::Relaxed))
    }

    /// Returns a handle with which `holder` competes for `/leases/job`, using this clock.
    fn lease(&self, client: &Client, holder: &str) -> TimeLease {
        let clock = self.clone();
        TimeLease::new(client, "/leases/job", holder, move || clock.now()).unwrap()
    }
}

/// Hour 0 is 2001-09-09T01:46:40 UTC.
fn at_hour(hour: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000) + HOUR * u32::try_from(hour).unwrap()
}

/// Asserts that a caller was refused, because `expected_holder` has the lease until `hour`.
#[track_caller]
fn assert_held(result: Result<SystemTime, Error>, expected_holder: &str, hour: u64) {
    let error = result.unwrap_err();
    let ErrorKind::NotAcquired { holder, until, .. } = error.kind() else { panic!("{error}") };
    assert_eq!(holder.as_deref(), Some(expected_holder));
    assert_eq!(*until, Some(at_hour(hour)));
    assert!(error.is_certainly_not_applied());
}

pub async fn a_lease_is_held_until_it_expires_and_then_taken_over(context: TestContext) {
    let client = context.client().await;
    let clock = Clock::default();
    let ours = clock.lease(&client, "us");
    let theirs = clock.lease(&client, "them");
    assert_eq!(with_timeout(ours.obtain_now(2 * HOUR)).await.unwrap(), at_hour(2));
    // A shorter renewal does not move the end back.
    assert_eq!(with_timeout(ours.obtain_now(HOUR)).await.unwrap(), at_hour(2));
    clock.advance_hours(1);
    assert_held(with_timeout(theirs.obtain_now(HOUR)).await, "us", 2);

    // Hour 2 is the exact expiry time, at which the lease already counts as free.
    clock.advance_hours(1);
    assert_eq!(with_timeout(theirs.obtain_now(HOUR)).await.unwrap(), at_hour(3));
    assert_held(with_timeout(ours.obtain_now(HOUR)).await, "them", 3);
}

pub async fn a_lease_has_kazoos_format_and_leaves_no_other_node(context: TestContext) {
    let client = context.client().await;
    let clock = Clock::default();
    assert_eq!(with_timeout(clock.lease(&client, "host-7").obtain_now(HOUR)).await.unwrap(), at_hour(1));

    let (data, _) = client.get_data("/leases/job/lease_holder").await.unwrap();
    let expected = br#"{"version": 1, "holder": "host-7", "end": "2001-09-09T02:46:40"}"#;
    assert_eq!(data, expected.as_slice());
    assert_persistent(&context, &client, &["/leases/job/lease_holder"]).await;
    // `obtain_now` takes a lock below the same parent. That lock's node must be gone again.
    let children = client.get_children("/leases/job").await.unwrap().0;
    assert_eq!(children.iter().collect::<Vec<_>>(), ["lease_holder"], "the lock is released");
}

pub async fn a_lease_that_cannot_be_decoded_is_left_alone(context: TestContext) {
    let client = context.client().await;
    let clock = Clock::default();
    assert_eq!(with_timeout(clock.lease(&client, "us").obtain_now(HOUR)).await.unwrap(), at_hour(1));
    let newer_format = br#"{"version": 2, "holders": ["us"]}"#.as_slice();
    for data in [newer_format, b"", b"us"] {
        client.set_data("/leases/job/lease_holder", data).await.unwrap();
        assert_not_a_value(with_timeout(clock.lease(&client, "us").obtain_now(HOUR)).await, "is not a lease");
        assert_eq!(client.get_data("/leases/job/lease_holder").await.unwrap().0, data);
    }
}

pub async fn a_lease_is_given_up_by_its_holder_only(context: TestContext) {
    let client = context.client().await;
    let clock = Clock::default();
    let ours = clock.lease(&client, "us");
    let theirs = clock.lease(&client, "them");
    assert!(!with_timeout(ours.give_up()).await.unwrap());
    assert_eq!(with_timeout(ours.obtain_now(HOUR)).await.unwrap(), at_hour(1));

    assert!(!with_timeout(theirs.give_up()).await.unwrap());
    assert_held(with_timeout(theirs.obtain_now(HOUR)).await, "us", 1);
    assert!(with_timeout(ours.give_up()).await.unwrap());
    assert_eq!(with_timeout(theirs.obtain_now(HOUR)).await.unwrap(), at_hour(1));
}

pub async fn of_several_leases_each_holder_gets_the_first_that_is_free(context: TestContext) {
    let client = context.client().await;
    let clock = Clock::default();
    let lease_count = 2;
    let lease = |holder: &str| {
        let clock = clock.clone();
        MultiTimeLease::new(&client, "/leases/many", lease_count, holder, move || clock.now()).unwrap()
    };
    assert_eq!(with_timeout(lease("a").obtain_now(HOUR).or_none()).await.unwrap(), Some((0, at_hour(1))));
    assert_eq!(with_timeout(lease("b").obtain_now(2 * HOUR).or_none()).await.unwrap(), Some((1, at_hour(2))));
    assert_eq!(with_timeout(lease("c").obtain_now(HOUR).or_none()).await.unwrap(), None);

    clock.advance_hours(1);
    // Lease 0 has expired, but `b` renews its own, and leaves that one to `c`.
    assert_eq!(with_timeout(lease("b").obtain_now(2 * HOUR).or_none()).await.unwrap(), Some((1, at_hour(3))));
    assert_eq!(with_timeout(lease("c").obtain_now(HOUR).or_none()).await.unwrap(), Some((0, at_hour(2))));

    clock.advance_hours(2);
    // Both leases have expired, and `a` gets the lower index.
    assert_eq!(with_timeout(lease("a").obtain_now(HOUR).or_none()).await.unwrap(), Some((0, at_hour(4))));
}

/// Both calls must report success despite the lost reply. In particular, `give_up` may find on a
/// retry that its first attempt has already freed the lease, and must return `true` nevertheless.
pub async fn whichever_reply_is_lost_a_lease_is_obtained(context: TestContext) {
    losing_replies(&context, async |client, path, _| {
        let lease = TimeLease::new(&client, &format!("{path}/lease"), "us", || at_hour(0)).unwrap();
        assert_eq!(with_timeout(lease.obtain_now(HOUR)).await.unwrap(), at_hour(1));
        assert!(with_timeout(lease.give_up()).await.unwrap());
    })
    .await;
}
