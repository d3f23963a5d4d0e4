//! The puts of a work queue, for bytes and for values.

use core::time::Duration;

use bytes::Bytes;

use super::{Schedule, WorkQueue};
use crate::{
    client::{Error, ErrorKind},
    recipes::{
        Transaction, ValueCodec,
        data::{update::Put, value::encode},
        queue::entries::{
            name_format::{Label, NameFormat},
            receipt::needs_queue_acl,
        },
    },
    request::InvalidRequest,
};

impl WorkQueue {
    /// Puts an item at the end of the queue, with the default priority: 0, or 100 in kazoo's
    /// layout.
    ///
    /// # Errors
    ///
    /// As [`Queue::put`](crate::recipes::Queue::put) with `exact`.
    #[doc(alias = "push", alias = "enqueue")]
    pub async fn put(&self, data: &[u8]) -> Result<(), Error> {
        self.raw.store.put(Label::Nothing, &[data]).await.map_err(self.raw.at("WorkQueue::put"))
    }

    /// Puts an item into the queue. The item with the lowest priority number is taken first.
    /// [Layouts](super::WorkLayout) without priorities ignore `priority`.
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put).
    pub async fn put_with_priority(&self, priority: i32, data: &[u8]) -> Result<(), Error> {
        let label = Label::Rank(priority.into());
        self.raw.store.put(label, &[data]).await.map_err(self.raw.at("WorkQueue::put_with_priority"))
    }

    /// Puts several items at the end of the queue atomically: all of them, or none. In Curator's
    /// layouts they share one node, and are delivered together as the
    /// [parts](crate::recipes::Item::parts) of one item.
    ///
    /// An idle worker gets one event for the whole batch. But busy workers that
    /// [keep the list](Self::keep_list_above), and producers that wait at a [limit](Self::limit),
    /// get one event for each node. With 5,000 items and 100 such clients, that is 500,000 events,
    /// and a server answers no other client while it sends them. If a queue has such clients, put
    /// batches of about 100 items.
    ///
    /// # Errors
    ///
    /// As [`put`](Self::put). After [`ErrorKind::SequenceTooHigh`], a worker may still have got the
    /// items whose numbers were below the limit.
    pub async fn put_all(&self, items: &[&[u8]]) -> Result<(), Error> {
        self.raw.store.put(Label::Nothing, items).await.map_err(self.raw.at("WorkQueue::put_all"))
    }
}

impl<C: ValueCodec> WorkQueue<C> {
    /// Puts a value at the end of the queue.
    ///
    /// # Errors
    ///
    /// As a put of bytes, and [`ErrorKind::NotAValue`] if the codec cannot write the value, or read
    /// it back.
    pub async fn put(&self, value: &C::Value) -> Result<(), Error> {
        self.put_values(Label::Nothing, std::slice::from_ref(value)).await.map_err(self.raw.at("WorkQueue::put"))
    }

    /// Puts a value with a priority. The lowest number is taken first.
    ///
    /// # Errors
    ///
    /// As a put of a value.
    pub async fn put_with_priority(&self, priority: i32, value: &C::Value) -> Result<(), Error> {
        let put = self.put_values(Label::Rank(priority.into()), std::slice::from_ref(value));
        put.await.map_err(self.raw.at("WorkQueue::put_with_priority"))
    }

    /// Puts several values atomically, at the same cost as several items of bytes.
    ///
    /// # Errors
    ///
    /// As a put of a value.
    pub async fn put_all(&self, values: &[C::Value]) -> Result<(), Error> {
        self.put_values(Label::Nothing, values).await.map_err(self.raw.at("WorkQueue::put_all"))
    }

    async fn put_values(&self, label: Label<'_>, values: &[C::Value]) -> Result<(), Error> {
        let items: Vec<_> = values.iter().map(|value| self.encode(value)).collect::<Result<_, _>>()?;
        self.raw.store.put(label, &Vec::from_iter(items.iter().map(|item| &item[..]))).await
    }

    /// Puts a value that no worker gets before `delay` has passed: see
    /// [delayed items](Self#delayed-items).
    ///
    /// # Errors
    ///
    /// As a put of a value, and [`ErrorKind::Invalid`] unless the queue has the native
    /// [layout](super::WorkLayout).
    #[doc(alias = "schedule", alias = "perform_in", alias = "delay")]
    pub async fn put_after(&self, value: &C::Value, delay: Duration) -> Result<(), Error> {
        let put = async { Schedule::required(&self.raw.store)?.put(&self.encode(value)?, delay).await };
        put.await.map_err(self.raw.at("WorkQueue::put_after"))
    }

    /// Puts a value as a part of a transaction: the item exists only if the transaction's other
    /// writes are applied. After a lost reply, the client finds out whether they were, as for a put.
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # use zk_proto::recipes::{RetryPolicy, Utf8, WorkQueue, transact};
    /// # async fn example(client: Client, mails: WorkQueue<Utf8>, address: String) -> Result<(), Error> {
    /// transact(&client, RetryPolicy::default(), async |nodes| {
    ///     nodes.write("/users/7/address", address.clone())?;
    ///     mails.put_in(nodes, &address)
    /// })
    /// .await
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotAValue`] as for a put. [`ErrorKind::Invalid`] if the queue has a
    /// [`limit`](Self::limit), a [layout](super::WorkLayout) other than native, or another client or
    /// chroot than the transaction.
    pub fn put_in(&self, nodes: &mut Transaction, value: &C::Value) -> Result<(), Error> {
        let put = self.encode(value).and_then(|data| self.put_for_transaction(data));
        put.and_then(|put| nodes.put_for(&self.raw.store.client, put)).map_err(self.raw.at("WorkQueue::put_in"))
    }

    fn encode(&self, value: &C::Value) -> Result<Bytes, Error> {
        encode(&*self.codec, None, value)
    }

    fn put_for_transaction(&self, data: Bytes) -> Result<Put, Error> {
        let store = &self.raw.store;
        Schedule::required(store)?;
        if store.limit.is_some() {
            return Err(ErrorKind::Invalid(Box::new(InvalidRequest::LimitInTransaction)).into());
        }
        let receipts_path = store.receipts_path.clone().expect("a work queue always has receipts");
        Ok(Put {
            parent: store.path.clone(),
            name: |uuid| NameFormat::NativePriority.prefix(Label::Nothing, uuid),
            data,
            acl: store.acl.clone(),
            receipt_acl: store.acl.clone().filter(|_| needs_queue_acl(&store.client, &receipts_path)),
            receipts_path,
        })
    }
}
