//! The command line of a client program, and the workloads that it can name.
//!
//! Workloads marked "real servers only" need ZooKeeper, and cannot run against `bench-server`.

use std::{env, process::exit};

/// Defines [`Workload`] from a list of variants and their command-line names.
macro_rules! workloads {
    ($($(#[doc = $doc:literal])* $name:ident = $text:literal,)*) => {
        /// A workload.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Workload {
            $($(#[doc = $doc])* $name,)*
        }

        impl Workload {
            /// All workloads.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the argument that selects this workload. The names must not change, because
            /// the script `bench/beside` also runs the programs of earlier commits.
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => $text,)* }
            }
        }
    };
}

workloads! {
    /// One read of 100 bytes at a time.
    OneByOne = "w1",
    /// A thousand reads of different nodes of 100 bytes in flight on one session.
    Reads = "w2",
    /// A thousand writes of 100 bytes in flight on one session.
    Writes = "w3",
    /// 256 tasks or threads that each read one by one, on one session.
    Tasks = "w4",
    /// As [`Tasks`](Self::Tasks), but a tenth of the calls are writes.
    Mix = "mix",
    /// As [`Tasks`](Self::Tasks), but the callers of async clients are threads too.
    Threads = "threads",
    /// Reads of 512 kB, 8 in flight. Each payload is dropped when it has arrived.
    LargeReads = "w5",
    /// Writes of 512 kB, 8 in flight.
    LargeWrites = "w5-writes",
    /// Sets one-shot watches, each on a different path, and then fires them all.
    Watches = "w6",
    /// Idle sessions in one process.
    Idle = "w7",
    /// Watches that are set again after the server has closed the connection.
    Rewatch = "w8",
    /// [`Reads`](Self::Reads) over TLS.
    TlsReads = "w9-reads",
    /// [`LargeReads`](Self::LargeReads) over TLS.
    TlsLargeReads = "w9-big",
    /// [`LargeWrites`](Self::LargeWrites) over TLS.
    TlsLargeWrites = "w9-big-writes",
    /// Loads a tree of small nodes into a cache. Real servers only.
    Tree = "tree",
    /// A thousand reads of different nodes in flight, single and batched. Real servers only.
    Bundles = "bundles",
    /// Small nodes that are created and deleted. Real servers only.
    Bulk = "bulk",
    /// Reads that are sent at once, after an idle second. Real servers only.
    Burst = "burst",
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

/// The arguments of a client.
#[derive(Clone, Debug)]
pub struct Args {
    /// The workload to measure.
    pub workload: Workload,
    /// The address of the server.
    pub server: String,
    /// How many operations to measure; for some workloads, how many watches or sessions.
    pub operations: usize,
    /// The variant of the program, such as `ct` or `mt` for tokio's current-thread or multi-thread
    /// runtime. Empty if the program has no variants.
    pub flavour: String,
}

impl Args {
    /// Parses the command line. Ends the program if it is invalid.
    pub fn from_command_line() -> Self {
        let args: Vec<String> = env::args().skip(1).collect();
        let parse = || {
            let [name, server, operations, flavour @ ..] = &args[..] else { return None };
            Some(Self {
                workload: *Workload::ALL.iter().find(|workload| workload.name() == name)?,
                server: server.clone(),
                operations: operations.parse().ok()?,
                flavour: flavour.first().cloned().unwrap_or_default(),
            })
        };
        parse().unwrap_or_else(|| {
            let names: Vec<_> = Workload::ALL.iter().map(|workload| workload.name()).collect();
            eprintln!("usage: CLIENT {} HOST:PORT OPERATIONS [FLAVOUR]", names.join("|"));
            exit(2)
        })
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
        eprintln!("this client does not know how to do {}", self.workload.name());
        exit(3)
    }
}
