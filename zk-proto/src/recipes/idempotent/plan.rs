//! What an idempotent call does after a lost reply: repeat, look at the node, and wait out a stall.

use core::{future::pending, pin::pin, time::Duration};

use bytes::Bytes;

use crate::{
    SessionId, Zxid,
    client::{Call, Client, Error},
    code::{ErrorCode, OpCode},
    recipes::support::{
        futures::first,
        lost_write::{MAX_LOSSES, Verdict, Write, in_doubt},
        session::{behind_sync, exists_now, retry_in_session, retry_throttled},
    },
    record::Stat,
    request::{Create2, Request, Version},
    session::Sent,
    wire::Payload,
};

/// How long a call that has succeeded waits for a current result. Another fault must not delay it
/// for long.
const REFRESH_WAIT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) struct Plan<'a> {
    pub(super) client: &'a Client,
    pub(super) op: OpCode,
    pub(super) path: &'a str,
    limit: Option<Duration>,
}

/// What the client knew when it made the first attempt.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    session: SessionId,
    last_zxid: Zxid,
}

/// An attempt after the first.
#[derive(Clone, Copy)]
pub(super) struct Repeat {
    pub(super) session: SessionId,
    pub(super) losses: u8,
}

impl<'a> Plan<'a> {
    pub(super) fn new<T>(call: &Call<'a, impl Request, T>, path: &'a str) -> Self {
        let (client, request, limit) = call.parts();
        Self { client, op: request.op(), path, limit }
    }

    pub(super) async fn run<T: Clone, S, L, R>(
        self,
        send: impl Fn(Option<Repeat>) -> S,
        look: impl Fn(Origin, Option<ErrorCode>) -> L,
        refresh: impl FnOnce(Origin, T) -> R,
    ) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
        R: Future<Output = T>,
        L: Future<Output = Result<Verdict<T>, Error>>,
    {
        let client = self.client;
        let write = Write::begin(client);
        let session = client.session();
        let last_zxid = client.last_zxid();
        let limit = self.limit.map(|limit| client.sleep(limit));
        match send(None).await {
            Err(Error::Lost) => {}
            answer => return answer,
        }
        // A lazy client had no session when the call began.
        let origin = Origin { session: session.or(client.session()).ok_or(Error::Lost)?, last_zxid };
        let mut elapsed = pin!(async {
            let Some(limit) = limit else { return pending().await };
            limit.await
        });
        // Returns the result, and whether a lost attempt may have landed after it.
        let settle = async move {
            match self.repeat(origin.session, send).await? {
                (Ok(applied), _) => Ok((applied, write.wait(client).await)),
                (Err(error), losses) => {
                    Ok((self.settle(write, error, losses, move |refusal| look(origin, refusal)).await?, false))
                }
            }
        };
        let (applied, may_be_outdated) = first! {
            outcome = Box::pin(settle) => outcome,
            elapsed = &mut elapsed => Err(elapsed.map_or_else(in_doubt, |()| Error::TimedOut { sent: Sent::Perhaps })),
        }?;
        if !may_be_outdated {
            return Ok(applied);
        }
        first! {
            current = Box::pin(client.timeout(REFRESH_WAIT, refresh(origin, applied.clone()))) => Ok(current.unwrap_or(applied)),
            _ = elapsed => Ok(applied),
        }
    }

    /// Repeats the write until a server answers it, or it has cost too many connections. Returns
    /// that result, and the number of losses.
    ///
    /// It does not read first: the repeats of a burst would wait behind all those reads.
    async fn repeat<T, S: Future<Output = Result<T, Error>>>(
        self,
        session: SessionId,
        send: impl Fn(Option<Repeat>) -> S,
    ) -> Result<(Result<T, Error>, u8), Error> {
        let client = &self.client.for_recipe();
        let mut losses = 1;
        loop {
            match retry_throttled(client, || send(Some(Repeat { session, losses }))).await {
                // The session does not suspect it, for example because it was only queued.
                Err(Error::Lost) => {}
                Err(error @ Error::LostRepeatedly { .. }) => {
                    losses += 1;
                    if losses == MAX_LOSSES {
                        return Ok((Err(error), losses));
                    }
                    // A balancer or a failing server may end every connection, whatever is sent.
                    retry_in_session(client, || client.sync(self.path).in_session(session)).await.map_err(in_doubt)?;
                }
                Err(error) if error.code().is_none() => return Err(in_doubt(error)),
                answer => return Ok((answer, losses)),
            }
        }
    }

