//! The items of queues, the results of puts and takes, and Curator's format for item data.

use bytes::{Buf, Bytes};

use super::name_format::{Label, NameFormat};
use crate::{Zxid, path, record::Stat, request::Version};

/// An item that was read from a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    path: String,
    name_format: NameFormat,
    raw: Bytes,
    parts: Vec<Bytes>,
    created: Zxid,
    version: i32,
    has_children: bool,
    /// The key of an item of a work queue in the native layout.
    key: Option<Box<str>>,
}

impl Item {
    pub(crate) fn new(path: String, name_format: NameFormat, raw: Bytes, stat: &Stat) -> Self {
        let unpacked = if name_format.packs_items() { unpack_items(raw.clone()) } else { None };
        let parts = unpacked.unwrap_or_else(|| vec![raw.clone()]);
        Self {
            path,
            name_format,
            raw,
            parts,
            created: stat.czxid,
            version: stat.version,
            has_children: stat.num_children > 0,
            key: None,
        }
    }

    /// Returns the item's data. If the item has several [parts](Self::parts), returns the first.
    ///
    /// The data is not copied: all parts share the item's buffer.
    pub fn data(&self) -> Bytes {
        self.parts.first().cloned().unwrap_or_default()
    }

    /// Returns all parts of the item's data.
    ///
    /// Most items have one part. In Curator's layouts, one node can contain several items, which
    /// are taken together as its parts. Data that is not in Curator's format is returned unchanged,
    /// as one part.
    pub fn parts(&self) -> &[Bytes] {
        &self.parts
    }

    /// Returns the path of the item's node. The node may have been deleted since.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the zxid of the transaction that created the item's node.
    ///
    /// The id and the [path](Self::path) together identify the item permanently. A worker that must
    /// not do the same work twice can store both. The id alone is not enough, because items that
    /// were put [together](crate::recipes::WorkQueue::put_all) have the same id. An item gets a new
    /// id when it is [put back](crate::recipes::Queue::take),
    /// [requeued](crate::recipes::Delivery::requeue_at_tail) or
    /// [delayed](crate::recipes::Delivery::nack_after), but keeps its [`key`](Self::key).
    pub fn id(&self) -> Zxid {
        self.created
    }

    /// Returns the priority, if the queue has priorities.
    pub fn priority(&self) -> Option<i32> {
        match (self.name_format, self.label()) {
            (NameFormat::NativePriority | NameFormat::Kazoo | NameFormat::CuratorPriority, Label::Rank(rank)) => {
                i32::try_from(rank).ok()
            }
            _ => None,
        }
    }

    /// Returns the item's key, which is unrelated to `Item::id`:
    ///
    /// * In a [`WorkQueue`](crate::recipes::WorkQueue) with the native layout, 30 hexadecimal digits
    ///   that identify the item. They stay the same when it is delayed, requeued or diverted.
    /// * In an [`IdQueue`](crate::recipes::IdQueue), the id with which the item was put.
    ///
    /// Returns `None` for the items of other queues.
    pub fn key(&self) -> Option<&str> {
        self.key.as_deref().or_else(|| match self.label() {
            Label::Id(id) => Some(id),
            Label::Nothing | Label::Rank(_) => None,
        })
    }

    pub(crate) fn set_key(&mut self, key: String) {
        self.key = Some(key.into());
    }

    pub(crate) fn has_children(&self) -> bool {
        self.has_children
    }

    /// Returns the priority, due time or key that is encoded in the node's name.
    pub(crate) fn label(&self) -> Label<'_> {
        self.name_format.parse(path::name(&self.path)).map_or(Label::Nothing, |entry| entry.label)
    }

    pub(crate) fn raw(&self) -> &Bytes {
        &self.raw
    }

    /// Returns the item with its version incremented. Call it after a `set_data` has rewritten the
    /// node with the same data.
    pub(crate) fn with_next_version(mut self) -> Self {
        self.version = self.version.wrapping_add(1);
        self
    }

    /// Returns how often the data was written since the node was created.
    pub(crate) fn write_count(&self) -> i32 {
        self.version
    }

    /// Returns the version that the node had when it was read.
    pub(crate) fn version(&self) -> Version {
        // Servers treat −1 as "any version", even if the counter has wrapped to it
        // (ZOOKEEPER-4743).
        if self.version == -1 { Version::Any } else { Version::Exactly(self.version) }
    }
}

/// What a put does when the queue is at its [limit](crate::recipes::Queue::limit).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum WhenFull {
    /// Waits until there is room.
    Wait,
    /// Fails with [`QueueFull`](crate::ErrorKind::QueueFull).
    Refuse,
}

/// The result of taking an item out of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "it is out of the queue"]
pub enum Taken {
    /// The item was taken, and no other consumer gets it.
    Item(Item),
    /// Another consumer may have this item too. The connection was lost or the call timed out while
    /// the item was being deleted, and the client could not find out which consumer has taken it.
    Unknown(Item),
}

