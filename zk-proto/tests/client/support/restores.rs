//! Restores the servers from a backup in each of several ways.

use zk_testing::size::sized;

use super::{print_on_panic::PrintOnPanic, test_env::Backup};
use crate::prelude::*;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Restore {
    /// Whether an ensemble is restored, which begins a new epoch. A single server reuses its zxids.
    pub(crate) is_ensemble: bool,
    pub(crate) keeps_sessions: bool,
}

pub(crate) fn with_each_restore(name: &str, script: impl AsyncFn(&TestEnv, Restore)) {
    let kinds = [
        Restore { is_ensemble: true, keeps_sessions: true },
        Restore { is_ensemble: true, keeps_sessions: false },
        Restore { is_ensemble: false, keeps_sessions: true },
        Restore { is_ensemble: false, keeps_sessions: false },
    ];
    for restore in kinds.into_iter().take(sized(1, kinds.len())) {
        let _label = PrintOnPanic(format!("{name}, {restore:?}"));
        run(async |env| script(&env, restore).await);
    }
}

impl Restore {
    pub(crate) async fn apply(self, env: &TestEnv, backup: Backup) {
        self.apply_and_refill(env, backup, async |_| {}).await;
    }

    /// Restores a backup, and waits until the clients have recovered. Before they reconnect,
    /// `refill` plays an operator who recreates lost data with a new client.
    pub(crate) async fn apply_and_refill(self, env: &TestEnv, backup: Backup, refill: impl AsyncFnOnce(&Client)) {
        let session = env.client.session();
        let highest_zxid = env.zxid();
        env.restore(backup);
        if self.is_ensemble {
            env.server().begin_epoch();
        }
        let operator = env.new_client();
        refill(&operator).await;
        if !self.keeps_sessions {
            env.expire(&env.client);
            env.expire(&env.other_client);
        }
        // A server refuses clients that have seen a higher zxid, so write until it has caught up.
        while env.zxid() < highest_zxid {
            operator.set_data("/", b"").await.unwrap();
        }
        env.let_old_clients_reconnect();
        env.wait_for_retries().await;
        let has_same_session = env.client.session() == session;
        assert_eq!(has_same_session, self.keeps_sessions);
    }
}

/// Keeps `env.client` offline until the next restore. The sleep lets the disconnect take effect.
pub(crate) async fn disconnect_first_client(env: &TestEnv) {
    env.cut_network();
    env.sleep_ms(1).await;
}
