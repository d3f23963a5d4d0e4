//! Holders: each client holds a lock of its own for as long as it can. It may presume that lock lost
//! only if it had no chance to reach a server in time.

use zk_proto::{
    recipes::{Lock, Loss},
    session::State,
};

use crate::sim::Phase;
use crate::sim::check::progress::check_presumed_loss;
use crate::sim::futures::before;
use crate::sim::recipes::script::{Script, Worker};

workload! {
    /// Locks that clients hold through all faults.
    pub struct Holders;
    name: "holders",
    script: Holders,
    counters: ["held to the end", "lost: Presumed", "lost: SessionOver"],
}

impl Script for Holders {
    const CHECK: &'static str = "lock";

    fn start(worker: Worker<Self>) {
        let holder = worker.clone();
        worker.spawn(async move { holder.repeat_and_stay(500, async || holder.hold_until_lost().await).await });
    }
}

impl Worker<Holders> {
    async fn hold_until_lost(&self) {
        let path = format!("/locks/{}", self.number());
        let lock = Lock::new(&self.client, &path).expect("the path is fine");
        let Some(guard) = self.call(&[&path], lock.acquire()).await else { return };
        let State::Connected { timeout, .. } = self.client.state() else { return };
        let Some(loss) = before(&self.process, Phase::Leaving, guard.lost()).await else {
            return self.count("held to the end");
        };
        self.count_loss(loss);
        // A server that throttles the holder's sync does not show that it has a quorum.
        let is_throttled = self.net.borrow().wire.excuses().has_throttled(guard.session(), self.now() - timeout);
        if loss == Loss::Presumed && !is_throttled {
            let served_for = self.net.borrow().served_for(self.number());
            self.expect(check_presumed_loss(served_for, timeout));
        }
    }
}