    /// Returns the result of a call whose repeat has failed, once no lost attempt can land any more.
    async fn settle<T, L: Future<Output = Result<Verdict<T>, Error>>>(
        self,
        write: Write,
        error: Error,
        losses: u8,
        look: impl Fn(Option<ErrorCode>) -> L,
    ) -> Result<T, Error> {
        // The conflict may be with a lost attempt.
        let mut shown = look(error.code()).await.map_err(in_doubt)?;
        let is_applied = matches!(shown, Verdict::Applied(_));
        // A raised version makes a late attempt fail. Whether a node exists can change back.
        let has_landed = is_applied && self.op == OpCode::SetData && losses == 1;
        if !has_landed && write.wait(self.client).await && !is_applied {
            shown = look(error.code()).await.map_err(in_doubt)?;
        }
        match shown {
            Verdict::Applied(applied) => Ok(applied),
            Verdict::NotApplied => Err(error),
            // That error leaves the outcome open, or no trace of the write is left.
            _ if matches!(error.code(), None | Some(ErrorCode::NoNode)) => Err(error),
            Verdict::MayLand(_) | Verdict::Unknown => Err(Error::Lost),
        }
    }

    /// Returns what the node shows of a `set_data`.
    pub(super) async fn look_for_data(
        self,
        origin: Origin,
        version: Version,
        data: Payload<'_>,
    ) -> Result<Verdict<Stat>, Error> {
        let Version::Exactly(version) = version else { return Ok(Verdict::Unknown) };
        let Some((found, stat)) = self.read(origin).await? else { return Ok(Verdict::NotApplied) };
        Ok(match stat.version.wrapping_sub(version) {
            _ if stat.mzxid <= origin.last_zxid => Verdict::NotApplied,
            1 if found == data.as_bytes().unwrap_or_default() => Verdict::Applied(stat),
            2.. => Verdict::Unknown,
            _ => Verdict::NotApplied,
        })
    }

    /// Returns the `Stat` of a `set_data` after a stall. Without a version, the lost attempt can land
    /// after the repeat, and the caller's next write would fail with the version of `written`.
    pub(super) async fn refresh_stat(self, origin: Origin, version: Version, data: Payload<'_>, written: Stat) -> Stat {
        if version != Version::Any {
            return written;
        }
        match self.read(origin).await {
            Ok(Some((found, stat))) if stat.czxid == written.czxid && found == data.as_bytes().unwrap_or_default() => {
                stat
            }
            // Another client has written since, or the node cannot be read. The write has succeeded.
            Ok(_) | Err(_) => written,
        }
    }

    /// Returns what the node shows of a `create`.
    pub(super) async fn look_for_node(
        self,
        origin: Origin,
        refusal: Option<ErrorCode>,
        create: Create2<'_>,
    ) -> Result<Verdict<(String, Stat)>, Error> {
        let owner = if create.mode.is_ephemeral() { origin.session } else { SessionId(0) };
        Ok(match self.read(origin).await? {
            // The node that was in the way may have been this call's.
            None if refusal == Some(ErrorCode::NodeExists) => Verdict::Unknown,
            Some((_, stat)) if stat.ephemeral_owner != owner || stat.czxid <= origin.last_zxid => Verdict::NotApplied,
            Some((found, stat)) if stat.version == 0 && found == create.data.as_bytes().unwrap_or_default() => {
                Verdict::Applied((self.path.into(), stat))
            }
            Some((_, stat)) if stat.version != 0 => Verdict::Unknown,
            Some(_) | None => Verdict::NotApplied,
        })
    }

    /// Returns what the node shows of a `delete`.
    pub(super) async fn look_for_absence(self, origin: Origin, refusal: Option<ErrorCode>) -> Result<Verdict, Error> {
        if refusal == Some(ErrorCode::NoNode) {
            return Ok(Verdict::Applied(()));
        }
        Ok(match exists_now(&self.client.for_recipe(), origin.session, self.path).await? {
            None => Verdict::Applied(()),
            Some(stat) if stat.czxid <= origin.last_zxid => Verdict::NotApplied,
            // Another client may have created it again after the lost attempt.
            Some(_) => Verdict::Unknown,
        })
    }

    async fn read(self, Origin { session, .. }: Origin) -> Result<Option<(Bytes, Stat)>, Error> {
        let client = &self.client.for_recipe();
        let read =
            || behind_sync(client.sync(self.path).in_session(session), client.get_data(self.path).in_session(session));
        match retry_in_session(client, read).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            read => read.map(Some),
        }
    }
}
