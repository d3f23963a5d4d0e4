//! Starts clients and spawns tasks on tokio, async-std or plain threads.

use std::future::Future;
use std::io;
use std::thread;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use zk_blocking::Wait;
use zk_proto::client::{Builder, Client};

/// The adapter that drives the clients of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Adapter {
    Tokio,
    AsyncStd,
    Blocking,
}

impl Adapter {
    pub(crate) const ALL: [Self; 3] = [Self::Tokio, Self::AsyncStd, Self::Blocking];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Tokio => "tokio",
            Self::AsyncStd => "async-std",
            Self::Blocking => "blocking",
        }
    }
}

pub(super) enum AdapterRuntime {
    Tokio(tokio::runtime::Runtime),
    AsyncStd,
    /// A thread for each future.
    Blocking,
}

impl AdapterRuntime {
    pub(super) fn new(adapter: Adapter) -> io::Result<Self> {
        Ok(match adapter {
            Adapter::Tokio => {
                Self::Tokio(tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?)
            }
            Adapter::AsyncStd => Self::AsyncStd,
            Adapter::Blocking => Self::Blocking,
        })
    }

    pub(super) fn client(&self, builder: Builder) -> Client {
        match self {
            Self::Tokio(runtime) => {
                let _runtime_context = runtime.enter();
                builder.with_runtime(zk_tokio::Tokio).connect_lazy()
            }
            Self::AsyncStd => builder.with_runtime(zk_async_std::AsyncStd).connect_lazy(),
            Self::Blocking => builder.with_runtime(zk_blocking::Blocking).connect_lazy(),
        }
    }

    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        match self {
            Self::Tokio(runtime) => drop(runtime.spawn(work)),
            Self::AsyncStd => drop(async_std::task::spawn(work)),
            Self::Blocking => drop(thread::spawn(move || work.wait())),
        }
    }

    pub(super) fn close(self, clients: Vec<Client>) {
        // A close may stay unconfirmed, because the run may have left a server down.
        clients.into_iter().for_each(|client| _ = client.close().wait());
        if let Self::Tokio(runtime) = self {
            runtime.shutdown_timeout(Duration::from_secs(1));
        }
    }
}
