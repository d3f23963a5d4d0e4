//! The sessions of a command with two trees, such as `diff` and `mirror`.

use super::Session;
use crate::{failure::Failure, options::Options, output::Output};

/// Runs `work` with a session for each of two trees. Both are the same session, unless `other`
/// names the second tree's servers. Error messages label the trees with the two side names.
pub(crate) fn with_two_sessions(
    options: &Options,
    other: Option<&str>,
    [first_side, second_side]: [&'static str; 2],
    work: impl FnOnce(&mut Output, &Session, &Session) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut is_connected = false;
    let outcome = super::run(options, |session| {
        is_connected = true;
        // Each clone has its own output, so `work` can borrow `session.output` while it uses them.
        let first = session.clone_for_reading(options).on_side(first_side);
        let second = match other {
            Some(servers) => session.connect_to(options, servers).map_err(|failure| failure.on_side(second_side))?,
            None => session.clone_for_reading(options),
        };
        let second = second.on_side(second_side);
        let outcome = work(&mut session.output, &first, &second);
        if other.is_none() {
            return outcome;
        }
        outcome.and(super::close(&second.client).map_err(|failure| second.add_context(failure)))
    });
    // With two ensembles, a failure to connect to the first one needs its label too.
    if other.is_some() && !is_connected {
        return outcome.map_err(|failure| failure.on_side(first_side));
    }
    outcome
}
