//! `upload` and `download`, which copy between a directory of files and a tree of nodes.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink},
};

use crate::{prelude::*, server_files::empty_folder};

/// Names and contents. A file named `zknode.data` holds the data of its directory's node.
const FILES: [(&str, &[u8]); 5] = [
    ("empty", b""),
    ("lang/größe.txt", b"\xff\x00\r\n"),
    ("lang/zknode.data", b"of lang"),
    ("solrconfig.xml", b"\xef\xbb\xbf<config/>"),
    ("zknode.data", b"{\"trusted\":true}"),
];

fn folder_with_files(name: &str, files: &[(&str, &[u8])]) -> PathBuf {
    let folder = empty_folder(name);
    for (name, contents) in files {
        fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        fs::write(folder.join(name), contents).unwrap();
    }
    folder
}

fn count_files(folder: &Path) -> usize {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| if path.is_dir() { count_files(&path) } else { 1 }).sum()
}

#[test]
fn upload_and_download_round_trip() {
    on_each_server("directories", |zk| {
        let source = folder_with_files("conf", &[&FILES[..], &[(".git/config", b"secret")]].concat());
        let target = empty_folder("conf-again").join("new");

        zk.run(&format!("upload -p {} /configs/a", source.display())).fails(exit::USAGE, &[".git: ", "--no-hidden"]);
        zk.ok(&format!("upload -p --no-hidden {} /configs/a", source.display()));
        let _owner = zk.hold_ephemeral("/configs/a/member");
        zk.run(&format!("download /configs/a {}", target.display())).warns(&["1 ephemeral nodes were left out"]);

        assert_eq!(zk.ok("ls /configs/a"), "empty\nlang\nmember\nsolrconfig.xml\n");
        assert_eq!(zk.ok("get /configs/a/lang"), "of lang");
        for (name, contents) in FILES {
            assert_eq!(fs::read(target.join(name)).unwrap(), contents, "{name}");
        }
        assert_eq!(count_files(&target), FILES.len());
    });
}

