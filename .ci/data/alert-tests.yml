# Tests of the alert rules in the guide's chapter "Operating", for `.ci/nightly prometheus`.
# Each alert is silent at first, fires at the first event after five minutes, and ends again.
rule_files: [rules.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      - { series: 'zk_sessions_expired_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkSessionLost, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkSessionLost, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkSessionLost, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_locks_lost_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkLockLost, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkLockLost, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkLockLost, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_leaderships_lost_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkLeadershipLost, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkLeadershipLost, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkLeadershipLost, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_leading{job="app", instance="a"}', values: 1x15 0x64 }
      - { series: 'zk_leading{job="app", instance="b"}', values: 0x39 1x40 }
      - { series: 'zk_leading{job="without-elections"}', values: 0x80 }
    alert_rule_test:
      - { alertname: ZkNoLeader, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkNoLeader, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkNoLeader, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_lock_wait_seconds_sum{job="app"}', values: 0x19 8x60 }
      - { series: 'zk_lock_wait_seconds_count{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkLockWaitsLong, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkLockWaitsLong, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkLockWaitsLong, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_job_failures_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkJobFailed, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkJobFailed, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkJobFailed, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_kept_node_failures_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkRegistrationFailed, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkRegistrationFailed, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkRegistrationFailed, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_dead_letters_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkDeadLetter, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkDeadLetter, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkDeadLetter, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_tls_reload_failures_total{job="app"}', values: 0x19 1x60 }
    alert_rule_test:
      - { alertname: ZkTlsReloadFailed, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkTlsReloadFailed, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkTlsReloadFailed, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_disconnected_seconds_total{job="app"}', values: 0x17 1x1 9x60 }
    alert_rule_test:
      - { alertname: ZkDisconnected, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkDisconnected, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkDisconnected, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_undeleted_nodes{job="app"}', values: 0x19 1x10 0x50 }
    alert_rule_test:
      - { alertname: ZkNodeNotDeleted, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkNodeNotDeleted, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkNodeNotDeleted, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_ended{job="app"}', values: 0x15 1x10 0x54 }
      # A process that exits soon after it has closed its client.
      - { series: 'zk_ended{job="stopping"}', values: 0x17 1x2 stale }
    alert_rule_test:
      - { alertname: ZkClientEnded, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkClientEnded, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkClientEnded, eval_time: 5m30s, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkClientEnded, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      # Expires a week and 290 s after the start, and is renewed after ten minutes.
      - { series: 'zk_tls_certificate_expiry_timestamp_seconds{job="app"}', values: 605090x39 7776000x40 }
    alert_rule_test:
      - { alertname: ZkCertificateExpiring, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkCertificateExpiring, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkCertificateExpiring, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_denied_holders{job="app"}', values: 0x19 1x10 0x50 }
    alert_rule_test:
      - { alertname: ZkHolderDenied, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkHolderDenied, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkHolderDenied, eval_time: 19m, exp_alerts: [] }
  - interval: 15s
    input_series:
      - { series: 'zk_on_standby{job="app"}', values: 1x30 0x50 }
    alert_rule_test:
      - { alertname: ZkRuntimeBlocked, eval_time: 4m45s, exp_alerts: [] }
      - { alertname: ZkRuntimeBlocked, eval_time: 5m, exp_alerts: [exp_labels: { job: app }] }
      - { alertname: ZkRuntimeBlocked, eval_time: 19m, exp_alerts: [] }
