//! [`Line`], a proxy with which a scenario disconnects a client or expires its session.

use zk_proto::client::Client;

use crate::{
    conformance::{TestContext, with_timeout},
    ensemble::{Direction, Proxy},
};

/// Two connect strings for the scenario's chroot: one through a proxy, and one that bypasses it.
pub struct Line {
    /// The proxy.
    pub proxy: Proxy,
    /// The connect string through the proxy.
    pub through: String,
    /// The connect string that bypasses the proxy.
    pub direct: String,
    context: TestContext,
}

impl Line {
    pub(crate) fn new(context: TestContext) -> Self {
        let proxy = context.proxy();
        let through = context.below(&proxy.connect_string());
        Self { proxy, through, direct: context.servers(), context }
    }

    /// Cuts the connections through the proxy, and stalls new ones until [`mend`](Self::mend) is
    /// called.
    pub fn sever(&self) {
        self.proxy.black_hole(Direction::Both);
        self.proxy.cut();
    }

    /// Forwards traffic again, so that clients can reconnect.
    pub fn mend(&self) {
        self.proxy.allow().unwrap();
    }

    /// Ends a session on the server at once, with the effect of an expiry: another client resumes
    /// and closes it while the owner is cut off. The proxy still stalls connections afterwards.
    pub async fn expire(&self, client: &Client) {
        self.sever();
        let credentials = client.session_ticket().unwrap();
        let other = with_timeout(self.context.builder(&self.direct).resume(credentials).connect()).await.unwrap();
        assert_eq!(other.session(), client.session(), "the session was resumed");
        with_timeout(other.close()).await.unwrap();
    }
}
