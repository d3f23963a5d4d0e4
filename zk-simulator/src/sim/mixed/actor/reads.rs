//! Reads, which are checked against the committed history.

use zk_proto::{client::Error, code::ErrorCode, request::ReadResult};

use super::{Actor, calls::KnownBeforeCall};
use crate::sim::mixed::call::CallOutcome;

impl Actor {
    pub(super) async fn get_data(&self, path: &str) {
        let before = self.before();
        let call = self.client.get_data(path);
        let call = if self.process.rng(|rng| rng.once_in(3)) { call.resend() } else { call };
        match self.call(&format!("get {path}"), call, self.mode()).await {
            CallOutcome::Returned(Ok((data, stat))) => self.check_shown(path, Some(&stat), Some(&data), &before),
            CallOutcome::Returned(Err(Error::Server(ErrorCode::NoNode))) => self.check_shown(path, None, None, &before),
            CallOutcome::Returned(Err(_)) | CallOutcome::Cancelled | CallOutcome::Ignored => {}
        }
    }

    pub(super) async fn exists(&self, path: &str) {
        let before = self.before();
        let call = self.client.exists(path);
        let call = if self.process.rng(|rng| rng.once_in(3)) { call.resend() } else { call };
        if let Some(stat) = self.ask(&format!("exists {path}"), call).await {
            self.check_shown(path, stat.as_ref(), None, &before);
        }
    }

    pub(super) async fn get_children(&self, path: &str) {
        let before = self.before();
        if let Some((children, stat)) = self.ask(&format!("list {path}"), self.client.get_children(path).resend()).await
        {
            self.check_shown(path, Some(&stat), None, &before);
            if usize::try_from(stat.num_children) != Ok(children.len()) {
                self.process.fail("reads", format!("{path} is shown with {} children and {stat:?}", children.len()));
            }
        }
    }

    pub(super) async fn multi_read(&self, path: &str) {
        let before = self.before();
        let other = self.path();
        let call = self.client.multi_read().get_data(path).get_children(&other).get_data("/none");
        if let Some(results) = self.ask(&format!("multi read {path}"), call).await {
            match &results[..] {
                [first, _, ReadResult::Error(_)] => match first {
                    ReadResult::Data(node) => {
                        let data = node.data.clone().unwrap_or_default();
                        self.check_shown(path, Some(&node.stat), Some(&data), &before);
                    }
                    ReadResult::Error(code) if self.process.is_refusal(&Error::Server(*code)) => {}
                    ReadResult::Error(_) => self.check_shown(path, None, None, &before),
                    ReadResult::Children(_) => self.process.fail("reads", "children for data"),
                    _ => {}
                },
                results => {
                    self.process.fail("reads", format!("a multi read gives {results:?}"));
                }
            }
        }
    }

    /// Checks that a read after a sync sees everything that was committed before the sync.
    pub(super) async fn read_behind_sync(&self, path: &str) {
        let committed = self.process.oracle(|oracle| oracle.last());
        let session = self.client.session();
        let sync = self.client.sync(path).send();
        let read = self.client.exists(path).send();
        match self.pending("sync and read", async { (sync.await, read.await) }).await {
            (Ok(()), Ok(stat)) if session.is_some() && session == self.client.session() => {
                self.process.count("read behind a sync");
                self.check_shown(path, stat.as_ref(), None, &KnownBeforeCall { session, zxid: committed });
            }
            (sync, read) => {
                sync.err().into_iter().chain(read.err()).for_each(|error| self.count_error(&error));
            }
        }
    }
}
