//! Lists of servers that change while a client is connected.

use zk_proto::{
    client::Client,
    session::{DisconnectReason, State},
};

use crate::conformance::{
    TestContext, in_time, is_connected, is_suspended, received_events, wait_for_state, wait_until,
};

fn port(client: &Client) -> u16 {
    client.server().unwrap().port
}

pub async fn a_client_leaves_a_server_that_is_removed_from_the_list(context: TestContext) {
    let (old, new) = (context.proxy(), context.proxy());
    let client = context.connect(&old.connect_string()).await;
    let session = client.session();
    let (_, mut watcher) = client.exists("/nowhere").watch().await.unwrap();
    let mut states = client.states();

    let before: Vec<_> = (0..50).map(|_| client.exists("/").send()).collect();
    client.set_servers(new.connect_string().parse().unwrap());
    let behind: Vec<_> = (0..50).map(|_| client.exists("/").send()).collect();

    let state = wait_for_state(&mut states, is_suspended).await;
    assert!(matches!(state, State::Suspended { cause: DisconnectReason::Left, .. }), "{state:?}");
    let state = wait_for_state(&mut states, is_connected).await;
    assert!(matches!(state, State::Connected { resumed: true, .. }), "{state:?}");
    assert_eq!((port(&client), client.session()), (new.port(), session));
    for request in before.into_iter().chain(behind) {
        assert!(in_time(request).await.unwrap().is_some(), "nothing is lost by moving");
    }
    assert_eq!(received_events(&mut watcher), []);
    wait_until(|| old.connections() == 0).await;
}

pub async fn a_client_stays_on_a_server_that_is_still_in_the_list(context: TestContext) {
    let proxies = [context.proxy(), context.proxy()];
    let all = format!("{},{}", proxies[0].connect_string(), proxies[1].connect_string());
    let client = context.connect(&context.below(&all)).await;
    let present = port(&client);
    let stays = proxies.iter().find(|proxy| proxy.port() == present).unwrap();

    // With fewer servers for the same clients, there is no reason to move.
    client.set_servers(stays.connect_string().parse().unwrap());
    client.create("/node", b"").await.unwrap();

    assert_eq!(port(&client), present);
    assert!(is_connected(&client.state()));
}

pub async fn a_list_without_a_server_that_answers_can_be_replaced(context: TestContext) {
    let proxy = context.proxy();
    let client = context.connect(&proxy.connect_string()).await;
    let session = client.session();
    let mut states = client.states();

    proxy.refuse();
    proxy.cut();
    wait_for_state(&mut states, is_suspended).await;
    let queued = client.exists("/").send();
    client.set_servers(context.address().to_string().parse().unwrap());

    assert!(in_time(queued).await.unwrap().is_some());
    assert_eq!((port(&client), client.session()), (context.address().port(), session));
}
