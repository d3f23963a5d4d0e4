//! Validates the host names of a connect string, and finds the character to blame in an invalid
//! one.

use core::net::Ipv6Addr;

use super::error::ConnectStringErrorReason;
use crate::hosts::{Security, Server};

/// Validates a server, for both the parser and [`Servers::new`](crate::Servers::new).
pub(in crate::hosts) fn check(server: &Server) -> Result<(), ConnectStringErrorReason> {
    let host = &*server.host;
    if server.security == Security::Tls && !cfg!(feature = "tls") {
        return Err(ConnectStringErrorReason::NoTls);
    }
    if server.is_service {
        return check_service(host);
    }
    if server.port == 0 {
        return Err(ConnectStringErrorReason::BadPort);
    }
    if host.is_empty() {
        return Err(ConnectStringErrorReason::NoHost);
    }
    if !host.contains(':') {
        return check_name(host);
    }
    // An IPv6 address. A link-local one names its network interface in a zone: `fe80::1%eth0`.
    let (address, zone) = match host.split_once('%') {
        Some((address, zone)) => (address, Some(zone)),
        None => (host, None),
    };
    if zone == Some("") || address.parse::<Ipv6Addr>().is_err() {
        return Err(ConnectStringErrorReason::BadIpv6);
    }
    zone.map_or(Ok(()), check_name)
}

/// Checks the name in `dns-srv://name`.
pub(super) fn check_service(name: &str) -> Result<(), ConnectStringErrorReason> {
    if !cfg!(feature = "dns-srv") {
        return Err(ConnectStringErrorReason::NoDnsSrv);
    }
    if name.is_empty() || name.contains([':', '[', ']']) {
        return Err(ConnectStringErrorReason::BadService);
    }
    check_name(name)
}

/// Refuses names that are certainly wrong, and leaves the exact rules to the resolver.
pub(super) fn check_name(name: &str) -> Result<(), ConnectStringErrorReason> {
    match name.chars().find(|c| is_invalid_in_host(*c)) {
        Some(character) => Err(ConnectStringErrorReason::BadHost { character }),
        None => Ok(()),
    }
}

/// Returns whether this character is invalid in every host name. That includes the non-ASCII
/// punctuation that keyboard layouts and word processors insert by accident. Joiners, and
/// characters that stand for a dot or a hyphen, are accepted, because international names may
/// contain them.
pub(super) fn is_invalid_in_host(character: char) -> bool {
    match character {
        // Exceptions to the arms below. The escapes are the zero-width non-joiner and joiner, and
        // the fullwidth hyphen and dot.
        '-' | '.' | '_' | '\u{200c}' | '\u{200d}' | '\u{ff0d}' | '\u{ff0e}' => false,
        // The soft hyphen, quotes, general punctuation, a CJK comma and the byte-order mark.
        '\u{ad}' | '«' | '»' | '\u{2000}'..='\u{206f}' | '、' | '\u{feff}' => true,
        // Fullwidth punctuation.
        '\u{ff01}'..='\u{ff0f}' | '\u{ff1a}'..='\u{ff20}' => true,
        _ => character.is_whitespace() || character.is_control() || character.is_ascii_punctuation(),
    }
}

/// Finds a quote in one entry of the server list, or a separator that should be a comma.
pub(super) fn find_quote_or_separator(entry: &str) -> Option<char> {
    if let Some(quote) = entry.chars().find(|c| matches!(c, '"' | '\'' | '`' | '\u{2018}'..='\u{201f}')) {
        return Some(quote);
    }
    let (at, character) =
        entry.char_indices().find(|(_, c)| c.is_whitespace() || matches!(c, ';' | '，' | '、' | '；'))?;
    // Next to a colon, as in "host: 2181", the character does not separate two servers.
    let is_next_to_colon = entry[..at].ends_with(':') || entry[at..].trim_start().starts_with(':');
    (!is_next_to_colon).then_some(character)
}
