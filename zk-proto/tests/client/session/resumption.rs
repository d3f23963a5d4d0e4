//! The validity of a session that another client resumes.

use zk_proto::client::Builder;

use crate::support::edge_cases::cluster_and_two_clients;

#[tokio::test(start_paused = true)]
async fn resuming_with_a_longer_timeout_does_not_extend_a_sessions_validity() {
    let (cluster, client, _) = cluster_and_two_clients().await;
    let ticket = client.detach().unwrap();
    let longer = Builder::new("cluster").unwrap().session_timeout(ticket.timeout * 3).resume(ticket.clone());

    let resumed = cluster.connect_with(longer).await.unwrap();

    assert_eq!(resumed.session(), Some(ticket.session));
    assert!(resumed.valid_until().unwrap() < resumed.driver_time() + ticket.timeout);
}
