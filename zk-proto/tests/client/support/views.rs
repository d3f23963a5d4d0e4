//! Helpers for tests of caches and other views.

use crate::prelude::*;

pub(crate) fn child_paths(nodes: usize) -> impl Iterator<Item = String> {
    (0..nodes).map(|number| format!("/t/{number}"))
}

pub(crate) async fn create_children(env: &TestEnv, nodes: usize, bytes: usize) {
    let children = child_paths(nodes).map(|path| Op::create(path, vec![b'x'; bytes]));
    env.other_client.multi().create("/t", b"").ops(children).await.unwrap();
}
