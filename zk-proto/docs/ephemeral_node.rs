use std::error::Error;

use zk_proto::{
    CreateMode, ErrorCode, Session, State,
    request::{Create2, Exists},
    session::{Event, RequestError, SubmitErrorKind, SubmitOptions},
};

const PATH: &str = "/member";

/// The tag of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    Check,
    Create,
}

/// An event handler that keeps an ephemeral node at `PATH`, in one session after another. Fails if
/// the server refuses the node, as when its parent is missing.
pub(crate) fn keep_node(event: Event<Step, ()>, session: &mut Session<Step, ()>) -> Result<(), Box<dyn Error>> {
    let submitted = match event {
        // `Exists` leaves a watch whether or not the node exists, so each change leads back here.
        Event::State(State::Connected { resumed: false, .. }) | Event::Watch { .. } => {
            let options = SubmitOptions { resend: true, ..SubmitOptions::default() };
            session.submit_watched(&Exists::new(PATH), Step::Check, (), options).map(drop)
        }
        // If a lost create was applied after all, this one fails with `NodeExists`.
        Event::Reply { tag: Step::Check, result: Err(RequestError::Server(ErrorCode::NoNode)) }
        | Event::Reply { tag: Step::Create, result: Err(RequestError::Lost) } => {
            let create = Create2::new(PATH, b"").mode(CreateMode::Ephemeral);
            session.submit(&create, Step::Create, SubmitOptions::default()).map(drop)
        }
        // The node may belong to an earlier session. The watch fires when the server deletes it.
        Event::Reply { result: Ok(_) | Err(RequestError::Server(ErrorCode::NodeExists)), .. } => Ok(()),
        Event::Reply { result: Err(RequestError::Ended { .. }), .. } => Ok(()),
        Event::Reply { result: Err(error), .. } => return Err(error.into()),
        Event::State(State::Ended(_)) => {
            session.renew();
            Ok(())
        }
        _ => Ok(()),
    };
    match submitted.map_err(|refused| refused.reason) {
        // After an expiry, the next session starts over.
        Ok(()) | Err(SubmitErrorKind::Ended(_)) => Ok(()),
        Err(reason) => Err(reason.into()),
    }
}
