//! Compares a tree with the digest that its server wrote.
//!
//! The digest hashes each path in the default charset of the server's JVM. The files do not record
//! that charset, so the comparison tries the common ones.

use encoding_rs::{EncoderResult, Encoding};
use zk_proto::storage::{Tree, TxnDigest};

/// The message about a digest that does not match.
pub(crate) const WRONG_DIGEST: &str = "the tree differs from the one that the server had: the digests do not match";

/// Default charsets of Java on Windows and in older locales, in addition to UTF-8, ASCII and ISO
/// 8859-1, which `Tree::matches_digest` always tries.
const CHARSETS: &str = "windows-1252 windows-1250 windows-1251 windows-1253 windows-1254 windows-1255 windows-1256 \
                        windows-1257 windows-874 iso-8859-2 iso-8859-5 iso-8859-15 koi8-r gbk gb18030 big5 shift_jis \
                        euc-jp euc-kr";

/// Encodes a path in a charset.
type Encode<'a> = &'a dyn Fn(&str) -> Vec<u8>;

/// Returns whether the tree has this digest in any charset, or `None` if that cannot be checked.
pub(crate) fn matches_digest(tree: &Tree, digest: Option<TxnDigest>) -> Option<bool> {
    let charsets = CHARSETS.split(' ').filter_map(|name| Encoding::for_label(name.as_bytes()));
    let encoders: Vec<_> = charsets.map(|charset| move |path: &str| encode(charset, path)).collect();
    let encoders: Vec<Encode<'_>> = encoders.iter().map(|encode| encode as _).collect();
    tree.matches_digest(digest?, &encoders)
}

/// Encodes text as Java does, with `?` for characters that the charset lacks.
fn encode(charset: &'static Encoding, mut text: &str) -> Vec<u8> {
    let mut encoder = charset.new_encoder();
    let mut bytes = Vec::new();
    loop {
        // The encoder writes only into spare capacity. The margin leaves room for any character.
        bytes.reserve(text.len() + 8);
        let (result, read) = encoder.encode_from_utf8_to_vec_without_replacement(text, &mut bytes, true);
        text = &text[read..];
        match result {
            EncoderResult::InputEmpty => return bytes,
            EncoderResult::OutputFull => {}
            EncoderResult::Unmappable(_) => bytes.push(b'?'),
        }
    }
}
