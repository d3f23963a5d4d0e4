//! Backups of a server's files: `snapshot --check`, and the steps of `docs/backups.md`.

pub(crate) mod busy_server;
mod check;
mod exhausted_counter;
mod runbook;
