//! In each stack, the program's own events and spans are the same with and without the client.

use tracing_subscriber::{EnvFilter, fmt, prelude::*, registry, reload};
use zk_testing::tokio::Cluster;
use zk_tokio::{
    Acl,
    recipes::{Lock, SharedValue, Utf8},
};

use crate::{Output, in_own_process, in_virtual_time, text_layer};

/// Raises the maximum level above the level of the client's targets.
fn verbose_program() -> EnvFilter {
    EnvFilter::new("shop=debug,info")
}

/// The ways in which the program logs. A filter's stale state affects only the next of them.
const OWN_LOGGING: [fn(); 3] = [
    || tracing::error!(target: "shop", "an event"),
    || tracing::info_span!(target: "shop", "order", id = 7).in_scope(|| tracing::info!(target: "shop", "inside")),
    || log::warn!(target: "shop", "a record"),
];

/// Makes requests of the program, of a recipe's call and of a background task.
async fn use_client(mut after_each_step: impl FnMut()) {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    client.create("/closed", b"").acl(&Acl::read_only()).await.unwrap();
    after_each_step();

    let value = SharedValue::new(&client, "/value", Utf8).unwrap();
    let view = value.synced().await.unwrap();
    after_each_step();
    client.create("/value", b"new").await.unwrap();
    value.changed(&view).await.unwrap();
    after_each_step();

    Lock::new(&client, "/closed").unwrap().acquire().await.unwrap_err();
    after_each_step();
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    after_each_step();
    cluster.expire_sessions();
    guard.lost().await;
    after_each_step();
    client.close().await.unwrap();
    after_each_step();
}

/// Checks the installed stack, which writes `copies` lines for each warning of the client.
fn check_stack(copies: usize) {
    for log_own in OWN_LOGGING {
        log_own();
        let without_client = Output::take_lines();
        assert!(!without_client.is_empty());

        let mut client_lines = Vec::new();
        in_virtual_time(use_client(|| {
            client_lines.extend(Output::take_lines());
            log_own();
            assert_eq!(Output::take_lines(), without_client);
        }));
        client_lines.extend(Output::take_lines());

        for (message, path) in [("request refused", "/closed/"), ("lock lost", "/lock/")] {
            let count = client_lines.iter().filter(|line| line.contains(message) && line.contains(path)).count();
            assert_eq!(count, copies, "{message}: {client_lines:#?}");
        }
    }
}

macro_rules! stacks {
    ($($name:ident, copies: $copies:literal => $install:expr;)*) => {$(
        #[test]
        fn $name() {
            in_own_process(concat!("stacks::", stringify!($name)), || {
                $install;
                check_stack($copies);
            });
        }
    )*};
}

stacks! {
    no_filter, copies: 1 => registry().with(text_layer()).init();
    a_global_filter, copies: 1 => registry().with(text_layer()).with(verbose_program()).init();
    a_per_layer_filter, copies: 1 => registry().with(text_layer().with_filter(verbose_program())).init();
    a_per_layer_filter_without_the_client, copies: 0 =>
        registry().with(text_layer().with_filter(EnvFilter::new("shop=info"))).init();
    two_layers, copies: 2 =>
        registry().with(text_layer().with_filter(EnvFilter::new("info"))).with(text_layer()).init();
    json, copies: 1 =>
        registry().with(fmt::layer().json().without_time().with_writer(|| Output).with_filter(verbose_program())).init();
    a_reloaded_filter, copies: 1 => install_and_reload();
    log_alone, copies: 1 => install_logger();
}

/// The client has reached its call sites under a filter that disabled them.
fn install_and_reload() {
    let (filter, handle) = reload::Layer::new(EnvFilter::new("error"));
    registry().with(text_layer().with_filter(filter)).init();
    in_virtual_time(use_client(|| {}));
    handle.reload(verbose_program()).unwrap();
}

fn install_logger() {
    log::set_logger(&Output).unwrap();
    log::set_max_level(log::LevelFilter::Info);
}
