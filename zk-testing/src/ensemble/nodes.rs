//! Creates the few nodes that a test needs before its own client connects.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::server::{ANSWER_TIMEOUT, Server};
use super::wire::Session;

static CHROOTS: AtomicUsize = AtomicUsize::new(0);

impl Server {
    /// Creates a uniquely named node with an open ACL, and returns its path, `/{name}-{number}`.
    ///
    /// Appended to a connect string, it is a chroot.
    ///
    /// # Errors
    ///
    /// Fails when the server cannot be reached or refuses.
    pub fn chroot(&self, name: &str) -> io::Result<String> {
        let path = format!("/{name}-{}", CHROOTS.fetch_add(1, Ordering::Relaxed));
        self.create_node(&path)?;
        Ok(path)
    }

    /// Creates a persistent node that is open to all clients, and its missing parents, unless it
    /// exists.
    ///
    /// # Errors
    ///
    /// Fails when the server cannot be reached or refuses.
    pub fn create_node(&self, path: &str) -> io::Result<()> {
        let mut session = Session::open(self.address(), ANSWER_TIMEOUT)?;
        // For `/a/b`, creates `/a` and then `/a/b`.
        let prefix_ends = path.match_indices('/').map(|(slash, _)| slash).chain([path.len()]);
        for end in prefix_ends.filter(|end| *end > 0) {
            session.create(&path[..end])?;
        }
        session.close()
    }

    /// Returns whether a node exists.
    ///
    /// # Errors
    ///
    /// Fails when the server cannot be reached or refuses.
    pub fn node_exists(&self, path: &str) -> io::Result<bool> {
        let mut session = Session::open(self.address(), ANSWER_TIMEOUT)?;
        let exists = session.exists(path)?;
        session.close()?;
        Ok(exists)
    }
}
