//! Tests `Pairs`, which parses the key-value lines in the answers to `mntr`, `dirs`, `envi` and
//! `conf`.

use super::*;

#[test]
fn whole_numbers_of_mntr_are_parsed() {
    let text = "zk_version\t3.8.0-in-memory, built on 2022-02-25\nzk_server_state\tleader\nzk_avg_latency\t0.5\n\
                zk_znode_count\t5\nzk_write_batch{quantile=\"0.5\"}\t-1\n";

    let pairs = Pairs::parse(text).unwrap();

    assert_eq!(pairs.number("zk_znode_count"), Some(5));
    assert_eq!(pairs.get("zk_server_state"), Some("leader"));
    assert_eq!(pairs.get("zk_avg_latency"), Some("0.5"));
    assert_eq!(pairs.number("zk_avg_latency"), None);
    assert_eq!(pairs.number("zk_nothing"), None);
    assert_eq!(pairs.number("zk_write_batch{quantile=\"0.5\"}"), Some(-1));
    assert_eq!(pairs.iter().len(), 5);
}

#[test]
fn sizes_of_directories_are_pairs_too() {
    // The answer to `dirs`.
    let pairs = Pairs::parse("datadir_size: 67108880\nlogdir_size: 4\n").unwrap();

    assert_eq!(pairs.number("datadir_size"), Some(67_108_880));
    assert_eq!(pairs.number("logdir_size"), Some(4));
}

#[test]
fn headings_are_left_out() {
    // The answers to `envi` and `conf`, with the headings `Environment:` and `membership: `.
    let environment = Pairs::parse("Environment:\nzookeeper.version=3.8.0\njava.class.path=a=b:c\n").unwrap();
    let configuration =
        Pairs::parse("clientPort=2181\nsecureClientPort=-1\nmembership: \nserver.1=a:1:2:participant\nversion=0\n")
            .unwrap();

    assert_eq!(environment.get("java.class.path"), Some("a=b:c"));
    assert_eq!(environment.iter().next(), Some(("zookeeper.version", "3.8.0")));
    assert_eq!(configuration.number("secureClientPort"), Some(-1));
    assert_eq!(configuration.get("server.1"), Some("a:1:2:participant"));
    assert_eq!(configuration.iter().len(), 4);
}
