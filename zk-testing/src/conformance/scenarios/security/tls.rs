//! Conformance scenarios for TLS: which peers are trusted, and that a TLS connection behaves like
//! any other.
//!
//! [`Clients`] is the server's policy on client certificates: `Anybody` asks for none, `Invited`
//! makes them optional, and `Certified` requires one. `server.trusting()` configures a client that
//! trusts the server, and `trusting_as(name)` also gives that client a certificate.

use std::{assert_matches, net::TcpListener, time::Duration};

use zk_proto::{
    acl::Perms,
    client::ErrorKind,
    code::ErrorCode,
    record::{Acl, ClientInfo},
    session::WatchedEventKind,
    tls::Tls,
};

use crate::{
    Authority, Identity,
    conformance::{
        Clients, EVENT_TIMEOUT, SecureServer, TestContext, error_code, faults::endpoints::ClosedPort, is_connected,
        is_suspended, next_event, scenarios::load, wait_for_state, wait_until, with_timeout,
    },
    ensemble::{Direction, Pieces},
};

const LOCAL_NAMES: [&str; 2] = ["127.0.0.1", "localhost"];

fn start_server(context: &TestContext, clients: Clients) -> SecureServer {
    context.secure_server(clients, |authority| authority.issue(LOCAL_NAMES))
}

/// Connects, expects a failure, and returns its message. The connect timeout is short, because the
/// client keeps retrying until it expires.
async fn connect_error(context: &TestContext, servers: &str, tls: Option<Tls>) -> String {
    let mut timeout = Duration::from_millis(700);
    loop {
        let mut builder = context.builder(servers).link_timeout(EVENT_TIMEOUT).connect_timeout(timeout);
        if let Some(tls) = tls.clone() {
            builder = builder.tls(tls);
        }
        match with_timeout(builder.connect()).await {
            Ok(_) => panic!("connecting to {servers} succeeded, but should have failed"),
            // The timeout expired before the server answered, so retry. A server that has just
            // started is slow at its first handshake.
            Err(error) if error.to_string().contains("no answer yet") => timeout *= 2,
            Err(error) => {
                assert_matches!(error.kind(), ErrorKind::Connect(_), "{error}");
                return error.to_string();
            }
        }
    }
}

pub async fn server_and_client_authenticate_by_certificates(context: TestContext) {
    let server = start_server(&context, Clients::Certified);
    let tls = server.trusting_as("alice");

    let client = with_timeout(context.builder(&server.address().to_string()).tls(tls).connect()).await.unwrap();
    client.create("/secret", b"x").await.unwrap();
    assert_eq!(client.get_data("/secret").await.unwrap().0, "x");

    let identities = client.who_am_i().await.unwrap();
    let x509_subject =
        |info: &ClientInfo| (info.auth_scheme.as_deref() == Some("x509")).then(|| info.user.clone().unwrap());
    assert_eq!(identities.iter().find_map(x509_subject).as_deref(), Some("CN=alice"), "{identities:?}");
    let mine = [Acl::new(Perms::ALL, "x509", "CN=alice")];
    client.create("/mine", b"").acl(&mine).await.unwrap();
    client.set_data("/mine", b"still mine").await.unwrap();
    client.create("/ours", b"").acl(&[Acl::creator(Perms::ALL)]).await.unwrap();
    assert_eq!(client.get_acl("/ours").await.unwrap().0, mine, "the creator is the certificate's subject");
    let bob = server.trusting_as("bob");
    let other = with_timeout(context.builder(&server.address().to_string()).tls(bob).connect()).await.unwrap();
    for path in ["/mine", "/ours"] {
        assert_eq!(error_code(other.get_data(path).await), ErrorCode::NoAuth, "{path}");
    }
}

pub async fn a_client_without_a_certificate_is_anonymous_where_none_is_required(context: TestContext) {
    let server = start_server(&context, Clients::Invited);
    let servers = server.address().to_string();
    let anonymous =
        with_timeout(context.builder(&servers).tls(server.trusting().build().unwrap()).connect()).await.unwrap();
    let alice = with_timeout(context.builder(&servers).tls(server.trusting_as("alice")).connect()).await.unwrap();

    alice.create("/mine", b"").acl(&[Acl::creator(Perms::ALL)]).await.unwrap();
    assert_eq!(error_code(anonymous.get_data("/mine").await), ErrorCode::NoAuth);
    // A creator ACL stands for the client's identities, and an anonymous client has none.
    assert_eq!(
        error_code(anonymous.create("/theirs", b"").acl(&[Acl::creator(Perms::ALL)]).await),
        ErrorCode::InvalidAcl
    );

    let stranger = Authority::new("another authority").issue(["alice"]);
    let stranger = server.trusting().identity(&stranger.certificates, &stranger.key).build().unwrap();
    // A certificate is optional, but an untrusted one is refused.
    connect_error(&context, &servers, Some(stranger)).await;
}

