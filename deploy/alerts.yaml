# Alert rules for Prometheus. Each cluster is one job with all its nodes, and the name of the job begins with "tautolog".
# The numbers of a cluster move with its active controller. "max by (job)" keeps an alert the same when that happens.
groups:
  - name: tautolog
    rules:
      - alert: TautologNoController
        # No node is the controller, or it lacks a majority, or no node answers.
        expr: |
          max by (job) (kafka_controller_kafkacontroller_activecontrollercount{job=~"tautolog.*"}) == 0
          or max by (job) (tautolog_quorum_spare_voters) < 0
          or max by (job) (up{job=~"tautolog.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no active controller. More than half of the voters must run with their own disks."
      - alert: TautologPartitionsUnavailable
        expr: max by (job, kind) (tautolog_cluster_problems{kind=~"no-leader|under-min-isr"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} partitions with {{ $labels.kind }}. Run: tautolog cluster health"
      - alert: TautologCertificateRefused
        expr: max by (job, kind) (tautolog_cluster_problems{kind=~"certificate-unusable|certificate-expired"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}. Renew the certificate; the node's log names it."
      - alert: TautologDamagedLog
        expr: tautolog_damaged_ranges > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has a damaged log and no good copy. Run: tautolog cluster health"
      - alert: TautologDiskDamagesData
        expr: increase(tautolog_damage_found_total[1d]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damaged data. Check its disk."
      - alert: TautologDiskNotWritable
        expr: tautolog_disk_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its disk. Its /ready has the reason."
      - alert: TautologNoSpareVoter
        expr: max by (job) (tautolog_quorum_spare_voters) <= 0 and max by (job) (tautolog_quorum_voters) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no controller if one more voter fails. Run: tautolog cluster voters"
      - alert: TautologUnhealthy
        expr: max by (job, kind) (tautolog_cluster_problems{severity="error", kind!~"no-leader|under-min-isr|certificate-.*"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}. Run: tautolog cluster health"
      - alert: TautologNodeDown
        expr: up{job=~"tautolog.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down, or waits for its cluster."
      - alert: TautologDiskAlmostFull
        expr: tautolog_disk_free_bytes / tautolog_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanizePercentage }} of its disk free."
      - alert: TautologCertificateExpires
        expr: max by (job) (tautolog_cluster_problems{kind="certificate-expires"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.job }} expires soon. Run: tautolog cluster health"
      - alert: TautologCertificateNotLoaded
        # The delay leaves time to copy both files of a renewal.
        expr: max by (job) (tautolog_cluster_problems{kind="certificate-not-loaded"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A node of {{ $labels.job }} has TLS files that would stop its next start. Run: tautolog cluster health"
      - alert: TautologSegmentRemoved
        expr: max by (job) (tautolog_cluster_problems{kind="segment-removed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "Something removes files from a data directory of {{ $labels.job }}. Run: tautolog cluster health"
      - alert: TautologThrottleLeft
        expr: max by (job) (tautolog_cluster_problems{kind="throttle-left"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has a replication throttle, but nothing moves. Run: tautolog cluster health"
      - alert: TautologBug
        expr: increase(tautolog_contained_exceptions_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A bug has ended a request or a task on {{ $labels.instance }}. The log has its traceback."
