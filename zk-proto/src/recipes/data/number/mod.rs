//! A counter that all clients share.
//!
//! Each change of an [`AtomicNumber`] is an [`Update`]: a read, and a write that checks the node's
//! version. `NumberLayout` encodes the number so that clients in other languages can read it.
//! `additions` batches concurrent additions, and `ids` builds an id allocator on top.

mod additions;
mod ids;

use core::fmt;

use bytes::Bytes;

use super::update::{Change, Effect, Found, Transaction, Update};
use crate::{
    client::{Client, Error, ErrorKind},
    recipes::{requests::retry_policy::RetryPolicy, tasks::futures::BoxFuture},
    record::Acl,
};
use additions::Reply;
pub use ids::IdAllocator;

/// A whole number in a node. Any number of clients can change it, and no change is lost. Works
/// beside Curator's `DistributedAtomicLong` by default, its `DistributedAtomicInteger` only with
/// [`NumberLayout::CuratorInt`], and kazoo's `Counter` with [`NumberLayout::Decimal`].
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::AtomicNumber;
/// # async fn example(client: Client) -> Result<(), Error> {
/// let visits = AtomicNumber::new(&client, "/visits")?;
/// println!("visit number {}", visits.add(1).await?.after);
/// # Ok(())
/// # }
/// ```
///
/// A missing node counts as zero. The first change creates it, and the missing nodes above it.
///
/// The default [layout](NumberLayout) is binary. If operators type the number, use
/// [`NumberLayout::Decimal`].
///
/// # What it guarantees
///
/// The number is the sum of all successful changes, plus any subset of those that have failed with
/// [`ErrorKind::Lost`]. Any other error means that nothing was changed. With
/// [`Effect::ExactlyOnce`], `Lost` is rare. With [`Effect::AtLeastOnce`], a change whose reply was
/// lost may count twice, as in Curator's and kazoo's counters.
///
/// Effects of faults and other events:
///
/// * **other clients count at the same time**: the client retries according to the
///   [policy](Self::retry): first at once, then with random back-off. A distant client can wait for
///   as long as a nearer one changes the number more than once per round trip of the distant one
/// * **connection lost before the reply, or session expired**: the client reads the node after a
///   `sync`, which shows whether the change was applied. If other clients have changed the number
///   too, the [`Effect`] decides what happens
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, and nothing
///   was changed
/// * **the future is dropped**: the change may be applied or not
/// * **the program [blocks](crate::recipes#blocking) the driver**: calls wait, and the session can
///   expire
/// * **another client deletes the node**: the number starts at zero again
/// * **the node's data is not a number, or may be text**: [`ErrorKind::NotAValue`],
///   until a client [sets](Self::set) the number
/// * **the node is deleted and created again during a change**: the client retries, or the call
///   fails with `Lost`
/// * **the result is out of range**: [`ErrorKind::Overflow`]; nothing is changed
///
/// The number is an `i64`; with [`NumberLayout::CuratorInt`] an `i32`. A change takes one write and
/// one read, so a number allows about one write in two round trips, and fewer with many clients at
/// a time. Concurrent [additions](Self::add) of one client share a write, and [`IdAllocator`] takes
/// numbers in blocks.
#[doc(alias = "DistributedAtomicLong", alias = "DistributedAtomicInteger")]
#[doc(alias = "Counter")]
#[derive(Clone, Debug)]
pub struct AtomicNumber {
    update: Update,
    layout: NumberLayout,
}

