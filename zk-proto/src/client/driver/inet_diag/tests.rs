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
    let socket = socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG));

    assert!(ask_inet_diag(File::from(socket.unwrap()), address, address).is_err());
    // The right message type, but two empty attributes instead of a `tcp_info`.
    let mut answer = [0; HEADER_BYTES + REPLY_BYTES + 8];
    answer[MESSAGE_TYPE_OFFSET..][..2].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    for length in 0..=answer.len() {
        assert_eq!(parse(&answer[..length]), None, "{length} bytes");
    }
}
