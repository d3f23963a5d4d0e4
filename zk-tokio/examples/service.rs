//! A service that shares its settings files with Java services: it reads `service.toml` in its
//! working directory, works while it is the leader, writes its metrics for Prometheus' node
//! exporter, and ends on SIGTERM within 5 s.

use std::{error::Error, time::Duration};

use tokio::{fs, time::sleep};
use zk_tokio::{
    Client,
    recipes::{Candidate, LeadOutcome, LeaderLatch, Term},
    settings::Settings,
};

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let stop = zk_tokio::stop_signal()?;
    let settings = Settings::from_env()?.or(Settings::from_file("service.toml")?);
    let client = zk_tokio::builder_from_settings(&settings)?.connect_lazy();
    let service = async {
        tokio::select! {
            failed = campaign(&client) => Ok(failed?),
            failed = export_metrics(&client) => Ok(failed?),
        }
    };
    // The next leader takes over at the signal, not when the session would expire.
    client.run_until(stop, service).await
}

pub(crate) async fn campaign(client: &Client) -> Result<(), zk_tokio::Error> {
    let candidate = LeaderLatch::new(client, "/orders/leader")?.campaign();
    loop {
        if let LeadOutcome::Done(Err(error)) = candidate.lead(|term| work(&candidate, term)).await? {
            tracing::warn!(%error, "the work failed");
            sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Works until the term ends. The server refuses the write if another instance leads by then.
async fn work(candidate: &Candidate, term: Term) -> Result<(), zk_tokio::Error> {
    loop {
        candidate.transaction(&term).set_data("/orders", b"swept", None).await?;
        tracing::info!("swept the orders");
        sleep(Duration::from_secs(1)).await;
    }
}

async fn export_metrics(client: &Client) -> std::io::Result<()> {
    loop {
        // The rename is atomic, so the exporter never reads a partly written file.
        fs::write("service.prom.new", client.metrics().to_prometheus()).await?;
        fs::rename("service.prom.new", "service.prom").await?;
        sleep(Duration::from_secs(1)).await;
    }
}
