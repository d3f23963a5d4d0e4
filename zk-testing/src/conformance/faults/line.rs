//! A connection path to a server that a scenario can break.

use zk_proto::client::Client;

use crate::{
    conformance::{TestContext, in_time},
    ensemble::{Direction, Proxy},
};

/// Two connect strings for the scenario's chroot: one through a proxy, and one past it.
pub struct Line {
    /// The proxy.
    pub proxy: Proxy,
    /// The connect string through the proxy.
    pub through: String,
    /// The connect string past the proxy.
    pub direct: String,
    context: TestContext,
}

impl Line {
    pub(crate) fn new(context: TestContext) -> Self {
        let proxy = context.proxy();
        let through = context.below(&proxy.connect_string());
        Self { proxy, through, direct: context.servers(), context }
    }

    /// Cuts the connections through the proxy, and refuses new ones.
    pub fn sever(&self) {
        self.proxy.black_hole(Direction::Both);
        self.proxy.cut();
    }

    /// Accepts connections again.
    pub fn mend(&self) {
        self.proxy.allow().unwrap();
    }

    /// Ends a session on the server at once, with the effect of an expiry: another client resumes
    /// and closes it while the owner is cut off. The proxy still refuses connections afterwards.
    pub async fn expire(&self, client: &Client) {
        self.sever();
        let credentials = client.session_ticket().unwrap();
        let thief = in_time(self.context.builder(&self.direct).resume(credentials).connect()).await.unwrap();
        assert_eq!(thief.session(), client.session(), "taken up");
        in_time(thief.close()).await;
    }
}
