//! Runs `tour.sh`, a script of everyday tasks with `zk` that checks its own results.

use crate::prelude::*;

#[test]
fn the_tour_script_succeeds() {
    on_each_server("tour", |zk| {
        let other = TestServer::start().unwrap();
        let mut script = zk.external_command(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/tour.sh"));
        // The script also needs a second server, and the data folder of a stopped one.
        script.env("OTHER", other.connect_string());
        script.env("FILES", concat!(env!("CARGO_MANIFEST_DIR"), "/../zk-proto/tests/data/storage/3.4.13"));

        let outcome = Outcome::of(script.output().unwrap());

        assert_eq!(outcome.code, Some(0), "{outcome}");
        assert_eq!(outcome.stdout_text(), "all of it works\n", "{outcome}");
    });
}
