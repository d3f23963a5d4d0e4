//! Keeps a session open for an ephemeral node, for `create -e`.

use std::{cell::RefCell, io, thread};

use zk_blocking::Wait;
use zk_proto::{
    SessionId,
    client::ErrorKind,
    session::{End, State},
};

use crate::{
    failure::{About, Exit, Failure, ReadError},
    note::note,
    session::{self, Session},
};

thread_local! {
    /// The path and owner session of the first ephemeral node that was created in `zk shell`.
    /// One node is enough to check: later nodes belong to the same session until that one expires.
    static SHELL_NODE: RefCell<Option<(String, SessionId)>> = const { RefCell::new(None) };
}

/// Fails if the shell has created an ephemeral node in a session that has expired since. The client
/// then starts another session, in which a script would continue without its node.
pub(crate) fn fail_if_shell_ephemerals_expired(session: &Session) -> Result<(), Failure> {
    let Some((path, owner)) = SHELL_NODE.with_borrow(Clone::clone) else { return Ok(()) };
    // This process may have been stopped for longer than the session timeout, so ask the server.
    // `in_session` makes the `sync` fail if `owner` is no longer the client's session.
    match session.read(session.without_chroot.sync("/").in_session(owner)) {
        Ok(_) => Ok(()),
        // The client has closed the session on purpose, so `End::Closed` is not a failure.
        Err(ReadError(error)) if matches!(error.kind(), ErrorKind::Ended { end: End::Closed, .. }) => Ok(()),
        Err(ReadError(error))
            if matches!(error.kind(), ErrorKind::SessionChanged | ErrorKind::Ended { end: End::Expired, .. }) =>
        {
            Err(node_deleted_failure(session, &path, End::Expired))
        }
        Err(error) => Err(error).about(path),
    }
}

fn node_deleted_failure(session: &Session, path: &str, end: End) -> Failure {
    // The cause of the last disconnect, as " (cause)", or empty if it is unknown.
    let disconnect_cause = session::why_lost(&session.client);
    Failure::new(
        Exit::Connection,
        format_args!("the session has ended ({end}), and the node is gone{disconnect_cause}"),
    )
    .about(path)
}

/// Keeps the session open until Ctrl-C, and prints its state changes. With `ends_with_input`, the
/// end of standard input closes it too. Returns at once in `zk shell`, which owns the session.
pub(crate) fn keep_session_open(
    session: &mut Session,
    path: &str,
    owner: SessionId,
    ends_with_input: bool,
) -> Result<(), Failure> {
    // Keep the node even if the reader of standard output has gone.
    session.output.flush().or_else(Failure::ignore_closed_pipe)?;
    let is_in_shell = session::is_shared();
    if is_in_shell {
        if SHELL_NODE.with_borrow(Option::is_none) {
            SHELL_NODE.set(Some((path.into(), owner)));
        }
        note(format_args!("zk: {path} is there until this shell ends"));
        return Ok(());
    }
    let until = if ends_with_input { "standard input ends, or Ctrl-C" } else { "Ctrl-C" };
    note(format_args!("zk: {path} is there until {until}"));
    if ends_with_input {
        close_at_end_of_input(session);
    }
    print_states_until_end(session, path)
}

fn close_at_end_of_input(session: &Session) {
    let client = session.client.clone();
    thread::spawn(move || {
        // An input that cannot be read counts as ended.
        _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        // `close` takes effect without being polled.
        drop(client.close());
    });
}

/// Blocks until the session ends. Fails unless the client has closed it.
fn print_states_until_end(session: &Session, path: &str) -> Result<(), Failure> {
    let mut states = session.client.states();
    let mut is_disconnected = false;
    while let Some(state) = states.next().wait() {
        match state {
            State::Connecting => {}
            State::Connected { .. } => {
                if is_disconnected {
                    is_disconnected = false;
                    let disconnect_cause = session::why_lost(&session.client);
                    note(format_args!("zk: connected again, {path} is there{disconnect_cause}"));
                }
            }
            State::Suspended { cause, .. } => {
                is_disconnected = true;
                note(format_args!("zk: cut off from the server ({cause}), {path} is there until the session expires"));
            }
            State::PresumedLost => note(format_args!("zk: still cut off, {path} may be gone")),
            State::Ended(End::Closed) => {}
            State::Ended(end) => return Err(node_deleted_failure(session, path, end)),
        }
    }
    Ok(())
}
