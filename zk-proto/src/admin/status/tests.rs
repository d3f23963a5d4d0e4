use super::*;
use crate::SessionId;

#[test]
fn the_status_of_clickhouse_keeper_is_parsed() {
    struct Case {
        sent_label: &'static str,
        zxid: &'static str,
        expected_zxid: i64,
    }
    let cases = [
        Case { sent_label: "Sent", zxid: "0x2a", expected_zxid: 42 },
        // Older releases write `Sent : 40` and a decimal zxid.
        Case { sent_label: "Sent ", zxid: "42", expected_zxid: 42 },
        Case { sent_label: "Sent", zxid: "0x", expected_zxid: 0 },
    ];
    for Case { sent_label, zxid, expected_zxid } in cases {
        let text = alloc::format!(
            "ClickHouse Keeper version: v24.8.4.13-stable-5319\nClients:\n [::1]:4100(recved=3,sent=2)\n\n\
             Latency min/avg/max: 0/1/25\nReceived: 41\n{sent_label}: 40\nConnections: 1\nOutstanding: 0\n\
             Zxid: {zxid}\nMode: follower\nNode count: 5\n"
        );

        let status = Status::parse(&text).unwrap();

        assert_eq!(status.version, "v24.8.4.13-stable-5319");
        assert_eq!(status.sent, Some(40), "{text}");
        assert_eq!(status.zxid, Some(Zxid(expected_zxid)), "{text}");
        assert_eq!(status.mode, Some(Mode::Follower));
        assert_eq!(status.others, Vec::new());
        let [client] = &status.connections_in_short[..] else { panic!("{text}") };
        assert_eq!(client.peer.as_str(), "[::1]:4100");
        assert_eq!(client.number("recved"), Some(3));
    }
}

#[test]
fn all_lines_of_a_status_are_parsed() {
    let text = "Zookeeper version: 3.8.0-5a02a05eddb59aee6ac762f7ea82e92a68eb9c0f, built on 2022-02-25 08:49 UTC\n\
                Latency min/avg/max: 0/1.375/25\nReceived: 41\nSent: 40\nConnections: 2\nOutstanding: 1\n\
                Zxid: 0x10000002a\nMode: leader\nNode count: 5\n\
                Proposal sizes last/min/max: 48/48/93\n";

    let status = Status::parse(text).unwrap();

    assert!(status.version.starts_with("3.8.0-5a02"));
    assert!(!status.is_read_only);
    assert_eq!(status.latency, Some(Latency { min_ms: 0.0, avg_ms: 1.375, max_ms: 25.0 }));
    assert_eq!(status.received, Some(41));
    assert_eq!(status.sent, Some(40));
    assert_eq!(status.connections, Some(2));
    assert_eq!(status.outstanding, Some(1));
    assert_eq!(status.zxid, Some(Zxid(0x1_0000_002a)));
    assert_eq!(status.mode, Some(Mode::Leader));
    assert_eq!(status.node_count, Some(5));
    assert_eq!(status.others, [("Proposal sizes last/min/max".to_string(), "48/48/93".to_string())]);
}

#[test]
fn stat_lists_connections_without_sessions() {
    let text = "Zookeeper version: 3.9.3\nClients:\n /127.0.0.1:41234[0](queued=0,recved=1,sent=0)\n \
                /[0:0:0:0:0:0:0:1]:5[1](queued=2,recved=3,sent=4)\n\nLatency min/avg/max: 0/0.0/0\nMode: standalone\n";

    let status = Status::parse(text).unwrap();

    let peers: Vec<&str> = status.connections_in_short.iter().map(|connection| connection.peer.as_str()).collect();
    assert_eq!(peers, ["127.0.0.1:41234", "[0:0:0:0:0:0:0:1]:5"]);
    assert_eq!(status.connections_in_short[1].number("recved"), Some(3));
    assert_eq!(status.connections_in_short[1].session(), None::<SessionId>);
    assert_eq!(status.mode, Some(Mode::Standalone));
    assert!(status.others.is_empty());
}

#[test]
fn the_status_of_a_read_only_server_is_parsed() {
    let text = "Zookeeper version: 3.8.0\nREAD-ONLY mode; serving only read-only clients\nMode: read-only\n";

    let status = Status::parse(text).unwrap();

    assert!(status.is_read_only);
    assert_eq!(status.mode, Some(Mode::ReadOnly));
    assert_eq!(status.node_count, None);
}

#[test]
fn modes_survive_a_round_trip() {
    for text in ["standalone", "leader", "follower", "observer", "read-only", "witness"] {
        assert_eq!(Mode::from(text).to_string(), text);
    }
    assert_eq!(Mode::from("witness"), Mode::Unknown("witness".into()));
}
