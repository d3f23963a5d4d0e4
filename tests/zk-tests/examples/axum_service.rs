//! An axum service that registers itself, reports its readiness and metrics, and stops gracefully.
//! It needs the features `discovery` and `signal` of `zk-tokio`, and a server at `ZK_SERVERS`.
//!
//! ```text
//! ADDRESS=127.0.0.1:8080 cargo run -q -p zk-tests --features frameworks --example axum_service
//! ```

use std::{env, error::Error, future::pending, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::IntoResponse,
    routing::{get, put},
};
use tokio::net::TcpListener;
use zk_tokio::{
    Client,
    recipes::{
        KeptState,
        discovery::{Discovery, ServiceInstance, ServiceRegistration},
    },
};

/// How long the service still accepts requests after it has unregistered, until callers notice.
const GRACE: Duration = Duration::from_secs(2);

struct App {
    client: Client,
    registration: ServiceRegistration,
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let stop = zk_tokio::stop_signal()?;
    let servers = env::var("ZK_SERVERS").unwrap_or("127.0.0.1:2181".into());
    let client = zk_tokio::builder(&servers)?.request_timeout(Duration::from_secs(5)).connect_lazy();
    // The server gets the signal, because `run_until` would not wait for its requests.
    client.run_until(pending::<()>(), serve(&client, stop)).await
}

async fn serve(client: &Client, stop: impl Future<Output = ()> + Send + 'static) -> Result<(), Box<dyn Error>> {
    // Callers get this address, so it must not be 0.0.0.0.
    let listener = TcpListener::bind(env::var("ADDRESS").unwrap_or("127.0.0.1:8080".into())).await?;
    let address = listener.local_addr()?;
    let instance = ServiceInstance::new("motd", &address.to_string());
    let instance = instance.address(&address.ip().to_string()).port(address.port());
    // Not awaited, so that the probes get answers before ZooKeeper does.
    let registration = Discovery::new(client, "/services")?.register(&instance)?;
    let app = Arc::new(App { client: client.clone(), registration });
    tracing::info!("listening on {address}");

    let routes =
        Router::new().route("/motd", put(set_motd)).route("/ready", get(ready)).route("/metrics", get(metrics));
    let server = axum::serve(listener, routes.with_state(app.clone())).with_graceful_shutdown(async move {
        stop.await;
        if let Err(error) = app.registration.withdraw().await {
            tracing::warn!("{error}");
        }
        tokio::time::sleep(GRACE).await;
    });
    Ok(server.await?)
}

async fn set_motd(State(app): State<Arc<App>>, text: String) -> StatusCode {
    match app.client.upsert("/motd", text).await {
        Ok(_) => StatusCode::NO_CONTENT,
        Err(error) => {
            tracing::warn!("{error}");
            StatusCode::SERVICE_UNAVAILABLE
        }
    }
}

/// This service writes, so it needs a connection. One that only reads its caches should stay ready
/// in an outage.
async fn ready(State(app): State<Arc<App>>) -> StatusCode {
    match (app.client.state(), app.registration.state()) {
        (zk_tokio::State::Connected { read_only: false, .. }, KeptState::Present(_)) => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

async fn metrics(State(app): State<Arc<App>>) -> impl IntoResponse {
    ([(CONTENT_TYPE, "text/plain; version=0.0.4")], app.client.metrics().to_prometheus())
}
