//! The order in which a program calls the setters of a recipe changes nothing, except where the
//! docs say so.
//!
//! The client and the server are deterministic. So two handles with the same settings send the same
//! requests and create the same nodes, also after a lost reply and an expiry.

use super::{PrintOnPanic, options::Configurable};
use crate::prelude::*;

/// The pairs of setters whose order is documented. `locks::node_prefix` and `election::node_prefix`
/// cover them.
const ORDERED_PAIRS: [[&str; 2]; 1] = [["layout", "node_prefix"]];

/// One write in so many loses its reply, so that most recipes recover from a few losses.
const LOSS_INTERVAL: usize = 5;

pub(super) fn check(recipe: &Configurable) {
    for (index, &first) in recipe.setters.iter().enumerate() {
        for &second in &recipe.setters[index + 1..] {
            if ORDERED_PAIRS.contains(&[first, second]) {
                continue;
            }
            let _label = PrintOnPanic(format!("the order of {first} and {second}"));
            assert_eq!(trace(recipe, vec![first, second]), trace(recipe, vec![second, first]));
        }
    }
}

/// Returns what a recipe with these setters does: its requests, and the nodes that it creates.
fn trace(recipe: &Configurable, setters: Vec<&'static str>) -> Vec<String> {
    run(async |env| {
        env.server().record_created_nodes();
        // Some settings matter only after a lost reply.
        let mut writes = 0;
        env.set_fault_filter(move |_, request| {
            writes += usize::from(request.op.is_write());
            (request.op.is_write() && writes % LOSS_INTERVAL == 0).then_some(Fault::Disconnect(Lost::Reply))
        });

        let _running = (recipe.run)(env.client.clone(), setters).await.unwrap();
        env.expire(&env.client);
        env.wait_for_retries().await;

        let requests = env.requests().into_iter().map(|request| format!("{request:?}"));
        let nodes = env.server().created_nodes().into_iter().map(|node| format!("{node:?}"));
        requests.chain(nodes).collect()
    })
}