impl AtomicNumber {
    /// Creates a handle for the number at a path. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        // This recipe never deletes the node, so a second create fails, and resending one is safe.
        let update = Update::new(client, path)?.never_deleted().without_created_stat();
        Ok(Self { update, layout: NumberLayout::default() })
    }

    /// Sets the format of the node's data. Default: that of Curator's `DistributedAtomicLong`.
    pub fn layout(mut self, layout: NumberLayout) -> Self {
        self.layout = layout;
        self
    }

    /// Sets what to do when the client cannot find out whether a change was applied. Default:
    /// [`Effect::AtMostOnce`].
    pub fn effect(mut self, effect: Effect) -> Self {
        self.update = self.update.effect(effect);
        self
    }

    /// Sets how often to retry while other clients change the number, and for how long in total.
    /// Default: [`RetryPolicy::default`], which never gives up.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.update = self.update.retry(retry);
        self
    }

    /// Sets the ACL of the node and the nodes above it, if this client creates them. Default: the
    /// client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.update = self.update.acl(acl);
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        self.update.path()
    }

    /// Reads the number after a `sync`. The result includes every earlier change by this client. On
    /// a busy leader it can lack another client's, unless you call [`Client::quorum_sync`] first.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotAValue`]; [`ErrorKind::GaveUp`] when the time that the
    /// [policy](Self::retry) allows has passed; and any client or server error.
    pub async fn get(&self) -> Result<i64, Error> {
        let found = self.update.read_node().await;
        found
            .and_then(|found| self.layout.decode_node(found.as_ref().map(|found| &*found.data)))
            .map_err(self.update.at("AtomicNumber::get"))
    }

    /// Adds `delta`, which may be negative, to the number.
    ///
    /// Additions that wait at the same time become one write, if they are made through one client
    /// and with the same settings. They take effect in the order of the calls, and each caller gets
    /// its own values before and after. Watchers of the node see only the last of these values.
    ///
    /// Such additions share their attempts: a lost reply or a refusal
    /// fails all of them. An addition that is out of
    /// range, is dropped or passes its [deadline](RetryPolicy::deadline) affects no other. An
    /// addition that arrives while a write is in flight waits for that write, so it takes up to
    /// three round trips.
    ///
    /// # Errors
    ///
    /// As [`Update::run`], and [`ErrorKind::Overflow`] or [`ErrorKind::NotAValue`].
    #[doc(alias = "increment", alias = "decrement", alias = "subtract")]
    #[doc(alias = "fetch_add")]
    pub async fn add(&self, delta: i64) -> Result<Counted, Error> {
        self.add_boxed(delta).await
    }

    /// Boxed, so that it is compiled once, and not in each crate that awaits it.
    fn add_boxed(&self, delta: i64) -> BoxFuture<'_, Result<Counted, Error>> {
        Box::pin(async move {
            match additions::add(self, delta).await {
                Reply::Done(result) => result.map_err(self.update.at("AtomicNumber::add")),
                // The addition could not join a batch (its settings may differ), so send it alone.
                Reply::NotBatched => {
                    self.try_update("AtomicNumber::add", |before| {
                        Ok(Some(before.checked_add(delta).ok_or(ErrorKind::Overflow)?))
                    })
                    .await
                }
            }
        })
    }

    /// Replaces the number by the result of `change`, or fails with [`ErrorKind::Declined`] if that
    /// is `None`. The function may be called many times.
    ///
    /// # Errors
    ///
    /// As [`add`](Self::add).
    ///
    #[doc = burst_docs!(takes_turns)]
    pub async fn update(&self, mut change: impl FnMut(i64) -> Option<i64>) -> Result<Counted, Error> {
        self.try_update("AtomicNumber::update", |before| Ok(change(before))).await
    }

    /// Sets the number to `new` if it is `expected`; otherwise fails with
    /// [`ErrorKind::Declined`].
    ///
    /// # Errors
    ///
    /// As [`add`](Self::add).
    pub async fn compare_and_set(&self, expected: i64, new: i64) -> Result<Counted, Error> {
        self.try_update("AtomicNumber::compare_and_set", |before| Ok((before == expected).then_some(new))).await
    }

    /// Sets the number, even if the node's data is not a number.
    ///
    /// # Errors
    ///
    /// As [`Update::run`], and [`ErrorKind::Overflow`].
    ///
    #[doc = burst_docs!(takes_turns)]
    #[doc(alias = "forceSet")]
    pub async fn set(&self, number: i64) -> Result<(), Error> {
        const OPERATION: &str = "AtomicNumber::set";
        let data = self.layout.encode(number).ok_or_else(|| self.update.at(OPERATION)(ErrorKind::Overflow.into()))?;
        self.update.clone().unconditional().run_boxed(OPERATION, &|_| Change::Set(data.clone())).await.map(drop)
    }

    /// Reads the number in a transaction. A missing node is 0.
    ///
    /// # Errors
    ///
    /// As [`Transaction::read`]; [`ErrorKind::NotAValue`] as for [`add`](Self::add);
    /// [`ErrorKind::Invalid`] if the transaction has another client or chroot.
    pub async fn get_in(&self, nodes: &mut Transaction) -> Result<i64, Error> {
        let data = nodes.read_for(&self.update).await;
        data.and_then(|data| self.layout.decode_for_change(data.as_deref()))
            .map_err(self.update.at("AtomicNumber::get_in"))
    }

    /// Sets the number in a transaction, with this handle's layout and ACL. The commit first creates
    /// missing ancestors. The handle's [`effect`](Self::effect) and [`retry`](Self::retry) do not
    /// apply.
    ///
    /// Unlike [`add`](Self::add), such writes are not combined, so tasks that share a number conflict
    /// more often.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Overflow`] if the layout cannot store the number; [`ErrorKind::Invalid`] if the
    /// transaction has another client or chroot.
    pub fn set_in(&self, nodes: &mut Transaction, number: i64) -> Result<(), Error> {
        let data = self.layout.encode(number).ok_or_else(|| ErrorKind::Overflow.into());
        data.and_then(|data| nodes.write_for(&self.update, data)).map_err(self.update.at("AtomicNumber::set_in"))
    }

    /// Reads the number, and writes what `change` computes from it. Writes nothing if `change`
    /// returns `Ok(None)` or an error. Each retry calls `change` again.
    async fn try_update(
        &self,
        operation: &'static str,
        mut change: impl FnMut(i64) -> Result<Option<i64>, Error>,
    ) -> Result<Counted, Error> {
        // Each attempt overwrites this. It is returned only if the last attempt was applied.
        let mut counted = Counted { before: 0, after: 0 };
        let mut compute = |found: Option<&Found>| -> Result<Change, Error> {
            let before = self.layout.decode_for_change(found.map(|found| &*found.data))?;
            let Some(after) = change(before)? else { return Ok(Change::None) };
            counted = Counted { before, after };
            Ok(Change::Set(self.layout.encode(after).ok_or(ErrorKind::Overflow)?))
        };
        self.update.run_as(operation, |found| compute(found).map_err(self.update.at(operation))).await?;
        Ok(counted)
    }
}

