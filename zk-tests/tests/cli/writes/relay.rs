//! Passes requests to a server one at a time, so that a test can act between any two.

use std::{io::Write, net::SocketAddr, sync::Mutex};

use zk_proto::code::OpCode;
use zk_testing::ensemble::{Proxy, read_frame};

/// What happens to the reply to a request that the server has applied.
pub(super) enum Reply {
    Pass,
    /// Closes the connection instead.
    Cut,
    /// Also closes all later connections at once.
    CutPermanently,
}

/// Calls `after` when the server has answered a request, before the client has the reply. The
/// server must send no events.
pub(super) fn relay(server: SocketAddr, after: impl FnMut(OpCode) -> Reply + Send + 'static) -> Proxy {
    // `None` after `CutPermanently`, which makes later connections close at their first request.
    let after = Mutex::new(Some(after));
    Proxy::start_with(server, move |mut client, mut server| {
        for number in 0.. {
            let request = read_frame(client)?;
            let mut guard = after.lock().unwrap();
            let Some(after) = guard.as_mut() else { break };
            server.write_all(&request)?;
            let reply = read_frame(server)?;
            // The opcode follows the length and the xid.
            let op = OpCode::from(i32::from_be_bytes(request[8..12].try_into().unwrap()));
            // The first frame is the handshake.
            match if number == 0 || op == OpCode::Ping { Reply::Pass } else { after(op) } {
                Reply::Pass => client.write_all(&reply)?,
                Reply::Cut => break,
                Reply::CutPermanently => {
                    *guard = None;
                    break;
                }
            }
        }
        Ok(())
    })
    .unwrap()
}
