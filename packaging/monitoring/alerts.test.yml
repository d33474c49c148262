# Each rule must fire for the jobs paxos-bad*, and not for paxos-good*.
# `packaging/monitoring/test` runs this.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'paxos_leader{job="paxos-bad"}', values: '-1x90'}
      - {series: 'paxos_leader{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNoLeader",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_failures_tolerated{job="paxos-bad"}', values: '0x90'}
      - {series: 'paxos_failures_tolerated{job="paxos-bad",node="1"}', values: 'NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN NaN'}
      - {series: 'paxos_voters{job="paxos-bad"}', values: '3x90'}
      - {series: 'paxos_failures_tolerated{job="paxos-good"}', values: '0x90'}
      - {series: 'paxos_voters{job="paxos-good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNoFailureTolerated",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'up{job="paxos-bad"}', values: '0x90'}
      - {series: 'up{job="paxos-good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNodeDown",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_leader{job="paxos-bad"}', values: '-1x90'}
      - {series: 'paxos_leading{job="paxos-bad",node="1"}', values: '1x90'}
      - {series: 'paxos_leader{job="paxos-good"}', values: '1x90'}
      - {series: 'paxos_leading{job="paxos-good",node="1"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNodeCutOff",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_slots_applied{job="paxos-bad"}', values: '5x90'}
      - {series: 'paxos_slots_decided{job="paxos-bad"}', values: '0+100x90'}
      - {series: 'paxos_slots_applied{job="paxos-good"}', values: '0+100x90'}
      - {series: 'paxos_slots_decided{job="paxos-good"}', values: '100+100x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNodeLags",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_fenced{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_fenced{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNodeFenced",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_peer_store_refused{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_peer_store_refused{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosStoreRefused",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_disk_nearly_full{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_disk_nearly_full{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosDiskNearlyFull",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_store_full{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_store_full{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosStoreFull",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_memory_full{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_memory_full{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosMemoryFull",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_data_bytes{job="paxos-bad"}', values: '81x90'}
      - {series: 'paxos_data_bytes{job="paxos-good"}', values: '79x90'}
      - {series: 'paxos_data_limit_bytes{job="paxos-bad"}', values: '100x90'}
      - {series: 'paxos_data_limit_bytes{job="paxos-good"}', values: '100x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosMemoryNearlyFull",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_limit_used{job="paxos-bad",limit="leases"}', values: '81x90'}
      - {series: 'paxos_limit_max{job="paxos-bad",limit="leases"}', values: '100x90'}
      - {series: 'paxos_store_full{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_limit_used{job="paxos-bad-disk",limit="disk"}', values: '81x90'}
      - {series: 'paxos_limit_max{job="paxos-bad-disk",limit="disk"}', values: '100x90'}
      - {series: 'paxos_store_full{job="paxos-bad-disk"}', values: '0x90'}
      - {series: 'paxos_limit_used{job="paxos-good",limit="leases"}', values: '80x90'}
      - {series: 'paxos_limit_max{job="paxos-good",limit="leases"}', values: '100x90'}
      - {series: 'paxos_limit_used{job="paxos-good",limit="memory"}', values: '81x90'}
      - {series: 'paxos_limit_max{job="paxos-good",limit="memory"}', values: '100x90'}
      - {series: 'paxos_limit_used{job="paxos-good",limit="sessions"}', values: '81x90'}
      - {series: 'paxos_limit_max{job="paxos-good",limit="sessions"}', values: '100x90'}
      - {series: 'paxos_limit_used{job="paxos-good",limit="disk"}', values: '100x90'}
      - {series: 'paxos_limit_max{job="paxos-good",limit="disk"}', values: '100x90'}
      - {series: 'paxos_store_full{job="paxos-good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosLimitNearlyReached",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}, {labels: '{job="paxos-bad-disk"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_store_damaged{job="paxos-bad"}', values: '1x90'}
      - {series: 'paxos_store_damaged{job="paxos-good"}', values: '0x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosStoreDamaged",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_leader_changes_total{job="paxos-bad"}', values: '0+1x90'}
      - {series: 'paxos_leader_changes_total{job="paxos-good"}', values: '9x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosLeaderChanges",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_commit_seconds_bucket{job="paxos-bad",le="0.01"}', values: '0+0x90'}
      - {series: 'paxos_commit_seconds_bucket{job="paxos-bad",le="0.5"}', values: '0+100x90'}
      - {series: 'paxos_commit_seconds_bucket{job="paxos-bad",le="+Inf"}', values: '0+100x90'}
      - {series: 'paxos_commit_seconds_bucket{job="paxos-good",le="0.01"}', values: '0+100x90'}
      - {series: 'paxos_commit_seconds_bucket{job="paxos-good",le="0.5"}', values: '0+100x90'}
      - {series: 'paxos_commit_seconds_bucket{job="paxos-good",le="+Inf"}', values: '0+100x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosSlowDisk",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-bad",peer="1",le="0.01"}', values: '0+0x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-bad",peer="1",le="0.5"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-bad",peer="1",le="+Inf"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-bad",peer="2",le="0.01"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-bad",peer="2",le="0.5"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-bad",peer="2",le="+Inf"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-good",peer="1",le="0.01"}', values: '0+0x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-good",peer="1",le="0.5"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-good",peer="1",le="+Inf"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-good",peer="2",le="0.01"}', values: '0+0x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-good",peer="2",le="0.5"}', values: '0+100x90'}
      - {series: 'paxos_peer_round_trip_seconds_bucket{job="paxos-good",peer="2",le="+Inf"}', values: '0+100x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosSlowPeer",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_http_requests_total{job="paxos-bad",outcome="unknown"}', values: '0+1x90'}
      - {series: 'paxos_http_requests_total{job="paxos-good",outcome="unknown"}', values: '0x4 1x85'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosUnknownOutcomes",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_http_denied_total{job="paxos-bad"}', values: '0+100x90'}
      - {series: 'paxos_http_denied_total{job="paxos-good"}', values: '0+1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosRequestsDenied",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_sessions{job="paxos-bad"}', values: '3501x90'}
      - {series: 'paxos_sessions{job="paxos-good"}', values: '3500x90'}
      - {series: 'paxos_sessions{job="paxos-bad-low-limit"}', values: '820x90'}
      - {series: 'paxos_limit_used{job="paxos-bad-low-limit",limit="sessions"}', values: '820x90'}
      - {series: 'paxos_limit_max{job="paxos-bad-low-limit",limit="sessions"}', values: '1024x90'}
      - {series: 'paxos_sessions{job="paxos-good-high-limit"}', values: '4000x90'}
      - {series: 'paxos_limit_used{job="paxos-good-high-limit",limit="sessions"}', values: '4000x90'}
      - {series: 'paxos_limit_max{job="paxos-good-high-limit",limit="sessions"}', values: '8192x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosManySessions",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}, {labels: '{job="paxos-bad-low-limit"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'process_open_fds{job="paxos-bad"}', values: '91x90'}
      - {series: 'process_max_fds{job="paxos-bad"}', values: '100x90'}
      - {series: 'paxos_build_info{job="paxos-bad"}', values: '1x90'}
      - {series: 'process_open_fds{job="paxos-good"}', values: '90x90'}
      - {series: 'process_max_fds{job="paxos-good"}', values: '100x90'}
      - {series: 'paxos_build_info{job="paxos-good"}', values: '1x90'}
      - {series: 'paxos_limit_used{job="paxos-bad",limit="connections"}', values: '10x90'}
      - {series: 'paxos_limit_max{job="paxos-bad",limit="connections"}', values: '80x90'}
      - {series: 'process_open_fds{job="paxos-good-connections"}', values: '91x90'}
      - {series: 'process_max_fds{job="paxos-good-connections"}', values: '100x90'}
      - {series: 'paxos_build_info{job="paxos-good-connections"}', values: '1x90'}
      - {series: 'paxos_limit_used{job="paxos-good-connections",limit="connections"}', values: '75x90'}
      - {series: 'paxos_limit_max{job="paxos-good-connections",limit="connections"}', values: '80x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosFewFilesLeft",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_log_lines_dropped_total{job="paxos-bad"}', values: '0+1x90'}
      - {series: 'paxos_log_lines_dropped_total{job="paxos-good"}', values: '5x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosLogHasGaps",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_dropped_total{job="paxos-bad",reason="replaced"}', values: '0+1x90'}
      - {series: 'paxos_dropped_total{job="paxos-good",reason="replaced"}', values: '0x4 1x85'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosNodeRunsTwice",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_build_info{job="paxos-bad",version="1"}', values: '1x90'}
      - {series: 'paxos_build_info{job="paxos-bad",version="2"}', values: '1x90'}
      - {series: 'paxos_build_info{job="paxos-good",version="1"}', values: '1x20'}
      - {series: 'paxos_build_info{job="paxos-good",version="2"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosDifferentBinaries",alertstate="firing"})
        eval_time: 70m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'paxos_certificate_days{job="paxos-bad"}', values: '20x90'}
      - {series: 'paxos_certificate_days{job="paxos-good"}', values: '21x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosCertificateExpires",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="paxos-bad"}', values: '0+1x90'}
      - {series: 'paxos_build_info{job="paxos-bad"}', values: '1x90'}
      - {series: 'process_start_time_seconds{job="paxos-good"}', values: '0x4 1x85'}
      - {series: 'paxos_build_info{job="paxos-good"}', values: '1x90'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PaxosRestarts",alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{job="paxos-bad"}', value: 1}]
