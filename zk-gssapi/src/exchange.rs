//! A SASL exchange on one connection: establishes the security context, then declines a security
//! layer.

use std::{
    fmt,
    sync::{Arc, Mutex, atomic::Ordering},
};

use bytes::Bytes;
use libgssapi::{
    context::{ClientCtx, CtxFlags, SecurityContext},
    error::Error,
    util::Buf,
};
use zk_proto::sasl::{Mechanism, SaslFailure, Step, Work};

use crate::{
    failure::Failure,
    helper::{Helper, lock},
    login::{FirstStep, LoginState},
    tickets::Credentials,
};

/// The maximum number of rounds. No mechanism needs so many, and a server must not continue for
/// ever.
const MAX_ROUNDS: u32 = 16;

/// The GSSAPI `Mechanism`. Calls into the system's GSSAPI library may block, so each step runs on a
/// helper thread: `step` only stores the server's token, and `deferred` starts the work.
pub(crate) struct Exchange {
    /// The library's state of the exchange. The thread uses it during a step; there is only one
    /// step at a time.
    state: Arc<Mutex<ExchangeState>>,
    helper: Arc<Helper>,
    /// The server's token, between the calls of `step` and `deferred`.
    token: Option<Bytes>,
}

impl Exchange {
    pub(crate) fn new(login: Arc<LoginState>) -> Self {
        let helper = login.helper.clone();
        let state = ExchangeState { stage: Stage::Initial, credentials: None, login, rounds: 0 };
        Self { state: Arc::new(Mutex::new(state)), helper, token: None }
    }
}

impl Mechanism for Exchange {
    fn step(&mut self, token: Option<Bytes>) -> Step {
        self.token = token;
        Step::Deferred
    }

    fn deferred(&mut self) -> Option<Work> {
        let state = self.state.clone();
        let token = self.token.take();
        let outcome = self.helper.run(move || lock(&state).step(token.as_deref()));
        // `Step::Abort` gives up only this connection, whereas `Step::Fail` ends the session.
        let no_thread =
            || Step::Abort(SaslFailure("GSSAPI: cannot create a thread for the library's calls".to_owned()));
        Some(Box::pin(async move { outcome.await.unwrap_or_else(no_thread) }))
    }

    fn retry_after_refusal(&mut self) -> bool {
        // A running step holds the lock. Its token has not been sent yet, so the server cannot have
        // refused it.
        let Ok(state) = self.state.try_lock() else { return false };
        let Some(refused) = &state.credentials else { return false };
        state.login.discard(refused);
        // Retry only if the next login can present a newer ticket. It cannot in two cases:
        // * The ticket is in the user's own cache. `discard` replaces only an in-memory cache.
        // * The ticket was fetched for this very login.
        let was_cache_discarded = refused.memory_cache.is_some();
        let was_ticket_just_fetched = refused.is_cache_new;
        was_cache_discarded && !was_ticket_just_fetched
    }
}

struct ExchangeState {
    /// Comes first, so that the context is dropped before its ticket cache.
    stage: Stage,
    /// The credentials of the context, after the first step.
    credentials: Option<Credentials>,
    login: Arc<LoginState>,
    rounds: u32,
}

enum Stage {
    Initial,
    Authenticating(ClientCtx),
    /// Both sides are authenticated. The server's offer of security layers follows.
    AwaitingOffer(ClientCtx),
    /// The exchange has succeeded or failed.
    Done,
}

impl ExchangeState {
    /// Processes the server's token, and returns the next step. May block on the KDC.
    fn step(&mut self, token: Option<&[u8]>) -> Step {
        self.rounds += 1;
        let stage = std::mem::replace(&mut self.stage, Stage::Done);
        let is_first_step = matches!((&stage, token), (Stage::Initial, None));
        let outcome = match (stage, token) {
            (Stage::Initial, None) => self.begin(),
            (Stage::Authenticating(_), Some(_)) if self.rounds > MAX_ROUNDS => {
                Err(Failure::Other("too many rounds: the server does not finish the exchange"))
            }
            (Stage::Authenticating(context), Some(token)) => continue_authentication(context, token),
            (Stage::AwaitingOffer(context), Some(token)) => answer_offer(context, token),
            _ => Err(Failure::Other("unexpected token from the server")),
        };
        match outcome {
            Ok((step, stage)) => {
                // Record that the Kerberos settings yield a ticket. `should_retry` then treats most
                // later failures to get one as temporary.
                self.login.tickets.has_worked.store(true, Ordering::Relaxed);
                self.stage = stage;
                step
            }
            Err(failure) if is_first_step => {
                // The first step gets the ticket. If the library cannot replace an expired ticket,
                // it reports only the expiry. Look for the real cause, such as a KDC outage.
                let tickets = &self.login.tickets;
                let cause = tickets.cause_behind_expiry(&failure).unwrap_or(failure);
                if tickets.should_retry(&cause) {
                    self.retry_on_new_connection(&cause)
                } else {
                    self.end_session(&cause)
                }
            }
            Err(failure) if failure.is_context_expiry() => self.retry_on_new_connection(&failure),
            Err(failure) => self.end_session(&failure),
        }
    }

