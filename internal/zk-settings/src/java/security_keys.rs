//! Recognizes the keys of Java security properties, even if they are misspelled. An unknown
//! security setting must be refused, because ignoring it could leave a connection unprotected.

/// TLS properties that only servers read.
const SERVER_ONLY: [&str; 4] = [
    "zookeeper.ssl.authProvider",
    "zookeeper.ssl.clientAuth",
    "zookeeper.ssl.clientHostnameVerification",
    "zookeeper.ssl.handshakeDetectionTimeoutMillis",
];

/// A key of ZooKeeper with one of these words is a security setting.
const SECURITY_WORDS: [&str; 13] = [
    "ssl",
    "tls",
    "sasl",
    "secur",
    "auth",
    "acl",
    "kerberos",
    "jaas",
    "keytab",
    "principal",
    "realm",
    "store",
    "password",
];

/// Security keys that do not begin with `zookeeper.`: those of the JVM, and those of `zoo.cfg`.
const SECURITY_PREFIXES: [&str; 5] =
    ["javax.net.ssl.", "java.security.", "ssl.keyStore.", "ssl.trustStore.", "client.secure"];

/// A key with up to this many wrong letters still counts as the one that was meant.
const MAX_TYPOS: usize = 2;

/// Returns whether a key is, or was meant to be, a security setting of a ZooKeeper client.
pub(super) fn is_security_setting(key: &str) -> bool {
    if SERVER_ONLY.contains(&key) || key.starts_with("zookeeper.ssl.quorum.") {
        return false;
    }
    if SECURITY_PREFIXES.iter().any(|prefix| key.trim_start_matches("-D").starts_with(prefix)) {
        return true;
    }
    let key = key.trim_start_matches("-D").to_ascii_lowercase();
    let resembles = |text: &str, wanted: &str| strsim::levenshtein(text, wanted) <= MAX_TYPOS;
    // These two switches turn on TLS and ACLs. Comparing the whole key also catches a typo in the
    // security word itself, as in `zookeeper.client.scure`.
    if resembles(&key, "zookeeper.client.secure") || resembles(&key, "zookeeper.set.acl") {
        return true;
    }
    let has_security_word = |text: &str| SECURITY_WORDS.iter().any(|word| text.contains(word));
    if let Some((before, after)) = key.split_once("zookeeper") {
        // A dotted prefix, as in `authorizer.zookeeper.ssl.protocol`, means that the key configures
        // another client. Any other prefix, such as a quote or an invisible character, is a typo.
        let is_for_another_client = before.ends_with('.');
        return !is_for_another_client && has_security_word(after);
    }
    let Some((first_segment, rest)) = key.split_once('.') else { return false };
    resembles(first_segment, "zookeeper") && has_security_word(rest)
}
