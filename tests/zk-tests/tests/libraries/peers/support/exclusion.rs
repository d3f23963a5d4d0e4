//! Checks which contenders wait for which, when several libraries compete for a lock or a lease.

use std::{
    fmt::{self, Debug},
    future::Future,
};

use zk_blocking::Client;

use super::{
    context::{TestContext, context_and_client},
    peer::{Peer, PeerRequest},
    polled_future::{PolledFuture, block_on},
};

/// A lock or lease that a contender holds, with the way to release it. If the contender is a
/// Curator or kazoo session, only [`Guard::release`] releases; dropping the guard does not.
pub(crate) struct Guard(Box<dyn FnOnce()>);

/// A request for a lock or lease.
pub(crate) enum Acquisition {
    /// A future of our client.
    Ours(PolledFuture<Guard>),
    /// A request to a peer, and the guard to return once the peer has answered.
    Theirs(PeerRequest, Guard),
}

/// Requests the lock or lease at a path, as one client.
pub(crate) type Contender = Box<dyn Fn(&str) -> Acquisition>;

impl Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard").finish_non_exhaustive()
    }
}

impl Guard {
    pub(crate) fn release(self) {
        (self.0)();
    }
}

/// Lets our client acquire a lock or lease, and release it later.
pub(crate) fn acquire_by_client<T, R, E: Debug>(
    client: &Client,
    acquire: impl Future<Output = T> + 'static,
    release: impl FnOnce(T) -> R + 'static,
) -> Acquisition
where
    T: 'static,
    R: Future<Output = Result<(), E>>,
{
    let acquired = async move {
        let held = acquire.await;
        Guard(Box::new(move || block_on(release(held)).expect("the release succeeds")))
    };
    Acquisition::Ours(PolledFuture::new(client, acquired))
}

/// Lets a peer acquire a lock or lease with one request, and release it with another.
pub(crate) fn acquire_by_peer(peer: &Peer, acquire: &str, release: String) -> Acquisition {
    let owner = peer.clone();
    Acquisition::Theirs(peer.start_request(acquire), Guard(Box::new(move || _ = owner.request(&release))))
}

impl Acquisition {
    /// Runs until the request is granted (`false`), or blocked on a ZooKeeper event (`true`).
    #[track_caller]
    pub(crate) fn is_waiting(&mut self) -> bool {
        match self {
            Self::Ours(future) => future.is_waiting(),
            Self::Theirs(request, _) => request.is_waiting(),
        }
    }

    #[track_caller]
    pub(crate) fn assert_waiting(&mut self) {
        match self {
            Self::Ours(future) => future.assert_waiting(),
            Self::Theirs(request, _) => request.assert_waiting(),
        }
    }

    #[track_caller]
    pub(crate) fn wait_for_guard(self) -> Guard {
        match self {
            Self::Ours(future) => future.finish(),
            Self::Theirs(request, guard) => {
                assert_eq!(request.answer(), "held");
                guard
            }
        }
    }
}

/// Lets one contender of each kind hold a lock while a second one requests it, and asserts that the
/// second one waits exactly if `waits_for(challenger, holder)` returns true.
#[track_caller]
pub(crate) fn assert_exclusion<K: Copy + Debug>(
    kinds: &[K],
    contender: impl Fn(&TestContext, K) -> Contender,
    waits_for: impl Fn(K, K) -> bool,
) {
    assert_exclusion_with_setup(kinds, contender, waits_for, |_, _, _, _| {});
}

/// Like [`assert_exclusion`], but calls `setup(client, path, challenger, holder)` before each pair
/// competes.
#[track_caller]
pub(crate) fn assert_exclusion_with_setup<K: Copy + Debug>(
    kinds: &[K],
    contender: impl Fn(&TestContext, K) -> Contender,
    waits_for: impl Fn(K, K) -> bool,
    setup: impl Fn(&Client, &str, K, K),
) {
    // Each pair of kinds competes at a path of its own.
    let (context, client) = context_and_client();
    let contenders = || kinds.iter().map(|kind| (*kind, contender(&context, *kind))).collect::<Vec<_>>();
    let holders = contenders();
    let challengers = contenders();
    let mut wrong = Vec::new();
    for (i, (holder, hold)) in holders.iter().enumerate() {
        for (j, (challenger, challenge)) in challengers.iter().enumerate() {
            let path = format!("/contest-{i}-{j}");
            setup(&client, &path, *challenger, *holder);
            let held = hold(&path).wait_for_guard();
            let mut acquisition = challenge(&path);
            let is_waiting = acquisition.is_waiting();
            if is_waiting != waits_for(*challenger, *holder) {
                wrong.push(format!(
                    "challenger {challenger:?}, holder {holder:?}: unexpected is_waiting = {is_waiting}"
                ));
            }
            held.release();
            acquisition.wait_for_guard().release();
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
