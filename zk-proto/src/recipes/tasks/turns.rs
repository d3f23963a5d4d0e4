//! Lets the calls of one client take turns, by default in order of arrival.
//!
//! Turns only save requests: the server still decides between the calls. So it is always safe to
//! pass a turn on early.

use core::{fmt, mem, time::Duration};
use std::{collections::BTreeMap, sync::Arc};

use super::observable::Observable;
use crate::{client::Client, recipes::requests::session::sleep_while_open};

/// How long a call may take to answer a probe. A call that is merely slow loses only its turn.
const PROBE_TIMEOUT: Duration = Duration::from_millis(50);

/// The calls that take turns. Clones share them.
#[derive(Clone)]
pub(crate) struct Turns(Observable<Line>);

#[derive(Default)]
struct Line {
    /// By number.
    calls: BTreeMap<u64, Observable<Place>>,
    /// The call whose turn it is.
    current: Option<u64>,
    last_number: u64,
}

struct Place {
    has_turn_come: bool,
    is_probed: bool,
}

/// Which waiting call gets a turn that has ended.
#[derive(Clone, Copy)]
enum Successor {
    Oldest,
    Newest,
}

impl Default for Turns {
    fn default() -> Self {
        Self(Observable::new(Line::default()))
    }
}

impl Turns {
    /// Adds a call behind all others. The turn keeps `owner`, through which later calls find this line.
    pub(crate) fn join(&self, owner: Arc<dyn Send + Sync>) -> Turn {
        self.0.with(|line| {
            let place = Observable::new(Place { has_turn_come: line.calls.is_empty(), is_probed: false });
            line.last_number += 1;
            line.calls.insert(line.last_number, place.clone());
            line.current.get_or_insert(line.last_number);
            Turn { turns: self.clone(), number: line.last_number, place, _owner: owner }
        })
    }

    /// Returns the number of the latest call.
    pub(crate) fn last_number(&self) -> u64 {
        self.0.with(|line| line.last_number)
    }

    /// Removes the calls that do not [answer probes](Turn::answer_probes), because the program no longer
    /// polls them. Returns when the client closes.
    pub(crate) async fn skip_unpolled_calls(&self, client: &Client) {
        // Only the current call can block the others. If it does, more of them are likely to.
        let mut probes_all = false;
        loop {
            let calls = self.0.with(|line| {
                let numbers = line.current.filter(|_| !probes_all).map_or(0..=u64::MAX, |current| current..=current);
                Vec::from_iter(line.calls.range(numbers).map(|(number, place)| (*number, place.clone())))
            });
            calls.iter().for_each(|(_, place)| place.update(|place| !mem::replace(&mut place.is_probed, true)));
            if !sleep_while_open(client, PROBE_TIMEOUT).await {
                return;
            }
            let unpolled = calls.iter().filter(|(_, place)| place.with(|place| place.is_probed));
            probes_all = unpolled.filter(|(number, _)| self.remove(*number, Successor::Oldest)).count() > 0;
        }
    }

    /// Lets the call go on without waiting. Returns whether it was in the line.
    fn remove(&self, number: u64, successor: Successor) -> bool {
        let Some((removed, next)) = self.0.with(|line| {
            let removed = line.calls.remove(&number)?;
            if line.current != Some(number) {
                return Some((removed, None));
            }
            let next = match successor {
                Successor::Oldest => line.calls.first_key_value(),
                Successor::Newest => line.calls.last_key_value(),
            };
            line.current = next.map(|(number, _)| *number);
            Some((removed, next.map(|(_, place)| place.clone())))
        }) else {
            return false;
        };
        for place in next.into_iter().chain([removed]) {
            place.update(|place| !mem::replace(&mut place.has_turn_come, true));
        }
        true
    }
}

/// A call's place among the [`Turns`]. Dropping it gives the place up.
pub(crate) struct Turn {
    turns: Turns,
    number: u64,
    place: Observable<Place>,
    _owner: Arc<dyn Send + Sync>,
}

impl Turn {
    /// Returns a number that is higher than those of all earlier calls.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn has_come(&self) -> bool {
        self.place.with(|place| place.has_turn_come)
    }

    /// Waits until all earlier calls have passed their turns on.
    pub(crate) async fn wait(&self) {
        self.place.wait_for(|place| place.has_turn_come.then_some(())).await;
    }

    /// Shows that the call is still polled.
    pub(crate) async fn answer_probes(&self) -> ! {
        loop {
            self.place.wait_for(|place| place.is_probed.then_some(())).await;
            self.place.with(|place| place.is_probed = false);
        }
    }

    /// Gives the place up before the drop.
    pub(crate) fn pass(&self) {
        self.turns.remove(self.number, Successor::Oldest);
    }

    /// As [`pass`](Self::pass), but the call that has waited least goes next.
    pub(crate) fn pass_to_newest(&self) {
        self.turns.remove(self.number, Successor::Newest);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.pass();
    }
}

impl fmt::Debug for Turn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turn").field("number", &self.number).finish_non_exhaustive()
    }
}
