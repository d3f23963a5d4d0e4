//! The nodes in which [`ConfigReleases`](super::ConfigReleases) stores its releases. Paths are on
//! the left, and their data on the right:
//!
//! ```text
//! <path>/current                                   0000000007-<32 hex> <32 hex>
//! <path>/releases/0000000007-<32 hex>              published 2 1f0c…
//! <path>/releases/0000000007-<32 hex>/db%2Fhost    db1
//! <path>/releases/0000000008-<32 hex>              writing
//! <path>/writing/0000000008-<32 hex>
//! <path>/releases/0000000001-<32 hex>              leaving
//! ```
//!
//! Release 7 is complete: its data gives the number of settings and their checksum, and it has a
//! child for each setting. A client is still writing release 8, and its ephemeral node below
//! `<path>/writing` shows that it is alive. Release 1 will be deleted.
//!
//! Each `<32 hex>` is a UUID. `current` is the pointer: it contains the name of the current
//! release, and a UUID that changes with each write.

use std::fmt::Write;

use bytes::Bytes;

use super::codec::Settings;
use crate::recipes::{
    data::value::CodecError,
    nodes::{cleanup::child, guid::Guid},
};

#[derive(Clone, Debug)]
pub(super) struct Paths {
    pub(super) root: String,
    pub(super) current: String,
    pub(super) releases: String,
    pub(super) writing: String,
}

impl Paths {
    pub(super) fn new(root: &str) -> Self {
        let [current, releases, writing] = ["current", "releases", "writing"].map(|name| child(root, name));
        Self { root: root.to_string(), current, releases, writing }
    }

    pub(super) fn release(&self, name: &str) -> String {
        child(&self.releases, name)
    }

    /// Returns the path of the node that shows that a client is writing the release.
    pub(super) fn marker(&self, name: &str) -> String {
        child(&self.writing, name)
    }
}

/// Returns a name for a new release, numbered one above the highest of the existing `names`.
pub(super) fn next_name(names: &[String], guid: Guid) -> String {
    let last = names.iter().filter_map(|name| number(name)).max().unwrap_or_default();
    format!("{:010}-{}", last.saturating_add(1), guid.to_hex())
}

/// Returns the number of a release, or `None` if the name is not that of a release.
pub(super) fn number(name: &str) -> Option<u64> {
    let (number, guid) = name.split_once('-')?;
    let is_guid = guid.len() == 32 && guid.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_number = number.len() >= 10 && number.bytes().all(|byte| byte.is_ascii_digit());
    if is_guid && is_number { number.parse().ok() } else { None }
}

/// Returns the data of a pointer to a release. `guid` identifies the write after a lost reply.
pub(super) fn pointer(name: &str, guid: Guid) -> Bytes {
    format!("{name} {}", guid.to_hex()).into()
}

