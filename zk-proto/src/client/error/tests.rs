//! Tests the client's `Error`: its size, its messages, and whether it rules out that the server has
//! applied the request.

use super::*;

#[test]
fn an_error_is_small_enough_to_be_returned_everywhere() {
    // Three words, like a `String`.
    assert!(size_of::<Error>() <= 24, "{}", size_of::<Error>());
}

#[test]
fn a_request_that_was_not_sent_is_certainly_not_applied() {
    let end = End::Expired;
    let in_doubt = [Error::Lost, Error::TimedOut { sent: Sent::Perhaps }, Error::Ended { end, sent: Sent::Perhaps }];
    let not_applied = [
        Error::Server(ErrorCode::NodeExists),
        Error::TimedOut { sent: Sent::No },
        Error::Ended { end, sent: Sent::No },
        Error::Full,
        Error::TooManyWatches { limit: 1 },
        Error::SessionChanged,
    ];

    assert!(in_doubt.iter().all(|error| !error.is_certainly_not_applied()));
    assert!(not_applied.iter().all(Error::is_certainly_not_applied));
}

#[test]
fn a_failure_to_connect_names_each_server_with_its_last_cause() {
    let failure = ConnectFailure {
        waited: Duration::from_secs(30),
        servers: vec![(Server::new("zk1", 2181), Some("connection refused".into())), (Server::new("::1", 2181), None)],
        cause: None,
        is_certain: false,
    };
    let with_cause = ConnectFailure { cause: Some(LossCause::ServersDown), ..failure.clone() };

    let expected = "no session within 30s: zk1:2181: connection refused; [::1]:2181: no answer yet";
    assert_eq!(Error::from(failure).to_string(), expected);
    assert_eq!(with_cause.to_string(), format!("{expected}; probable cause: no server accepted connections"));
}

#[test]
fn the_message_mentions_last_loss_after_expiry_but_not_after_close() {
    let message = |end| Error::Ended { end, sent: Sent::No }.to_string();

    let expected = "session expired; the request was not sent; `Client::last_loss` returns the cause";
    assert_eq!(message(End::Expired), expected);
    assert_eq!(message(End::Closed), "session closed; the request was not sent");
}