    fn retry_on_new_connection(&self, failure: &Failure) -> Step {
        Step::Abort(self.describe(failure))
    }

    fn end_session(&self, failure: &Failure) -> Step {
        Step::Fail(self.describe(failure))
    }

    fn describe(&self, failure: &Failure) -> SaslFailure {
        SaslFailure(escaped(&format!("GSSAPI: {failure}{}", login_details(&self.login))))
    }

    fn begin(&mut self) -> Result<(Step, Stage), Failure> {
        let FirstStep { context, token, credentials } = self.login.begin()?;
        self.credentials = Some(credentials);
        after_context_step(context, token)
    }
}

fn continue_authentication(mut context: ClientCtx, token: &[u8]) -> Result<(Step, Stage), Failure> {
    let answer = context.step(Some(token), None).map_err(Failure::from_context_error)?;
    after_context_step(context, answer)
}

/// Returns a property of a context, or false if the library cannot tell. Fails if it has expired.
fn false_if_unknown(property: Result<bool, Error>) -> Result<bool, Failure> {
    match property.map_err(Failure::from_context_error) {
        Err(failure) if !failure.is_context_expiry() => Ok(false),
        outcome => outcome,
    }
}

/// Chooses the token to send and the next stage, after the library has produced `answer`.
fn after_context_step(context: ClientCtx, answer: Option<Buf>) -> Result<(Step, Stage), Failure> {
    // `is_complete` is the state that the `libgssapi` crate tracks. `open` asks the system's
    // library whether the context is fully established.
    let is_established = context.is_complete() && false_if_unknown(context.open())?;
    let answer = answer.map(|answer| Bytes::copy_from_slice(&answer));
    if !is_established {
        return match answer {
            Some(answer) => Ok((Step::Send(answer), Stage::Authenticating(context))),
            None => Err(Failure::Other("the library returned no token, but has not finished")),
        };
    }
    let is_mutual = false_if_unknown(context.flags().map(|flags| flags.contains(CtxFlags::GSS_C_MUTUAL_FLAG)))?;
    if !is_mutual {
        return Err(Failure::Other("the server did not prove its identity"));
    }
    // The client has to answer in any case. An empty token lets the server continue.
    Ok((Step::Send(answer.unwrap_or_default()), Stage::AwaitingOffer(context)))
}

/// Answers the server's offer of security layers. `unwrap` and `wrap` are GSSAPI's calls to verify
/// and to sign a message.
fn answer_offer(mut context: ClientCtx, token: &[u8]) -> Result<(Step, Stage), Failure> {
    let offer = context.unwrap(token).map_err(|error| Failure::Library("the offer of security layers", error))?;
    let choice = choose_layer(&offer).map_err(Failure::Other)?;
    let wrapped = context.wrap(false, &choice).map_err(|error| Failure::Library("the choice of a layer", error))?;
    // This is the client's last token. The server confirms it with a null token.
    Ok((Step::SendLast(Bytes::copy_from_slice(&wrapped)), Stage::Done))
}

/// Escapes control characters. Messages repeat names from settings and from the KDC.
fn escaped(text: &str) -> String {
    let mut escaped = String::new();
    for character in text.chars() {
        if character.is_control() {
            escaped.extend(character.escape_debug());
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Formats the principals and a named ticket cache for the end of a message.
fn login_details(login: &LoginState) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        let LoginState { target, tickets, .. } = login;
        write!(f, " (as {}", tickets.principal.as_deref().unwrap_or("the default principal"))?;
        if let Some(cache) = &tickets.cache {
            write!(f, " from {cache}")?;
        }
        write!(f, ", with {})", target.as_str())
    })
}

/// The bit of "no security layer".
const NO_LAYER: u8 = 1;

/// Returns the answer to the server's offer. It contains no authorization id, so the client acts as
/// the principal of its ticket.
///
/// The server offers a set of security layers and its maximum message size (RFC 4752, 3.1).
/// ZooKeeper never signs or encrypts later messages, so the client always chooses no layer.
fn choose_layer(offer: &[u8]) -> Result<[u8; 4], &'static str> {
    let &[layers, _, _, _] = offer else { return Err("the server's offer of security layers is malformed") };
    if layers & NO_LAYER == 0 {
        return Err("the server requires signing or encryption, which ZooKeeper's protocol does not support");
    }
    // Without a layer, the maximum message size must be zero.
    Ok([NO_LAYER, 0, 0, 0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_is_accepted_only_if_the_security_layer_is_optional() {
        // An offer has four bytes: a bit mask of layers, and the maximum message size. It is
        // accepted if the mask includes `NO_LAYER`.
        let table: [(&[u8], bool); 7] = [
            (&[1, 0, 0, 0], true),
            (&[7, 0, 255, 255], true),
            (&[1, 1, 0, 0], true),
            (&[6, 0, 255, 255], false),
            (&[0, 0, 0, 0], false),
            (&[1, 0, 0], false),
            (&[1, 0, 0, 0, 0], false),
        ];
        for (offer, is_accepted) in table {
            assert_eq!(choose_layer(offer).ok(), is_accepted.then_some([1, 0, 0, 0]), "{offer:?}");
        }
    }
}
