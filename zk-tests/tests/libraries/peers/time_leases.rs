//! Leases for a time: kazoo's `NonBlockingLease`.
//!
//! kazoo runs in another process. Its request is `lease obtain PATH HOLDER SECONDS`.

use std::time::{Duration, SystemTime};

use zk_blocking::{
    Client, Wait,
    recipes::{Leased, TimeLease},
};

use super::prelude::*;

const HOUR: Duration = Duration::from_secs(3_600);

fn lease(client: &Client, holder: &str) -> TimeLease {
    TimeLease::new(client, "/lease", holder, SystemTime::now).unwrap()
}

/// Tries to obtain the lease for an hour. Returns `None` on success, or else the name of its
/// holder.
#[track_caller]
fn obtain_or_get_holder(lease: &TimeLease) -> Option<String> {
    match block_on(lease.try_obtain(HOUR)).unwrap() {
        Leased::Obtained { .. } => None,
        Leased::Held { holder, until } => {
            let rest = until.duration_since(SystemTime::now()).expect("it has not run out");
            assert!(rest <= HOUR, "{rest:?}");
            Some(holder)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_side_does_not_obtain_a_lease_of_the_other() {
    let (context, client) = connected();
    let kazoo = context.kazoo();
    // Create a persistent node. Our client would make it a container, which the server could delete
    // between kazoo's existence check and its create.
    client.create("/lease", b"").wait().unwrap();
    let ours = lease(&client, "ours");
    assert_eq!(obtain_or_get_holder(&ours), None);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "no");
    assert_eq!(kazoo.request("lease obtain /lease ours 3600"), "yes", "by the same name it is renewed");
    assert_eq!(obtain_or_get_holder(&ours), None, "likewise");

    assert!(block_on(ours.give_up()).unwrap());
    // A holder name that needs escaping in JSON.
    let name = "m\u{f6}we\"\\";
    assert_eq!(kazoo.request(&format!("lease obtain /lease {name} 3600")), "yes");
    assert_eq!(obtain_or_get_holder(&ours).as_deref(), Some(name));
    assert_eq!(obtain_or_get_holder(&lease(&client, name)), None);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "no");
}

#[test]
fn a_lease_that_has_run_out_is_obtained_by_the_other_side() {
    let (context, client) = connected();
    let kazoo = context.kazoo();
    let killable_peer = context.killable_peer(Library::Kazoo);
    assert_eq!(killable_peer.request("lease obtain /lease victim 1800"), "yes");
    // The process is gone, but its lease has not expired.
    killable_peer.kill();
    assert_eq!(obtain_or_get_holder(&lease(&client, "ours")).as_deref(), Some("victim"));
    // On a clock that is an hour ahead, the victim's 30 minutes are over.
    let late = TimeLease::new(&client, "/lease", "late", || SystemTime::now() + HOUR).unwrap();
    assert_eq!(obtain_or_get_holder(&late), None);
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "no");

    // The same holder renews with a clock that is two hours behind, so the lease ends in the past.
    let early = TimeLease::new(&client, "/lease", "late", || SystemTime::now() - 2 * HOUR).unwrap();
    assert_eq!(obtain_or_get_holder(&early), None, "the holder shortens its own lease");
    assert_eq!(kazoo.request("lease obtain /lease kazoo 3600"), "yes");
}
