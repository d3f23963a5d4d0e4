//! Runs this project's clients for the workload `fleet`, on tokio with one thread.
//! [`bench_harness::fleet`] lists the commands that it reads from stdin.

mod member;

use std::{env, error::Error, io, sync::Arc, thread, time::Duration};

use tokio::sync::mpsc;

use crate::member::{Counts, Member};

type Result<T = (), E = Box<dyn Error>> = std::result::Result<T, E>;

/// The node size that `--small-nodes` declares to `with_small_nodes`.
const MAX_NODE_BYTES: usize = 4096;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result {
    let args: Vec<String> = env::args().skip(1).collect();
    let (batches_reads, servers, timeout) = match &args[..] {
        [servers, timeout] => (false, servers, timeout),
        [option, servers, timeout] if option == "--small-nodes" => (true, servers, timeout),
        _ => return Err("usage: client-fleet [--small-nodes] SERVERS SESSION_TIMEOUT_MS".into()),
    };
    let timeout = Duration::from_millis(timeout.parse()?);
    let (sender, mut commands) = mpsc::channel(1);
    thread::spawn(move || io::stdin().lines().try_for_each(|line| sender.blocking_send(line)));

    let counts = Arc::new(Counts::default());
    let mut members = Vec::new();
    while let Some(command) = commands.recv().await {
        let answer = match command?.as_str() {
            "add" => {
                let client = zk_tokio::builder(servers)?.session_timeout(timeout).connect().await?;
                let client = if batches_reads { client.with_small_nodes(MAX_NODE_BYTES) } else { client };
                members.push(Member::start(client, members.len(), Arc::clone(&counts))?);
                vec![members.len() as u64]
            }
            "views" => members.iter().map(|member| member.view_digest()).collect(),
            "caches" => members.iter().map(|member| member.cache_digest()).collect(),
            "working" => vec![members.iter().filter(|member| member.is_working()).count() as u64],
            "counts" => {
                // A call that is still running may be the slowest one, so count its time so far.
                members.iter().for_each(|member| member.record_call_time());
                counts.take().into()
            }
            command => return Err(format!("no command {command:?}").into()),
        };
        println!("{}", answer.iter().map(u64::to_string).collect::<Vec<_>>().join(" "));
    }
    Ok(())
}