impl Taken {
    /// Returns the item, even if another consumer may have taken it.
    pub fn into_item(self) -> Item {
        match self {
            Self::Item(item) | Self::Unknown(item) => item,
        }
    }

    /// Returns whether this client knows that it has taken the item.
    pub fn is_certain(&self) -> bool {
        matches!(self, Self::Item(_))
    }
}

// The format of an entry's data in Curator's `DistributedQueue`:
//
// 1. `FORMAT_VERSION`, in four bytes.
// 2. For each item: the byte `ITEM_TAG`, the item's length in four bytes, and the item.
// 3. The byte `END_TAG`.
const FORMAT_VERSION: u32 = 0x0001_0001;
const ITEM_TAG: u8 = 1;
const END_TAG: u8 = 2;

pub(crate) fn pack_items(items: &[&[u8]]) -> Vec<u8> {
    let mut data = FORMAT_VERSION.to_be_bytes().to_vec();
    for item in items {
        data.push(ITEM_TAG);
        // An item that is too long for an `i32` also exceeds the request size limit.
        data.extend(i32::try_from(item.len()).unwrap_or(i32::MAX).to_be_bytes());
        data.extend_from_slice(item);
    }
    data.push(END_TAG);
    data
}

/// Decodes the items of an entry. Returns `None` when the data is not in Curator's format.
fn unpack_items(mut data: Bytes) -> Option<Vec<Bytes>> {
    if data.try_get_u32().ok()? != FORMAT_VERSION {
        return None;
    }
    let mut items = Vec::new();
    loop {
        match data.try_get_u8().ok()? {
            ITEM_TAG => {
                let length = usize::try_from(data.try_get_i32().ok()?).ok()?;
                if length > data.len() {
                    return None;
                }
                items.push(data.split_to(length));
            }
            END_TAG => return Some(items),
            _ => return None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(name_format: NameFormat, name: &str, raw: &'static [u8]) -> Item {
        Item::new(format!("/q/{name}"), name_format, Bytes::from_static(raw), &Stat::default())
    }

    #[test]
    fn priority_and_key_come_from_the_name() {
        // The sign digit 0, -2 in hex, and the sequence number.
        let priority = item(NameFormat::CuratorPriority, "queue-0FFFFFFFE0000000001", b"");
        assert_eq!((priority.priority(), priority.key()), (Some(-2), None));
        let id = item(NameFormat::Id, "queue-|me|0000000001", b"");
        assert_eq!((id.priority(), id.key()), (None, Some("me")));
        let delay = item(NameFormat::Delay, "queue-|00000001|0000000001", b"");
        assert_eq!((delay.priority(), delay.key()), (None, None));
    }

    #[test]
    fn only_well_formed_items_of_curators_layouts_are_decoded() {
        // A 4-byte version, then tag 1, a 4-byte length and the data of each item, then tag 2.
        let packed = b"\x00\x01\x00\x01\x01\x00\x00\x00\x01a\x01\x00\x00\x00\x01b\x02";
        assert_eq!(item(NameFormat::Curator, "queue-0000000001", packed).parts(), [&b"a"[..], b"b"]);
        assert_eq!(item(NameFormat::Curator, "queue-0000000001", b"plain").parts(), [&b"plain"[..]]);
        assert_eq!(item(NameFormat::Simple, "qn-0000000001", packed).parts(), [&packed[..]]);
        let empty = item(NameFormat::Curator, "queue-0000000001", b"\x00\x01\x00\x01\x02");
        assert_eq!((empty.parts().len(), empty.data().len()), (0, 0));
    }

    /// The item `hello`, as Curator 5.4 encodes it.
    const HELLO: &[u8] = b"\x00\x01\x00\x01\x01\x00\x00\x00\x05hello\x02";

    #[test]
    fn any_number_of_items_survives_a_round_trip() {
        for items in [vec![], vec![&b""[..]], vec![&b"one"[..], b"", b"\x02\x01"]] {
            let decoded = unpack_items(pack_items(&items).into());
            assert_eq!(decoded, Some(items.iter().map(|item| Bytes::copy_from_slice(item)).collect()));
        }
    }

    #[test]
    fn truncated_or_foreign_data_is_not_decoded() {
        for end in 0..HELLO.len() {
            assert_eq!(unpack_items(Bytes::from_static(&HELLO[..end])), None, "{end}");
        }
        // No header, an unknown version, an unknown tag, and a negative length.
        for other in [
            &b"hello"[..],
            b"\x00\x01\x00\x02\x02",
            b"\x00\x01\x00\x01\x03",
            b"\x00\x01\x00\x01\x01\xFF\xFF\xFF\xFF\x02",
        ] {
            assert_eq!(unpack_items(Bytes::from_static(other)), None, "{other:?}");
        }
    }
}
