//! Keeps a session open for an ephemeral node, for `create -e`.

use std::{io, thread};

use zk_proto::session::{End, State};

use crate::{
    failure::{Exit, Failure},
    note::note,
    runtime::Wait,
    session::{self, Session},
};

/// Waits until the session should end, and prints changes of its state.
pub(crate) fn hold(session: &mut Session, path: &str, ends_with_input: bool) -> Result<(), Failure> {
    session.output.flush()?;
    if session::is_shared() {
        note(format_args!("zk: {path} is there until this shell ends"));
        return Ok(());
    }
    let until = if ends_with_input { "standard input ends, or Ctrl-C" } else { "Ctrl-C" };
    note(format_args!("zk: {path} is there until {until}"));
    if ends_with_input {
        let client = session.client.clone();
        thread::spawn(move || {
            // An input that cannot be read counts as ended.
            _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
            // The call starts the closing, and the main thread sees the session end.
            drop(client.close());
        });
    }
    let mut states = session.client.states();
    let mut is_disconnected = false;
    while let Some(state) = states.next().wait() {
        match state {
            State::Connecting => {}
            State::Connected { .. } => {
                if std::mem::take(&mut is_disconnected) {
                    let why = session::why_lost(&session.client);
                    note(format_args!("zk: connected again, {path} is there{why}"));
                }
            }
            State::Suspended { cause, .. } => {
                is_disconnected = true;
                note(format_args!("zk: cut off from the server ({cause}), {path} is there until the session expires"));
            }
            State::PresumedLost => note(format_args!("zk: still cut off, {path} may be gone")),
            State::Ended(End::Closed) => {}
            State::Ended(end) => {
                let why = session::why_lost(&session.client);
                let message = format_args!("the session has ended ({end}), and the node is gone{why}");
                return Err(Failure::new(Exit::Connection, message).about(path));
            }
        }
    }
    Ok(())
}
