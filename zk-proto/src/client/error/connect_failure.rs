//! Why a client has no session.

use core::{fmt, time::Duration};

use crate::{Server, session::LossCause};

/// The client could not establish a session within its time limit. Lists what went wrong with each
/// server.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("no session within {waited:?}: {}", self.causes())]
#[non_exhaustive]
pub struct ConnectFailure {
    /// How long the client tried.
    pub waited: Duration,
    /// Each server, with the reason why the last attempt to connect to it failed. The reason is
    /// `None` if no attempt has ended yet.
    pub servers: Vec<(Server, Option<String>)>,
    /// The common cause of these failures, diagnosed in the same way as by
    /// [`last_loss`](crate::client::Client::last_loss). `None` if the client has too little
    /// evidence.
    pub cause: Option<LossCause>,
    /// Whether the evidence rules out all other causes.
    pub is_certain: bool,
}

impl ConnectFailure {
    pub(in crate::client) fn causes(&self) -> String {
        fmt::from_fn(|f| {
            for (index, (server, cause)) in self.servers.iter().enumerate() {
                let separator = if index == 0 { "" } else { "; " };
                write!(f, "{separator}{server}: {}", cause.as_deref().unwrap_or("no answer yet"))?;
            }
            let Some(cause) = &self.cause else { return Ok(()) };
            write!(f, "; {}: {cause}", if self.is_certain { "cause" } else { "probable cause" })
        })
        .to_string()
    }
}
