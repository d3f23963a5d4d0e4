//! Tells the user of `mirror --follow` when an ensemble is unreachable.

use std::{
    sync::mpsc::{Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};

use zk_proto::{client::Client, session::State};

use crate::{note::note, session::why_lost};

/// How often the connections are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// How often a continuing outage is reported again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(10);

struct Outage {
    start: Instant,
    next_report: Instant,
}

/// Prints a note when the source or target becomes unreachable, and when it is back. Otherwise an
/// outage would look like a tree without changes. Runs until the sender of `ended` is dropped.
pub(super) fn report_outages(sides: [(&str, &Client); 2], ended: &Receiver<!>) {
    let mut outages: [Option<Outage>; 2] = [None, None];
    while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(CHECK_INTERVAL) {
        for ((side, client), outage) in sides.into_iter().zip(&mut outages) {
            let now = Instant::now();
            match client.state() {
                State::Connected { .. } if outage.is_some() => {
                    *outage = None;
                    let outage_cause = why_lost(client);
                    note(format_args!("zk: the {side}, {}, is reachable again{outage_cause}", client.servers()));
                }
                // A client that has ended will not reconnect, so there is no outage to wait out.
                State::Connected { .. } | State::Ended(_) => {}
                _ => {
                    let Outage { start, next_report } = outage.get_or_insert(Outage { start: now, next_report: now });
                    if now >= *next_report {
                        *next_report = now + REMINDER_INTERVAL;
                        note(format_args!(
                            "zk: the {side}, {}, has been unreachable for {} s; no changes are copied",
                            client.servers(),
                            (now - *start).as_secs()
                        ));
                    }
                }
            }
        }
    }
}