pub(super) fn parse_pointer(pointer: &[u8]) -> Result<&str, CodecError> {
    let text = std::str::from_utf8(pointer).map_err(CodecError::new)?;
    let name = text.split_ascii_whitespace().next().unwrap_or_default();
    if number(name).is_some() { Ok(name) } else { Err(CodecError::new(format!("{text:?} does not name a release"))) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReleaseState {
    Writing,
    /// Complete. It will not change any more.
    Published(Manifest),
    /// About to be deleted.
    Leaving,
}

/// The number of a release's settings and their checksum, stored in the release's node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) settings: usize,
    pub(super) checksum: u64,
}

impl Manifest {
    pub(super) fn of(settings: &Settings) -> Self {
        Self { settings: settings.len(), checksum: checksum(settings) }
    }
}

impl ReleaseState {
    pub(super) fn encode(self) -> Bytes {
        match self {
            Self::Writing => Bytes::from_static(b"writing"),
            Self::Published(Manifest { settings, checksum }) => format!("published {settings} {checksum:016x}").into(),
            Self::Leaving => Bytes::from_static(b"leaving"),
        }
    }

    /// Returns `None` if the node contains something else.
    pub(super) fn decode(data: &[u8]) -> Option<Self> {
        let mut words = std::str::from_utf8(data).ok()?.split_ascii_whitespace();
        match words.next()? {
            "writing" => Some(Self::Writing),
            "leaving" => Some(Self::Leaving),
            "published" => {
                let settings = words.next()?.parse().ok()?;
                let checksum = u64::from_str_radix(words.next()?, 16).ok()?;
                Some(Self::Published(Manifest { settings, checksum }))
            }
            _ => None,
        }
    }
}

/// Computes the checksum of settings: a 64-bit FNV-1a hash of each key and its data, in key order.
/// Both are preceded by their length, as a big-endian `u64`. It detects missing and damaged
/// settings, but does not protect against forgery.
fn checksum(settings: &Settings) -> u64 {
    const FNV_OFFSET_BASIS: u64 = 0xCBF2_9CE4_8422_2325;
    const FNV_PRIME: u64 = 0x0000_0100_0000_01B3;
    let mut sum = FNV_OFFSET_BASIS;
    let mut add = |bytes: &[u8]| {
        let length = (bytes.len() as u64).to_be_bytes();
        for byte in length.iter().chain(bytes) {
            sum = (sum ^ u64::from(*byte)).wrapping_mul(FNV_PRIME);
        }
    };
    for (key, data) in settings {
        add(key.as_bytes());
        add(data);
    }
    sum
}

/// Returns the name of a setting's node: the key, in which each byte except letters, digits, `_`,
/// `-` and `.` is written as `%` and two hexadecimal digits. Some keys cannot be names of nodes:
/// `.` becomes `%2E`, `..` becomes `%2E%2E`, and the empty key `%`.
pub(super) fn node_name(key: &str) -> String {
    if key.is_empty() {
        return "%".into();
    }
    let is_dots = matches!(key, "." | "..");
    let mut name = String::with_capacity(key.len());
    for byte in key.bytes() {
        match byte {
            b'.' if is_dots => name.push_str("%2E"),
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'.' => name.push(char::from(byte)),
            // Writing to a string cannot fail.
            _ => _ = write!(name, "%{byte:02X}"),
        }
    }
    name
}

/// Returns the key of a setting's node, or `None` if [`node_name`] cannot produce this name.
pub(super) fn key(name: &str) -> Option<String> {
    if name == "%" {
        return Some(String::new());
    }
    let mut bytes = Vec::with_capacity(name.len());
    let mut rest = name.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let digits = [rest.next()?, rest.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            byte => byte,
        });
    }
    let key = String::from_utf8(bytes).ok()?;
    // A name that is encoded differently was not written by this recipe.
    (node_name(&key) == name).then_some(key)
}

/// The path of a setting's node, and its data.
pub(super) type SettingNode<'a> = (String, &'a Bytes);

