//! The connect request, and the server's connect response.

use core::time::Duration;

use bytes::{Bytes, BytesMut};

use crate::{
    Config, SessionId, Zxid,
    code::ErrorCode,
    record::{ConnectRequest, ConnectResponse, ReplyHeader},
    session::error::{TurnedAway, Violation},
    wire::{Decoder, Encoder, Jute, Secret},
};

/// The largest connect response that is accepted; real ones are shorter.
pub(in crate::session) const LIMIT_BYTES: usize = 1024;

/// Returns whether the first bytes of a server are a TLS alert or handshake record. Read as the
/// length of a connect response, they would be far above the limit.
pub(in crate::session) fn is_tls(input: &[u8]) -> bool {
    // The content type (alert or handshake), and the major version of TLS.
    matches!(input, [0x15 | 0x16, 3, ..])
}

/// Returns whether the first bytes of a server are an answer in HTTP. Some web servers leave out
/// the status line when they cannot read the request.
pub(crate) fn is_http(input: &[u8]) -> bool {
    input.get(..4).is_some_and(|start| [b"HTTP", b"<!DO", b"<HTM"].iter().any(|http| start.eq_ignore_ascii_case(*http)))
}

/// A session as a server has confirmed it.
#[derive(Clone, Debug)]
pub(in crate::session) struct Identity {
    pub(crate) id: SessionId,
    pub(crate) password: Secret,
    /// The shortest timeout that a server has granted to the session.
    pub(crate) timeout: Duration,
    /// False if a read-only server has created the session, because no other server knows it then.
    pub(crate) is_resumable: bool,
    /// Whether the session is local to the current server (`localSessionsEnabled`). The client
    /// infers that when one server refuses the session and another then resumes it.
    pub(crate) is_local: bool,
}

impl Identity {
    /// Returns the session to resume, or `None` if no writable server can know it.
    pub(crate) fn resumable(identity: Option<&Self>) -> Option<&Self> {
        identity.filter(|identity| identity.is_resumable)
    }
}

/// The meaning of a server's connect response.
#[derive(Debug)]
pub(in crate::session) enum HandshakeOutcome {
    Accepted {
        identity: Identity,
        read_only: bool,
        /// Whether the response lacks the `readOnly` field. The server is then another
        /// implementation, such as ClickHouse Keeper, or older than ZooKeeper 3.4.
        is_keeper_like: bool,
    },
    Expired,
    /// The server has refused the connection, without declaring the session expired.
    TurnedAway(TurnedAway),
}

/// Returns the first frame of a link.
pub(in crate::session) fn request(config: &Config, identity: Option<&Identity>, last_zxid: Zxid) -> Bytes {
    let to_resume = Identity::resumable(identity);
    let record = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: last_zxid,
        // Ask for the configured timeout and not for the one negotiated before: each server
        // negotiates anew.
        timeout_ms: i32::try_from(config.session_timeout.as_millis()).unwrap_or(i32::MAX),
        session_id: to_resume.map_or(SessionId(0), |identity| identity.id),
        // Sixteen zero bytes and not an empty buffer: ClickHouse Keeper requires them.
        passwd: to_resume.map_or_else(|| Bytes::from_static(&[0; 16]).into(), |identity| identity.password.clone()),
        read_only: Some(config.read_only),
    };
    // Reserve the length field, and fill it in after encoding.
    let mut frame = BytesMut::from(&[0; 4][..]);
    record.encode(&mut Encoder::new(&mut frame));
    let len = u32::try_from(frame.len() - 4).expect("a connect request is short");
    frame[..4].copy_from_slice(&len.to_be_bytes());
    frame.freeze()
}

/// Decodes the server's first frame.
pub(in crate::session) fn response(
    frame: Bytes,
    config: &Config,
    identity: Option<&Identity>,
) -> Result<HandshakeOutcome, Violation> {
    let len = frame.len();
    let mut input = Decoder::new(frame);
    // A read-only server may refuse with a bare reply header. Check for that first, because it
    // would decode as an expired session.
    if len == ReplyHeader::MIN_BYTES {
        let header: ReplyHeader = input.get()?;
        return Ok(HandshakeOutcome::TurnedAway(match header.err {
            ErrorCode::NotReadOnly => TurnedAway::ReadOnly,
            error => TurnedAway::Error(error),
        }));
    }
    let response: ConnectResponse = input.get()?;
    if response.protocol_version != 0 {
        return Ok(HandshakeOutcome::TurnedAway(TurnedAway::ProtocolVersion(response.protocol_version)));
    }
    let to_resume = Identity::resumable(identity);
    let timeout_ms = u64::try_from(response.timeout_ms).unwrap_or(0);
    // Servers refuse a session by sending zeros.
    if timeout_ms == 0 || response.session_id == SessionId(0) {
        return Ok(if to_resume.is_some() {
            HandshakeOutcome::Expired
        } else {
            HandshakeOutcome::TurnedAway(TurnedAway::NoSession)
        });
    }
    // A server that does not keep sessions across connections returns another session.
    if to_resume.is_some_and(|identity| identity.id != response.session_id) {
        return Ok(HandshakeOutcome::Expired);
    }
    let read_only = response.read_only.unwrap_or(false);
    if read_only && !config.read_only {
        return Ok(HandshakeOutcome::TurnedAway(TurnedAway::ReadOnly));
    }
    // Keep the shorter timeout. Servers log only the timeout of the session's creation, so a new
    // leader would not know of a longer one that was granted later.
    let granted = Duration::from_millis(timeout_ms);
    let timeout = to_resume.map_or(granted, |identity| granted.min(identity.timeout));
    Ok(HandshakeOutcome::Accepted {
        identity: Identity {
            id: response.session_id,
            password: response.passwd.detach(),
            timeout,
            is_resumable: !read_only || to_resume.is_some(),
            // The caller sets this, from the earlier connection attempts.
            is_local: false,
        },
        read_only,
        is_keeper_like: response.read_only.is_none(),
    })
}
