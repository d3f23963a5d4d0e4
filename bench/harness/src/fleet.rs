//! The protocol between the runner and the programs of the workload `fleet`, in which many clients
//! go through server restarts and outages. `Fleet.java` implements it too.
//!
//! The runner starts a program as `PROGRAM SERVERS SESSION_TIMEOUT_MS`. Each of the program's
//! clients caches a tree, registers itself, holds a lock, and reads and writes a node. The program
//! runs until stdin closes, and answers each line of stdin with a line of numbers:
//!
//! | command | answer |
//! |---|---|
//! | `add` | starts another client, and answers with the number of clients |
//! | `views` | for each client, the digest of the nodes that its cache's events have reported |
//! | `caches` | for each client, the digest of the nodes in its cache; this takes longer |
//! | `working` | how many clients hold their lock, and have no call pending for a second or more |
//! | `counts` | locks lost, how many were presumed lost, failed calls, the slowest call in µs |
//!
//! A lock is *presumed lost* if its holder gave it up because the session could have expired.
//! `counts` resets the counters. A digest is the XOR of each node's [`hash`].

/// The tree that each client caches.
pub const CONFIG: &str = "/config";
/// The parent of the registrations, each named by its client's number.
pub const MEMBERS: &str = "/members";
/// The parent of the locks, named likewise.
pub const LOCKS: &str = "/locks";
/// The parent of the nodes that the calls read and write, named likewise.
pub const STATES: &str = "/states";

/// Returns the 64-bit FNV-1a hash of a node's path and data.
pub fn hash(path: &str, data: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    path.as_bytes().iter().chain(data).fold(0xcbf2_9ce4_8422_2325, step)
}
