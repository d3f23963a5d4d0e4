//! A password for one run, with which a writer works below nodes whose lists lock it out.
//!
//! The password exists only in this process. So an entry for it grants nothing to any other client,
//! and nothing at all once the process has ended, even by a kill.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use zk_proto::{
    AuthInfo,
    acl::{Perms, digest_id},
    client::{Client, Error},
    code::ErrorCode,
    record::Acl,
};

use crate::{
    failure::{Exit, Failure},
    interrupt::{self, BeforeExit},
    runtime::{CLOSE_TIMEOUT, Wait},
    session::Session,
    tree::window::pipelined,
};

const USER: &str = "zk-temporary";
/// All but reading.
const PERMS: Perms = Perms(Perms::ALL.0 & !Perms::READ.0);
/// How often the entries are removed when the connection breaks, or others change the lists.
const ROUNDS: usize = 4;

/// The password, in a session of its own: in the command's session, the scheme `auth` would mean it
/// from then on.
pub(super) struct Key {
    holder: Arc<Holder>,
    _before_exit: BeforeExit,
}

struct Holder {
    client: Client,
    entry: Acl,
    /// The nodes that may have the entry.
    paths: Mutex<BTreeSet<String>>,
}

impl Key {
    /// Opens the session. Returns `None` if the servers do not accept passwords.
    pub(super) fn new(session: &Session) -> Result<Option<Self>, Failure> {
        let mut random = [0; 16];
        getrandom::fill(&mut random).expect("the system provides randomness");
        let password = format!("{:032x}", u128::from_be_bytes(random));
        let client = session.open_another()?;
        let adding = client.add_auth(AuthInfo::new("digest", format!("{USER}:{password}").as_bytes()));
        // Its server may lag behind that of the command's session.
        let synced = client.sync("/").timeout(session.request_timeout).wait();
        drop(adding);
        match synced.map_err(Failure::from) {
            Ok(()) => {}
            Err(failure) if failure.code() == Exit::NoAuth as u8 => return Ok(None),
            Err(failure) => return Err(failure.with_note("protected nodes need a second session")),
        }
        let entry = Acl::digest(PERMS, &digest_id(USER, &password));
        let holder = Arc::new(Holder { client, entry, paths: Mutex::default() });
        let interrupted = holder.clone();
        let before_exit = interrupt::before_exit(move |json| {
            interrupted.close(CLOSE_TIMEOUT).into_iter().for_each(|failure| _ = failure.print(json));
        });
        Ok(Some(Self { holder, _before_exit: before_exit }))
    }

    /// Returns the session that has the password, and the credentials of the command.
    pub(super) fn client(&self) -> &Client {
        &self.holder.client
    }

    /// Returns a list for a node with the entry added, and remembers to remove it.
    pub(super) fn add_to(&self, path: &str, acl: &[Acl]) -> Vec<Acl> {
        interrupt::end_if_interrupted();
        self.holder.paths().insert(path.to_owned());
        acl.iter().chain([&self.holder.entry]).cloned().collect()
    }

    pub(super) fn was_added_to(&self, path: &str) -> bool {
        self.holder.paths().contains(path)
    }

    /// Removes the entries, and closes the session. Returns a failure for each node that may keep
    /// one.
    pub(super) fn close(self, timeout: Duration) -> Vec<Failure> {
        let failures = self.holder.close(timeout);
        interrupt::end_if_interrupted();
        failures
    }
}

impl Holder {
    fn paths(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.paths.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close(&self, timeout: Duration) -> Vec<Failure> {
        // Locked until the end, so that a signal does not end the process in the middle.
        let mut paths = self.paths();
        let mut error = None;
        for _ in 0..ROUNDS {
            error = self.remove_entries(&mut paths, timeout).err();
            if matches!(error, None | Some(Error::TimedOut { .. })) {
                break;
            }
        }
        _ = self.client.close().wait_timeout(CLOSE_TIMEOUT);
        let Some(cause) = error.map(Failure::from) else { return Vec::new() };
        let exit = if cause.prevents_further_work() { Exit::Connection } else { Exit::Other };
        let message = format!(
            "the list may keep an entry for {USER}, whose password no longer exists; mirror or --overwrite removes \
             it, with credentials that have the permission \"a\""
        );
        std::mem::take(&mut *paths).into_iter().map(|path| Failure::new(exit, &message).about(path)).collect()
    }

    /// Takes the nodes that no longer have the entry out of `paths`. Returns the last error.
    fn remove_entries(&self, paths: &mut BTreeSet<String>, timeout: Duration) -> Result<(), Error> {
        let mut outcome = Ok(());
        let mut lists = Vec::new();
        let read = |path: &String| self.client.get_acl(path).timeout(timeout).send();
        for (path, result) in pipelined(paths.clone(), read) {
            match result {
                Ok((mut acl, stat)) if acl.iter().any(|entry| entry.id == self.entry.id) => {
                    acl.retain(|entry| entry.id != self.entry.id);
                    lists.push((path, acl, stat.aversion));
                }
                // The entry would have allowed reading the list.
                Err(error) if !matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NoAuth)) => {
                    if matches!(error, Error::TimedOut { .. }) {
                        return Err(error);
                    }
                    outcome = Err(error);
                }
                _ => _ = paths.remove(&path),
            }
        }
        let set = |(path, acl, version): &(String, Vec<Acl>, i32)| {
            self.client.set_acl(path, acl).version(*version).timeout(timeout).send()
        };
        for ((path, ..), result) in pipelined(lists, set) {
            match result {
                Ok(_) => _ = paths.remove(&path),
                Err(error @ Error::TimedOut { .. }) => return Err(error),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }
}
