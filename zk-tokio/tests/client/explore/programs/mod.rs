//! The example programs under `explore`. Each test takes the place of a program's `main`, and
//! checks what the program promises. A service must outlast every fault; a function may return the
//! error of one, but must be safe to call again.

mod functions;
mod outages;
mod services;

#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/dashboard.rs"]
mod dashboard;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/export_tree.rs"]
mod export_tree;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/fenced_lock.rs"]
mod fenced_lock;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/graceful_shutdown.rs"]
mod graceful_shutdown;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/leader_worker.rs"]
mod leader_worker;
#[cfg(feature = "json")]
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/live_config.rs"]
mod live_config;
#[cfg(feature = "json")]
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/metadata_store.rs"]
mod metadata_store;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/quickstart.rs"]
mod quickstart;
#[cfg(feature = "discovery")]
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/registry.rs"]
mod registry;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/sequential_ids.rs"]
mod sequential_ids;
#[cfg(feature = "settings")]
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/service.rs"]
mod service;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/subtree.rs"]
mod subtree;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/sync_ensembles.rs"]
mod sync_ensembles;
#[expect(dead_code, reason = "its main")]
#[path = "../../../../examples/work_queue.rs"]
mod work_queue;
