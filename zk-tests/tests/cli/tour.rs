//! Runs the script of everyday jobs.

use crate::prelude::*;

#[test]
fn everyday_jobs_are_done_as_the_script_says() {
    on_each_server("tour", |zk| {
        let other = TestServer::start().unwrap();
        let mut script = zk.shell(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/tour.sh"));
        script.env("OTHER", other.connect_string());
        script.env("FILES", concat!(env!("CARGO_MANIFEST_DIR"), "/../zk-proto/tests/data/storage/3.4.13"));

        let outcome = Outcome::of(script.output().unwrap());

        assert_eq!((outcome.code, outcome.text()), (Some(0), "all of it works\n"), "{outcome}");
    });
}
