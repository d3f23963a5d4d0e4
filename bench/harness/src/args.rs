//! The command line of a client program, and the workloads that it can name.
//!
//! Workloads marked "real servers only" need ZooKeeper, and cannot run against `bench-server`.

use std::{fmt, process::exit};

use clap::{Parser, ValueEnum};

/// A workload. It displays as the argument that selects it.
///
/// These arguments must not change, because the script `bench/beside` also runs the programs of
/// earlier commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Workload {
    /// One read of 100 bytes at a time.
    #[value(name = "w1")]
    OneByOne,
    /// A thousand reads of different nodes of 100 bytes in flight on one session.
    #[value(name = "w2")]
    Reads,
    /// A thousand writes of 100 bytes in flight on one session.
    #[value(name = "w3")]
    Writes,
    /// 256 tasks or threads that each read one by one, on one session.
    #[value(name = "w4")]
    Tasks,
    /// As `w4`, but a tenth of the calls are writes.
    Mix,
    /// As `w4`, but the callers of async clients are threads too.
    Threads,
    /// Reads of 512 kB, 8 in flight. Each payload is dropped when it has arrived.
    #[value(name = "w5")]
    LargeReads,
    /// Writes of 512 kB, 8 in flight.
    #[value(name = "w5-writes")]
    LargeWrites,
    /// Sets one-shot watches, each on a different path, and then fires them all.
    #[value(name = "w6")]
    Watches,
    /// Idle sessions in one process.
    #[value(name = "w7")]
    Idle,
    /// Watches that are set again after the server has closed the connection.
    #[value(name = "w8")]
    Rewatch,
    /// `w2` over TLS.
    #[value(name = "w9-reads")]
    TlsReads,
    /// `w5` over TLS.
    #[value(name = "w9-big")]
    TlsLargeReads,
    /// `w5-writes` over TLS.
    #[value(name = "w9-big-writes")]
    TlsLargeWrites,
    /// Loads a tree of small nodes into a cache. Real servers only.
    Tree,
    /// A thousand reads of different nodes in flight, single and batched. Real servers only.
    Bundles,
    /// Small nodes that are created and deleted. Real servers only.
    Bulk,
    /// Reads that are sent at once, after an idle second. Real servers only.
    Burst,
}

impl Workload {
    /// Returns whether its requests or replies have [`LARGE_BYTES`](crate::LARGE_BYTES).
    pub fn is_large(self) -> bool {
        matches!(self, Self::LargeReads | Self::LargeWrites | Self::TlsLargeReads | Self::TlsLargeWrites)
    }

    /// Returns whether it runs over TLS.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::TlsReads | Self::TlsLargeReads | Self::TlsLargeWrites)
    }

    /// Returns whether it needs the many nodes or the timing of a real server.
    pub fn needs_real_server(self) -> bool {
        matches!(self, Self::Tree | Self::Bundles | Self::Bulk | Self::Burst)
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no workload is skipped").get_name())
    }
}

/// The arguments of a client.
#[derive(Clone, Debug, Parser)]
pub struct Args {
    /// The workload to measure.
    pub workload: Workload,
    /// The address of the server.
    #[arg(value_name = "HOST:PORT")]
    pub server: String,
    /// How many operations to measure; for some workloads, how many watches or sessions.
    pub operations: usize,
    /// The variant of the program, such as `ct` or `mt` for tokio's current-thread or multi-thread
    /// runtime. Empty if the program has no variants.
    #[arg(default_value = "")]
    pub flavour: String,
}

impl Args {
    /// Parses the command line. Ends the program if it is invalid.
    pub fn from_command_line() -> Self {
        Self::parse()
    }

    /// Returns the number of operations before the measurement. Workloads with slow operations get
    /// fewer.
    pub fn warm_up(&self) -> usize {
        match self.workload {
            Workload::OneByOne => 2000,
            workload if workload.is_large() => 16,
            _ => 20_000.min(self.operations),
        }
    }

    /// Ends the program, because this client does not support the workload.
    pub fn exit_unsupported(&self) -> ! {
        eprintln!("this client does not know how to do {}", self.workload);
        exit(3)
    }
}
