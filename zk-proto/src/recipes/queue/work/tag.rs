//! Keeps an item's key and attempts in the name of its entry, when the item moves to a new node.
//!
//! In the native layout, a put names its entry `e-<priority>-<uuid>-<number>`. A move replaces the
//! UUID by a tag of the same length, `-<attempts>-<key>`, so that all versions of this crate can
//! take the item. No UUID begins with a dash.

use super::super::entries::name_format::{NameFormat, PRIORITY_LENGTH, UUID_LENGTH};

/// Where the UUID or tag begins: behind `e-<priority>-`.
const START: usize = "e--".len() + PRIORITY_LENGTH;

/// How many digits of the UUID a key has. The entry's number adds eight, and tells the items of one
/// `put_all` apart.
const UUID_DIGITS: usize = 22;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Tag {
    /// The attempts that the item has used at its earlier nodes.
    pub(super) attempts: u32,
    pub(super) key: String,
}

impl Tag {
    /// Returns `None` unless `name` is that of an entry in the native layout.
    pub(super) fn of(name: &str) -> Option<Self> {
        let number = NameFormat::NativePriority.parse(name)?.number().value();
        let text = &name[START..START + UUID_LENGTH];
        let tagged = text.strip_prefix('-').and_then(|tag| tag.split_once('-'));
        if let Some((attempts, key)) = tagged.filter(|(attempts, _)| attempts.len() == 4) {
            return Some(Self { attempts: u32::from_str_radix(attempts, 16).ok()?, key: key.to_owned() });
        }
        let digits = String::from_iter(text.chars().filter(|digit| *digit != '-').take(UUID_DIGITS));
        Some(Self { attempts: 0, key: format!("{digits:0<UUID_DIGITS$}{number:08x}") })
    }

    /// Returns the text that takes the place of the UUID.
    pub(super) fn with_attempts(&self, attempts: u32) -> String {
        format!("-{:04x}-{}", attempts.min(0xffff), self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_item_keeps_its_key_in_a_name_that_is_still_an_entry() {
        let fresh = Tag::of("e-100000000-3be498f4-e420-4aaa-bb40-031367eba665-0000000017").unwrap();
        assert_eq!(fresh, Tag { attempts: 0, key: "3be498f4e4204aaabb400300000011".into() });

        for (attempts, stored) in [(0, 0), (26, 26), (u32::MAX, 0xffff)] {
            let moved = format!("e-100000000-{}-0000000003", fresh.with_attempts(attempts));
            assert_eq!(Tag::of(&moved), Some(Tag { attempts: stored, key: fresh.key.clone() }));
        }
    }
}
