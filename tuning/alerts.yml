# Prometheus' alert rules for pbcache: `rule_files: [alerts.yml]`. Checked by promtool in tests/node/admin/mod.rs.
#
# A node cannot tell that it is down: that is what `up` is for. memcached_exporter's usual rules work beside these, on the same endpoint.
# The rules about a whole ring take each `job` for one ring.
groups:
  - name: pbcache
    rules:
      - alert: PbcacheDown
        expr: up{job="pbcache"} == 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} is unreachable" }
      - alert: PbcachePeerAway
        expr: min by (node) (pbcache_peer_up) == 0
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.node }} is unreachable from at least one node of its ring" }
      - alert: PbcachePeerFault
        expr: max by (node, cause) (pbcache_peer_fault) == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.node }} runs, but its ring counts it as down; cause: {{ $labels.cause }}" }
      - alert: PbcacheDataUnavailable
        expr: max by (job) (pbcache_keys_ratio{replicas="none"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "no replica is reachable for {{ $value | humanizePercentage }} of the keys of {{ $labels.job }}" }
      - alert: PbcacheTooFewReplicas
        expr: max by (job) (pbcache_keys_ratio{replicas="too_few"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "{{ $value | humanizePercentage }} of the keys of {{ $labels.job }} lack a replica; the admin page tells what happens next" }
      - alert: PbcacheNotSettled
        expr: min by (job) (pbcache_settled) == 0
        for: 1h
        labels: { severity: warning }
        annotations: { summary: "the ring of {{ $labels.job }} is not settled, so stop no node; `pbcache ring status` tells why" }
      - alert: PbcacheConflicts
        expr: increase(pbcache_conflicts_found_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has found keys that both sides of a split have written; `stats conflicts` lists them" }
      - alert: PbcacheConflictsUnchecked
        expr: increase(pbcache_conflicts_unchecked_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} had no memory to check some writes of an outage for conflicts" }
      - alert: PbcacheConflictsNotKept
        expr: increase(pbcache_conflicts_not_kept_total[15m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has lost writes of a split in spite of --conflicts keep; its log tells why" }
      - alert: PbcacheHintsOld
        expr: pbcache_hint_oldest_seconds > 600
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has kept writes for {{ $labels.node }} for {{ $value | humanizeDuration }}" }
      - alert: PbcacheHintsDegraded
        expr: rate(pbcache_hints_total{event="degraded"}[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} has no room for more hints: partitions will be sent to {{ $labels.node }} whole" }
      - alert: PbcacheTransferStuck
        expr: pbcache_dirty_partitions > 0 and pbcache_dirty_partitions >= pbcache_dirty_partitions offset 30m and on (node) pbcache_peer_up == 1
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "partitions for {{ $labels.node }} do not become fewer, though it is reachable" }
      - alert: PbcacheRingsDiffer
        expr: pbcache_peer_view_differs == 1
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} and {{ $labels.node }} have different member lists" }
      - alert: PbcacheCoreStuck
        expr: pbcache_cores_silent > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "the event loop of a core of {{ $labels.instance }} is stuck; /healthz names the core" }
      - alert: PbcacheNotReady
        expr: pbcache_ready == 0
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} is not ready; /readyz tells why" }
      - alert: PbcacheSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(pbcache_request_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "1 % of the commands of {{ $labels.instance }} take longer than {{ $value | humanizeDuration }}" }
      - alert: PbcacheHitRatioFell
        expr: >-
          sum by (instance) (rate(pbcache_gets_total{result="hit"}[30m])) / sum by (instance) (rate(pbcache_gets_total[30m]))
          < 0.5 * (sum by (instance) (rate(pbcache_gets_total{result="hit"}[30m] offset 1w)) / sum by (instance) (rate(pbcache_gets_total[30m] offset 1w)))
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} hits less than half as often as a week ago" }
      - alert: PbcacheEvictsUnread
        expr: sum by (instance) (rate(pbcache_evictions_unread_total[30m])) > 0.5 * sum by (instance) (rate(pbcache_evictions_total[30m]))
        for: 30m
        labels: { severity: warning }
        annotations: { summary: "more than half of what {{ $labels.instance }} evicts was never read: more memory, or fewer stores" }
      - alert: PbcacheConnections
        expr: sum by (instance) (pbcache_connections) > 0.8 * sum by (instance) (pbcache_connections_limit)
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} uses more than 80 % of its connections" }
      - alert: PbcacheLogFailed
        expr: pbcache_log_failed == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} cannot write its log: writes are refused or not durable; `stats storage` tells why" }
      - alert: PbcacheDiskSlow
        expr: rate(pbcache_log_delayed_syncs_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "the disk of {{ $labels.instance }} syncs late, and writes may wait for it" }
      - alert: PbcacheSnapshotFailed
        expr: pbcache_snapshot_failed == 1
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "the last snapshot of {{ $labels.instance }} failed; `stats storage` tells why" }
      - alert: PbcacheDataDamaged
        expr: pbcache_recovery_damaged_bytes > 0 and time() - process_start_time_seconds < 86400
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} skipped {{ $value | humanize1024 }}B of damaged data at its start; check its disk" }
      - alert: PbcacheLoadingStuck
        expr: pbcache_loading == 1 and changes(pbcache_loading_ratio[5m]) == 0
        for: 5m
        labels: { severity: critical }
        annotations: { summary: "the recovery of {{ $labels.instance }} makes no progress" }
      - alert: PbcacheFlashNearlyFull
        expr: pbcache_flash_kept_bytes / pbcache_flash_kept_limit_bytes > 0.9
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "values that may not be evicted fill {{ $value | humanizePercentage }} of their room on the flash of {{ $labels.instance }}; at 100 % it refuses writes" }
      - alert: PbcacheFlashReadsFail
        expr: increase(pbcache_flash_read_errors_total[15m]) + increase(pbcache_flash_checksum_errors_total[15m]) > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} cannot read some values from flash; `stats flash` tells why" }
      - alert: PbcacheFlashWritesFail
        expr: increase(pbcache_flash_write_errors_total[5m]) > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} cannot write to flash; `stats flash` tells why" }
      - alert: PbcacheFlashSlow
        expr: rate(pbcache_flash_evictions_disk_slow_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} evicts because its flash does not keep up with the writes" }
      - alert: PbcacheOrderedGroupsDown
        expr: pbcache_ordered_groups - pbcache_ordered_groups_serving > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} reaches no leader of {{ $value }} ordered groups; `pbcache ring ordered` tells why" }
      - alert: PbcacheOrderedGroupsNotSettled
        expr: pbcache_ordered_groups - max_over_time(pbcache_ordered_groups_settled[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} sees a missing or lagging replica in {{ $value }} ordered groups" }
      - alert: PbcacheOrderedHalted
        expr: pbcache_ordered_halted == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} hosts no ordered groups, because its disk has failed" }
      - alert: PbcacheOrderedMemoryFull
        expr: pbcache_ordered_memory_full == 1
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} refuses ordered writes; raise --ordered_memory" }
      - alert: PbcacheUpstreamUnreachable
        expr: pbcache_upstream_away == 1
        for: 2m
        labels: { severity: critical }
        annotations: { summary: "the upstream of {{ $labels.prefix }} is unreachable from {{ $labels.instance }}; `stats upstream` has the error" }
      - alert: PbcacheUpstreamWritesOld
        expr: pbcache_upstream_write_oldest_seconds > 300
        for: 5m
        labels: { severity: warning }
        annotations: { summary: "the upstream of {{ $labels.prefix }} has lacked a write of {{ $labels.instance }} for {{ $value | humanizeDuration }}" }
      - alert: PbcacheUpstreamWritesRefused
        expr: pbcache_upstream_write_kept > 0
        for: 1m
        labels: { severity: critical }
        annotations: { summary: "{{ $labels.instance }} keeps {{ $value }} writes that the upstream of {{ $labels.prefix }} has refused; retry or drop them" }
      - alert: PbcacheCertificateExpires
        expr: pbcache_certificate_expiry_seconds < 14 * 86400
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}" }
      - alert: PbcacheCertificateRefreshFailed
        expr: pbcache_certificate_refresh_failed == 1
        for: 15m
        labels: { severity: warning }
        annotations: { summary: "{{ $labels.instance }} cannot use its new certificate and keeps the old one; its log tells why" }