pub async fn a_server_with_an_invalid_certificate_is_refused(context: TestContext) {
    let valid = start_server(&context, Clients::Anybody);
    let servers = valid.address().to_string();
    let revoking = valid.trusting().revocations(valid.authority.revoke([&valid.identity]));
    let other = Tls::builder().roots(Authority::new("another authority").pem());
    for (builder, expected) in [(other, "UnknownIssuer"), (revoking, "Revoked")] {
        let failure = connect_error(&context, &servers, Some(builder.build().unwrap())).await;
        assert!(failure.contains(expected), "{failure}");
        assert!(failure.ends_with(&format!("cause: TLS with {servers} failed")), "{failure}");
    }

    let elsewhere: fn(&Authority) -> Identity = |authority| authority.issue(["elsewhere.example.com"]);
    let expired: fn(&Authority) -> Identity = |authority| authority.issue_expired(LOCAL_NAMES);
    for (certify, expected) in [(elsewhere, "not valid for name"), (expired, "expired")] {
        let server = context.secure_server(Clients::Anybody, certify);
        let trusting = server.trusting().build().unwrap();
        let failure = connect_error(&context, &server.address().to_string(), Some(trusting)).await;
        assert!(failure.contains(expected), "{failure}");
    }
}

pub async fn a_client_without_a_certificate_is_refused_where_one_is_required(context: TestContext) {
    let server = start_server(&context, Clients::Certified);
    let servers = server.address().to_string();
    let stranger = Authority::new("another authority").issue(["alice"]);
    let untrusted = server.trusting().identity(&stranger.certificates, &stranger.key);

    for builder in [server.trusting(), untrusted] {
        let failure = connect_error(&context, &servers, Some(builder.build().unwrap())).await;
        // In TLS 1.3, the refusal arrives after the client has finished its handshake. Some servers
        // send an alert, and others just close the connection.
        assert!(failure.contains("TLS: ") || failure.contains("closed") || failure.contains("reset"), "{failure}");
    }
}

/// After a reconnect over TLS, the client keeps its session and restores its watches.
pub async fn tls_connections_are_replaced_with_their_watches(context: TestContext) {
    let server = start_server(&context, Clients::Certified);
    let proxy = context.proxy_to(server.address());
    let tls = server.trusting_as("alice");
    let client = with_timeout(context.builder(&proxy.connect_string()).tls(tls.clone()).connect()).await.unwrap();
    let other = with_timeout(context.builder(&server.address().to_string()).tls(tls).connect()).await.unwrap();
    let session = client.session();
    client.create("/watched", b"").await.unwrap();
    for round in 0..3 {
        let (_, _, watcher) = client.get_data("/watched").watch().await.unwrap();
        let mut states = client.states();
        // Disconnects the client, and holds back its reconnect until `allow`.
        proxy.black_hole(Direction::Both);
        proxy.cut();
        wait_for_state(&mut states, is_suspended).await;

        other.set_data("/watched", format!("{round}").as_bytes()).await.unwrap();
        proxy.allow().unwrap();

        assert_eq!(next_event(watcher.changed()).await, (WatchedEventKind::NodeDataChanged, "/watched".to_owned()));
        wait_for_state(&mut states, is_connected).await;
    }
    assert_eq!(client.session(), session);
}

pub async fn large_data_goes_through_tls_in_pieces_of_any_size(context: TestContext) {
    let server = start_server(&context, Clients::Anybody);
    let proxy = context.proxy_to(server.address());
    // The proxy splits the stream into writes of random lengths. 7 is the seed.
    proxy.set_pieces(Pieces::Random(7));
    let tls = server.trusting().build().unwrap();
    // The timeout is long, because forwarding so many small pieces is slow on a busy machine.
    let builder = context.builder(&proxy.connect_string()).session_timeout(Duration::from_secs(40));
    let client = with_timeout(builder.tls(tls).connect()).await.unwrap();
    let data: Vec<u8> = (0..200_000_u32).map(|byte| (byte % 251) as u8).collect();

    with_timeout(client.create("/large", &data[..])).await.unwrap();
    let reads: Vec<_> = (0..4).map(|_| client.get_data("/large").send()).collect();

    for read in reads {
        assert!(with_timeout(read).await.unwrap().0 == data, "the data was corrupted in transit");
    }
}

