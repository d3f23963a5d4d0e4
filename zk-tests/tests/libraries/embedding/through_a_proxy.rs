//! The proxy that prints what both sides say.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
};

use zk_testing::TestServer;

use super::printing_proxy;

#[test]
fn each_reply_is_printed_with_the_operation_that_it_answers() {
    let (printer, lines) = mpsc::channel();

    printing_proxy::converse(printer).unwrap();

    let lines: Vec<String> = lines.iter().collect();
    let begins = |text: &str| lines.iter().position(|line| line.starts_with(text)).unwrap_or_else(|| panic!("{text}"));
    let order = [
        begins("ConnectRequest {"),
        begins("ConnectResponse {"),
        begins(r#"1 create2 CreateRequest { path: Some("/proxy")"#),
        begins("1 create2: ok Create2Response {"),
        begins("2 getData GetDataRequest {"),
        begins(r#"2 getData: ok GetDataResponse { data: Some(b"hello")"#),
        begins("3 delete DeleteRequest {"),
        begins("3 delete: no such node"),
    ];
    assert!(order.is_sorted(), "{lines:#?}");
    assert!(lines[0].contains("passwd: Secret("), "{}", lines[0]);
}

#[test]
fn four_letter_words_are_passed_on() {
    let server = TestServer::start().unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        let client = listener.accept().unwrap().0;
        printing_proxy::pass_on(&client, &server.connect_string(), &mpsc::channel().0)
    });

    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(b"ruok").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();

    assert_eq!(answer, "imok");
}
