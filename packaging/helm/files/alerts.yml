# Alert rules for Prometheus. Each cluster needs a job of its own, whose name begins with "paxos".
groups:
  - name: paxos
    rules:
      - alert: PaxosNoLeader
        expr: max by (job) (paxos_leader) == -1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "No node leads, so writes fail."
          description: "Start the missing voters, or repair the network. `kv doctor` names them."
      - alert: PaxosNoFailureTolerated
        expr: max by (job) (paxos_failures_tolerated) == 0 and max by (job) (paxos_voters) > 2
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The next failure stops the cluster."
          description: "Bring back or replace the voters that `kv doctor` names."
      - alert: PaxosNodeDown
        expr: up{job=~"paxos.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer."
          description: "Read the end of its log, and start it. If it hangs, read the kernel's log. SIGKILL loses no answered write."
      - alert: PaxosNodeCutOff
        expr: paxos_leader == -1 and on (job) paxos_leading == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not hear the leader."
          description: "`not connected` in its log has the cause."
      - alert: PaxosNodeLags
        expr: paxos_slots_applied < on (job) group_left max by (job) (paxos_slots_decided offset 2m)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is minutes behind."
          description: "Unless it is catching up, check its disk, its CPU and its network."
      - alert: PaxosNodeFenced
        expr: paxos_fenced == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} neither votes nor serves."
          description: "`kv doctor` has the cause and the remedy."
      - alert: PaxosStoreRefused
        expr: paxos_peer_store_refused == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses the new disk of node {{ $labels.peer }}."
          description: "Mount the right disk, or run the command that `kv doctor` prints."
      - alert: PaxosStoreFull
        expr: paxos_store_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses values."
          description: "Delete keys, free space on its file system, or raise `store_max_mib`."
      - alert: PaxosDiskNearlyFull
        expr: paxos_disk_nearly_full == 1 unless paxos_store_full == 1
        labels: {severity: warning}
        annotations:
          summary: "The file system of {{ $labels.instance }} is nearly full."
          description: "Free space on it, or the node will soon refuse values."
      - alert: PaxosMemoryFull
        expr: paxos_memory_full == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects puts because it is out of memory."
          description: "Delete keys, or give the voters more memory."
      - alert: PaxosMemoryNearlyFull
        expr: paxos_data_bytes / paxos_data_limit_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data at {{ $labels.instance }} has four fifths of the memory that it may have."
          description: "Delete keys, or give the voters more memory."
      # Memory and sessions have alerts of their own, and so has a disk that is already full.
      - alert: PaxosLimitNearlyReached
        expr: >-
          max by (job, limit) (paxos_limit_used{limit!~"memory|sessions"} / paxos_limit_max > 0.8
          unless (paxos_limit_max{limit="disk"} and on (job, instance, node) paxos_store_full == 1))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients use {{ $value | humanizePercentage }} of the shared limit `{{ $labels.limit }}`."
          description: "At the limit, other clients are refused too. `kv doctor` has the nodes and the remedy."
      - alert: PaxosStoreDamaged
        expr: paxos_store_damaged == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged files."
          description: "Take a backup while the node still runs. `kv doctor` has the next steps."
      - alert: PaxosLeaderChanges
        expr: max by (job) (increase(paxos_leader_changes_total[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "The leader keeps changing."
          description: "Look for nodes that restart or lack CPU time, disks that stall, and links that fail."
      - alert: PaxosSlowDisk
        expr: histogram_quantile(0.99, rate(paxos_commit_seconds_bucket[5m])) > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a slow disk."
          description: "Look for another program that uses the disk, and for errors in the kernel's log."
      - alert: PaxosSlowPeer
        expr: >-
          histogram_quantile(0.5, rate(paxos_peer_round_trip_seconds_bucket[5m])) > 0.05 > ignoring (peer) group_left 10
          * min without (peer) (histogram_quantile(0.5, rate(paxos_peer_round_trip_seconds_bucket[5m])))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.peer }} votes ten times as slowly as the fastest peer."
          description: "If its commits are as fast as those of the others, the network is slow."
      - alert: PaxosUnknownOutcomes
        expr: sum by (job, instance) (rate(paxos_http_requests_total{outcome="unknown"}[4m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} do not learn whether their writes were done."
          description: "The node is overloaded or cut off."
      - alert: PaxosRequestsDenied
        expr: rate(paxos_http_denied_total[5m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps denying requests."
          description: "The audit trail in its log names the users and their hosts."
      # Nodes of older releases do not export their limit, which is 4096 by default.
      - alert: PaxosManySessions
        expr: >-
          max by (job) (paxos_limit_used{limit="sessions"} / paxos_limit_max) > 0.8
          or (max by (job) (paxos_sessions) > 3500 unless on (job) paxos_limit_max)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Sessions will soon be ended early."
          description: "Find the client that leaves sessions open, or lower `session_timeout_ms`."
      # If client connections take the files, PaxosLimitNearlyReached has already fired.
      - alert: PaxosFewFilesLeft
        expr: >-
          process_open_fds / process_max_fds > 0.9 and on (job, instance) paxos_build_info
          unless on (job, instance) paxos_limit_used{limit="connections"} / paxos_limit_max > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} can open few more connections."
          description: "Raise `LimitNOFILE`, or find the client that leaves connections open."
      - alert: PaxosLogHasGaps
        expr: increase(paxos_log_lines_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its log, perhaps of the audit trail."
          description: "Nobody reads the log, or its disk is full."
      - alert: PaxosNodeRunsTwice
        expr: increase(paxos_dropped_total{reason="replaced"}[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "Two processes may connect to {{ $labels.instance }} as the same node."
          description: "If a copy of a data directory runs, stop both, and treat the disk as lost."
      - alert: PaxosDifferentBinaries
        expr: count by (job) (count by (job, version, digest) (paxos_build_info)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The nodes run different binaries."
          description: "Finish the upgrade."
      - alert: PaxosCertificateExpires
        expr: paxos_certificate_days < 21
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires in {{ $value }} days."
          description: "Run `node certs CONFIG --renew`, and copy the files to the hosts."
      - alert: PaxosRestarts
        expr: changes(process_start_time_seconds[1h]) > 2 and on (job, instance) paxos_build_info
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting."
          description: "Read the lines of its log that begin with `node: `."
