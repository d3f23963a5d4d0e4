//! Records the nodes that clients create, so that a test sees short-lived ones too. A node counts
//! only if its request passes the network as a single frame, as in `Network::serve_with_faults`.

use std::collections::{BTreeMap, BTreeSet};

use zk_proto::{Zxid, code::OpCode, record::RequestHeader, wire::Decoder};

use super::{Frame, Network};
use crate::server::{NodeInfo, Server};

#[derive(Default)]
pub(super) struct CreatedNodes {
    /// Each node as it was created, by its `czxid` and path. `None` until a test asks for them.
    nodes: Option<BTreeMap<(Zxid, String), NodeInfo>>,
    /// The `czxid` of each node that a `createContainer` has made.
    containers: BTreeSet<Zxid>,
}

impl CreatedNodes {
    /// Records the nodes that the server has just created for `frame`.
    pub(super) fn record(&mut self, server: &Server, frame: &Frame, zxid_before: Zxid) {
        if server.zxid() == zxid_before {
            return;
        }
        if let Frame::Request(body) = frame
            && let Ok(RequestHeader { op: OpCode::CreateContainer, .. }) = Decoder::new(body.clone()).get()
        {
            self.containers.insert(server.zxid());
        }
        let Some(nodes) = &mut self.nodes else { return };
        for node in server.dump("/").into_iter().filter(|node| node.stat.czxid > zxid_before) {
            nodes.insert((node.stat.czxid, node.path.clone()), node);
        }
    }
}

impl Network {
    /// Begins to record the nodes for [`created_nodes`](Self::created_nodes).
    pub fn record_created_nodes(&mut self) {
        self.created_nodes.nodes = Some(BTreeMap::new());
    }

    /// Returns the recorded nodes in the order of their creation, each in its first state.
    pub fn created_nodes(&self) -> Vec<NodeInfo> {
        self.created_nodes.nodes.as_ref().expect("the network records no nodes").values().cloned().collect()
    }

    /// Returns whether the node with this `czxid` was created as a container.
    pub fn is_container(&self, czxid: Zxid) -> bool {
        self.created_nodes.containers.contains(&czxid)
    }
}
