//! Safety of the commands that write: they lose no data, weaken no ACL, and make copies that
//! applications can use.

mod acl_set;
mod backups;
mod checking;
mod destroying;
mod dry_runs;
mod exposing;
mod joined_exports;
mod migration;
mod moving;
mod random;
mod relay;
mod unfinished;

use zk_blocking::{AuthInfo, acl::digest_id};

use self::relay::{Reply, relay};
use crate::prelude::*;

const SUPER: &str = "--auth digest:super:test";
const EVE: &str = "--auth digest:eve:pw";
const BOB: &str = "--auth digest:bob:pw";

/// Returns an in-memory server that has a super user and enforces quotas, and a `Zk` for it.
fn strict_server() -> (TestServer, Zk) {
    let builder = TestServer::builder().super_digest(&digest_id("super", "test"));
    let server = builder.options(|options| options.enforce_quota = true).start().unwrap();
    let zk = Zk::on(server.connect_string());
    (server, zk)
}

fn connect_as(servers: &str, credentials: &str) -> Client {
    let builder = zk_blocking::builder(servers).unwrap().auth(AuthInfo::new("digest", credentials.as_bytes()));
    builder.connect().wait().unwrap()
}

/// Returns the ACL entry that grants everything to the user with the password "pw".
fn owned_by(user: &str) -> String {
    format!("digest:{}:cdrwa", digest_id(user, "pw"))
}

fn entry_text(entry: &Acl) -> String {
    format!("{}:{}:{}", entry.id.scheme.as_deref().unwrap(), entry.id.id.as_deref().unwrap(), entry.perms)
}

fn acl_of(server: &TestServer, path: &str) -> Vec<String> {
    server.node(path).unwrap().acl.iter().map(entry_text).collect()
}

/// Checks that a command has succeeded, and returns its standard error.
#[track_caller]
fn stderr_of_success(outcome: Outcome) -> String {
    assert_eq!(outcome.code, Some(0), "{outcome}");
    outcome.stderr
}
