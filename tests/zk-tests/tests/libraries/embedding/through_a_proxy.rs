//! Tests of the example `printing_proxy`. `.ci/checks/examples` checks its output.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
};

use zk_testing::TestServer;

use super::printing_proxy;

#[test]
fn four_letter_words_are_passed_on() {
    let server = TestServer::start().unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let client = listener.accept().unwrap().0;
        printing_proxy::proxy_connection(&client, &server.connect_string(), &mpsc::channel().0)
    });

    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(b"ruok").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();

    assert_eq!(answer, "imok");
}
