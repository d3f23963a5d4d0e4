//! Recognizes a `digest` entry that has a password in place of its hash.

use crate::record::Acl;

/// Returns whether a `digest` ACL entry has something other than a Base64 hash after `USER:`, such
/// as a password. Servers accept such an entry, and show it to clients that read the ACL.
pub fn lacks_hash(entry: &Acl) -> bool {
    /// The unpadded Base64 lengths of MD5, SHA-1, SHA-2 and SHA-3 hashes. A server's `digestAlg`
    /// selects one of them.
    const LENGTHS: [usize; 6] = [22, 27, 38, 43, 64, 86];
    if entry.id.scheme.as_deref() != Some("digest") {
        return false;
    }
    let hash = entry.id.id.as_deref().and_then(|id| id.split_once(':')).map_or("", |(_, hash)| hash);
    let digits = hash.trim_end_matches('=');
    let is_base64 = digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
    let has_hash_length = LENGTHS.contains(&digits.len()) && hash.len() == digits.len().next_multiple_of(4);
    // Hex digits are valid Base64 too, so a hash written in hex could pass both checks above.
    let is_hex = hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    !is_base64 || !has_hash_length || is_hex
}