pub async fn a_reply_above_the_limit_fails_its_request_alone_behind_tls(context: TestContext) {
    let server = start_server(&context, Clients::Anybody);
    let builder = context.builder(&server.address().to_string()).tls(server.trusting().build().unwrap());
    // The client accepts replies of up to 10,000 bytes.
    let client = with_timeout(builder.limits(load::small_reply_limits()).connect()).await.unwrap();
    // Reads a child list that exceeds the limit. Only those reads may fail: other reads must
    // succeed, and the connection must stay open.
    load::assert_only_large_replies_fail(&client).await;
}

pub async fn plain_text_and_tls_are_told_apart_by_clear_errors(context: TestContext) {
    let server = start_server(&context, Clients::Anybody);
    let trusting = server.trusting().build().unwrap();

    // A TLS client at a plain-text port.
    let tls_error = connect_error(&context, &context.address().to_string(), Some(trusting)).await;
    assert!(tls_error.contains("TLS"), "{tls_error}");
    // A plain-text client at a TLS port. The error depends on the server, but the client must not
    // mistake a closed connection for a missing leader.
    let plain = connect_error(&context, &server.address().to_string(), None).await;
    assert!(!plain.contains("no leader"), "{plain}");
    // A `tls://` server for a client without TLS settings. The second server, on whose port nothing
    // listens, keeps `connect` from rejecting the list at once.
    let closed = ClosedPort::new();
    let both = format!("tls://{},tcp://{}", server.address(), closed.address());
    let unconfigured = connect_error(&context, &both, None).await;
    assert!(unconfigured.contains("not configured for it"), "{unconfigured}");
    // With only the `tls://` server, `connect` fails at once, despite its unlimited timeout.
    let waiting = context.builder(&format!("tls://{}", server.address())).connect_timeout(Duration::MAX).connect();
    let unconfigured = with_timeout(waiting).await.unwrap_err().to_string();
    assert!(unconfigured.contains("not configured for it"), "{unconfigured}");
}

pub async fn a_client_with_tls_uses_plain_text_for_servers_listed_without_it(context: TestContext) {
    let server = start_server(&context, Clients::Anybody);
    let tls = server.trusting().build().unwrap();

    // The plain-text server that all scenarios share. `below` appends this scenario's chroot.
    let plain = context.below(&format!("tcp://{}", context.address()));
    let client = with_timeout(context.builder(&plain).tls(tls.clone()).connect()).await.unwrap();
    client.create("/plain", b"").await.unwrap();

    // A mixed list, as during a migration to TLS. Only the `tls://` server is reachable.
    let closed = ClosedPort::new();
    let both = format!("tls://{},tcp://{}", server.address(), closed.address());
    let client = with_timeout(context.builder(&both).tls(tls).connect()).await.unwrap();
    client.create("/secure", b"").await.unwrap();
}

/// `link_timeout` limits one connection attempt, including its TLS handshake. Otherwise, one silent
/// server would use up the whole `connect_timeout`.
pub async fn an_endless_tls_handshake_is_given_up(context: TestContext) {
    // The kernel completes TCP handshakes for this listener, but nothing answers the TLS handshake.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let tls = Tls::builder().roots(Authority::new("the test's authority").pem()).build().unwrap();
    let servers = listener.local_addr().unwrap().to_string();

    let builder = context.builder(&servers).tls(tls).link_timeout(Duration::from_millis(100));
    // With this session timeout, the default limit of an attempt would fail the scenario.
    let builder = builder.session_timeout(10 * EVENT_TIMEOUT).connect_timeout(Duration::MAX);

    let error = with_timeout(builder.clone().fail_fast().connect()).await.unwrap_err();

    assert_matches!(error.kind(), ErrorKind::Connect(_), "{error}");
    let retrying = builder.connect_lazy();
    wait_until(|| retrying.metrics().dials > 1).await;
}
