use alloc::format;
use alloc::string::ToString;

use super::*;

#[test]
fn a_slash_or_an_empty_string_means_no_chroot() {
    for path in ["", "/"] {
        let root = Chroot::new(path).unwrap();
        assert!(root.is_none());
        assert_eq!((root.as_str(), root.to_string().as_str()), ("", "/"));
        assert_eq!(root, Chroot::default());
    }
}

#[test]
fn a_root_must_be_a_valid_path() {
    for path in ["app", "/app/", "//app", "/app/.."] {
        assert!(path.parse::<Chroot>().is_err(), "{path}");
        assert!(root("/x").join(path).is_err(), "{path}");
    }
}

#[test]
fn roots_join() {
    assert_eq!(root("").join("/a").unwrap(), root("/a"));
    assert_eq!(root("/a").join("/b/c").unwrap(), root("/a/b/c"));
    assert_eq!(root("/a").join("/").unwrap(), root("/a"));
    assert_eq!(root("/a").join("").unwrap(), root("/a"));
    assert_eq!(root("/a/b").to_string(), "/a/b");
}

#[test]
fn paths_are_translated_to_the_servers_view() {
    struct Case {
        chroot: &'static str,
        path: &'static str,
        expected: &'static str,
    }
    let table = [
        Case { chroot: "", path: "/", expected: "/" },
        Case { chroot: "", path: "/a", expected: "/a" },
        Case { chroot: "", path: "/zookeeper/config", expected: "/zookeeper/config" },
        Case { chroot: "/app", path: "/", expected: "/app" },
        Case { chroot: "/app", path: "/a/b", expected: "/app/a/b" },
        Case { chroot: "/app", path: "/app", expected: "/app/app" },
        Case { chroot: "/app", path: "/zookeeper/config", expected: "/zookeeper/config" },
        Case { chroot: "/app", path: "/zookeeper/config/x", expected: "/app/zookeeper/config/x" },
        Case { chroot: "/app", path: "/zookeeper/configs", expected: "/app/zookeeper/configs" },
        Case { chroot: "/app", path: "/zookeeper", expected: "/app/zookeeper" },
    ];

    for Case { chroot, path, expected } in table {
        let root = root(chroot);
        assert_eq!(root.to_server(path), expected, "{path} below {chroot}");
        let (prefix, rest) = root.server_parts(path);
        assert_eq!(format!("{prefix}{rest}"), expected, "{path} below {chroot}");
    }
}

#[test]
fn a_sequential_create_at_the_root_stays_in_the_chroot() {
    let app = root("/app");

    assert_eq!(app.to_server_sequential("/"), "/app/");
    assert_eq!(app.to_server_sequential("/job-"), "/app/job-");
    // With a number appended, this is not the configuration node.
    assert_eq!(app.to_server_sequential("/zookeeper/config"), "/app/zookeeper/config");
    assert_eq!(root("").to_server_sequential("/"), "/");
    assert_eq!(app.to_client("/app/0000000000"), Some("/0000000000"));
    assert_eq!(app.to_client("/app0000000000"), None);
}

#[test]
fn to_server_borrows_unless_it_must_concatenate() {
    assert!(matches!(root("").to_server("/a"), Cow::Borrowed("/a")));
    assert!(matches!(root("/app").to_server("/"), Cow::Borrowed("/app")));
    assert!(matches!(root("/app").to_server(CONFIG_NODE), Cow::Borrowed(CONFIG_NODE)));
}

#[test]
fn paths_are_translated_to_the_clients_view() {
    struct Case {
        chroot: &'static str,
        path: &'static str,
        expected: Option<&'static str>,
    }
    let table = [
        Case { chroot: "", path: "/", expected: Some("/") },
        Case { chroot: "", path: "/a", expected: Some("/a") },
        Case { chroot: "", path: "", expected: Some("") },
        Case { chroot: "/app", path: "/app", expected: Some("/") },
        Case { chroot: "/app", path: "/app/a/b", expected: Some("/a/b") },
        Case { chroot: "/app", path: "/app/app", expected: Some("/app") },
        Case { chroot: "/app", path: "/apple", expected: None },
        Case { chroot: "/app", path: "/apple/a", expected: None },
        Case { chroot: "/app", path: "/ap", expected: None },
        Case { chroot: "/app", path: "/", expected: None },
        Case { chroot: "/app", path: "", expected: None },
        Case { chroot: "/app", path: "/other/app", expected: None },
        Case { chroot: "/app", path: "/zookeeper/config", expected: None },
        Case { chroot: "/zookeeper", path: "/zookeeper/config", expected: Some("/config") },
        Case { chroot: "/ä", path: "/ä/b", expected: Some("/b") },
        Case { chroot: "/ä", path: "/äb", expected: None },
    ];

    for Case { chroot, path, expected } in table {
        assert_eq!(root(chroot).to_client(path), expected, "{path} below {chroot}");
    }
}

fn root(path: &str) -> Chroot {
    Chroot::new(path).unwrap()
}
