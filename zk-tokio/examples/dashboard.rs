//! A dashboard of a group's members, in the terminal: processes join, report their load, leave, and
//! crash.
//!
//! On a terminal, the dashboard is updated in place. Otherwise, it prints a line for each state.
//!
//! ```text
//! cargo run -q -p zk-tokio --example dashboard
//! ```

use std::{
    error::Error,
    io::{self, IsTerminal, Write},
    time::Duration,
};

use tokio::{task::JoinSet, time};
use zk_testing::TestServer;
use zk_tokio::{
    Client,
    recipes::{Group, GroupView, Member},
};

const NAMES: [&str; 4] = ["anna", "bert", "cleo", "dora"];

/// How often a member reports its load.
const PERIOD: Duration = Duration::from_millis(60);

/// How long a member waits for ZooKeeper when it leaves.
const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let observer = zk_tokio::connect(&server.connect_string()).await?;
    let members = Group::new(&observer, "/workers")?.members()?;
    let mut view = members.synced().await?;

    let mut workers = JoinSet::new();
    for (number, name) in NAMES.into_iter().enumerate() {
        workers.spawn(work(name, number, zk_tokio::connect(&server.connect_string()).await?));
    }

    let mut screen = Screen::default();
    let mut peak_members = 0;
    // Draws until all members have joined and the group is empty again.
    while peak_members < NAMES.len() || !view.is_empty() {
        peak_members = peak_members.max(view.len());
        screen.draw(&view)?;
        view = members.changed(&view).await?;
    }
    screen.draw(&view)?;
    while let Some(worker) = workers.join_next().await {
        worker??;
    }
    println!("all members have left");
    Ok(())
}

/// Joins, reports its load for a while, and leaves, or disappears like a process that crashes.
pub(crate) async fn work(name: &str, number: usize, client: Client) -> Result<(), zk_tokio::Error> {
    // The members join one after another.
    time::sleep(PERIOD * 2 * u32::try_from(number).unwrap_or(0)).await;
    let membership = Group::new(&client, "/workers")?.join(name, b"0")?;
    for step in 1..20 {
        // An arbitrary, changing percentage.
        let load = (step * 37 + number * 29) % 101;
        membership.set_payload(load.to_string());
        time::sleep(PERIOD).await;
    }
    // Members with odd numbers do not leave: their sessions end with their clients, and the server
    // deletes their nodes.
    if number.is_multiple_of(2) { client.timeout(TIMEOUT, membership.leave()).await } else { Ok(()) }
}

/// The terminal, or another output.
#[derive(Default)]
struct Screen {
    /// How many lines the last `draw` has printed to the terminal.
    lines: usize,
}

impl Screen {
    fn draw(&mut self, view: &GroupView) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if !out.is_terminal() {
            let member = |member: &Member| match load(member) {
                Ok(load) => format!("  {} {load}%", member.id),
                Err(error) => format!("  {} ({error})", member.id),
            };
            return writeln!(out, "{} members{}", view.len(), view.iter().map(member).collect::<String>());
        }
        // Overwrites the last state with ANSI escapes: `A` moves the cursor up, `2K` clears a line,
        // and `J` clears the rest of the screen.
        if self.lines > 0 {
            write!(out, "\x1b[{}A", self.lines)?;
        }
        writeln!(out, "\x1b[2K{} members{}", view.len(), if view.is_stale() { ", as far as is known" } else { "" })?;
        for member in view.iter() {
            match load(member) {
                Ok(load) => writeln!(out, "\x1b[2K  {:8} {load:3}% {}", member.id, "█".repeat(load / 4))?,
                Err(error) => writeln!(out, "\x1b[2K  {:8} {error}", member.id)?,
            }
        }
        write!(out, "\x1b[J")?;
        self.lines = view.len() + 1;
        out.flush()
    }
}

fn load(member: &Member) -> Result<usize, Box<dyn Error>> {
    Ok(std::str::from_utf8(member.payload()?)?.parse()?)
}
