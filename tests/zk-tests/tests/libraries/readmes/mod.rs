//! Runs the whole programs of all READMEs.
//!
//! `.ci/checks/guide` generates the module `programs`, with a test for each. That test passes the
//! program's `main` to [`run`], and the program connects to [`server`] instead of a fixed address.

#[allow(unreachable_pub, reason = "a README may show the code of a library")]
#[rustfmt::skip]
mod programs;

use std::cell::RefCell;

use zk_testing::TestServer;

thread_local! {
    static SERVER: RefCell<Option<TestServer>> = const { RefCell::new(None) };
}

/// Runs a program on an empty server.
fn run<T>(main: fn() -> T) -> T {
    SERVER.set(Some(TestServer::start().unwrap()));
    let result = main();
    SERVER.set(None);
    result
}

/// Returns the address of the running program's server.
fn server() -> String {
    SERVER.with_borrow(|server| server.as_ref().expect("the program connects in its main thread").connect_string())
}
