//! A caller that makes random requests, and gives some of them up.

use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use zk_proto::{
    Chroot,
    code::{AddWatchMode, OpCode},
    fuzzing::AnyRequest,
    request::{AddWatch, Create2, Delete, Exists, GetChildren2, GetData, Request, SetData, Version, Watched},
    session::SubmitOptions,
};

use super::{
    ledger::{Open, Read},
    world::{PATHS, World},
};

impl World {
    pub(crate) fn ask(&mut self) {
        let path = self.rng.choose(&PATHS);
        match self.rng.below(14) {
            0 => self.submit(&Create2::new(path, b"new"), None),
            1 => self.submit(&Delete { path, version: Version::Any }, None),
            2 => self.submit(&SetData { path, data: (&[7; 50]).into(), version: Version::Any }, None),
            3 | 4 => self.submit(&GetData::new(path), Some((Read::Data, path))),
            5 => self.submit(&GetData::new("no path"), None),
            6 | 7 => self.submit_watched(&GetData::new(path), Some(Read::Data)),
            8 => self.submit_watched(&Exists::new(path), Some(Read::Exists)),
            9 => self.submit_watched(&GetChildren2::new(path), Some(Read::Children)),
            10 => self.submit_watched(&AddWatch { path, mode: AddWatchMode::Persistent }, None),
            11 => self.submit_watched(&AddWatch { path, mode: AddWatchMode::PersistentRecursive }, None),
            _ => self.ask_anything(),
        }
    }

    /// Makes a request of any type, with paths, data, ACLs and TTLs that are left to chance.
    fn ask_anything(&mut self) {
        let chance: Vec<u8> = (0..self.rng.below(100)).map(|_| self.rng.below(256) as u8).collect();
        let Ok(request) = AnyRequest::arbitrary(&mut Unstructured::new(&chance)) else { return };
        // The session does not know what these change, and must not.
        let is_about_watches = matches!(request.op(), OpCode::AddWatch | OpCode::CheckWatches | OpCode::RemoveWatches);
        if !is_about_watches {
            self.submit(&request, None);
        }
    }

    fn options(&mut self, is_read: bool) -> SubmitOptions {
        let root = self.rng.once_in(4).then(|| Chroot::new("/app").expect("a path"));
        let timeout = self.rng.once_in(4).then(|| Duration::from_millis(self.rng.below(5000) as u64));
        let pin = self.session.id().filter(|_| self.rng.once_in(8));
        SubmitOptions { root, timeout, pin, resend: is_read && self.rng.once_in(3) }
    }

    pub(crate) fn submit<R: Request>(&mut self, request: &R, read: Option<(Read, &str)>) {
        let tag = self.tag();
        let options = self.options(read.is_some());
        let read = read.map(|(read, path)| (read, self.server_path(&options, path)));
        let promise = if options.resend { self.rng.choose(&[0, 1000, 1000, usize::MAX]) } else { usize::MAX };
        if let Ok(id) = self.session.submit_small(request, promise, tag, options) {
            self.ledger.took(tag, Open { id: Some(id), read, watch: None });
        }
    }

    fn submit_watched<R: Watched>(&mut self, request: &R, read: Option<Read>) {
        let tag = self.tag();
        let options = self.options(read.is_some());
        let path = self.server_path(&options, request.path());
        if let Ok((id, watch)) = self.session.submit_watched(request, tag, tag, options) {
            self.ledger.set(tag, watch, path.clone(), request.kind());
            let read = read.map(|read| (read, path));
            self.ledger.took(tag, Open { id: Some(id), read, watch: Some(tag) });
        }
    }

    fn server_path(&self, options: &SubmitOptions, path: &str) -> String {
        options.root.as_ref().unwrap_or(&self.session.config().root).to_server(path).into_owned()
    }

    pub(crate) fn tag(&mut self) -> u32 {
        self.next_tag += 1;
        self.next_tag
    }

    pub(crate) fn take_back(&mut self) {
        let open: Vec<_> = self.ledger.open.iter().filter_map(|(tag, open)| Some((*tag, open.id?))).collect();
        if !open.is_empty() {
            let (tag, id) = self.rng.choose(&open);
            if let Some(taken) = self.session.withdraw(id) {
                assert_eq!(taken, tag);
                self.ledger.withdrew(tag);
            } else {
                self.ledger.unwanted.insert(tag);
            }
        }
    }

    pub(crate) fn give_up(&mut self) {
        let watches: Vec<_> = self.ledger.watches.iter().map(|(name, watch)| (*name, watch.id)).collect();
        if !watches.is_empty() {
            let (name, id) = self.rng.choose(&watches);
            // `None` if the watch has fired or ended with its request, and the event is still in
            // the queue.
            if let Some(handle) = self.session.unwatch(id) {
                assert_eq!(handle, name);
                self.ledger.gave_up(name);
            }
        }
    }
}
