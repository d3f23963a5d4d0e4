//! Passes requests to a server one at a time, so that a test can act between any two.

use std::{io::Write, net::SocketAddr, sync::Mutex};

use zk_proto::code::OpCode;
use zk_testing::ensemble::{Proxy, read_frame};

/// What happens to the reply to a request that the server has applied.
pub(crate) enum ReplyAction {
    Forward,
    /// Closes the connection instead.
    Disconnect,
    /// Closes the connection, and every later one at its first request.
    DisconnectPermanently,
}

/// Calls `hook` when the server has answered a request, before the client has the reply. Handshakes
/// and pings bypass the hook.
///
/// The server must send no watch events, because the proxy treats the server's next frame as the
/// reply.
pub(crate) fn proxy_with_reply_hook(
    server: SocketAddr,
    hook: impl FnMut(OpCode) -> ReplyAction + Send + 'static,
) -> Proxy {
    // `None` after `DisconnectPermanently`: later connections then close at their first request.
    let hook = Mutex::new(Some(hook));
    Proxy::start_with(server, move |mut client, mut server| {
        for number in 0.. {
            let request = read_frame(client)?;
            let mut guard = hook.lock().unwrap();
            let Some(hook) = guard.as_mut() else { break };
            server.write_all(&request)?;
            let reply = read_frame(server)?;
            // The opcode follows the length and the xid.
            let op = OpCode::from(i32::from_be_bytes(request[8..12].try_into().unwrap()));
            let is_handshake = number == 0;
            let action = if is_handshake || op == OpCode::Ping { ReplyAction::Forward } else { hook(op) };
            match action {
                ReplyAction::Forward => client.write_all(&reply)?,
                ReplyAction::Disconnect => break,
                ReplyAction::DisconnectPermanently => {
                    *guard = None;
                    break;
                }
            }
        }
        Ok(())
    })
    .unwrap()
}