/// A number before and after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Counted {
    /// The number before the change.
    pub before: i64,
    /// The number after the change.
    pub after: i64,
}

fn not_a_number(data: &[u8]) -> Error {
    ErrorKind::NotAValue(format!("the node does not contain a number: {}", excerpt(data)).into()).into()
}

fn excerpt(data: &[u8]) -> impl fmt::Display {
    const MAX_BYTES: usize = 40;
    let end = if data.len() > MAX_BYTES { "…" } else { "" };
    fmt::from_fn(move |f| write!(f, "\"{}\"{end}", data[..data.len().min(MAX_BYTES)].escape_ascii()))
}

/// The format of an [`AtomicNumber`]'s node. In each, empty data is zero.
///
/// With a binary layout, data of any other length than the number's is
/// [`NotAValue`](ErrorKind::NotAValue). Data of that length is a number, even if it was typed as
/// text. Only eight bytes that are all printable or blank in ASCII are ambiguous: they may be text,
/// or a binary number above 6.5 × 10¹⁷. So the client computes no change from them.
/// [`get`](AtomicNumber::get) reads them as a binary number, and [`set`](AtomicNumber::set) replaces
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NumberLayout {
    /// Eight bytes, big-endian, as Curator's `DistributedAtomicLong`.
    #[default]
    CuratorLong,
    /// Four bytes, big-endian, as Curator's `DistributedAtomicInteger` and `SharedCount`, and
    /// kazoo's `Counter` with `support_curator`: −2³¹ to 2³¹ − 1.
    CuratorInt,
    /// Decimal digits, as kazoo's `Counter` with an integer as its default. Floating-point counters
    /// are not supported.
    Decimal,
}

impl NumberLayout {
    /// Returns the number in a node. A missing node counts as zero.
    fn decode_node(self, data: Option<&[u8]>) -> Result<i64, Error> {
        data.map_or(Ok(0), |data| self.decode(data).ok_or_else(|| not_a_number(data)))
    }

