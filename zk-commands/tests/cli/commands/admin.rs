//! Four-letter words, and commands that show the state of the ensemble.

use zk_testing::ensemble::shared;

use crate::prelude::*;

fn on_each_server_without_chroot(test: impl Fn(&Zk)) {
    let (_server, zk) = in_memory();
    test(&zk);
    if skip::without_server() {
        return;
    }
    test(&Zk::on(shared().connect_string()));
}

#[test]
fn four_letter_words_work_with_and_without_admin() {
    on_each_server_without_chroot(|zk| {
        assert_eq!(zk.ok("ruok"), "imok\n");
        assert_eq!(zk.ok("admin ruok"), "imok\n");
        assert_eq!(zk.ok("isro"), "rw\n");
        assert!(zk.ok("mntr").starts_with("zk_version\t"));
        zk.run("admin nope").fails(exit::USAGE, &["invalid value 'nope'", "srvr"]);
    });
}

#[test]
fn admin_stat_and_stat_are_different_commands() {
    on_each_server_without_chroot(|zk| {
        assert!(zk.ok("admin stat").contains("Clients:\n"));
        assert!(zk.ok("stat /zookeeper").starts_with("czxid: "));
        zk.run("stat").fails(exit::USAGE, &["<PATH>"]);
        assert!(zk.run("stat --help").stdout_text().contains("zk admin stat"));
    });
}

#[test]
fn json_output_parses_answers_into_typed_fields() {
    on_each_server_without_chroot(|zk| {
        let answer = |word: &str| zk.json(&format!("admin {word}")).remove(0)["answer"].take();

        let status = answer("srvr");
        assert_eq!(status["mode"].as_str(), Some("standalone"));
        assert_eq!(status["readOnly"].as_bool(), Some(false));
        // An empty server counts five nodes: the root (as "" and as "/"), `/zookeeper` and its two
        // children.
        assert!(status["nodeCount"].as_i64().is_some_and(|count| count >= 5), "{status}");
        assert!(status["latency"]["avg"].is_number(), "{status}");
        assert!(status["zxid"].as_str().unwrap().starts_with("0x"));
        assert!(!answer("stat")["clients"].as_array().unwrap().is_empty());
        assert_eq!(answer("mntr")["zk_server_state"], "standalone");
        assert!(answer("mntr")["zk_znode_count"].as_i64().is_some_and(|count| count >= 5));
        assert!(answer("conf")["clientPort"].is_number());
        assert!(answer("envi")["zookeeper.version"].is_string());
        assert!(answer("dirs")["datadir_size"].is_number());
        assert!(answer("wchs")["watches"].is_number());
        assert!(answer("wchc").is_object() && answer("wchp").is_object() && answer("dump").is_object());
        assert_eq!(answer("isro")["readOnly"], false);
        assert_eq!(answer("ruok"), "imok");
    });
}

// On Windows, `create -e` does not end with its input.
#[cfg(unix)]
#[test]
fn connections_and_ephemeral_nodes_are_listed_by_session() {
    on_each_server_without_chroot(|zk| {
        let mut holder = zk.start("create -e -p /cli-dump-test");
        assert_eq!(holder.stdout_line(), "/cli-dump-test");
        let owner = zk.json("stat /cli-dump-test")[0]["stat"]["ephemeralOwner"].as_str().unwrap().to_string();

        let dump = zk.json("dump").remove(0);
        let connections = zk.json("cons").remove(0);

        assert_eq!(dump["answer"][&owner], json!(["/cli-dump-test"]));
        let mut sessions = connections["answer"].as_array().unwrap().iter().map(|connection| &connection["sid"]);
        assert!(sessions.any(|session| *session == owner.as_str()), "{connections}");
        holder.close_stdin();
        holder.wait_for_exit();
    });
}

#[test]
fn each_server_is_queried_and_its_answer_labelled_with_its_address() {
    let one = TestServer::start().unwrap();
    let two = TestServer::start().unwrap();
    let first = one.connect_string();
    let second = two.connect_string();
    let zk = Zk::on(format!("{first},{second}"));

    assert_eq!(zk.ok("ruok"), format!("{first}\timok\n{second}\timok\n"));
    let servers: Vec<_> = zk.json("ruok").iter().map(|line| line["server"].as_str().unwrap().to_string()).collect();
    assert_eq!(servers, [first, second]);
}

#[test]
fn an_unreachable_server_is_reported_while_the_others_answer() {
    let server = TestServer::start().unwrap();
    let first = server.connect_string();
    let closed = ClosedPort::new();
    let second = closed.address.to_string();
    let zk = Zk::on(format!("{first},{second}"));
    let outcome = zk.run("ruok");
    assert_eq!(outcome.code, Some(exit::CONNECTION));
    assert_eq!(outcome.stdout_text(), format!("{first}\timok\n").as_str());
    assert!(outcome.stderr.contains(&second), "{outcome}");
    let outcome = zk.run("--json ruok");
    assert_eq!(outcome.code, Some(exit::CONNECTION));
    assert_eq!(json_lines(&outcome.stderr)[0]["server"].as_str(), Some(second.as_str()));
}

#[test]
fn a_refused_four_letter_word_names_the_setting_to_change() {
    let server = TestServer::builder().options(|options| options.four_letter_words = Some(vec!["srvr".into()]));
    let server = server.start().unwrap();
    let zk = Zk::on(server.connect_string());

    assert!(zk.ok("srvr").contains("Mode: standalone\n"));
    zk.run("mntr").fails(
        exit::ERROR,
        &["mntr: the server's 4lw.commands.whitelist does not allow the word", &server.connect_string()],
    );
}

