//! Checks that keep the default ACL from exposing secrets.

/// Returns whether Kafka lets only the creator read a node (`ZkData.sensitivePath`). Kafka may use
/// a different chroot than this client, so `/kafka/config/users` matches as well as
/// `/config/users`.
pub fn is_secret_of_kafka(path: &str) -> bool {
    const ROOTS: [&str; 3] = ["/config/users", "/config/brokers", "/delegation_token/tokens"];
    zk_proto::path::ancestors(path).any(|node| ROOTS.iter().any(|root| node.ends_with(root)))
}
