//! Safety of the commands that write: they lose no data, weaken no ACL, and make copies that
//! applications can use.

mod acl_edits;
mod acl_protection;
mod acl_set;
mod auth_names;
mod backups;
mod dry_runs;
#[cfg(unix)]
mod help_steps;
#[cfg(unix)]
mod joined_exports;
mod keeper_counters;
mod keeper_names;
#[cfg(unix)]
mod migration;
mod moving;
mod overwriting;
#[cfg(unix)]
mod random;
mod root_imports;
#[cfg(unix)]
mod safeguards;
#[cfg(unix)]
mod unfinished;
mod validation;

use zk_blocking::{AuthInfo, acl::digest_id};

use crate::{
    prelude::*,
    reply_hook::{ReplyAction, proxy_with_reply_hook},
};

const AUTH_AS_SUPER: &str = "--auth digest:super:test";
const AUTH_AS_EVE: &str = "--auth digest:eve:pw";
const AUTH_AS_BOB: &str = "--auth digest:bob:pw";

fn server_with_super_user_and_quotas() -> (TestServer, Zk) {
    let builder = TestServer::builder().super_digest(&digest_id("super", "test"));
    let server = builder.options(|options| options.enforce_quota = true).start().unwrap();
    let zk = Zk::on(server.connect_string());
    (server, zk)
}

fn connect_as(servers: &str, credentials: &str) -> Client {
    let builder = zk_blocking::builder(servers).unwrap().auth(AuthInfo::new("digest", credentials.as_bytes()));
    builder.default_acl(&Acl::open()).connect().wait().unwrap()
}

/// Returns the ACL entry that grants everything to the user with the password "pw".
fn full_access_for(user: &str) -> String {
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
