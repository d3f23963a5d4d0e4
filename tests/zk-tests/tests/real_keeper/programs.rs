//! The quick start, and the guide's everyday programs through each fault.

use std::process::Command;

use zk_blocking::{
    Wait,
    recipes::{Change, update},
};
use zk_testing::ensemble::keeper::{Fault, Keeper};
use zk_tests::program::{Program, example_path, wait_until};

#[test]
#[ignore = "needs a real Keeper"]
fn the_quick_start_runs_and_says_what_it_leaves_out() {
    let keeper = Keeper::start();

    let output = Command::new(example_path("quickstart")).env("ZK_SERVERS", keeper.connect_string()).output().unwrap();

    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    for step in ["recursive", "container"] {
        assert!(printed.lines().any(|line| line.starts_with("left out") && line.contains(step)), "{printed}");
    }
    assert!(printed.contains("with fencing token"), "{printed}");
}

#[test]
#[ignore = "needs a real Keeper"]
fn short_programs_continue_with_the_stored_data() {
    let mut keeper = Keeper::start();
    write(&keeper, "/brokers/ids/1", r#"{"endpoints":["SSL://b1:9093"]}"#);

    for (number, fault) in (1..).zip(Fault::ALL) {
        let start = |name, args| Program::start(keeper.address(), name, args);
        let text = format!("text {number}");
        let args = ["/search/motd", &text];
        let writer = start("create_or_update", &args);
        let counter = start("counter", &[]);
        let brokers = start("brokers", &[]);
        counter.wait_for_line(&format!("run number {number}"));
        brokers.wait_for_line(r#"broker 1 is at ["SSL://b1:9093"]"#);
        for mut program in [writer, counter, brokers] {
            assert!(program.wait_for_exit().success());
        }

        keeper.inject(fault);
        assert_eq!(read(&keeper, "/search/motd").0, text);
    }
}

#[test]
#[ignore = "needs a real Keeper"]
fn live_config_children_and_peers_follow_changes() {
    let mut keeper = Keeper::start();
    let config = Program::start(keeper.address(), "live_config", &[]);
    let children = Program::start(keeper.address(), "children", &["/jobs"]);
    let anna = Program::start(keeper.address(), "peers", &["anna", "a:80"]);
    config.wait_for_line("Settings { requests_per_second: 100,");
    children.wait_for_line("[]");

    for (number, fault) in (1..).zip(Fault::ALL) {
        anna.wait_for_line(r#"[("anna", b"a:80")]"#);
        keeper.inject(fault);

        write(&keeper, "/search/settings", &format!(r#"{{"requests_per_second": {number}}}"#));
        config.wait_for_line(&format!("Settings {{ requests_per_second: {number},"));
        write(&keeper, "/jobs/a", &number.to_string());
        children.wait_for_line(&format!(r#"[("a", b"{number}")]"#));
        let bert = Program::start(keeper.address(), "peers", &["bert", "b:80"]);
        for peer in [&anna, &bert] {
            peer.wait_for_line(r#"[("anna", b"a:80"), ("bert", b"b:80")]"#);
        }
        bert.stop("TERM");
    }
}

#[test]
#[ignore = "needs a real Keeper"]
fn leader_leads_again() {
    let mut keeper = Keeper::start();
    let mut first = Program::start(keeper.address(), "leader", &[]);
    first.wait_for_line("working");

    for fault in Fault::ALL {
        keeper.inject(fault);
        if first.next_new_line().as_deref() != Some("working") {
            // The fault has ended the term. Restart the program, as its supervisor would.
            assert_eq!(first.wait_for_exit().code(), Some(1));
            first = Program::start(keeper.address(), "leader", &[]);
            first.wait_for_line("working");
        }
    }

    let second = Program::start(keeper.address(), "leader", &[]);
    wait_until("both are candidates", || read(&keeper, "/search/leader").1.num_children == 2);
    second.assert_no_new_line();
    first.stop("TERM");
    second.wait_for_line("working");
}

#[test]
#[ignore = "needs a real Keeper"]
fn locked_update_loses_no_update() {
    let mut keeper = Keeper::start();
    write(&keeper, "/search/quotas/anna", "0");
    let programs = [(); 2].map(|()| Program::start(keeper.address(), "locked_update", &[]));
    programs.iter().for_each(|program| program.wait_for_line("wrote"));

    for fault in Fault::ALL {
        keeper.inject(fault);
        for program in &programs {
            program.skip_lines();
            program.wait_for_line("wrote");
        }
    }

    let (amount, stat) = read(&keeper, "/search/quotas/anna");
    assert_eq!(amount, stat.version.to_string(), "each write adds 1");
}

#[test]
#[ignore = "needs a real Keeper"]
fn once_per_period_finishes_its_job_and_begins_the_next() {
    let mut keeper = Keeper::start();
    let program = Program::start(keeper.address(), "once_per_period", &[]);

    for fault in Fault::ALL {
        program.wait_for_line("starting");
        keeper.inject(fault);
        program.wait_for_line("finished");
    }

    wait_until("the end is recorded", || read(&keeper, "/search/report").0.ends_with(" done"));
    program.stop("TERM");
}

/// Creates or updates a node.
fn write(keeper: &Keeper, path: &str, text: &str) {
    let client = zk_blocking::connect(&keeper.connect_string()).unwrap();
    update(&client, path, |_| Change::set(text.to_owned())).wait().unwrap();
}

fn read(keeper: &Keeper, path: &str) -> (String, zk_blocking::Stat) {
    let client = zk_blocking::connect(&keeper.connect_string()).unwrap();
    let (data, stat) = client.get_data(path).wait().unwrap();
    (String::from_utf8(data.into()).unwrap(), stat)
}