    /// As `decode_node`, for a number from which a write is computed.
    fn decode_for_change(self, data: Option<&[u8]>) -> Result<i64, Error> {
        let number = self.decode_node(data)?;
        let is_text = |byte: &u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
        // Four such bytes are no sign: an ordinary 32-bit counter passes them from 151,587,081 on.
        let may_be_text = self == Self::CuratorLong && number.to_be_bytes().iter().all(is_text);
        if may_be_text {
            let message = format!(
                "the node contains {}, which may be text or a binary number; `set` the number, or use \
                 `NumberLayout::Decimal` if it has only digits",
                excerpt(&number.to_be_bytes())
            );
            return Err(ErrorKind::NotAValue(message.into()).into());
        }
        Ok(number)
    }

    /// Returns `None` if the data is not a number.
    fn decode(self, data: &[u8]) -> Option<i64> {
        if data.is_empty() {
            return Some(0);
        }
        match self {
            Self::CuratorLong => data.try_into().ok().map(i64::from_be_bytes),
            Self::CuratorInt => data.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).into()),
            Self::Decimal => std::str::from_utf8(data).ok()?.parse().ok(),
        }
    }

    /// Returns `None` if `number` is out of range.
    fn encode(self, number: i64) -> Option<Bytes> {
        match self {
            Self::CuratorLong => Some(Bytes::copy_from_slice(&number.to_be_bytes())),
            Self::CuratorInt => i32::try_from(number).ok().map(|number| Bytes::copy_from_slice(&number.to_be_bytes())),
            Self::Decimal => Some(number.to_string().into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{NumberLayout::*, *};

    #[test]
    fn the_error_for_a_corrupt_node_shows_the_beginning_of_its_data() {
        let error = |data: &[u8]| not_a_number(data).to_string();
        assert_eq!(error(b"3.5\n"), r#"the node does not contain a number: "3.5\n""#);
        let long = error(&[b'x'; 100]);
        assert!(long.len() < 105 && long.ends_with("x\"…"), "{long}");
    }

    const LAYOUTS: [NumberLayout; 3] = [CuratorLong, CuratorInt, Decimal];

    #[test]
    fn each_layout_round_trips_and_decodes_known_data() {
        struct Case<'a> {
            layout: NumberLayout,
            data: &'a [u8],
            number: i64,
        }
        for layout in LAYOUTS {
            assert_eq!(layout.decode(b""), Some(0), "{layout:?}");
            for number in [0, 1, -1, 258, i64::from(i32::MIN), i64::from(i32::MAX)] {
                let written = layout.encode(number).expect("every layout can store an i32");
                assert_eq!(layout.decode(&written), Some(number), "{layout:?}");
            }
        }
        let cases = [
            Case { layout: CuratorLong, data: b"\0\0\0\0\0\0\x01\x02", number: 258 },
            Case { layout: CuratorLong, data: b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFE", number: -2 },
            Case { layout: CuratorLong, data: &i64::MIN.to_be_bytes(), number: i64::MIN },
            Case { layout: CuratorInt, data: b"\0\0\0\x07", number: 7 },
            Case { layout: CuratorInt, data: b"\x80\0\0\0", number: -0x8000_0000 },
            Case { layout: Decimal, data: b"-17", number: -17 },
            Case { layout: Decimal, data: b"+17", number: 17 },
            Case { layout: Decimal, data: b"9223372036854775807", number: i64::MAX },
        ];
        for Case { layout, data, number } in cases {
            assert_eq!(layout.decode(data), Some(number), "{data:?}");
        }
    }

    #[test]
    fn malformed_data_and_numbers_out_of_range_are_refused() {
        let table: [(NumberLayout, &[u8]); 9] = [
            // The first three are too short.
            (CuratorLong, b"1234567"),
            (CuratorLong, b"\0"),
            (CuratorInt, b"\0\0\0"),
            (Decimal, b"3.5"),
            (Decimal, b"1 "),
            (Decimal, b"-"),
            (Decimal, b"9223372036854775808"),
            (Decimal, b"\xFF"),
            (Decimal, b"\0\0\0\0\0\0\0\x01"),
        ];
        for (layout, data) in table {
            assert_eq!(layout.decode(data), None, "{layout:?} {data:?}");
        }
        assert_eq!(CuratorInt.encode(i64::from(i32::MAX) + 1), None);
        assert_eq!(CuratorInt.encode(i64::MIN), None);
    }
}
