//! Runs the quick start on servers that lack some of its operations.

#[expect(dead_code, reason = "the example's `main`")]
#[path = "../../examples/quickstart_async_std.rs"]
mod example;

use zk_testing::{TestServer, server::Version};

#[test]
fn the_quickstart_runs_on_every_server() {
    for version in [Version::V3_4, Version::V3_5, Version::V3_9, Version::Keeper, Version::Keeper26] {
        let server = TestServer::builder().version(version).start().unwrap();
        let before = server.children("/");

        assert_eq!(async_std::task::block_on(example::run(&server.connect_string())), Ok(()), "{version:?}");

        assert_eq!(server.children("/"), before);
    }
}
