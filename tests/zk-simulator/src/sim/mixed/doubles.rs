//! Test doubles for the mixed workload: an unsupported operation, and SASL mechanisms.

use std::{future::poll_fn, sync::Arc, task::Poll};

use bytes::Bytes;
use zk_proto::{
    Server,
    code::OpCode,
    request::{InvalidRequest, Request},
    sasl::{Factory, Mechanism, SaslFailure, Step, Work},
    wire::{DecodeError, Decoder, Encoder},
};

/// An operation that no server supports. The server answers at once, ahead of other replies, and
/// closes the connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnsupportedRequest;

impl Request for UnsupportedRequest {
    type Reply = ();

    fn op(&self) -> OpCode {
        OpCode::from(4_242)
    }

    fn validate(&self) -> Result<(), InvalidRequest> {
        Ok(())
    }

    fn encode(&self, _out: &mut Encoder<'_>) {}

    fn decode(_body: &mut Decoder) -> Result<(), DecodeError> {
        Ok(())
    }
}

/// The behaviour of a SASL mechanism with a server that does not support SASL. Such a server
/// answers with success and a null token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sasl {
    /// Ignores the server's answer.
    OneWay,
    /// As `OneWay`, but the application makes the token.
    ByApplication,
    /// As `OneWay`, but the mechanism takes a while to make the token.
    Slow,
    /// Expects a further challenge, which this server never sends.
    Strict,
    /// Fails permanently.
    Fails,
    /// Fails temporarily two times out of three, and otherwise acts as `OneWay`.
    Aborts,
}

impl Factory for Sasl {
    fn start(&self, _server: &Server, nonce: [u8; 16]) -> Box<dyn Mechanism> {
        Box::new(Exchange { sasl: *self, steps: 0, random_byte: nonce[0] })
    }
}

impl Sasl {
    pub(super) fn factory(self) -> Arc<dyn Factory> {
        Arc::new(self)
    }
}

/// One authentication attempt.
struct Exchange {
    sasl: Sasl,
    steps: u32,
    /// Decides whether `Sasl::Aborts` fails this time.
    random_byte: u8,
}

impl Mechanism for Exchange {
    /// Returns the client's next step. After `SendLast`, any answer completes the exchange. `Abort`
    /// closes the connection and retries on another, whereas `Fail` ends the session.
    fn step(&mut self, _token: Option<Bytes>) -> Step {
        self.steps += 1;
        match (self.sasl, self.steps) {
            (Sasl::OneWay, _) => Step::SendLast("token".into()),
            // These two defer their token in step 1, and accept the server's answer in step 2.
            (Sasl::ByApplication, 1) => Step::Deferred,
            (Sasl::Slow, 1) => Step::Deferred,
            (Sasl::ByApplication | Sasl::Slow, _) => Step::Done,
            (Sasl::Aborts, _) if !self.random_byte.is_multiple_of(3) => Step::Abort(SaslFailure("not now".to_owned())),
            (Sasl::Aborts, _) => Step::SendLast("token".into()),
            (Sasl::Strict, _) => Step::Send("token".into()),
            (Sasl::Fails, _) => Step::Fail(SaslFailure("no ticket".to_owned())),
        }
    }

    /// Returns the future that computes a `Step::Deferred`. `None` leaves that to the application.
    fn deferred(&mut self) -> Option<Work> {
        if self.sasl != Sasl::Slow {
            return None;
        }
        Some(Box::pin(after_a_few_polls(Step::Send("token".into()))))
    }
}

async fn after_a_few_polls(step: Step) -> Step {
    for _ in 0..3 {
        yield_once().await;
    }
    step
}

async fn yield_once() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        if has_yielded {
            return Poll::Ready(());
        }
        has_yielded = true;
        Poll::Pending
    })
    .await;
}
