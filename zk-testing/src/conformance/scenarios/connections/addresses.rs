//! Servers by their names and addresses.

use crate::conformance::{TestContext, faults::hostile};

pub async fn a_server_may_be_named_by_its_ipv6_address(context: TestContext) {
    let address = hostile::ipv6(context.address());

    let client = context.connect(&context.below(&address.to_string())).await;

    assert!(client.exists("/").await.unwrap().is_some());
    assert_eq!(client.server().unwrap().to_string(), address.to_string());
}

pub async fn a_name_is_looked_up(context: TestContext) {
    let server = format!("localhost:{}", context.address().port());

    let client = context.connect(&context.below(&server)).await;

    assert!(client.exists("/").await.unwrap().is_some());
    assert_eq!(client.server().unwrap().to_string(), server);
}
