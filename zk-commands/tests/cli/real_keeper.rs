//! `zk` on Keeper, and between ZooKeeper and Keeper. `.ci/nightly keeper` runs these tests.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    process::{Command, Output, Stdio},
};

use bytes::BytesMut;
use zk_proto::{
    code::{CreateMode, ErrorCode, OpCode},
    record::{Acl, ConnectRequest, CreateRequest, ReplyHeader, RequestHeader},
    wire::{Decoder, Encoder},
};
use zk_testing::{
    TestServer,
    ensemble::{
        keeper::{self, Fault, Keeper},
        read_frame,
    },
};

use crate::support::wait_until;

#[test]
#[ignore = "needs a real Keeper"]
fn nodes_and_trees_are_written_copied_and_deleted() {
    let zk = Zk(keeper::shared().address());
    zk.ok("create -p /tour/config/db host=db1");
    assert_eq!(zk.run("set --version 7 /tour/config/db x", "").status.code(), Some(4));
    assert!(zk.run("multi", "create /tour/config/new\nset /tour/config/db host=db2\n").status.success());
    zk.ok("wait /tour/config/db --data host=db2");
    assert_eq!(zk.ok("find /tour --data db2"), "/tour/config/db");

    assert!(zk.run("import /tour/imported -", &zk.ok("export --acl /tour/config")).status.success());
    zk.ok("cp -r /tour/imported /tour/copy");
    zk.ok("mv /tour/copy /tour/moved");
    zk.ok("diff /tour/config /tour/moved");
    assert_eq!(zk.ok("get /tour/moved/db"), "host=db2");

    zk.ok("acl set /tour/moved/new world:anyone:ca");
    assert_eq!(zk.run("get /tour/moved/new", "").status.code(), Some(5));

    zk.ok("rm -r /tour/config /tour/imported");
    assert_eq!(zk.ok("ls /tour"), "moved");
}

#[test]
#[ignore = "needs a real Keeper"]
fn lock_stops_its_command_when_the_connection_ends() {
    let mut keeper = Keeper::start();
    let zk = Zk(keeper.address());

    for fault in Fault::ALL {
        let mut holder = zk.command(&format!("lock /{fault:?} -- /bin/cat")).spawn().unwrap();
        let mut input = holder.stdin.take().unwrap();
        writeln!(input, "running").unwrap();
        assert_eq!(BufReader::new(holder.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap(), "running");

        keeper.inject(fault);

        wait_until("zk exits", || holder.try_wait().unwrap().is_some());
        wait_until("the command no longer reads its input", || writeln!(input).is_err());
        let output = holder.wait_with_output().unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("lock lost"),
            "{output:?}"
        );
    }
}

#[test]
#[ignore = "needs a real Keeper"]
fn sequential_creates_continue_after_a_mirror_with_the_number_of_the_source() {
    let server = TestServer::start().unwrap();
    let source = Zk(server.address());
    let target = Zk(keeper::shared().address());
    let mirror = || source.ok(&format!("mirror /jobs /jobs --delete --other {}", target.0));
    let create = "create --sequential /jobs/job-";
    source.ok("create /jobs");
    let job = source.ok(create);
    mirror();
    // On Keeper, these changes raise the parent's `cversion`, but not its counter.
    for change in [format!("set {job} running"), format!("set {job} done"), format!("rm {job}")] {
        source.ok(&change);
        mirror();
    }
    source.ok(&format!("rm {}", source.ok(create)));
    source.ok(create);

    mirror();
    mirror();

    assert_eq!(target.ok(create), source.ok(create));
}

#[test]
#[ignore = "needs a real Keeper"]
fn a_following_mirror_restarts_until_another_client_has_written_to_its_target() {
    let zk = Zk(keeper::shared().address());
    let line = "mirror /standby/a /standby/b --follow";
    for data in ["v1", "v2"] {
        zk.ok(&format!("set --create -p /standby/a/config {data}"));
        let mut mirror = zk.command(line).spawn().unwrap();
        let mut notes = BufReader::new(mirror.stderr.take().unwrap()).lines();
        assert!(notes.any(|note| note.unwrap().contains("following")));
        mirror.kill().unwrap();
        mirror.wait().unwrap();
        assert_eq!(zk.ok("get /standby/b/config"), data);
    }

    zk.ok("set /standby/b/config v3");

    assert_eq!(zk.run(line, "").status.code(), Some(4));
    assert_eq!(zk.ok("get /standby/b/config"), "v3");
}

#[test]
#[ignore = "needs a real Keeper"]
fn a_name_that_only_keeper_accepts_is_reported_and_the_rest_is_processed() {
    let zk = Zk(keeper::shared().address());
    zk.ok("create -p /odd/zz-last");
    create_unchecked(zk.0, "/odd/sales📈");

    for (line, printed) in [("export /odd", "zz-last"), ("tree /odd", "zz-last"), ("rm -r /odd", "")] {
        let output = zk.run(line, "");
        assert!(!output.status.success(), "{line}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(printed), "{line}: {output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("/odd/sales"), "{line}: {output:?}");
    }
    assert!(!zk.ok("ls /odd").contains("zz-last"));
}

/// Runs `zk` on the server at this address.
struct Zk(SocketAddr);

impl Zk {
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(crate::zk_binary());
        // Keeps the user's settings out.
        command.env_clear().env("HOME", env!("CARGO_TARGET_TMPDIR"));
        command.args(["-s", &self.0.to_string()]).args(line.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn run(&self, line: &str, input: &str) -> Output {
        let mut process = self.command(line).spawn().unwrap();
        process.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        process.wait_with_output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let output = self.run(line, "");
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }
}

/// Creates a node without the client, which would refuse its path.
fn create_unchecked(server: SocketAddr, path: &str) {
    let mut stream = TcpStream::connect(server).unwrap();
    let mut exchange = |encode: &dyn Fn(&mut Encoder<'_>)| {
        let mut body = BytesMut::new();
        encode(&mut Encoder::new(&mut body));
        stream.write_all(&[&u32::try_from(body.len()).unwrap().to_be_bytes(), &body[..]].concat()).unwrap();
        Decoder::new(read_frame(&stream).unwrap().split_off(4).into())
    };
    exchange(&|out| out.put(&ConnectRequest { timeout_ms: 10_000, passwd: vec![0; 16].into(), ..Default::default() }));
    let mut reply = exchange(&|out| {
        out.put(&RequestHeader { xid: 1, op: OpCode::Create });
        let mode = CreateMode::Persistent;
        out.put(&CreateRequest { path: Some(path.into()), data: None, acl: Some(Acl::open()), mode });
    });
    assert_eq!(reply.get::<ReplyHeader>().unwrap().err, ErrorCode::Ok);
}
