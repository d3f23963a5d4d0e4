//! What an idempotent call does after a lost reply: look at the node, repeat, and wait out a stall.

use core::{future::pending, time::Duration};

use bytes::Bytes;

use super::super::{
    futures::first,
    lost_write::{Verdict, Write},
    session::{behind_sync, exists_now, repeat_in_session, retry_throttled},
};
use crate::{
    SessionId, Zxid,
    client::{Call, Client, Error},
    code::{ErrorCode, OpCode},
    record::Stat,
    request::{Create2, Request, Version},
    session::{End, Sent},
    wire::Payload,
};

/// A write that was lost so often is probably the cause, as one that is too large for the server.
/// Each of those connections had answered a `sync` just before, except the first.
const MAX_LOSSES: u32 = 4;

/// What a write depends on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Nothing. So the node does not show whether it was applied.
    Overwrite,
    /// A version that it raises. So the node shows that it has landed.
    Versioned,
    /// Whether the node exists, which a later write can change back.
    Existence,
}

#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub(super) client: &'a Client,
    pub(super) op: OpCode,
    pub(super) path: &'a str,
    limit: Option<Duration>,
    kind: Kind,
}

/// What the client knew when it made the first attempt.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    write: Write,
    session: SessionId,
    last_zxid: Zxid,
}

impl<'a> Plan<'a> {
    pub(super) fn new<T>(call: &Call<'a, impl Request, T>, path: &'a str, kind: Kind) -> Self {
        let (client, request, limit) = call.parts();
        Self { client, op: request.op(), path, limit, kind }
    }

    pub(super) async fn run<T, S, L>(
        self,
        send: impl Fn(Option<SessionId>) -> S,
        look: impl Fn(Origin) -> L,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        L: Future<Output = Result<Verdict<T>, Error>>,
    {
        let client = self.client;
        let (write, session, last_zxid) = (Write::begin(client), client.session(), client.last_zxid());
        let limit = self.limit.map(|limit| client.sleep(limit));
        match send(None).await {
            Err(Error::Lost) => {}
            answer => return answer,
        }
        // A lazy client had no session when the call began.
        let origin = Origin { write, session: session.or(client.session()).ok_or(Error::Lost)?, last_zxid };
        let elapsed = async {
            let Some(limit) = limit else { return pending().await };
            limit.await
        };
        first! {
            outcome = Box::pin(self.settle(origin, send, look)) => outcome,
            elapsed = elapsed => Err(elapsed.map_or_else(in_doubt, |()| Error::TimedOut { sent: Sent::Perhaps })),
        }
    }

    async fn settle<T, S, L>(
        self,
        origin: Origin,
        send: impl Fn(Option<SessionId>) -> S,
        look: impl Fn(Origin) -> L,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        L: Future<Output = Result<Verdict<T>, Error>>,
    {
        let (client, write) = (self.client, origin.write);
        let mut losses = 1;
        let applied = loop {
            match write.judge(client, look(origin).await.map_err(in_doubt)?) {
                Verdict::Applied(applied) if self.kind == Kind::Versioned && losses == 1 => return Ok(applied),
                // Another client may have done the same, so the lost write can still land.
                Verdict::Applied(applied) => break applied,
                Verdict::Unknown if self.kind != Kind::Overwrite => return Err(Error::Lost),
                _ if losses == MAX_LOSSES => return Err(Error::LostRepeatedly { connections: losses }),
                Verdict::NotApplied | Verdict::MayLand(_) | Verdict::Unknown => {}
            }
            let refusal = match retry_throttled(client, || send(Some(origin.session))).await {
                Ok(applied) => break applied,
                Err(Error::Lost) => {
                    losses += 1;
                    continue;
                }
                Err(error) if error.code().is_some() => error,
                Err(error) => return Err(in_doubt(error)),
            };
            // The conflict may be with the lost write. And an error of the server promises that
            // nothing is applied, so that write must not land later either.
            write.wait(client).await;
            return match look(origin).await.map_err(in_doubt)? {
                Verdict::Applied(applied) => Ok(applied),
                Verdict::NotApplied => Err(refusal),
                // No trace of the write is left.
                _ if refusal.code() == Some(ErrorCode::NoNode) => Err(refusal),
                Verdict::MayLand(_) | Verdict::Unknown => Err(Error::Lost),
            };
        };
        write.wait(client).await;
        Ok(applied)
    }

    /// Returns what the node shows of a `set_data`.
    pub(super) async fn look_for_data(
        self,
        origin: Origin,
        version: Version,
        data: Payload<'_>,
    ) -> Result<Verdict<Stat>, Error> {
        let Version::Exactly(version) = version else {
            let client = self.client.for_recipe();
            repeat_in_session(&client, || client.sync(self.path).in_session(origin.session)).await?;
            return Ok(Verdict::Unknown);
        };
        let Some((found, stat)) = self.read(origin).await? else { return Ok(Verdict::NotApplied) };
        Ok(match stat.version.wrapping_sub(version) {
            1 if found == data.as_bytes().unwrap_or_default() => Verdict::Applied(stat),
            2.. if stat.mzxid > origin.last_zxid => Verdict::Unknown,
            _ => Verdict::NotApplied,
        })
    }

    /// Returns what the node shows of a `create`.
    pub(super) async fn look_for_node(
        self,
        origin: Origin,
        create: Create2<'_>,
    ) -> Result<Verdict<(String, Stat)>, Error> {
        let owner = if create.mode.is_ephemeral() { origin.session } else { SessionId(0) };
        Ok(match self.read(origin).await?.filter(|(_, stat)| stat.ephemeral_owner == owner) {
            Some((found, stat)) if stat.version == 0 && found == create.data.as_bytes().unwrap_or_default() => {
                Verdict::Applied((self.path.into(), stat))
            }
            Some((_, stat)) if stat.version != 0 && stat.czxid > origin.last_zxid => Verdict::Unknown,
            Some(_) | None => Verdict::NotApplied,
        })
    }

    /// Returns what the node shows of a `delete`.
    pub(super) async fn look_for_absence(self, origin: Origin) -> Result<Verdict, Error> {
        let stat = exists_now(&self.client.for_recipe(), origin.session, self.path).await?;
        Ok(if stat.is_none() { Verdict::Applied(()) } else { Verdict::NotApplied })
    }

    async fn read(self, Origin { session, .. }: Origin) -> Result<Option<(Bytes, Stat)>, Error> {
        let client = &self.client.for_recipe();
        let read =
            || behind_sync(client.sync(self.path).in_session(session), client.get_data(self.path).in_session(session));
        match repeat_in_session(client, read).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            read => read.map(Some),
        }
    }
}

/// Returns the error of a later request so that it does not deny the lost write.
fn in_doubt(error: Error) -> Error {
    match error {
        Error::Ended { end, .. } => Error::Ended { end, sent: Sent::Perhaps },
        Error::SessionChanged => Error::Ended { end: End::Expired, sent: Sent::Perhaps },
        Error::AuthFailed(_) => Error::Ended { end: End::AuthFailed, sent: Sent::Perhaps },
        Error::TimedOut { .. } => Error::TimedOut { sent: Sent::Perhaps },
        _ => Error::Lost,
    }
}
