//! A fake SASL mechanism that sends fixed tokens, or defers its token to the application.

use zk_proto::{
    Server,
    sasl::{Factory, Mechanism, Step},
};

/// What a mechanism does on each connection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Exchange {
    /// Sends this many tokens. The server's reply to the last one completes the exchange.
    Tokens(u8),
    /// Leaves its only token to the application.
    Deferred,
}

/// Returns the application's response to a deferred challenge.
pub(crate) fn answer() -> Step {
    Step::SendLast("late".into())
}

impl Factory for Exchange {
    fn start(&self, _: &Server, _: [u8; 16]) -> Box<dyn Mechanism> {
        Box::new(*self)
    }
}

impl Mechanism for Exchange {
    fn step(&mut self, _: Option<bytes::Bytes>) -> Step {
        let Self::Tokens(left) = self else { return Step::Deferred };
        match *left {
            0 => Step::Done,
            1 => Step::SendLast("last".into()),
            _ => {
                *left -= 1;
                Step::Send("more".into())
            }
        }
    }
}
