# Alerts for Rivermark: list this file under `rule_files` of Prometheus. See docs/reference/alerts.md.
#
# The scrape job must be called `rivermark`. With several clusters, give the targets of each a label `cluster`.
# Alerts about a shard drop the label `instance`, so that they keep firing when the shard gets another leader.
groups:
  - name: rivermark-cluster
    rules:
      - alert: RivermarkNodeDown
        expr: up{job="rivermark"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} is unreachable{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "The other nodes keep serving their clients. Start the node. If its machine is lost, use `rivermark cluster replace-node`."

      # A pod without an address is no target, so it has no series `up`.
      - alert: RivermarkNodeGone
        expr: >-
          max by (cluster) (rivermark_cluster_findings{kind="node-unreachable"}) > 0
          unless on (cluster) up{job="rivermark"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The other nodes cannot reach a node{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark cluster status` names it. On Kubernetes, describe its pod."

      - alert: RivermarkClusterGone
        expr: >-
          count by (cluster) (max_over_time(up{job="rivermark"}[1d]))
          unless on (cluster) up{job="rivermark"}
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has no node left to scrape{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "On Kubernetes, describe the pods. If you have removed the cluster, this alert ends after a day."

      - alert: RivermarkShardWithoutLeader
        expr: max by (cluster, shard) (rivermark_shard_leader_known) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Shard {{ $labels.shard }} has no leader{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Its streams are unavailable. Bring back a majority of its nodes, which `rivermark cluster status` names."

      - alert: RivermarkShardStalled
        expr: max by (cluster) (rivermark_cluster_findings{kind="shard-stalled"}) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "A shard takes no writes{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Its leader applies nothing, and no replica can take over. `rivermark cluster status` names the node and the cause."

      - alert: RivermarkDiskHangs
        expr: max by (cluster) (rivermark_cluster_findings{kind="disk-stalled"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of a node hangs{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Check or replace it. `rivermark cluster status` names the node and the file."

      - alert: RivermarkOneFailureFromStop
        expr: max by (cluster) (rivermark_cluster_health{health="degraded"}) == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is degraded{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "The next failure may stop a shard. `rivermark doctor` reports what is wrong and how to fix it."

      - alert: RivermarkWritesRefused
        expr: max by (cluster) (rivermark_cluster_findings{kind="writes-refused"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Writes are refused with OOM{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Trim streams, or add memory or disk space. `rivermark cluster status` names the nodes, the shards and the limit."

      - alert: RivermarkClientsUnserved
        expr: max by (cluster, kind) (rivermark_cluster_findings{kind=~"unserved-.*"}) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Clients are refused or kept waiting: {{ $labels.kind }}{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark cluster status` names the node, the users and the fix."

      - alert: RivermarkCredentialsWrong
        expr: max by (cluster, kind) (rivermark_cluster_hints{kind=~"open-port|passwords-differ|password-overridden|password-file-unusable"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A password or the cluster secret does not protect the data: {{ $labels.kind }}{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark cluster status` names the nodes and the fix."

      - alert: RivermarkReplicaBehind
        expr: rivermark_replica_committed_index - rivermark_replica_applied_index > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} on {{ $labels.instance }} cannot keep up{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Check that node's CPU and disk."

      - alert: RivermarkBackupOld
        expr: time() - max by (cluster) (rivermark_backup_last_success_timestamp_seconds > 0) > 36 * 3600
        labels: { severity: warning }
        annotations:
          summary: "No backup has finished for 36 hours{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Run `rivermark backup` by hand and read its error."

      - alert: RivermarkArchiveBehind
        expr: max by (cluster) (rivermark_cluster_findings{kind="archive-behind"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The archive has no recent point{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark cluster status` shows the age and the cause."

      - alert: RivermarkArchiveShrunk
        expr: max by (cluster) (rivermark_cluster_findings{kind="archive-shrunk"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "The archive has lost points{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark cluster status` shows which times are affected."

      - alert: RivermarkStandbyBehind
        expr: max by (cluster) (rivermark_cluster_findings{kind="standby-behind"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby's copy is old or incomplete{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark cluster status` at the standby shows the age and the cause."

      - alert: RivermarkFollowerGone
        expr: max by (cluster) (rivermark_cluster_findings{kind="follower-gone"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The standby's follower has stopped{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Read the output of `rivermark import --standby`, and start it again."

  # A standby has no consumers.
  - name: rivermark-consumers
    rules:
      - alert: RivermarkConsumersStopped
        expr: >-
          sum by (cluster, shard) (rivermark_groups{state="stopped"}) > 0
          unless sum by (cluster, shard) (rivermark_groups{state="stopped"}) <= sum by (cluster, shard) (rivermark_groups_at_maxqueued)
          unless on (cluster) rivermark_standby
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Entries wait in shard {{ $labels.shard }}, and nobody reads them{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group. Restart its consumers."

      - alert: RivermarkGroupAtMaxQueued
        expr: >-
          sum by (cluster, shard) (rivermark_groups_at_maxqueued) > 0
          unless on (cluster) rivermark_standby
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A group in shard {{ $labels.shard }} has stopped reading at MAXQUEUED{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group, and `rivermark policy show` the entry that holds it up. Acknowledge that, or set MAXDELIVER."

      - alert: RivermarkFilterMatchesNothing
        expr: >-
          sum by (cluster, shard, cause) (rivermark_policy_mismatches{cause=~"filter-.*"}) > 0
          unless on (cluster) rivermark_standby
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "A group in shard {{ $labels.shard }} filters all entries out{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: >-
            {{ if eq $labels.cause "filter-field" }}The filter's field is misspelt or was renamed.{{ else }}The filter has another syntax or case.{{ end }}
            `rivermark groups` names the group.

      - alert: RivermarkOrderDoesNotFit
        expr: >-
          sum by (cluster, shard, cause) (rivermark_policy_mismatches{cause!~"filter-.*"}) > 0
          unless on (cluster) rivermark_standby
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The order of a group in shard {{ $labels.shard }} does not fit its entries{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: >-
            {{ if eq $labels.cause "maxqueued" }}Busy keys fill MAXQUEUED, and hold up the others.{{ else }}Its field is misspelt or was renamed.{{ end }}
            `rivermark groups` names the group.

      - alert: RivermarkEntriesLost
        expr: >-
          sum by (cluster, shard) (rivermark_groups{state="losing"}) > 0
          unless on (cluster) rivermark_standby
        labels: { severity: critical }
        annotations:
          summary: "Entries in shard {{ $labels.shard }} were removed before a group finished them{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group. Keep more entries, add consumers, or set FULL-ERROR."

      - alert: RivermarkDeadLettersGrow
        expr: >-
          sum by (cluster, shard) (rivermark_dead_lettering_groups) > 0
          unless on (cluster) rivermark_standby
        labels: { severity: warning }
        annotations:
          summary: "Jobs in shard {{ $labels.shard }} become dead letters{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group, and `rivermark dead-letters list` the reasons. Fix the cause, then redrive."

      - alert: RivermarkConsumersStuck
        expr: >-
          sum by (cluster, shard) (rivermark_groups{state="stuck"}) > 0
          unless on (cluster) rivermark_standby
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A consumer in shard {{ $labels.shard }} holds entries, and neither reads nor acks{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group. Claim the entries in the console, or give the group a policy."

      - alert: RivermarkBacklogGrows
        expr: >-
          sum by (cluster, shard) (rivermark_groups{state="behind"}) > 0
          unless sum by (cluster, shard) (rivermark_groups{state="behind"}) <= sum by (cluster, shard) (rivermark_policy_mismatches{cause="maxqueued"})
          unless on (cluster) rivermark_standby
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backlog of a group in shard {{ $labels.shard }} keeps growing{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group, and its page in the console says what the entries wait for."

      - alert: RivermarkGroupsAbandoned
        expr: >-
          sum by (cluster, shard) (rivermark_groups{state="abandoned"}) > 0
          unless on (cluster) rivermark_standby
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A group in shard {{ $labels.shard }} has not been read for a day{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups` names the group. Restart its consumers, or remove it with XGROUP DESTROY."

      - alert: RivermarkConsumersBehind
        expr: >-
          time() - max by (cluster, shard) (rivermark_oldest_undelivered_timestamp_seconds > 0) > 15 * 60
          unless on (cluster) rivermark_standby
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "An entry in shard {{ $labels.shard }} has waited for more than 15 minutes{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "`rivermark groups --sort wait` names the group, and its page in the console says what the entries wait for."

      # Workers that are all busy with long jobs look stalled too, so this waits longer than RivermarkConsumersStopped. The second
      # condition is for nodes of an earlier release. The description names the queues that match `metrics-streams`.
      - alert: RivermarkQueueStalled
        expr: >-
          (sum by (cluster, shard) (rivermark_queue_states{state="stalled"}) > 0
          or time() - max by (cluster, shard) (rivermark_oldest_queue_stall_timestamp_seconds > 0) > 5 * 60)
          unless on (cluster) rivermark_standby
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Jobs wait in shard {{ $labels.shard }}, and no worker has taken one for 10 minutes{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: >-
            `rivermark queues` names the queue{{ range printf "rivermark_queue_problem{cluster=%q,shard=%q,state=%q}" $labels.cluster $labels.shard "stalled" | query }} `{{ .Labels.key }}` ({{ .Labels.db }}){{ end }}.
            Start or restart its workers. If they are all busy, add more.

      - alert: RivermarkWorkersGone
        expr: >-
          time() - min by (cluster, shard) (rivermark_oldest_queue_stall_timestamp_seconds > 0) > 30 * 60
          unless on (cluster) rivermark_standby
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Jobs wait in shard {{ $labels.shard }}, and no worker has taken one for 30 minutes{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: >-
            `rivermark queues` names the queue{{ range printf "rivermark_queue_problem{cluster=%q,shard=%q,state=%q}" $labels.cluster $labels.shard "stalled" | query }} `{{ .Labels.key }}` ({{ .Labels.db }}){{ end }}.
            Start or restart its workers.

      - alert: RivermarkQueueGrows
        expr: >-
          sum by (cluster, shard) (rivermark_queue_states{state="behind"}) > 0
          unless on (cluster) rivermark_standby
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The backlog of a queue in shard {{ $labels.shard }} keeps growing{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: >-
            `rivermark queues` names the queue{{ range printf "rivermark_queue_problem{cluster=%q,shard=%q,state=%q}" $labels.cluster $labels.shard "behind" | query }} `{{ .Labels.key }}` ({{ .Labels.db }}){{ end }}.
            Add workers, or make them faster.

      - alert: RivermarkEntriesStuck
        expr: >-
          time() - max by (cluster, shard) (rivermark_oldest_pending_timestamp_seconds > 0) > 3600
          unless on (cluster) rivermark_standby
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "An entry in shard {{ $labels.shard }} has been pending for more than an hour{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "It was delivered and not acked. Claim it with XAUTOCLAIM, or fix the consumer that misses the XACK."

      - alert: RivermarkEntriesFail
        expr: >-
          sum by (cluster, shard) (rivermark_groups{state="failing"}) > 0
          unless sum by (cluster, shard) (rivermark_groups{state="failing"}) <= sum by (cluster, shard) (rivermark_policy_mismatches{cause!="maxqueued"})
          unless on (cluster) rivermark_standby
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Entries in shard {{ $labels.shard }} fail repeatedly{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Open the Failed view in the console, or run `rivermark groups --sort failed`."

  - name: rivermark-nodes
    rules:
      - alert: RivermarkDiskFills
        expr: predict_linear(rivermark_data_dir_free_bytes[6h], 24 * 3600) < 0 or rivermark_disk_full_in_seconds < 24 * 3600
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Trim the largest streams (`rivermark streams --sort bytes`), or enlarge the disk."

      - alert: RivermarkDiskShort
        expr: rivermark_disk_short == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has reached the reserve of its disk{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Its shards refuse writes with OOM, and still serve consumers. Trim the largest streams (`rivermark streams --sort bytes`), enlarge the disk, or raise `maxdisk`."

      - alert: RivermarkDiskFull
        expr: rivermark_data_dir_free_bytes < 1e9
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} has less than 1 GB left{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "The node stops when it cannot allocate its next log segment, and resumes once 128 MiB are free. Free some disk space."

      - alert: RivermarkMemoryShort
        expr: rivermark_resident_memory_bytes > 0.85 * rivermark_memory_limit_bytes or rivermark_stored_bytes > 0.85 * (rivermark_maxmemory_bytes > 0)
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} uses more than 85% of its memory{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Writes will be refused with OOM. Near `maxmemory`, trim the largest streams (`rivermark streams --sort bytes`). Otherwise lower `history-memory`, or add memory."

      - alert: RivermarkLimitNear
        expr: max by (cluster, db, user, limit) (rivermark_limit_usage_ratio) >= 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.db }}Database {{ . }}{{ else }}{{ with $labels.user }}User {{ . }}{{ else }}A user{{ end }}{{ end }} is near its {{ $labels.limit }} limit{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "At the limit, its clients are refused or slowed. See `rivermark usage`, and tell its team or raise the limit with `rivermark limits set`."

      - alert: RivermarkDiskSlow
        expr: histogram_quantile(0.99, rate(rivermark_log_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Syncs on {{ $labels.instance }} take more than half a second{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Writes wait for this disk. Check `LATENCY LATEST`, and what else uses the disk."

      - alert: RivermarkDiskDecays
        expr: increase(rivermark_damage_found_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found damage on its disk{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "The node repairs it from its peers. Replace the disk if it happens again."

      - alert: RivermarkHistoryDamaged
        expr: rivermark_replica_failing{reason="history-damaged"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Entries of shard {{ $labels.shard }} are damaged on {{ $labels.instance }}{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "The node cannot get an intact copy from its peers. `rivermark cluster status` names the stream and the ids. Start any node that is down; otherwise restore or trim those entries, or delete them with XDELDAMAGED."

      - alert: RivermarkCertificateEnds
        expr: rivermark_tls_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires within two weeks{{ with $labels.cluster }} (cluster {{ . }}){{ end }}"
          description: "Renew it. The node reloads the files automatically."
