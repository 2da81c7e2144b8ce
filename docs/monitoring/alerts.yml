# Prometheus alerting rules for coatcheck. Add this file to rule_files. The rules assume that the
# scrape job is named coatcheck.
groups:
  - name: coatcheck
    rules:
      - alert: CoatcheckDown
        expr: up{job="coatcheck"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "coatcheck is down"
          description: "PHP on this host cannot start sessions. Check the log: journalctl -u coatcheck."
      - alert: CoatcheckJournalUnwritable
        expr: coatcheck_journal_writable == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "The journal is not writable"
          description: "Session writes are being rejected. Check for a full or failing disk."
      - alert: CoatcheckHighFsyncLatency
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(coatcheck_journal_fsync_seconds_bucket[10m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "High fsync latency"
          description: "The 99th percentile exceeds 1s, so a power failure could lose more than one second of writes."
      - alert: CoatcheckSlowFsync
        expr: rate(coatcheck_journal_fsync_seconds_sum[10m]) / rate(coatcheck_journal_fsync_seconds_count[10m]) > 0.02 and coatcheck_journal_syncs_writes == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Writes wait for a slow disk"
          description: "An fsync takes over 20ms on average, and every write waits for one. Check the disk and what else writes to it."
      - alert: CoatcheckDiskHung
        expr: coatcheck_journal_stall_seconds > 5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The journal's disk does not respond"
          description: "A write or an fsync has not returned for over 5s. Check the disk and the kernel log."
      - alert: CoatcheckUnsupportedRedisCommand
        # increase() misses the first request, which creates the series.
        expr: increase(coatcheck_resp_unsupported_total[1h]) > 0 or (coatcheck_resp_unsupported_total > 0 unless coatcheck_resp_unsupported_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "A client has sent the unsupported Redis {{ $labels.kind }} {{ $labels.name }}"
          description: "The feature that needs it fails. Keep Redis for it, or use coatcheck's framework drivers."
      - alert: CoatcheckSnapshotsFailing
        expr: increase(coatcheck_journal_failures_total{operation="snapshot"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Snapshots are failing"
          description: "The journal grows until a snapshot succeeds. Make sure the disk has space for a full snapshot."
      - alert: CoatcheckLabeledSessionsEvicted
        expr: increase(coatcheck_tenant_labeled_sessions_evicted_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Sessions of logged-in users of tenant {{ $labels.tenant }} are being evicted"
          description: "Raise memory.limit or the tenant's memory_limit, or shorten session.gc_maxlifetime."
      - alert: CoatcheckMemoryNearLimit
        expr: coatcheck_memory_unevictable_bytes / coatcheck_memory_limit_bytes > 0.4
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Values and locks that cannot be evicted use over 40% of the memory limit"
          description: "Their writes are rejected at about 45%. Raise memory.limit, or set memory.eviction, which also evicts the locks of all Redis clients."
      - alert: CoatcheckTenantMemoryNearLimit
        expr: coatcheck_tenant_memory_unevictable_bytes / on (instance, tenant) coatcheck_tenant_limit{setting="memory_limit"} > 0.4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Values and locks that cannot be evicted use over 40% of the memory limit of tenant {{ $labels.tenant }}"
          description: "Their writes are rejected at about 45%. Raise the tenant's memory_limit, or set memory.eviction, which also evicts the locks of all Redis clients."
      - alert: CoatcheckConnectionsNearLimit
        expr: coatcheck_connections / coatcheck_connections_limit > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 90% of the connection limit is in use"
          description: "Check for a connection leak, or raise limits.connections."
      - alert: CoatcheckQuotaExceeded
        expr: increase(coatcheck_tenant_rejections_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Requests from tenant {{ $labels.tenant }} are being rejected"
          description: "Reason: {{ $labels.reason }}."
      - alert: CoatcheckHighLockContention
        expr: histogram_quantile(0.95, sum by (instance, le) (rate(coatcheck_lock_wait_seconds_bucket[10m]))) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "High lock contention"
          description: "The 95th percentile wait exceeds 10s, and each waiter blocks a php-fpm worker. The status page lists the holders."
      - alert: CoatcheckLocksLost
        expr: increase(coatcheck_locks_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Locks are expiring while in use"
          description: "Requests exceeded lock.max_hold, or leases were not renewed in time."
      - alert: CoatcheckStaleWrites
        expr: increase(coatcheck_session_writes_rejected_total{reason="superseded"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Stale session writes are being rejected"
          description: "The lock had already passed to another request. Check for requests that exceed lock.max_hold."
      - alert: CoatcheckInternalErrors
        expr: increase(coatcheck_requests_total{outcome="internal"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Requests are failing with internal errors"
          description: "Check the log, and please report a bug."
      - alert: CoatcheckNoLeader
        expr: coatcheck_cluster_groups_leaderless > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of 32 Raft groups have no leader"
          description: "Requests for their keys fail. A quorum of replicas is down, or this node is partitioned. Run coatcheck members."
      # Only servers export coatcheck_cluster_members.
      - alert: CoatcheckAgentWithoutServers
        expr: coatcheck_cluster_servers_reachable == 0 unless coatcheck_cluster_members
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "An agent cannot reach any server"
          description: "All requests through it fail. Check the servers, the network, cluster.servers and the secret."
      - alert: CoatcheckNodeNotReady
        expr: coatcheck_cluster_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "A cluster node is not ready"
          description: "See /readyz on that node for the reason."
      - alert: CoatcheckCertificateExpiring
        expr: coatcheck_cluster_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A node's certificate or its CA expires within 14 days"
          description: "The node can then neither reconnect nor start. Replace the files, and run coatcheck cluster reload."
      - alert: CoatcheckMemberDown
        expr: coatcheck_cluster_members_alive < coatcheck_cluster_members
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A server is down or partitioned"
          description: "Restart it, or run coatcheck cluster replace or coatcheck cluster remove. It is never removed automatically."
      - alert: CoatcheckUnderReplicated
        expr: coatcheck_cluster_groups_under_replicated > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of 32 Raft groups lack a healthy replica"
          description: "Another failure may make their keys unavailable. Run coatcheck members to find the server that is down or lagging."
      # Without a leader, a server may not know where the replicas of a group are.
      - alert: CoatcheckRebalancingStuck
        expr: coatcheck_cluster_groups_rebalancing > 0 unless coatcheck_cluster_groups_leaderless > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A membership change has not completed"
          description: "Replicas may be assigned to a server that is down. Run coatcheck members."
      - alert: CoatcheckChecksumMismatchRepaired
        expr: increase(coatcheck_cluster_verifications_total{outcome="repaired"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica differed from the majority and was rebuilt"
          description: "This server's log names the affected server. Check its RAM and disk, and otherwise report a bug."
      - alert: CoatcheckChecksumMismatchUnresolved
        expr: increase(coatcheck_cluster_verifications_total{outcome="unresolved"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Replicas differ, and no majority agrees"
          description: "Clients may be reading corrupt data. Start any server that is down, and run coatcheck cluster verify."
      - alert: CoatcheckGroupsAwaitOperator
        expr: coatcheck_cluster_awaits_operator == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Groups are unavailable because their replicas are lost or have diverged"
          description: "Start all servers, and run coatcheck members. If that does not help, see coatcheck cluster accept-data-loss --help."
      - alert: CoatcheckPossibleDataLoss
        expr: increase(coatcheck_cluster_forced_recoveries_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An operator resumed groups that had no quorum of intact replicas"
          description: "Writes may be lost or reappear. Consider ending all sessions and flushing the caches."
      - alert: CoatcheckReplicaFailures
        expr: increase(coatcheck_cluster_replica_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica failed and is being rebuilt"
          description: "Check the log and the disk."
