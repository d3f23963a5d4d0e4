//! A server on a real socket that answers one request at a time, when the test says so.

use std::{
    collections::VecDeque,
    fs,
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::Arc,
    time::Duration,
};

use rustls::{ServerConfig, ServerConnection, StreamOwned};
use zk_proto::code::OpCode;

use super::{LIMIT, SESSION_TIMEOUT, wait_until};

/// The encoding of a `Stat` whose fields are zero.
const STAT: [u8; 68] = [0; 68];

trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

pub(super) struct Peer {
    socket: TcpStream,
    /// `socket`, or TLS on top of it.
    stream: Box<dyn Stream>,
    /// The frames of the requests that were read and not answered.
    requests: VecDeque<Vec<u8>>,
}

impl Peer {
    /// Accepts a connection, and grants its session.
    pub(super) fn accept(listener: &TcpListener, tls: Option<Arc<ServerConfig>>) -> Self {
        let (socket, _) = listener.accept().unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        socket.set_write_timeout(Some(LIMIT)).unwrap();
        let plain = socket.try_clone().unwrap();
        let stream: Box<dyn Stream> = match tls {
            Some(config) => Box::new(StreamOwned::new(ServerConnection::new(config).unwrap(), plain)),
            None => Box::new(plain),
        };
        let mut peer = Self { socket, stream, requests: VecDeque::new() };
        peer.read_frame();
        let timeout = u32::try_from(SESSION_TIMEOUT.as_millis()).unwrap().to_be_bytes();
        // The protocol's version, the timeout, the session's id and password, and "not read-only".
        peer.write_frame(&[&[0; 4], &timeout, &1_u64.to_be_bytes(), &with_length(&[7; 16]), &[0]]);
        peer
    }

    fn read_frame(&mut self) -> Vec<u8> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).unwrap();
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).unwrap();
        frame
    }

    fn write_frame(&mut self, parts: &[&[u8]]) {
        self.stream.write_all(&with_length(&parts.concat())).unwrap();
        self.stream.flush().unwrap();
    }

    /// Reads until `count` more requests with this opcode have arrived. Answers none.
    pub(super) fn receive(&mut self, op: OpCode, mut count: usize) {
        while count > 0 {
            let request = self.read_frame();
            count -= usize::from(has_op(&request, op));
            self.requests.push_back(request);
        }
    }

    /// Returns whether a request with this opcode waits for its answer.
    pub(super) fn has_received(&self, op: OpCode) -> bool {
        self.requests.iter().any(|request| has_op(request, op))
    }

    /// Answers the received requests, up to the first with this opcode. A read returns `data`.
    pub(super) fn answer(&mut self, op: OpCode, data: &[u8]) {
        loop {
            let request = self.requests.pop_front().expect("no such request was received");
            let body = if has_op(&request, OpCode::GetData) {
                [&with_length(data)[..], &STAT].concat()
            } else if has_op(&request, OpCode::SetData) {
                STAT.to_vec()
            } else {
                // A sync returns its path. A ping and a close have no body.
                request[8..].to_vec()
            };
            // The xid, a zxid, and no error.
            self.write_frame(&[&request[..4], &1_u64.to_be_bytes(), &[0; 4], &body]);
            if has_op(&request, op) {
                return;
            }
        }
    }

    pub(super) fn close(&self) {
        self.socket.shutdown(Shutdown::Write).unwrap();
    }

    pub(super) fn reset(self) {
        rustix::net::sockopt::set_socket_linger(&self.socket, Some(Duration::ZERO)).unwrap();
    }

    /// Reads until the client has closed or reset the connection.
    pub(super) fn wait_for_end(mut self) {
        if let Err(error) = io::copy(&mut self.socket, &mut io::sink()) {
            assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        }
    }

    pub(super) fn client_socket(&self) -> ClientSocket {
        let [local, remote] = [self.socket.peer_addr(), self.socket.local_addr()].map(|end| end.unwrap().port());
        ClientSocket::find(local, remote)
    }
}

fn has_op(request: &[u8], op: OpCode) -> bool {
    request[4..8] == op.code().to_be_bytes()
}

fn with_length(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat()
}

/// The client's end of the connection, as `/proc` shows it.
#[derive(Clone, Copy)]
pub(super) struct ClientSocket {
    inode: u64,
}

impl ClientSocket {
    fn find(local_port: u16, remote_port: u16) -> Self {
        let [local, remote] = [local_port, remote_port].map(|port| format!(":{port:04X}"));
        let mut inode = None;
        // A listing can miss a row while other connections come and go.
        wait_until(|| {
            let is_own = |row: &TcpRow| row.local.ends_with(&local) && row.remote.ends_with(&remote) && row.inode != 0;
            inode = tcp_rows().into_iter().find(is_own).map(|row| row.inode);
            inode.is_some()
        });
        Self { inode: inode.unwrap() }
    }

    pub(super) fn wait_for_unread_bytes(self) {
        wait_until(|| tcp_rows().iter().any(|row| row.inode == self.inode && row.has_unread_bytes));
    }

    /// Returns whether an epoll instance of this process waits for the socket's input.
    pub(super) fn is_input_polled(self) -> bool {
        const EPOLLIN: u32 = 1;
        let inode = format!("ino:{:x}", self.inode);
        // Other tests close their descriptors meanwhile.
        let files = fs::read_dir("/proc/self/fdinfo").unwrap().flatten();
        let infos: String = files.filter_map(|file| fs::read_to_string(file.path()).ok()).collect();
        // For example: `tfd: 4 events: 19 data: 4 pos:0 ino:5874 sdev:9`.
        infos.lines().filter(|line| line.starts_with("tfd:")).any(|line| {
            let words: Vec<_> = line.split_whitespace().collect();
            words.contains(&inode.as_str()) && u32::from_str_radix(words[3], 16).unwrap() & EPOLLIN != 0
        })
    }
}

struct TcpRow {
    local: String,
    remote: String,
    has_unread_bytes: bool,
    inode: u64,
}

fn tcp_rows() -> Vec<TcpRow> {
    let parse = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        // The fifth column is `tx_queue:rx_queue`.
        let has_unread_bytes = !words[4].ends_with(":00000000");
        TcpRow { local: words[1].into(), remote: words[2].into(), has_unread_bytes, inode: words[9].parse().unwrap() }
    };
    fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1).map(parse).collect()
}