#[test]
fn nothing_is_replaced_without_overwrite() {
    let (_server, zk) = in_memory();
    let old = folder_with_files("old-conf", &FILES);
    let new = folder_with_files("new-conf", &[("solrconfig.xml", b"new")]);
    let config = old.join("solrconfig.xml");
    fs::set_permissions(&config, Permissions::from_mode(0o600)).unwrap();
    // Only root may change the owner. For other users, the test continues with the original one.
    _ = chown(&config, Some(1), Some(2));
    let owner = || fs::metadata(&config).map(|file| (file.uid(), file.gid())).unwrap();
    let owner_before = owner();
    let old = old.display();
    let new = new.display();
    zk.ok(&format!("upload {old} /a --acl world:anyone:crwa"));

    zk.run(&format!("upload {new} /a")).fails(exit::CONFLICT, &["/a: node exists"]);
    zk.ok(&format!("upload --overwrite {new} /a"));
    zk.run(&format!("download /a {old}")).fails(exit::CONFLICT, &["not empty"]);
    zk.ok(&format!("download --overwrite /a {old}"));

    // `--overwrite` replaces only contents: the node keeps its ACL, and the file its mode and
    // owner. `/a` keeps its data, because the new folder has no `zknode.data`.
    assert_eq!(zk.ok("get /a"), "{\"trusted\":true}");
    assert_eq!(zk.ok("acl get /a/solrconfig.xml"), "world:anyone:crwa\n");
    assert_eq!(fs::read(&config).unwrap(), b"new");
    assert_eq!(fs::metadata(&config).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(owner(), owner_before);
}

#[test]
fn a_download_stays_in_its_directory_and_reports_nodes_that_cannot_be_files() {
    let (_server, zk) = in_memory();
    let long = "x".repeat(300);
    // In the target directory, `dir` and `file` will be symlinks that point outside it. The name
    // `zknode.data` is reserved, and `long` is too long for a file name. The other names are valid.
    for path in ["dir/file", "file", "zknode.data/a", "..\\..\\up", "~", &long, "z"] {
        zk.ok(&format!("create -p /t/{path} new"));
    }
    let outside = folder_with_files("outside", &[("file", b"old")]);
    let target = empty_folder("links");
    symlink(&outside, target.join("dir")).unwrap();
    symlink(outside.join("file"), target.join("file")).unwrap();

    let outcome = zk.run(&format!("download --overwrite /t {}", target.display()));

    outcome
        .fails(exit::CONFLICT, &["links/dir: a link", "links/file: a link", "/t/zknode.data: no file can have", &long]);
    assert_eq!(fs::read(outside.join("file")).unwrap(), b"old".to_vec());
    assert_eq!(count_files(&outside), 1);
    for name in ["..\\..\\up", "~", "z"] {
        assert_eq!(fs::read(target.join(name)).unwrap(), b"new", "{name}");
    }
    zk.run(&format!("download /none {}/none", target.display())).fails(exit::NO_NODE, &["/none"]);
    assert!(!target.join("none").exists());
}

#[test]
fn an_upload_checks_all_files_before_it_writes() {
    let (server, zk) = in_memory();
    let outside = folder_with_files("private", &[("key", b"secret")]).join("key");
    type AddProblem<'a> = &'a dyn Fn(&Path);
    let problems: [(AddProblem<'_>, &str); 6] = [
        (&|folder| symlink(&outside, folder.join("z")).unwrap(), "leads out of the directory"),
        (&|folder| symlink(&outside, folder.join("zknode.data")).unwrap(), "leads out of the directory"),
        (&|folder| _ = Command::new("mkfifo").arg(folder.join("z")).status(), "not a regular file"),
        (&|folder| symlink(".", folder.join("z")).unwrap(), "leads to a directory above it"),
        (&|folder| fs::write(folder.join("z\u{1}"), "").unwrap(), "invalid path"),
        (&|folder| fs::write(folder.join("z"), vec![0; 2 << 20]).unwrap(), "--max-size"),
    ];
    for (add_problem, message) in problems {
        let source = folder_with_files("refused", &[("a", b"1")]);
        add_problem(&source);

        zk.run(&format!("upload {} /t", source.display())).fails(exit::ERROR, &[message, "nothing was written"]);

        assert!(server.get("/t").is_none(), "{message}");
    }
}

#[test]
fn an_upload_follows_links_within_its_directory_and_other_links_on_request() {
    let (_server, zk) = in_memory();
    let outside = folder_with_files("linked-private", &[("key", b"secret")]).join("key");
    // Kubernetes mounts the files of a ConfigMap as such links.
    let source = folder_with_files("mounted", &[("..data/a", b"1")]);
    symlink("..data/a", source.join("a")).unwrap();
    zk.ok(&format!("upload --no-hidden {} /t", source.display()));
    symlink(&outside, source.join("key")).unwrap();
    zk.ok(&format!("upload -L --hidden {} /u", source.display()));
    assert_eq!([zk.ok("get /t/a"), zk.ok("get /u/..data/a"), zk.ok("get /u/key")], ["1", "1", "secret"]);
}

#[test]
fn an_upload_resolves_links_at_any_depth_and_below_other_links() {
    const OUT: &str = "leads out of the directory";
    const LOOP: &str = "leads to a directory above it";
    let (_server, zk) = in_memory();
    // Each row has the directory to upload, links with their targets, and a part of the output.
    type Links<'a> = &'a [(&'a str, &'a str)];
    let table: &[(&str, Links<'_>, &str)] = &[
        ("top", &[("top/a/b/z", "../../../top-old/key")], OUT),
        ("top", &[("top/a/b/zknode.data", "../../../top-old/key")], OUT),
        ("top", &[("top/a/z", "../c"), ("top/c/y", "../../top-old")], OUT),
        ("top/a/b/..", &[("top/a/z", "../c")], OUT),
        ("entry", &[("entry", "top"), ("top/a/z", "../../top-old")], OUT),
        ("top/", &[("top/a/b/z", "../..")], LOOP),
        ("./top/.", &[("top/a/z", "../c/"), ("top/c/z", "../a/")], LOOP),
        ("entry", &[("entry", "top"), ("top/a/z", "../../entry")], LOOP),
        ("-L top/a", &[("top/a/z", "..")], "top/a/z/a: this link leads to a directory above it"),
        ("entry", &[("entry", "top"), ("top/c/z", "../../entry/a")], "+ /t/c/z/b/file"),
    ];
    for (arguments, links, expected) in table {
        let folder =
            folder_with_files("deep-links", &[("top/a/b/file", b""), ("top/c/file", b""), ("top-old/key", b"")]);
        links.iter().for_each(|(link, target)| symlink(target, folder.join(link)).unwrap());

        let mut upload = zk.command(&Vec::from_iter(format!("upload -n {arguments} /t").split(' ')));
        let outcome = Outcome::of(upload.current_dir(&folder).output().unwrap());

        assert!(outcome.to_string().contains(expected), "{links:?}: {outcome}");
    }
}

/// Compares processor times, which depend little on the machine's load. Both trees have the same
/// number of directories. In the one that is eight times as deep, paths are eight times as long. If
/// each directory costs a visit of all its ancestors, that part takes 64 times as long instead.
#[test]
#[cfg(target_os = "linux")]
fn the_cost_of_a_directory_in_an_upload_is_linear_in_its_depth() {
    const DIRECTORIES: usize = 800;
    let (_server, zk) = in_memory();
    let [shallow, deep] = [DIRECTORIES / 8, DIRECTORIES].map(|depth| {
        let folder = empty_folder(&format!("depth-{depth}"));
        for branch in 0..DIRECTORIES / depth {
            let mut directory = folder.join(branch.to_string());
            for _ in 0..depth {
                fs::create_dir(&directory).unwrap();
                directory.push("d");
            }
        }
        let script = format!("LC_ALL=C TIMEFORMAT='%U %S'; time zk upload -n {} /t >/dev/null", folder.display());

        let times = [(); 3].map(|()| {
            let outcome = zk.run_in_bash(&script);
            assert_eq!(outcome.code, Some(0), "{outcome}");
            outcome.stderr.split_whitespace().map(|seconds| seconds.parse::<f64>().unwrap()).sum::<f64>()
        });

        fs::remove_dir_all(folder).unwrap();
        times.into_iter().fold(f64::INFINITY, f64::min)
    });
    assert!(deep < 8.0 * shallow, "{shallow} s, and {deep} s");
}

/// Files cannot store ACLs, so a download makes the files of protected nodes private to the user.
#[test]
fn a_protected_tree_stays_protected_after_download_and_upload() {
    on_each_server("protected-files", |zk| {
        let bob = "--auth digest:bob:pw";
        let target = empty_folder("protected").join("conf");
        zk.ok(&format!("{bob} create /conf --acl auth::cdrwa"));
        zk.ok(&format!("{bob} create /conf/password secret --acl auth::cdrwa"));

        zk.run(&format!("{bob} download /conf {}", target.display())).warns(&["2 nodes are protected"]);
        fs::create_dir(target.join("keys")).unwrap();
        fs::write(target.join("keys/new"), "secret").unwrap();
        zk.ok(&format!("{bob} upload --overwrite {} /conf", target.display()));

        // The group and other users have no permissions.
        assert_eq!([&target, &target.join("password")].map(|file| fs::metadata(file).unwrap().mode() & 0o77), [0, 0]);
        // A new node gets the ACL of its nearest existing ancestor within the upload's target.
        assert_eq!(zk.ok(&format!("{bob} acl get /conf/keys/new")), zk.ok(&format!("{bob} acl get /conf")));
        // Here `/conf` is above the target, so the new nodes would be open.
        zk.run(&format!("{bob} upload {} /conf/other", target.display())).fails(exit::USAGE, &["/conf is protected"]);
    });
}

/// If an uploaded file is named like a sequential node, a later sequential create may collide with
/// it. `upload` only warns about this. Unlike `import`, it does not advance the counter.
#[test]
fn an_upload_advances_no_counter_and_batches_its_reads() {
    let (server, zk) = in_memory();
    // The file is named like a sequential node, with a number far above the parent's counter.
    let source = folder_with_files("many", &[("order-0000020000", b"x")]);
    (0..300).for_each(|number| fs::create_dir(source.join(number.to_string())).unwrap());
    zk.run(&format!("upload {} /t", source.display())).warns(&["/t: the counter stays below"]);

    // The second upload finds that all nodes exist, so it has 301 children to read.
    zk.run(&format!("upload --overwrite {} /t", source.display())).warns(&["/t: the counter stays below"]);

    // `cversion` counts creates and deletes of children. There is one create for the file and for
    // each of the 300 directories, and none to advance the counter.
    assert_eq!(server.node("/t").unwrap().stat.cversion, 301);
    // `exists` cannot be batched, so the upload must not call it for each node.
    let exists_calls = server.requests().get(&OpCode::Exists).copied().unwrap_or(0);
    assert!(exists_calls < 10);
}

#[test]
fn a_dry_run_of_upload_lists_the_changes_and_makes_none() {
    let (server, zk) = in_memory();
    let folder = temp_folder("upload-dry-run");
    for name in ["changed", "new", "same"] {
        fs::write(folder.join(name), "file").unwrap();
    }
    let folder = folder.display();
    zk.ok("create -p /t/changed old");
    zk.ok("create /t/same file");
    let before = server.dump("/");

    assert_eq!(zk.ok(&format!("upload --dry-run --overwrite {folder} /t")), "~ /t/changed data\n+ /t/new\n");
    assert_eq!(
        zk.json(&format!("upload -n --overwrite {folder} /t")),
        [json!({ "path": "/t/changed", "change": "data" }), json!({ "path": "/t/new", "change": "created" })]
    );
    assert_eq!(
        zk.ok(&format!("upload -n -p {folder} /u/v")),
        "+ /u\n+ /u/v\n+ /u/v/changed\n+ /u/v/new\n+ /u/v/same\n"
    );
    zk.run(&format!("upload -n {folder} /t")).fails(exit::CONFLICT, &["node exists"]);
    zk.run(&format!("upload -n --overwrite {folder} /t/")).fails(exit::USAGE, &["final slash"]);

    assert_eq!(server.dump("/"), before);
}

#[test]
fn an_upload_with_parents_creates_a_missing_chroot() {
    on_each_server("upload-chroot", |zk| {
        let folder = folder_with_files("upload-chroot", &[("a", b"1"), ("zknode.data", b"top")]);
        let below = Zk::on(format!("{}/new/app", zk.servers()));
        let upload = |options: &str| below.run(&format!("upload {options} {} /", folder.display()));

        assert_eq!(upload("").code, Some(exit::NO_NODE));
        assert!(upload("-p --dry-run").ok().ends_with("+ /\n+ /a\n"));
        upload("-p").ok();

        assert_eq!([zk.ok("get /new/app"), zk.ok("get /new/app/a")], ["top", "1"]);
        // An existing chroot with the same data is no conflict.
        zk.ok("rm /new/app/a");
        upload("-p").ok();
        // Only an upload to `/` creates a chroot.
        let mistyped = Zk::on(format!("{}/new/ap", zk.servers()));
        mistyped.run(&format!("upload -p {} /a", folder.display())).fails(exit::NO_NODE, &["zk create -p /"]);
    });
}

#[test]
fn an_upload_creates_no_open_node_below_an_acl_that_it_cannot_copy() {
    let (server, zk) = in_memory();
    let folder = folder_with_files("upload-masked", &[("new", b"secret")]);
    // Without the permission `a`, the server hides bob's password hash.
    zk.ok("--auth digest:bob:pw create /t --acl auth::cdrwa,world:anyone:crw");

    let outcome = zk.run(&format!("upload --overwrite {} /t", folder.display()));

    outcome.fails(exit::NO_AUTH, &["/t: new nodes get the ACL of this node"]);
    assert!(server.get("/t/new").is_none());
}

/// `zk` keeps 64 MiB of the data to write in memory, and the rest in a temporary file.
#[test]
fn data_beyond_the_memory_limit_is_uploaded_intact_or_not_at_all() {
    let (server, zk) = in_memory();
    let folder = empty_folder("upload-large");
    let temporary = empty_folder("upload-large-temporary");
    let contents = |number: u8| vec![number; 1_000_000 - usize::from(number)];
    for number in 0..70 {
        fs::write(folder.join(number.to_string()), contents(number)).unwrap();
    }
    let upload = |temporary: &Path| {
        let mut command = zk.command(&["upload", folder.to_str().unwrap(), "/t"]);
        Outcome::of(command.env("TMPDIR", temporary).output().unwrap())
    };

    upload(&temporary.join("missing")).fails(exit::ERROR, &["a temporary file in"]);
    assert!(server.get("/t").is_none());

    upload(&temporary).ok();
    for number in 0..70 {
        assert!(server.node(&format!("/t/{number}")).unwrap().data.unwrap() == contents(number), "{number}");
    }
    assert_eq!(count_files(&temporary), 0);
    fs::remove_dir_all(folder).unwrap();
}

// An unset variable leaves an empty name, as in `"$FOLDER"`.
#[test]
fn a_download_does_not_take_an_empty_name_for_the_current_directory() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /t/file new");
    let folder = folder_with_files("download-empty-name", &[("file", b"old")]);

    let mut command = zk.command(&["download", "--overwrite", "/t", ""]);

    Outcome::of(command.current_dir(&folder).output().unwrap()).fails(exit::USAGE, &["<DIR>"]);
    assert_eq!(fs::read(folder.join("file")).unwrap(), b"old");
}

/// With a POSIX ACL, the group bits of the mode hold the ACL's mask. Without the ACL, they would
/// open the file to its group.
#[test]
#[cfg(target_os = "linux")]
fn a_replaced_file_keeps_its_posix_acl() {
    use rustix::fs::{XattrFlags, getxattr, setxattr};
    const NAME: &str = "system.posix_acl_access";
    const NO_ID: u32 = u32::MAX;
    // Tag, permissions and id: the owner and the user 1 may read, the group and others may not.
    let entries: [(u16, u16, u32); 5] =
        [(0x01, 6, NO_ID), (0x02, 4, 1), (0x04, 0, NO_ID), (0x10, 4, NO_ID), (0x20, 0, NO_ID)];
    let mut acl = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        acl.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    let (_server, zk) = in_memory();
    zk.ok("create -p /t/file new");
    let folder = folder_with_files("download-posix-acl", &[("file", b"old")]);
    let file = folder.join("file");
    if let Err(error) = setxattr(&file, NAME, &acl, XattrFlags::empty()) {
        // Not `skip::without`, which fails in CI: no package can add ACLs to a file system.
        _ = writeln!(std::io::stderr(), "skipped a_replaced_file_keeps_its_posix_acl: {error}");
        return;
    }

    zk.ok(&format!("download --overwrite /t {}", folder.display()));

    let mut kept = [0; 100];
    let length = getxattr(&file, NAME, &mut kept[..]).unwrap();
    assert_eq!(kept[..length], acl);
    assert_eq!(fs::read(file).unwrap(), b"new");
}