/// Divides the settings of a release into batches, each of which one transaction writes.
/// A batch has at most `max_nodes` nodes, whose `size`s add up to at most `max_bytes`. A setting
/// that exceeds these limits by itself gets its own batch.
pub(super) fn batches<'a>(
    release: &str,
    settings: &'a Settings,
    max_nodes: usize,
    max_bytes: usize,
    size: impl Fn(&SettingNode<'_>) -> usize,
) -> Vec<Vec<SettingNode<'a>>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (key, data) in settings {
        let node = (child(release, &node_name(key)), data);
        let cost = size(&node);
        if !batch.is_empty() && (batch.len() >= max_nodes || bytes + cost > max_bytes) {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += cost;
        batch.push(node);
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A release name: a number of at least 10 digits, and a UUID of 32 hex digits.
    const NAME: &str = "0000000007-0123456789abcdef0123456789abcdef";

    #[test]
    fn only_a_well_formed_release_name_has_a_number() {
        let table = [
            (NAME, Some(7)),
            ("12345678901-0123456789abcdef0123456789abcdef", Some(12_345_678_901)),
            ("7-0123456789abcdef0123456789abcdef", None),
            ("0000000007", None),
            ("0000000007-0123456789abcdef", None),
            ("+000000007-0123456789abcdef0123456789abcdef", None),
            ("99999999999999999999999-0123456789abcdef0123456789abcdef", None),
            ("", None),
        ];
        for (name, expected) in table {
            assert_eq!(number(name), expected, "{name}");
        }
    }

    #[test]
    fn a_pointer_must_start_with_a_release_name() {
        assert_eq!(parse_pointer(format!("{NAME} somebody").as_bytes()), Ok(NAME), "later words are ignored");
        assert_eq!(parse_pointer(format!("{NAME}\n").as_bytes()), Ok(NAME), "as written by hand");
        for bad in [&b""[..], b" ", b"../x", b"\xFF", b"7"] {
            assert!(parse_pointer(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn each_state_survives_a_round_trip_and_other_data_is_refused() {
        let manifest = Manifest { settings: 12, checksum: 0x00AB_CDEF };
        for state in [ReleaseState::Writing, ReleaseState::Leaving, ReleaseState::Published(manifest)] {
            assert_eq!(ReleaseState::decode(&state.encode()), Some(state));
        }
        for bad in [&b""[..], b"published", b"published 1", b"published x 1", b"published 1 x", b"\xFF", b"else"] {
            assert_eq!(ReleaseState::decode(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn every_key_has_a_node_name_of_its_own() {
        let table = [
            ("host", "host"),
            ("db/host", "db%2Fhost"),
            ("100%", "100%25"),
            ("a.b-c_d", "a.b-c_d"),
            (".", "%2E"),
            ("..", "%2E%2E"),
            ("...", "..."),
            ("", "%"),
            ("é", "%C3%A9"),
            ("\0", "%00"),
        ];
        for (text, name) in table {
            assert_eq!(node_name(text), name);
            assert_eq!(key(name).as_deref(), Some(text));
        }
        // `key` accepts only names that `node_name` produces, so that no two nodes have the same
        // key. It therefore refuses other spellings, such as `%41` for `A`, as well as malformed
        // escapes and invalid UTF-8.
        for foreign in ["%2", "%zz", "%FF", "a b", "%2e", "%41", "%+1"] {
            assert_eq!(key(foreign), None, "{foreign}");
        }
    }

    #[test]
    fn the_checksum_depends_on_which_data_belongs_to_which_key() {
        let sum = |settings: &[(&str, &'static str)]| {
            checksum(
                &settings.iter().map(|(key, data)| (key.to_string(), Bytes::from_static(data.as_bytes()))).collect(),
            )
        };
        // Three of these concatenate to "abc", and two to "". So their checksums differ only if the
        // boundaries between keys and data count too.
        let different =
            [sum(&[]), sum(&[("a", "bc")]), sum(&[("ab", "c")]), sum(&[("a", "b"), ("c", "")]), sum(&[("", "")])];
        for (index, one) in different.iter().enumerate() {
            assert!(!different[index + 1..].contains(one), "{different:?}");
        }
    }

    /// Splits settings with these data sizes into batches of up to `max_nodes` nodes and 1,000
    /// bytes. Returns the number of settings in each batch.
    ///
    /// A setting counts as its data plus 6 bytes for its path, such as `/r/000`.
    fn batch_lengths(data_sizes: &[usize], max_nodes: usize) -> Vec<usize> {
        let settings: Settings =
            data_sizes.iter().enumerate().map(|(index, size)| (format!("{index:03}"), vec![0; *size].into())).collect();
        batches("/r", &settings, max_nodes, 1_000, |(path, data)| path.len() + data.len())
            .iter()
            .map(Vec::len)
            .collect()
    }

    #[test]
    fn a_batch_is_bounded_in_nodes() {
        let max_nodes = 3;
        assert!(batch_lengths(&[], max_nodes).is_empty());
        assert_eq!(batch_lengths(&[1; 3], max_nodes), [3]);
        assert_eq!(batch_lengths(&[1; 7], max_nodes), [3, 3, 1]);
    }

    #[test]
    fn a_batch_is_bounded_in_bytes() {
        // The oversized first setting gets its own batch. Then 7 + 7 + 506 bytes fit, but not 506
        // more.
        assert_eq!(batch_lengths(&[2_000, 1, 1, 500, 500], 9), [1, 3, 1]);
    }

    #[test]
    fn a_batch_has_at_least_one_setting() {
        assert_eq!(batch_lengths(&[1; 2], 0), [1, 1]);
    }
}
