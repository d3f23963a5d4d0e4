//! Sets a node's data, whether or not the node exists.

use crate::{
    client::{Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::{
        lost_write::mark_maybe_applied, reporting::refused_write::explain_refused_write,
        requests::session::wait_if_retryable,
    },
    record::Stat,
};

impl Client {
    /// Sets a node's data, and returns its new [`Stat`]. Creates a missing node and its ancestors,
    /// as persistent nodes with the client's [`default_acl`](crate::client::Builder::default_acl).
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.upsert("/search/motd", "hello").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The last writer wins, so concurrent calls do not conflict. If the new data depends on the
    /// old, use [`update`](super::update()). The call takes one request if the node exists.
    ///
    /// After a lost reply, the call writes again, as an [idempotent](super::IdempotentCall) one
    /// does, and it continues in the next session after an expiry. So it can overwrite what another
    /// client has written during the call. If the future is dropped, the write may or may not be
    /// applied.
    ///
    /// # Errors
    ///
    /// * Those of the server, such as [`NoAuth`](ErrorCode::NoAuth), and
    ///   [`ErrorKind::NotWritable`] for the container of a recipe.
    /// * [`ErrorKind::TimedOut`] at the [`request_timeout`](crate::client::Builder::request_timeout),
    ///   which applies to the whole call.
    /// * [`ErrorKind::Lost`] if the server refuses the write after an attempt whose reply was lost.
    /// * [`ErrorKind::Ended`] if the client has ended.
    #[doc(alias = "orSetData", alias = "create_or_update", alias = "create_or_set", alias = "put")]
    pub async fn upsert(&self, path: &str, data: impl AsRef<[u8]>) -> Result<Stat, Error> {
        let client = self.for_recipe();
        let written = Box::pin(write_until_applied(&client, path, data.as_ref()));
        client.with_request_timeout(written).await.map_err(client.at("upsert", path))
    }
}

async fn write_until_applied(client: &Client, path: &str, data: &[u8]) -> Result<Stat, Error> {
    let mut may_be_applied = false;
    loop {
        let error = match set_or_create(client, path, data).await {
            Ok(stat) => return Ok(stat),
            // Another client has created the node since the set.
            Err(error) if error.is_server_code(ErrorCode::NodeExists) => continue,
            Err(error) => error,
        };
        may_be_applied |= !error.is_certainly_not_applied();
        if let Err(error) = wait_if_retryable(client, error).await {
            let denies_write = may_be_applied && error.is_certainly_not_applied();
            return Err(if denies_write { mark_maybe_applied(error) } else { error });
        }
    }
}

async fn set_or_create(client: &Client, path: &str, data: &[u8]) -> Result<Stat, Error> {
    let error = match client.set_data(path, data).idempotent().await {
        Ok(stat) => return Ok(stat),
        Err(error) => error,
    };
    // The missing chroot may be the node itself. Otherwise the create fails in the same way.
    if !matches!(error.kind(), ErrorKind::Server(ErrorCode::NoNode) | ErrorKind::NoChroot(_)) {
        return Err(explain_refused_write(client, path, error, None).await);
    }
    client.create(path, data).parents().idempotent().await.map(|(_, stat)| stat)
}
