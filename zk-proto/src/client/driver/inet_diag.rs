//! Asks Linux whether the peer has acknowledged the bytes that were written to a TCP socket.
//!
//! The protocol is that of `sock_diag(7)` and `linux/inet_diag.h`. A request names one socket by
//! its addresses, so the answer takes microseconds however many sockets there are.
//! `/proc/net/tcp`, which lists all of them, takes milliseconds.

use core::{net::SocketAddr, time::Duration};
use std::io::{self, Read, Write};

use crate::Delivery;

/// Numbers of `linux/netlink.h`, `linux/sock_diag.h` and `linux/inet_diag.h`.
const NLM_F_REQUEST: u16 = 1;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const IPPROTO_TCP: u8 = 6;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const INET_DIAG_INFO: u16 = 2;
/// All bits set, the wildcard for TCP states and for the socket's cookie.
const ANY: u32 = u32::MAX;

/// The size of `nlmsghdr`, and the offset of its field `nlmsg_type`.
const HEADER_BYTES: usize = 16;
const MESSAGE_TYPE_OFFSET: usize = 4;
/// The size of `inet_diag_req_v2`.
const REQUEST_BYTES: usize = 56;
/// The size of `inet_diag_msg`, and the offsets of `idiag_retrans` and `idiag_wqueue`.
const REPLY_BYTES: usize = 72;
const RETRANSMISSIONS_OFFSET: usize = 3;
const UNACKNOWLEDGED_OFFSET: usize = 60;
/// The offset of `tcpi_last_ack_recv` in `tcp_info`.
const LAST_ACK_OFFSET: usize = 56;

/// Asks Linux whether the other end has acknowledged what was written to a TCP socket, for
/// [`Io::delivery`](crate::client::Io::delivery).
///
/// `netlink` is a datagram socket of the family `AF_NETLINK` (16) and the protocol
/// `NETLINK_SOCK_DIAG` (4). The kernel answers at once, so the socket may be non-blocking.
///
/// # Errors
///
/// When the kernel does not know the socket, or cannot answer.
// Inlined into the driver's loop, the buffer would cost each client's thread a page of stack.
#[inline(never)]
pub fn ask_inet_diag(mut netlink: impl Read + Write, local: SocketAddr, peer: SocketAddr) -> io::Result<Delivery> {
    netlink.write_all(&request(local, peer))?;
    // The answer has some 400 bytes.
    let mut answer = [0; 4096];
    let length = netlink.read(&mut answer)?;
    parse(&answer[..length]).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "no answer about this socket"))
}

/// Encodes an `nlmsghdr` and an `inet_diag_req_v2` that ask for the `tcp_info` of one socket.
fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let (family, interface) = match peer {
        SocketAddr::V4(_) => (AF_INET, 0),
        SocketAddr::V6(peer) => (AF_INET6, peer.scope_id()),
    };
    let length = HEADER_BYTES + REQUEST_BYTES;
    let mut out = Vec::with_capacity(length);
    out.extend((length as u32).to_ne_bytes());
    out.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    out.extend(NLM_F_REQUEST.to_ne_bytes());
    // `nlmsg_seq` and `nlmsg_pid`, which are not needed here.
    out.extend([0; 8]);
    // `inet_diag_req_v2` begins here: family, protocol, a bit mask of wanted attributes, padding.
    out.extend([family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0]);
    // Match the socket in any TCP state.
    out.extend(ANY.to_ne_bytes());
    out.extend(local.port().to_be_bytes());
    out.extend(peer.port().to_be_bytes());
    for address in [local, peer] {
        let mut octets = [0; 16];
        match address {
            SocketAddr::V4(address) => octets[..4].copy_from_slice(&address.ip().octets()),
            SocketAddr::V6(address) => octets = address.ip().octets(),
        }
        out.extend(octets);
    }
    out.extend(interface.to_ne_bytes());
    // `INET_DIAG_NOCOOKIE`: the addresses alone identify the socket.
    out.extend([ANY.to_ne_bytes(); 2].as_flattened());
    out
}

/// Decodes an `nlmsghdr`, an `inet_diag_msg`, and the `tcp_info` among the attributes that follow.
fn parse(answer: &[u8]) -> Option<Delivery> {
    if u16_at(answer, MESSAGE_TYPE_OFFSET)? != SOCK_DIAG_BY_FAMILY {
        return None;
    }
    let (reply, attributes) = answer.get(HEADER_BYTES..)?.split_at_checked(REPLY_BYTES)?;
    let tcp_info = find_attribute(attributes, INET_DIAG_INFO)?;
    let last_ack_millis = u32_at(tcp_info, LAST_ACK_OFFSET)?;
    Some(Delivery {
        unacknowledged: u32_at(reply, UNACKNOWLEDGED_OFFSET)?,
        retransmissions: reply[RETRANSMISSIONS_OFFSET].into(),
        last_acknowledged: Duration::from_millis(last_ack_millis.into()),
    })
}

/// Returns the payload of the first attribute of this type.
fn find_attribute(mut attributes: &[u8], wanted_type: u16) -> Option<&[u8]> {
    const ATTRIBUTE_HEADER_BYTES: usize = 4;
    const ALIGNMENT: usize = 4;
    loop {
        let total_length = usize::from(u16_at(attributes, 0)?);
        let attribute_type = u16_at(attributes, 2)?;
        if attribute_type == wanted_type {
            return attributes.get(ATTRIBUTE_HEADER_BYTES..total_length);
        }
        // Advance even if a malformed length is 0.
        let next_offset = total_length.max(ATTRIBUTE_HEADER_BYTES).next_multiple_of(ALIGNMENT);
        attributes = attributes.get(next_offset..)?;
    }
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{
        fs::File,
        net::{TcpListener, TcpStream},
    };

    use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

    use super::*;

    fn ask(stream: &TcpStream) -> io::Result<Delivery> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, Some(netlink::SOCK_DIAG))?;
        ask_inet_diag(File::from(socket), stream.local_addr()?, stream.peer_addr()?)
    }

    #[test]
    fn the_kernel_tells_how_many_bytes_the_other_end_has_acknowledged() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let mut stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let _peer = listener.accept().unwrap();

            stream.write_all(b"heartbeat").unwrap();
            // Spin until the ACK arrives, which TCP may delay by some milliseconds.
            while ask(&stream).unwrap().unacknowledged > 0 {}
            assert!(ask(&stream).unwrap().last_acknowledged < Duration::from_secs(60));

            // Fill the peer's receive buffer. Bytes then stay unacknowledged, although the peer is
            // reachable.
            stream.set_nonblocking(true).unwrap();
            while stream.write(&[0; 65_536]).is_ok() {}
            let delivery = ask(&stream).unwrap();
            assert!(!delivery.is_complete() && !delivery.is_cut_off(), "{delivery:?}");
        }
    }

    #[test]
    fn an_unknown_socket_and_a_broken_answer_are_errors() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let socket =
            socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG));

        assert!(ask_inet_diag(File::from(socket.unwrap()), address, address).is_err());
        // The right message type, but two empty attributes instead of a `tcp_info`.
        let mut answer = [0; HEADER_BYTES + REPLY_BYTES + 8];
        answer[MESSAGE_TYPE_OFFSET..][..2].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
        for length in 0..=answer.len() {
            assert_eq!(parse(&answer[..length]), None, "{length} bytes");
        }
    }
}
