//! Checks that one version of the client reads what another has stored. `.ci/checks/mixed-releases`
//! runs a release's copy of this program beside today's, so the names and the order of the cases
//! must stay.
//!
//! `stored_data SERVER writer` and `stored_data SERVER reader` run at the same time, each with the
//! other's output as its input. They go through the same [cases](Process::case) in step. The reader
//! names each case that fails on standard error. The further argument `format-2` selects the cases
//! that releases before 0.3 do not have.
//!
//! The cases run on a real server, while the writer still holds its locks, claims and memberships.
//! The stage fails if a recipe with a format of its own, or a layout, has no case. The reader also
//! logs in with a deserialized `AuthInfo`, and resumes a session from the fields of the writer's
//! `SessionTicket`.

mod credentials;
mod data;
mod locks;
mod membership;
mod queues;

use std::{
    cell::Cell,
    env,
    error::Error,
    io,
    panic::{self, AssertUnwindSafe},
    process::ExitCode,
    time::{Duration, SystemTime},
};

use zk_blocking::{Client, Wait};

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

/// Far more than any case takes: one that hangs fails.
const CASE_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const HOUR: Duration = Duration::from_secs(3_600);

/// The writer or the reader.
struct Process {
    server: String,
    /// `writer` or `reader`. Also the id of this process in the recipes.
    role: String,
    client: Client,
    has_released_writer: Cell<bool>,
    passed: Cell<usize>,
    failed: Cell<usize>,
}

impl Process {
    /// Runs `write` in the writer, and then `read` in the reader. The writer keeps the result of
    /// `write`, such as a guard, until `read` ends or calls [`Self::release_writer`].
    fn case<T>(&self, name: &str, write: impl Future<Output = Fallible<T>>, read: impl Future<Output = Fallible>) {
        if self.role == "writer" {
            let _kept = finish(write).unwrap_or_else(|error| panic!("cannot write {name}: {error}"));
            println!("{name}");
            assert_eq!(next_line(), "release");
            return;
        }
        assert_eq!(next_line(), name);
        self.has_released_writer.set(false);
        match finish(read) {
            Ok(()) => self.passed.set(self.passed.get() + 1),
            Err(error) => {
                eprintln!("FAILED: {name}: {error}");
                self.failed.set(self.failed.get() + 1);
            }
        }
        self.release_writer();
    }

    /// Makes the writer drop what it has kept in this case.
    fn release_writer(&self) {
        if !self.has_released_writer.replace(true) {
            println!("release");
        }
    }
}

/// Waits for one side of a case. A failed assertion becomes an error, so that later cases still run.
fn finish<T>(side: impl Future<Output = Fallible<T>>) -> Fallible<T> {
    match panic::catch_unwind(AssertUnwindSafe(|| side.wait_timeout(CASE_LIMIT))) {
        Ok(result) => result,
        Err(_) => Err("see the panic above".into()),
    }
}

fn next_line() -> String {
    io::stdin().lines().next().expect("the other process has ended").unwrap()
}

/// The time of day for the recipes that store one.
fn noon() -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_049_600)
}

fn main() -> Fallible<ExitCode> {
    let arguments: Vec<String> = env::args().collect();
    let [_, server, role, set @ ..] = &arguments[..] else {
        return Err("usage: stored_data SERVER writer|reader [format-2]".into());
    };
    let process = Process {
        server: server.clone(),
        role: role.clone(),
        client: zk_blocking::connect(server)?,
        has_released_writer: Cell::new(false),
        passed: Cell::new(0),
        failed: Cell::new(0),
    };
    if set == ["format-2"] {
        queues::jobs(&process)?;
    } else {
        for family in [locks::cases, membership::cases, queues::cases, data::cases, credentials::cases] {
            family(&process)?;
        }
    }
    process.client.close().wait()?;
    if role != "writer" {
        eprintln!("stored data: {} cases passed, {} failed", process.passed.get(), process.failed.get());
    }
    Ok(if process.failed.get() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
