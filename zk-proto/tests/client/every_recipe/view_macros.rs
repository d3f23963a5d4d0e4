//! Wraps the handle of a cache or a similar recipe in a [`View`](super::kinds::View), so that one
//! suite can test them all. A `View` reports the node data (*text*) that the handle currently
//! shows, and can wait for the end of its client.
//!
//! These are macros because the handles share method names, but no trait.

use std::rc::Rc;

use bytes::Bytes;
use zk_proto::Error;

use super::kinds::ViewState;

/// Makes a `View` of a handle that has the methods `synced`, `changed` and `caught_up`.
///
/// ```text
/// view_from_snapshots!(value, {
///     snapshot_method: current,
///     state: |snapshot| ViewState::new(snapshot.is_stale(), snapshot.value()),
/// })
/// ```
macro_rules! view_from_snapshots {
    ($handle:expr, {
        snapshot_method: $current:ident,
        state: |$snapshot:ident| $state:expr,
    }) => {{
        let handle = Rc::new($handle);
        let for_waiter = handle.clone();
        let state_of = super::view_macros::for_type_of(&handle.$current(), move |$snapshot| $state);
        let for_catch_up = (handle.clone(), state_of.clone());
        View {
            state: Box::new(move || handle.$current().map_or(ViewState::Unreliable, &*state_of)),
            caught_up: Some(Box::new(move || {
                let (handle, state_of) = for_catch_up.clone();
                Box::pin(async move { Ok(state_of(handle.caught_up().await?)) })
            })),
            wait_for_end: Box::new(move || {
                let handle = for_waiter.clone();
                Box::pin(async move {
                    _ = handle.synced().await;
                    let mut known = match handle.$current() {
                        Ok(view) => view,
                        Err(error) => return assert_ne!(*error.kind(), ErrorKind::NotLoaded, "the client has ended"),
                    };
                    while let Ok(newer) = handle.changed(&known).await {
                        known = newer;
                    }
                })
            }),
        }
    }};
}

/// Lets the compiler infer the parameter type of `state_of`.
pub(super) fn for_type_of<V>(
    _snapshot: &Result<V, Error>,
    state_of: impl Fn(V) -> ViewState + 'static,
) -> Rc<dyn Fn(V) -> ViewState> {
    Rc::new(state_of)
}

/// An event stream, and the state that its events have produced so far.
pub(super) struct EventReader<Events> {
    pub(super) events: Events,
    pub(super) text: Option<Bytes>,
    pub(super) is_stale: bool,
}

/// Makes a `View` from a handle's event stream. The closure applies an event to the observed text
/// and to the stale flag, which it gets as `&mut`.
macro_rules! view_from_events {
    ($handle:expr, |$event:ident, $text:ident, $is_stale:ident| $apply:expr) => {{
        let reader = EventReader { events: $handle.events(), text: None, is_stale: true };
        let reader = Rc::new(Mutex::new(reader));
        let for_waiter = reader.clone();
        let apply = |$event, $text: &mut Option<Bytes>, $is_stale: &mut bool| $apply;
        View {
            caught_up: None,
            state: Box::new(move || {
                let mut reader = reader.try_lock().expect("no `wait_for_end` is running");
                let EventReader { events, text, is_stale } = &mut *reader;
                // Apply events until the stream is pending (`None`) or has ended (`Some(None)`).
                while let Some(Some(event)) = smol::future::block_on(poll_once(events.next())) {
                    apply(event, text, is_stale);
                }
                ViewState::new(*is_stale, text.as_ref())
            }),
            wait_for_end: Box::new(move || {
                let reader = for_waiter.clone();
                Box::pin(async move {
                    let EventReader { events, text, is_stale } = &mut *reader.lock().await;
                    while let Some(event) = events.next().await {
                        apply(event, text, is_stale);
                    }
                })
            }),
        }
    }};
}

pub(super) use {view_from_events, view_from_snapshots};
