//! Runs a command while leading: `elect`.

use std::time::Duration;

use clap::{Args, ValueEnum};
use zk_blocking::Wait;
use zk_proto::{
    client::{Client, ErrorKind},
    recipes::{Candidate, ElectionLayout, Gained, LeaderLatch, LeadershipLoss, OnSuspend, Term},
    session::State,
};

use super::lock::{RUN_DETAILS, RUN_HELP, in_session, refuse_open_path};
use crate::{
    child::{self, CommandOutcome, GuardedCommand, HeldNode, Remaining},
    failure::{About, Exit, Failure, Needs},
    input::node_path::NodePath,
    interrupt,
    note::note,
    options::Options,
    session, text,
};

/// Take part in an election, and run a command while leading
///
/// When the command exits, zk ends the processes that it has left, and the next candidate leads.
///
/// zk joins the elections of Curator's LeaderLatch, or, with --layout, of Curator's LeaderSelector
/// or kazoo's Election.
#[derive(Args, Debug)]
#[command(after_help = RUN_HELP, after_long_help = format!("{RUN_HELP}\n\n{RUN_DETAILS}"))]
pub(crate) struct Elect {
    /// The election
    path: NodePath,

    /// Take part again when the command has ended with exit code 0 or leadership was lost, and run
    /// the command in each term
    #[arg(long)]
    again: bool,

    /// The maximum time to wait, for each term
    #[arg(long, value_name = "TIME", value_parser = text::duration)]
    wait: Option<Duration>,

    /// When to give up leadership while there is no connection
    #[arg(long, value_name = "WHEN", default_value = "presumed-lost")]
    on_suspend: Suspend,

    /// The library whose node naming to use. All candidates must use the same
    #[arg(long, value_name = "LAYOUT", default_value = "curator-latch")]
    layout: Layout,

    /// The data of the node, which identifies this candidate
    #[arg(long, value_name = "TEXT")]
    id: Option<String>,

    #[command(flatten)]
    guarded_command: GuardedCommand,
}

// The library whose node names the election uses, so that its candidates can take part too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Layout {
    CuratorLatch,
    CuratorSelector,
    Kazoo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Suspend {
    /// At once
    Now,
    /// When the session may have expired
    PresumedLost,
    /// When the server reports the expiry: meanwhile, there may be two leaders
    Expired,
}

impl Elect {
    pub(crate) fn run(mut self, options: &Options) -> Result<(), Failure> {
        let layout = match self.layout {
            Layout::CuratorLatch => ElectionLayout::Curator,
            Layout::CuratorSelector => ElectionLayout::CuratorSelector,
            Layout::Kazoo => ElectionLayout::Kazoo,
        };
        let on_suspend = match self.on_suspend {
            Suspend::Now => OnSuspend::GiveUpNow,
            Suspend::PresumedLost => OnSuspend::UntilPresumedLost,
            Suspend::Expired => OnSuspend::UntilExpired,
        };
        in_session(options, |session| {
            // A leader that waits for the expiry is not stopped in time anyway.
            if self.on_suspend != Suspend::Expired {
                self.guarded_command.fit_grace_to_session(options, &session.client)?;
            }
            refuse_open_path(session, options, &self.path)?;
            let latch = LeaderLatch::new(&session.client, &self.path).about(&self.path)?;
            let id = self.id.as_deref().unwrap_or_default();
            let candidacy = latch.layout(layout).on_suspend(on_suspend).data(id.as_bytes()).campaign();
            loop {
                let outcome = self.run_one_term(options, &session.client, &candidacy)?;
                if !self.should_campaign_again(&outcome) {
                    // Even success is an `Err`: `Failure::Silent` makes `zk` exit with the
                    // command's exit code, and prints nothing.
                    return Err(outcome.into_exit(&self.path));
                }
            }
        })
    }

    /// Waits to be elected, runs the command, and steps down so that the next candidate leads.
    fn run_one_term(
        &self,
        options: &Options,
        client: &Client,
        candidacy: &Candidate,
    ) -> Result<CommandOutcome, Failure> {
        let term = self.wait_for_term(client, candidacy)?;
        let held_node = HeldNode { path: &self.path, node: term.path(), token: term.fencing_token() };
        let term_ended = announce_term_and_wait_for_end(client, &self.path, candidacy, &term);
        let outcome = self.guarded_command.run_until_lost(options, client, &held_node, Remaining::Ended, term_ended)?;

        // Step down, unless leadership is already gone. `Lost` alone does not prove that: the
        // client may have reconnected and regained leadership while the command was stopping.
        let is_still_lost = matches!(outcome, CommandOutcome::Lost(_)) && !candidacy.is_leading();
        if is_still_lost {
            // If only the connection was lost, this candidate can lead again after reconnecting.
            return Ok(outcome);
        }
        candidacy.relinquish(&term);
        Ok(outcome)
    }

    fn should_campaign_again(&self, outcome: &CommandOutcome) -> bool {
        let was_interrupted = child::last_forwarded_signal().is_some();
        self.again && !was_interrupted && matches!(outcome, CommandOutcome::Exited(0) | CommandOutcome::Lost(_))
    }

    fn wait_for_term<'a>(&self, client: &Client, candidacy: &'a Candidate) -> Result<Gained<'a>, Failure> {
        let gained = match self.wait {
            // In `zk shell`, Ctrl-C ends this wait, which could otherwise last forever.
            None => interrupt::wait(candidacy.gained())?,
            Some(limit) => candidacy.gained().wait_timeout(limit),
        };
        match gained {
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => {
                let failure = match client.state() {
                    State::Connected { .. } => Failure::new(Exit::NotInTime, "not elected in time"),
                    // A script must not conclude that another candidate leads.
                    _ => Failure::new(Exit::Connection, "no connection, so it is unknown who leads"),
                };
                Err(failure.about(&self.path))
            }
            gained => gained.map_err(|error| Needs::CONTEND.explain(error)).about(&self.path),
        }
    }
}

/// Prints that the term has begun, waits until it has ended, and returns the reason.
async fn announce_term_and_wait_for_end(client: &Client, path: &str, candidacy: &Candidate, term: &Term) -> String {
    // Announce the term here, because `run_until_lost` first polls this future after it has started
    // the command. Writing to standard error can block, so an earlier announcement could delay the
    // start until the term is already over.
    note(format_args!("zk: {path}: elected"));
    let loss = candidacy.lost(term).await;
    if matches!(loss, LeadershipLoss::Suspended | LeadershipLoss::Presumed | LeadershipLoss::SessionOver) {
        session::print_why_lost(client, path);
    }
    match loss {
        LeadershipLoss::Suspended => "leadership lost: the connection is lost".into(),
        LeadershipLoss::Presumed => format!("leadership lost: {}", session::why_presumed_lost(client)),
        LeadershipLoss::SessionOver => "leadership lost: the session has ended".into(),
        LeadershipLoss::Removed => "leadership lost: another client has deleted the node".into(),
        other => format!("leadership lost: {other:?}"),
    }
}
