//! Sends a write again so that only one of the two can succeed: both create the same node.
//! [`conditional`](super::conditional) does the same by versions.

use super::Write;
use crate::{
    client::{Client, Error},
    code::ErrorCode,
    recipes::support::session::{ErrorClass, retry_throttled},
};

impl Write {
    /// Returns whether a lost write is applied, which `has_receipt` shows behind a `sync`. While it
    /// may still land, repeats it by `send`.
    ///
    /// `prepare` gets the error of a repeat, and removes its cause. It returns false if the lost
    /// write must fail for good in the same way.
    ///
    /// # Errors
    ///
    /// Those of `has_receipt` and `prepare`. The outcome is unknown then.
    pub(crate) async fn repeat<H, S, P>(
        self,
        client: &Client,
        has_receipt: impl Fn() -> H,
        send: impl Fn() -> S,
        prepare: impl Fn(Error) -> P,
    ) -> Result<bool, Error>
    where
        H: Future<Output = Result<bool, Error>>,
        S: Future<Output = Result<(), Error>>,
        P: Future<Output = Result<bool, Error>>,
    {
        let mut failure = None;
        // A repeat may have failed because the lost write has just landed, so look first.
        while !has_receipt().await? {
            let can_land = match failure {
                None => self.unsettled(client).is_some(),
                Some(error) => prepare(error).await?,
            };
            if !can_land {
                return Ok(false);
            }
            let Err(error) = send().await else { break };
            failure = Some(error);
        }
        Ok(true)
    }
}

/// Sends a write that must not be applied twice. It has to create a node by which the client can
/// recognise it. When the reply is lost, `find` looks for that node. If there is none, the write is
/// sent again.
///
/// `find` has to go behind a `sync`: then a write that it does not find will not be
/// applied later either, unless it lands late. `write` returns `None` when its reply
/// does not say enough about the node, and `find` must look.
///
/// # Errors
///
/// Those of `write` and of `find`.
pub(crate) async fn write_once<T, W, F>(
    client: &Client,
    mut write: impl FnMut() -> W,
    mut find: impl FnMut() -> F,
) -> Result<T, WriteError>
where
    W: Future<Output = Result<Option<T>, Error>>,
    F: Future<Output = Result<Option<T>, Error>>,
{
    let first = Write::begin(client);
    loop {
        match retry_throttled(client, &mut write).await {
            Ok(Some(applied)) => return Ok(applied),
            Ok(None) => {}
            Err(error) if ErrorClass::of(&error) == ErrorClass::InDoubt => {}
            // The conflict may be with an earlier attempt.
            Err(error) if error.code() == Some(ErrorCode::NodeExists) && first.unsettled(client).is_some() => {
                let found = retry_throttled(client, &mut find).await.map_err(WriteError::InDoubt)?;
                return found.ok_or(WriteError::Failed(error));
            }
            Err(error) => return Err(WriteError::Failed(error)),
        }
        match retry_throttled(client, &mut find).await {
            Ok(Some(applied)) => return Ok(applied),
            Ok(None) => {}
            Err(error) => return Err(WriteError::InDoubt(error)),
        }
    }
}

/// Why [`write_once`] gave up.
#[derive(Debug)]
pub(crate) enum WriteError {
    /// The last attempt to write has failed. No earlier one was applied.
    Failed(Error),
    /// The search has failed, so the write may have been applied.
    InDoubt(Error),
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Failed(error) | WriteError::InDoubt(error) => error,
        }
    }
}
