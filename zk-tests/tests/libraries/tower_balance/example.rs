use std::{convert::Infallible, future::ready};

use futures_util::{Stream, StreamExt};
use tower::{
    Service,
    balance::p2c::Balance,
    discover::Change,
    load::{CompleteOnResponse, PendingRequests},
};
use zk_tokio::recipes::discovery::{ServiceDirectory, ServiceEvent, ServiceInstance};

type Changes<S> = Result<Change<String, PendingRequests<S>>, Infallible>;

/// `connect` returns the service for one instance. It can capture a shared HTTP client.
fn balancer<S, Request, F>(
    directory: &ServiceDirectory,
    mut connect: F,
) -> Balance<impl Stream<Item = Changes<S>> + Unpin + use<S, Request, F>, Request>
where
    S: Service<Request, Error: Into<tower::BoxError>>,
    F: FnMut(&ServiceInstance) -> S,
{
    Balance::new(directory.events().filter_map(move |event| {
        ready(match event {
            ServiceEvent::Added(found) | ServiceEvent::Changed(found) if found.enabled => {
                // `Balance` needs the load of each service.
                let service = PendingRequests::new(connect(&found), CompleteOnResponse::default());
                Some(Ok(Change::Insert(found.node.clone(), service)))
            }
            ServiceEvent::Changed(found) | ServiceEvent::Removed(found) => {
                let node = found.node.clone();
                Some(Ok(Change::Remove(node)))
            }
            _ => None,
        })
    }))
}
