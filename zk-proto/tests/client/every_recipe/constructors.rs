//! Builds each kind of [`Recipe`] from async closures, and erases their types. The entries of the
//! [recipe list](super::list) use these functions.

use super::kinds::{Action, Calls, CountedWrite, Exclusive, Fallible, Holder, Recipe, View, Waiting, Watching, action};
use crate::prelude::*;

/// A recipe with one holder at a time, whose competitors all acquire in the same way.
pub(super) fn exclusive<H: Holder + 'static>(acquire: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static) -> Recipe {
    with_rival(acquire, acquire)
}

/// An exclusive recipe whose competitor acquires differently, such as a writer against a reader.
pub(super) fn with_rival<H: Holder + 'static, R: Holder + 'static>(
    acquire: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static,
    rival: impl AsyncFn(Client) -> Fallible<R> + Copy + 'static,
) -> Recipe {
    Recipe::Exclusive(Exclusive {
        prepare: action(async |_| Ok(())),
        acquire: boxed_acquire(acquire),
        acquire_as_rival: boxed_acquire(rival),
        is_held_until_expiry: false,
    })
}

/// An exclusive recipe whose holder never presumes a loss.
pub(super) fn held_until_expiry<H: Holder + 'static>(
    acquire: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static,
) -> Recipe {
    Recipe::Exclusive(Exclusive {
        prepare: action(async |_| Ok(())),
        acquire: boxed_acquire(acquire),
        acquire_as_rival: boxed_acquire(acquire),
        is_held_until_expiry: true,
    })
}

/// A queue as an exclusive recipe: workers compete for the one item that `prepare` puts.
pub(super) fn with_one_item(
    prepare: impl AsyncFn(Client) -> Fallible + Copy + 'static,
    acquire: impl AsyncFn(Client) -> Fallible<Delivery> + Copy + 'static,
) -> Recipe {
    Recipe::Exclusive(Exclusive {
        prepare: action(prepare),
        acquire: boxed_acquire(acquire),
        acquire_as_rival: boxed_acquire(acquire),
        is_held_until_expiry: false,
    })
}

fn boxed_acquire<H: Holder + 'static>(
    acquire: impl AsyncFn(Client) -> Fallible<H> + Copy + 'static,
) -> Action<Box<dyn Holder>> {
    action(async move |client| Ok(Box::new(acquire(client).await?) as Box<dyn Holder>))
}

/// An observing recipe: `write` publishes a text, and `follow` starts the observer.
pub(super) fn watching(
    write: impl AsyncFn(Client, &'static str) + Copy + 'static,
    follow: fn(&Client) -> View,
) -> Recipe {
    let write = move |client: &Client, text| {
        let client = client.clone();
        Box::pin(async move { write(client, text).await }) as _
    };
    Recipe::Watching(Watching { write: Box::new(write), follow })
}

/// A recipe whose `wait` is pending from `block` until `unblock`.
pub(super) fn waiting(
    block: impl AsyncFn(Client) -> Fallible + Copy + 'static,
    wait: impl AsyncFn(Client) -> Fallible + Copy + 'static,
    unblock: impl AsyncFn(Client) -> Fallible + Copy + 'static,
) -> Recipe {
    Recipe::Waiting(Waiting { block: action(block), wait: action(wait), unblock: action(unblock) })
}

/// A recipe whose writes can be counted, such as a counter. `new` creates the recipe's handle, and
/// returns a function that makes one write (see [`calls`]). `count_applied` returns how many writes
/// the server has applied.
pub(super) fn counted(new: fn(&Client) -> Calls, count_applied: fn(&TestEnv) -> usize) -> Recipe {
    Recipe::CountedWrite(CountedWrite { new, count_applied, is_exact: false })
}

/// As `counted`, but the recipe must report a definite outcome even after a lost connection.
pub(super) fn counted_exactly(new: fn(&Client) -> Calls, count_applied: fn(&TestEnv) -> usize) -> Recipe {
    Recipe::CountedWrite(CountedWrite { new, count_applied, is_exact: true })
}

pub(super) fn calls<H: 'static>(handle: H, call: impl AsyncFn(&H) -> Fallible + Copy + 'static) -> Calls {
    let handle = Rc::new(handle);
    Rc::new(move || {
        let handle = handle.clone();
        Box::pin(async move { call(&handle).await })
    })
}