/// Runs a command line, and checks that it has not waited for its timeout.
#[track_caller]
fn run_promptly(servers: &str, line: &str) -> Outcome {
    let start = std::time::Instant::now();
    let outcome = Zk::on(servers).run(&format!("--timeout 60s {line}"));
    assert!(start.elapsed() < Duration::from_secs(50), "{line}: {outcome}");
    outcome
}

/// Checks the words on both ports. `authority` has issued the certificate of the TLS port.
fn assert_words_work_with_tls(name: &str, authority: &Authority, plain: &str, secure: &str) {
    let ca = temp_file(&format!("{name}-ca.pem"), authority.pem().as_bytes());
    let other_ca = temp_file(&format!("{name}-other.pem"), Authority::new("another").pem().as_bytes());
    let keys = temp_file(&format!("{name}-keys.pem"), authority.issue(["a client"]).key_store().as_bytes());
    let ruok = |servers: &str, ca: &str| run_promptly(servers, &format!("--tls-ca {ca} --tls-key-store {keys} ruok"));

    for server in [plain, secure, &format!("tcp://{plain}"), &format!("tls://{secure}")] {
        assert_eq!(ruok(server, &ca).ok(), "imok\n", "{server}");
    }
    assert_eq!(ruok(&format!("{plain},{secure}"), &ca).ok(), format!("{plain}\timok\n{secure}\timok\n"));
    assert_eq!(ruok(plain, "/no/such/file").ok(), "imok\n");
    ruok(secure, &other_ca).fails(exit::CONNECTION, &["UnknownIssuer"]);
    ruok(&format!("tls://{plain}"), &ca).fails(exit::CONNECTION, &[]);
}

#[test]
fn with_tls_configured_words_work_on_a_tls_port_and_on_a_plain_one() {
    let authority = Authority::new("an authority");
    let plain = TestServer::start().unwrap();
    let secure = TestServer::builder().mutual_tls(&authority.issue(["127.0.0.1"]), &authority.pem()).start().unwrap();

    assert_words_work_with_tls("words", &authority, &plain.connect_string(), &secure.connect_string());
}

#[test]
#[ignore = "nightly"]
fn with_tls_configured_words_work_on_both_ports_of_a_real_server() {
    let authority = Authority::new("an authority");
    let keys = temp_file("real-words-server.pem", authority.issue(["127.0.0.1"]).key_store().as_bytes());
    let trusted = temp_file("real-words-trusted.pem", authority.pem().as_bytes());
    let server = zk_testing::ensemble::Builder::new().tls(keys, trusted).start().unwrap();
    let secure = server.secure_address().unwrap().to_string();

    assert_words_work_with_tls("real-words", &authority, &server.connect_string(), &secure);
}

#[test]
fn with_tls_configured_a_slow_plain_port_is_heard() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let ca = temp_file("slow-words-ca.pem", Authority::new("an authority").pem().as_bytes());
    // The port answers only after it has refused the TLS handshake.
    thread::spawn(move || {
        let (mut plain, _) = listener.accept().unwrap();
        drop(listener.accept().unwrap());
        plain.read_exact(&mut [0; 4]).unwrap();
        plain.write_all(b"imok").unwrap();
    });

    assert_eq!(run_promptly(&address, &format!("--tls-ca {ca} ruok")).ok(), "imok\n");
}

#[test]
fn a_plain_answer_does_not_wait_for_an_unanswered_tls_handshake() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let ca = temp_file("held-words-ca.pem", Authority::new("an authority").pem().as_bytes());
    // The port answers once the handshake has begun, and keeps that connection open.
    let port = thread::spawn(move || {
        let (mut plain, _) = listener.accept().unwrap();
        let (handshake, _) = listener.accept().unwrap();
        plain.read_exact(&mut [0; 4]).unwrap();
        plain.write_all(b"imok").unwrap();
        handshake
    });

    assert_eq!(run_promptly(&address, &format!("--tls-ca {ca} ruok")).ok(), "imok\n");
    port.join().unwrap();
}

#[test]
fn a_dead_port_is_a_connection_error_even_if_the_tls_files_are_unreadable() {
    let ruok = |address: String| Zk::on(address).run("--timeout 1s --tls-ca /no/such/file ruok");
    let [silent, closing] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = [&silent, &closing].map(|listener| listener.local_addr().unwrap().to_string());
    thread::spawn(move || closing.accept().unwrap().0.read_exact(&mut [0; 4]).unwrap());

    for address in addresses {
        ruok(address).fails(exit::CONNECTION, &["no answer in plain text", "/no/such/file"]);
    }
    let closed = ClosedPort::new();
    ruok(closed.address.to_string()).fails(exit::CONNECTION, &[]);
}

#[test]
fn config_prints_the_same_configuration_as_text_and_as_json() {
    on_each_server_without_chroot(|zk| {
        let text = zk.ok("config");
        let json = &zk.json("config")[0];
        assert_eq!(json["stat"]["dataLength"].as_u64(), Some(text.len() as u64));
        assert_eq!(json["config"].as_object().unwrap().len(), text.lines().filter(|line| line.contains('=')).count());
    });
}
