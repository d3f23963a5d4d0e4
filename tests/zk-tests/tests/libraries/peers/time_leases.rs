//! `TimeLease` together with kazoo's `NonBlockingLease`.
//!
//! The request `lease obtain PATH HOLDER SECONDS` makes kazoo try to obtain a lease, and it answers
//! `yes` or `no`. A lease ends at a wall-clock time, not with its holder's session.

use std::time::{Duration, SystemTime};

use zk_blocking::{
    Client, ErrorKind, Wait,
    recipes::{MultiTimeLease, TimeLease},
};

use super::prelude::*;

const HOUR: Duration = Duration::from_hours(1);

fn lease(client: &Client, holder: &str) -> TimeLease {
    TimeLease::new(client, "/lease", holder, SystemTime::now).unwrap()
}

#[derive(Debug, PartialEq)]
enum LeaseAttempt {
    Obtained,
    HeldBy(String),
}

#[track_caller]
fn obtain_for_an_hour(lease: &TimeLease) -> LeaseAttempt {
    let Err(error) = block_on(lease.obtain_now(HOUR)) else { return LeaseAttempt::Obtained };
    match error.kind() {
        ErrorKind::NotAcquired { holder: Some(holder), until: Some(until), .. } => {
            let remaining = until.duration_since(SystemTime::now()).expect("a held lease ends in the future");
            assert!(remaining <= HOUR, "{remaining:?}");
            LeaseAttempt::HeldBy(holder.clone())
        }
        _ => panic!("{error}"),
    }
}

#[test]
fn one_side_does_not_obtain_a_lease_of_the_other() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    // Create a persistent node. Our client would make it a container, which the server could delete
    // between kazoo's existence check and its create.
    client.create("/lease", b"").wait().unwrap();
    let ours = lease(&client, "ours");
    assert_eq!(obtain_for_an_hour(&ours), LeaseAttempt::Obtained);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "no");
    assert_eq!(kazoo.request("lease obtain /lease ours 3600"), "yes", "the same holder name should renew");
    assert_eq!(obtain_for_an_hour(&ours), LeaseAttempt::Obtained, "our client should renew the lease too");

    assert!(block_on(ours.give_up()).unwrap());
    // A holder name that needs escaping in JSON.
    let name = "m\u{f6}we\"\\";
    assert_eq!(kazoo.request(&format!("lease obtain /lease {name} 3600")), "yes");
    assert_eq!(obtain_for_an_hour(&ours), LeaseAttempt::HeldBy(name.into()));
    assert_eq!(obtain_for_an_hour(&lease(&client, name)), LeaseAttempt::Obtained);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "no");
}

#[test]
fn a_lease_that_has_run_out_is_obtained_by_the_other_side() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let killable_peer = context.killable_peer(Library::Kazoo);
    assert_eq!(killable_peer.request("lease obtain /lease victim 1800"), "yes");
    // The process is gone, but its lease has not expired.
    killable_peer.kill();
    assert_eq!(obtain_for_an_hour(&lease(&client, "ours")), LeaseAttempt::HeldBy("victim".into()));
    // On a clock that is an hour ahead, the victim's 30 minutes are over.
    let ahead = TimeLease::new(&client, "/lease", "late", || SystemTime::now() + HOUR).unwrap();
    assert_eq!(obtain_for_an_hour(&ahead), LeaseAttempt::Obtained);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "no");

    // With a clock that is two hours behind, a new lease ends in the past.
    assert_eq!(block_on(ahead.give_up()), Ok(true));
    let behind = TimeLease::new(&client, "/lease", "late", || SystemTime::now() - 2 * HOUR).unwrap();
    assert_eq!(obtain_for_an_hour(&behind), LeaseAttempt::Obtained);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "yes");
}

#[test]
fn both_sides_share_a_set_of_leases() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let ours = MultiTimeLease::new(&client, "/leases", 2, "ours", SystemTime::now).unwrap();

    assert_eq!(kazoo.request("leases obtain /leases 2 first 3600"), "yes");
    assert_eq!(block_on(ours.obtain_now(HOUR).or_none()).unwrap().map(|(number, _)| number), Some(1));
    assert_eq!(kazoo.request("leases obtain /leases 2 third 3600"), "no");
}
