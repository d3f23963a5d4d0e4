//! `stop_signal`. The tests of `zk-tokio` cover the listener that all adapters share.

use signal_hook::{consts::SIGTERM, low_level::raise};
use zk_blocking::{Wait, stop_signal};
use zk_testing::TestServer;

#[test]
fn sigterm_stops_the_work_and_closes_the_session() {
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let work = async {
        client.create("/own", "").ephemeral().await?;
        raise(SIGTERM).unwrap();
        Err::<(), _>(client.ended().await)
    };

    client.run_until(stop_signal().unwrap(), work).wait().unwrap();

    assert_eq!(server.get("/own"), None);
}
