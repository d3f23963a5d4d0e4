//! The service's probes and its stop, over plain HTTP.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use zk_testing::TestServer;
use zk_tests::{
    fleet::{Process, STEP_LIMIT},
    program::wait_until,
};
use zk_tokio::recipes::discovery::ServiceInstance;

use crate::{examples::axum_service::main, run_if_example, start_example, start_server};

#[test]
fn readiness_and_metrics_follow_the_connection() {
    run_if_example(main);
    let server = start_server();
    server.refuse_connections(true);
    let service = Service::start(&server);
    assert!(!service.is_ready());

    server.refuse_connections(false);
    wait_until("the service is ready", || service.is_ready());
    let (data, _) = server.get(&service.node()).unwrap();
    let instance = ServiceInstance::from_json(&data.unwrap()).unwrap();
    assert_eq!(format!("{}:{}", instance.address.unwrap(), instance.port.unwrap()), service.address);
    let page = service.get("/metrics");
    assert!(page.contains("content-type: text/plain; version=0.0.4\r\n"), "{page}");
    assert!(page.contains("\nzk_sessions_expired_total 0\n"), "{page}");

    server.refuse_connections(true);
    server.expire_sessions();
    wait_until("the service is not ready", || !service.is_ready());

    server.refuse_connections(false);
    wait_until("the service is ready again", || service.is_ready());
    assert!(server.get(&service.node()).is_some());
    assert!(service.get("/metrics").contains("\nzk_sessions_expired_total 1\n"));
}

#[test]
fn sigterm_unregisters_then_drains_and_then_closes() {
    run_if_example(main);
    let server = start_server();
    let mut service = Service::start(&server);
    wait_until("the service is ready", || service.is_ready());
    // The service asks for the body once it handles the request.
    let mut request = service.send("PUT /motd HTTP/1.1\r\nHost: motd\r\nContent-Length: 3\r\nExpect: 100-continue");
    let mut interim = [0; 25];
    request.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");

    service.process.terminate();
    wait_until("the service has unregistered", || server.get(&service.node()).is_none());
    wait_until("the service answers that it is not ready", || !service.is_ready());
    wait_until("the service accepts no connection", || TcpStream::connect(&service.address).is_err());
    assert_eq!(server.sessions().len(), 1);

    request.write_all(b"bye").unwrap();
    let response = read_response(request);
    assert!(response.starts_with("HTTP/1.1 204 "), "{response}");
    assert_eq!(server.get("/motd").unwrap().0.unwrap(), "bye");
    service.process.wait_for_success();
    assert!(server.sessions().is_empty());
}

#[test]
fn sigterm_stops_a_service_that_has_reached_no_server() {
    run_if_example(main);
    let server = start_server();
    server.refuse_connections(true);
    let mut service = Service::start(&server);

    service.process.terminate();

    service.process.wait_for_success();
}

struct Service {
    process: Process,
    address: String,
}

impl Service {
    fn start(server: &TestServer) -> Self {
        let process = start_example(server);
        let address = || Some(process.log().split_once("listening on ")?.1.split_once('\n')?.0.to_owned());
        wait_until("the service listens", || address().is_some());
        Self { address: address().unwrap(), process }
    }

    fn node(&self) -> String {
        format!("/services/motd/{}", self.address)
    }

    fn is_ready(&self) -> bool {
        let response = self.get("/ready");
        match response.split(' ').nth(1) {
            Some("200") => true,
            Some("503") => false,
            _ => panic!("unexpected response: {response}"),
        }
    }

    fn get(&self, path: &str) -> String {
        read_response(self.send(&format!("GET {path} HTTP/1.0")))
    }

    fn send(&self, head: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.address).expect("the service accepts connections");
        stream.set_read_timeout(Some(STEP_LIMIT)).unwrap();
        stream.write_all(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        stream
    }
}

fn read_response(stream: TcpStream) -> String {
    std::io::read_to_string(stream).unwrap()
}
