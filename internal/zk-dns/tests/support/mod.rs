//! A DNS server for tests: it knows the SRV records of one name, and listens on a loopback port
//! that the system picks. The tests of the adapters use it too.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    sync::{Arc, Mutex},
    thread,
};

/// How many bytes fit into an answer by UDP.
const UDP_BYTES: usize = 512;

const HEADER_BYTES: usize = 12;

/// The offset of the header's first flag byte, and the truncation flag in that byte.
const FLAGS_OFFSET: usize = 2;
const TRUNCATED: u8 = 0b10;

/// The offset of the low byte of the header's answer count.
const ANSWER_COUNT_OFFSET: usize = 7;

/// A question ends with two bytes each for type and class.
const TYPE_AND_CLASS_BYTES: usize = 4;

/// The target host and the port of each SRV record.
type Records = Arc<Mutex<Vec<(String, u16)>>>;

pub(crate) struct DnsServer {
    pub(crate) address: SocketAddr,
    records: Records,
}

impl DnsServer {
    /// Starts a server that knows this name. It runs until the test ends.
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let (tcp, udp) = bind_tcp_and_udp()?;
        let address = tcp.local_addr()?;
        let records = Records::default();

        let known_name = wire_name(name);
        let udp_records = records.clone();
        thread::spawn(move || serve_udp(&udp, &known_name, &udp_records));
        let known_name = wire_name(name);
        let tcp_records = records.clone();
        thread::spawn(move || serve_tcp(&tcp, &known_name, &tcp_records));
        Ok(Self { address, records })
    }

    /// Sets the SRV records that the server lists from now on, each a target host and its port.
    pub(crate) fn list(&self, records: &[(&str, u16)]) {
        *self.records.lock().unwrap() = records.iter().map(|(host, port)| ((*host).to_owned(), *port)).collect();
    }
}

/// Binds one port for both protocols. A port that is free for TCP can be taken for UDP, for example
/// by another test's lookup.
fn bind_tcp_and_udp() -> io::Result<(TcpListener, UdpSocket)> {
    loop {
        let tcp = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        match UdpSocket::bind(tcp.local_addr()?) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            udp => return Ok((tcp, udp?)),
        }
    }
}

fn serve_udp(udp: &UdpSocket, known_name: &[u8], records: &Records) -> io::Result<()> {
    let mut query = [0; UDP_BYTES];
    loop {
        let (length, client) = udp.recv_from(&mut query)?;
        let mut answer = answer(&query[..length], known_name, &records.lock().unwrap());
        if answer.len() > UDP_BYTES {
            // Sets the truncation flag and an answer count of 0, so the client retries over
            // TCP.
            answer.truncate(question_end(&answer));
            answer[FLAGS_OFFSET] |= TRUNCATED;
            answer[ANSWER_COUNT_OFFSET] = 0;
        }
        udp.send_to(&answer, client)?;
    }
}

fn serve_tcp(tcp: &TcpListener, known_name: &[u8], records: &Records) -> io::Result<()> {
    for client in tcp.incoming() {
        let mut client = client?;
        // Over TCP, each message has a two-byte length prefix.
        let mut length = [0; 2];
        while client.read_exact(&mut length).is_ok() {
            let mut query = vec![0; u16::from_be_bytes(length).into()];
            client.read_exact(&mut query)?;
            let answer = answer(&query, known_name, &records.lock().unwrap());
            client.write_all(&u16::try_from(answer.len()).unwrap().to_be_bytes())?;
            client.write_all(&answer)?;
        }
    }
    Ok(())
}

/// Returns the offset just after the message's question.
fn question_end(message: &[u8]) -> usize {
    let mut at = HEADER_BYTES;
    while message[at] != 0 {
        at += 1 + usize::from(message[at]);
    }
    // `at` is at the zero byte that ends the name.
    at + 1 + TYPE_AND_CLASS_BYTES
}

fn answer(query: &[u8], known_name: &[u8], records: &[(String, u16)]) -> Vec<u8> {
    let question = &query[HEADER_BYTES..question_end(query)];
    let is_known = question[..question.len() - TYPE_AND_CLASS_BYTES].eq_ignore_ascii_case(known_name);
    let records = if is_known { records } else { &[] };
    // A response starts with the query's two-byte id.
    let mut answer = query[..2].to_vec();
    // Flags: a response, recursion desired and available. The response code 3 is NXDOMAIN.
    answer.extend([0x81, if is_known { 0x80 } else { 0x83 }]);
    // The counts of questions, answers, authority records and additional records.
    for count in [1, u8::try_from(records.len()).unwrap(), 0, 0] {
        answer.extend([0, count]);
    }
    answer.extend(question);
    for (host, port) in records {
        let target = wire_name(host);
        answer.extend([0xc0, 0x0c]); // a pointer to the question's name
        answer.extend([0, 33, 0, 1]); // type SRV, class IN
        answer.extend([0, 0, 0, 60]); // TTL in seconds

        // The data length: six bytes for priority, weight and port, plus the target.
        answer.extend([0, u8::try_from(target.len() + 6).unwrap()]);
        // Priority and weight.
        answer.extend([0, 10, 0, 5]);
        answer.extend(port.to_be_bytes());
        answer.extend(target);
    }
    answer
}

/// Encodes a name as length-prefixed labels.
fn wire_name(name: &str) -> Vec<u8> {
    let mut wire = Vec::new();
    for label in name.split('.').filter(|label| !label.is_empty()) {
        wire.push(u8::try_from(label.len()).unwrap());
        wire.extend(label.as_bytes());
    }
    wire.push(0);
    wire
}
