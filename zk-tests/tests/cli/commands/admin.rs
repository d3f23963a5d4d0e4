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

#[test]
fn config_prints_the_same_configuration_as_text_and_as_json() {
    on_each_server_without_chroot(|zk| {
        let text = zk.ok("config");
        let json = &zk.json("config")[0];
        assert_eq!(json["stat"]["dataLength"].as_u64(), Some(text.len() as u64));
        assert_eq!(json["config"].as_object().unwrap().len(), text.lines().filter(|line| line.contains('=')).count());
    });
}
