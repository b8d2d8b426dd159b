# promtool test rules deploy/prometheus/rivermark.rules.test.yml
#
# Each alert is silent a minute before it is due. Then it fires for the series in trouble, and not for the healthy ones
# beside it. The series of groups move to another leader meanwhile.
rule_files: [rivermark.rules.yml]
evaluation_interval: 1m

tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="rivermark", instance="a"}', values: 0x9 }
      - { series: 'up{job="rivermark", instance="b"}', values: 1x9 }
      - { series: 'up{job="other", instance="c"}', values: 0x9 }
    alert_rule_test:
      - { alertname: RivermarkNodeDown, eval_time: 0m, exp_alerts: [] }
      - alertname: RivermarkNodeDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, job: "rivermark", instance: "a" }
            exp_annotations:
              summary: "Node a is unreachable"
              description: "The other nodes keep serving their clients. Start the node. If its machine is lost, use `rivermark cluster replace-node`."

  - interval: 1m
    input_series:
      - { series: 'rivermark_shard_leader_known{instance="a", shard="1"}', values: 0x9 }
      - { series: 'rivermark_shard_leader_known{instance="a", shard="2"}', values: 0x9 }
      - { series: 'rivermark_shard_leader_known{instance="b", shard="2"}', values: 1x9 }
    alert_rule_test:
      - { alertname: RivermarkShardWithoutLeader, eval_time: 0m, exp_alerts: [] }
      - alertname: RivermarkShardWithoutLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, shard: "1" }
            exp_annotations:
              summary: "Shard 1 has no leader"
              description: "Its streams are unavailable. Bring back a majority of its nodes, which `rivermark cluster status` names."

  - interval: 1m
    input_series:
      - { series: 'rivermark_cluster_health{instance="a", health="degraded"}', values: 0 1x20 }
      - { series: 'rivermark_cluster_health{instance="a", health="healthy"}', values: 1 0x20 }
    alert_rule_test:
      - { alertname: RivermarkOneFailureFromStop, eval_time: 10m, exp_alerts: [] }
      - alertname: RivermarkOneFailureFromStop
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "The cluster is degraded"
              description: "The next failure may stop a shard. `rivermark doctor` reports what is wrong and how to fix it."

  - interval: 1m
    input_series:
      - { series: 'rivermark_cluster_findings{instance="a", kind="disk-stalled"}', values: _ 1x7 }
      - { series: 'rivermark_cluster_findings{instance="a", kind="shard-stalled"}', values: _ _ _ 1x5 }
    alert_rule_test:
      - { alertname: RivermarkDiskHangs, eval_time: 1m, exp_alerts: [] }
      - { alertname: RivermarkShardStalled, eval_time: 3m, exp_alerts: [] }
      - alertname: RivermarkDiskHangs
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "The disk of a node hangs"
              description: "Check or replace it. `rivermark cluster status` names the node and the file."
      - alertname: RivermarkShardStalled
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "A shard takes no writes"
              description: "Its leader applies nothing, and no replica can take over. `rivermark cluster status` names the node and the cause."

  - interval: 1m
    input_series:
      - { series: 'rivermark_cluster_findings{instance="a", kind="writes-refused"}', values: _ _ _ 1x5 }
      - { series: 'rivermark_cluster_findings{instance="a", kind="drained"}', values: 1x8 }
    alert_rule_test:
      - { alertname: RivermarkWritesRefused, eval_time: 3m, exp_alerts: [] }
      - alertname: RivermarkWritesRefused
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: "Writes are refused with OOM"
              description: "Trim streams, or add memory or disk space. `rivermark cluster status` names the nodes, the shards and the limit."

  - interval: 1m
    input_series:
      - { series: 'rivermark_replica_committed_index{instance="a", shard="1"}', values: 10001+5x9 }
      - { series: 'rivermark_replica_committed_index{instance="a", shard="2"}', values: 10000+5x9 }
      - { series: 'rivermark_replica_applied_index{instance="a", shard="1"}', values: 0+5x9 }
      - { series: 'rivermark_replica_applied_index{instance="a", shard="2"}', values: 0+5x9 }
    alert_rule_test:
      - { alertname: RivermarkReplicaBehind, eval_time: 4m, exp_alerts: [] }
      - alertname: RivermarkReplicaBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a", shard: "1" }
            exp_annotations:
              summary: "Shard 1 on a cannot keep up"
              description: "Check that node's CPU and disk."

  - interval: 1m
    input_series:
      - { series: 'rivermark_backup_last_success_timestamp_seconds{instance="a"}', values: 60x2200 }
      - { series: 'rivermark_backup_last_success_timestamp_seconds{instance="b"}', values: 1x2200 }
      - { series: 'rivermark_backup_last_success_timestamp_seconds{cluster="never-backed-up"}', values: 0x2200 }
    alert_rule_test:
      - { alertname: RivermarkBackupOld, eval_time: 2161m, exp_alerts: [] }
      - alertname: RivermarkBackupOld
        eval_time: 2162m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations:
              summary: "No backup has finished for 36 hours"
              description: "Run `rivermark backup` by hand and read its error."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="stopped"}', values: 0 1x2 stale }
      - { series: 'rivermark_groups{instance="b", shard="1", state="stopped"}', values: _x4 1x90 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="stopped"}', values: 0x90 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="ok"}', values: 5x90 }
    alert_rule_test:
      - { alertname: RivermarkConsumersStopped, eval_time: 5m, exp_alerts: [] }
      - alertname: RivermarkConsumersStopped
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, shard: "1" }
            exp_annotations:
              summary: "Entries wait in shard 1, and nobody reads them"
              description: "`rivermark groups` names the group. Restart its consumers."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="losing"}', values: 0 1x2 stale }
      - { series: 'rivermark_groups{instance="b", shard="1", state="losing"}', values: _x4 1x90 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="losing"}', values: 0x90 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="ok"}', values: 5x90 }
    alert_rule_test:
      - { alertname: RivermarkEntriesLost, eval_time: 0m, exp_alerts: [] }
      - alertname: RivermarkEntriesLost
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: critical, shard: "1" }
            exp_annotations:
              summary: "Entries in shard 1 were removed before a group finished them"
              description: "`rivermark groups` names the group. Keep more entries, add consumers, or set FULL-ERROR."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="stopped"}', values: 1x9 }
      - { series: 'rivermark_groups_at_maxqueued{instance="a", shard="1"}', values: 1x9 }
    alert_rule_test:
      - { alertname: RivermarkGroupAtMaxQueued, eval_time: 4m, exp_alerts: [] }
      - { alertname: RivermarkConsumersStopped, eval_time: 6m, exp_alerts: [] }
      - alertname: RivermarkGroupAtMaxQueued
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, shard: "1" }
            exp_annotations:
              summary: "A group in shard 1 has stopped reading at MAXQUEUED"
              description: "`rivermark groups` names the group, and `rivermark policy show` the entry that holds it up. Acknowledge that, or set MAXDELIVER."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="failing"}', values: 1x20 }
      - { series: 'rivermark_policy_mismatches{instance="a", shard="1", cause="filter-field"}', values: 1x20 }
      - { series: 'rivermark_policy_mismatches{instance="a", shard="2", cause="maxqueued"}', values: 1x20 }
    alert_rule_test:
      - { alertname: RivermarkFilterMatchesNothing, eval_time: 1m, exp_alerts: [] }
      - { alertname: RivermarkOrderDoesNotFit, eval_time: 4m, exp_alerts: [] }
      - { alertname: RivermarkEntriesFail, eval_time: 18m, exp_alerts: [] }
      - alertname: RivermarkFilterMatchesNothing
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, shard: "1", cause: filter-field }
            exp_annotations:
              summary: "A group in shard 1 filters all entries out"
              description: "The filter's field is misspelt or was renamed. `rivermark groups` names the group."
      - alertname: RivermarkOrderDoesNotFit
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "2", cause: maxqueued }
            exp_annotations:
              summary: "The order of a group in shard 2 does not fit its entries"
              description: "Busy keys fill MAXQUEUED, and hold up the others. `rivermark groups` names the group."

  - interval: 1m
    input_series:
      - { series: 'rivermark_dead_lettering_groups{instance="a", shard="1"}', values: 0 1x9 0x9 }
    alert_rule_test:
      - { alertname: RivermarkDeadLettersGrow, eval_time: 0m, exp_alerts: [] }
      - alertname: RivermarkDeadLettersGrow
        eval_time: 1m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "Jobs in shard 1 become dead letters"
              description: "`rivermark groups` names the group, and `rivermark dead-letters list` the reasons. Fix the cause, then redrive."
      - { alertname: RivermarkDeadLettersGrow, eval_time: 12m, exp_alerts: [] }

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="abandoned"}', values: 0 1x2 stale }
      - { series: 'rivermark_groups{instance="b", shard="1", state="abandoned"}', values: _x4 1x90 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="abandoned"}', values: 0x90 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="ok"}', values: 5x90 }
    alert_rule_test:
      - { alertname: RivermarkGroupsAbandoned, eval_time: 60m, exp_alerts: [] }
      - alertname: RivermarkGroupsAbandoned
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "A group in shard 1 has not been read for a day"
              description: "`rivermark groups` names the group. Restart its consumers, or remove it with XGROUP DESTROY."

  - interval: 1m
    input_series:
      - { series: 'rivermark_oldest_queue_stall_timestamp_seconds{instance="a", shard="1"}', values: 1x40 }
      - { series: 'rivermark_oldest_queue_stall_timestamp_seconds{instance="a", shard="2"}', values: 0x40 }
      - { series: 'rivermark_oldest_queue_stall_timestamp_seconds{instance="a", shard="3"}', values: 1+60x40 }
    alert_rule_test:
      - { alertname: RivermarkQueueStalled, eval_time: 15m, exp_alerts: [] }
      - { alertname: RivermarkWorkersGone, eval_time: 31m, exp_alerts: [] }
      - alertname: RivermarkWorkersGone
        eval_time: 32m
        exp_alerts:
          - exp_labels: { severity: critical, shard: "1" }
            exp_annotations:
              summary: "Jobs wait in shard 1, and no worker has taken one for 30 minutes"
              description: "`rivermark queues` names the queue. Start or restart its workers."
      - alertname: RivermarkQueueStalled
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "Jobs wait in shard 1, and no worker has taken one for 10 minutes"
              description: "`rivermark queues` names the queue. Start or restart its workers. If they are all busy, add more."

  - interval: 1m
    input_series:
      - { series: 'rivermark_queue_states{instance="a", shard="1", state="stalled"}', values: 1x20 }
      - { series: 'rivermark_queue_states{instance="a", shard="1", state="behind"}', values: 1x20 }
      - { series: 'rivermark_queue_states{instance="a", shard="2", state="behind"}', values: 1x9 0x10 }
      - { series: 'rivermark_queue_states{instance="a", shard="2", state="paused"}', values: 1x20 }
      - { series: 'rivermark_queue_problem{instance="a", shard="1", state="stalled", db="db0", key="celery"}', values: 1x20 }
      - { series: 'rivermark_queue_problem{instance="a", shard="1", state="behind", db="db2", key="rq:queue:mail"}', values: 1x20 }
    alert_rule_test:
      - { alertname: RivermarkQueueStalled, eval_time: 9m, exp_alerts: [] }
      - { alertname: RivermarkQueueGrows, eval_time: 14m, exp_alerts: [] }
      - alertname: RivermarkQueueStalled
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "Jobs wait in shard 1, and no worker has taken one for 10 minutes"
              description: "`rivermark queues` names the queue `celery` (db0). Start or restart its workers. If they are all busy, add more."
      - alertname: RivermarkQueueGrows
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "The backlog of a queue in shard 1 keeps growing"
              description: "`rivermark queues` names the queue `rq:queue:mail` (db2). Add workers, or make them faster."

  - interval: 1m
    input_series:
      - { series: 'rivermark_oldest_undelivered_timestamp_seconds{instance="a", shard="1"}', values: 1x40 }
      - { series: 'rivermark_oldest_undelivered_timestamp_seconds{instance="a", shard="2"}', values: 0x40 }
      - { series: 'rivermark_oldest_undelivered_timestamp_seconds{instance="a", shard="3"}', values: 1+60x40 }
    alert_rule_test:
      - { alertname: RivermarkConsumersBehind, eval_time: 25m, exp_alerts: [] }
      - alertname: RivermarkConsumersBehind
        eval_time: 26m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "An entry in shard 1 has waited for more than 15 minutes"
              description: "`rivermark groups --sort wait` names the group, and its page in the console says what the entries wait for."

  - interval: 1m
    input_series:
      - { series: 'rivermark_oldest_pending_timestamp_seconds{instance="a", shard="1"}', values: 1x90 }
      - { series: 'rivermark_oldest_pending_timestamp_seconds{instance="a", shard="2"}', values: 0x90 }
      - { series: 'rivermark_oldest_pending_timestamp_seconds{instance="a", shard="3"}', values: 1+60x90 }
    alert_rule_test:
      - { alertname: RivermarkEntriesStuck, eval_time: 70m, exp_alerts: [] }
      - alertname: RivermarkEntriesStuck
        eval_time: 71m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "An entry in shard 1 has been pending for more than an hour"
              description: "It was delivered and not acked. Claim it with XAUTOCLAIM, or fix the consumer that misses the XACK."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="stuck"}', values: 1x20 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="stuck"}', values: 1x5 0 1x14 }
    alert_rule_test:
      - { alertname: RivermarkConsumersStuck, eval_time: 14m, exp_alerts: [] }
      - alertname: RivermarkConsumersStuck
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "A consumer in shard 1 holds entries, and neither reads nor acks"
              description: "`rivermark groups` names the group. Claim the entries in the console, or give the group a policy."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="behind"}', values: 1x20 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="behind"}', values: 1x5 0 1x14 }
    alert_rule_test:
      - { alertname: RivermarkBacklogGrows, eval_time: 14m, exp_alerts: [] }
      - alertname: RivermarkBacklogGrows
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "The backlog of a group in shard 1 keeps growing"
              description: "`rivermark groups` names the group, and its page in the console says what the entries wait for."

  - interval: 1m
    input_series:
      - { series: 'rivermark_groups{instance="a", shard="1", state="failing"}', values: 1x20 }
      - { series: 'rivermark_groups{instance="a", shard="2", state="failing"}', values: 0x20 }
      - { series: 'rivermark_failed_entries{instance="a", shard="2"}', values: 1x20 }
    alert_rule_test:
      - { alertname: RivermarkEntriesFail, eval_time: 14m, exp_alerts: [] }
      - alertname: RivermarkEntriesFail
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, shard: "1" }
            exp_annotations:
              summary: "Entries in shard 1 fail repeatedly"
              description: "Open the Failed view in the console, or run `rivermark groups --sort failed`."

  - interval: 1m
    input_series:
      - { series: 'rivermark_data_dir_free_bytes{instance="a"}', values: 14000000000-10000000x40 }
      - { series: 'rivermark_data_dir_free_bytes{instance="b"}', values: 15000000000-10000000x40 }
    alert_rule_test:
      - { alertname: RivermarkDiskFills, eval_time: 30m, exp_alerts: [] }
      - alertname: RivermarkDiskFills
        eval_time: 31m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a" }
            exp_annotations:
              summary: "The disk of a will be full within a day"
              description: "Trim the largest streams (`rivermark streams --sort bytes`), or enlarge the disk."

  - interval: 1m
    input_series:
      - { series: 'rivermark_disk_full_in_seconds{instance="a"}', values: 86399x40 }
      - { series: 'rivermark_disk_full_in_seconds{instance="b"}', values: 86400x40 }
    alert_rule_test:
      - { alertname: RivermarkDiskFills, eval_time: 29m, exp_alerts: [] }
      - alertname: RivermarkDiskFills
        eval_time: 30m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a" }
            exp_annotations:
              summary: "The disk of a will be full within a day"
              description: "Trim the largest streams (`rivermark streams --sort bytes`), or enlarge the disk."

  - interval: 1m
    input_series:
      - { series: 'rivermark_disk_short{instance="a"}', values: 0 0 1x5 }
      - { series: 'rivermark_disk_short{instance="b"}', values: 0x7 }
    alert_rule_test:
      - { alertname: RivermarkDiskShort, eval_time: 2m, exp_alerts: [] }
      - alertname: RivermarkDiskShort
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a" }
            exp_annotations:
              summary: "a has reached the reserve of its disk"
              description: "Its shards refuse writes with OOM, and still serve consumers. Trim the largest streams (`rivermark streams --sort bytes`), enlarge the disk, or raise `maxdisk`."

  - interval: 1m
    input_series:
      - { series: 'rivermark_data_dir_free_bytes{instance="a"}', values: 999999999x9 }
      - { series: 'rivermark_data_dir_free_bytes{instance="b"}', values: 1000000000x9 }
    alert_rule_test:
      - { alertname: RivermarkDiskFull, eval_time: 4m, exp_alerts: [] }
      - alertname: RivermarkDiskFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a" }
            exp_annotations:
              summary: "The disk of a has less than 1 GB left"
              description: "The node stops when it cannot allocate its next log segment, and resumes once 128 MiB are free. Free some disk space."

  - interval: 1m
    input_series:
      - { series: 'rivermark_resident_memory_bytes{instance="a"}', values: 86x20 }
      - { series: 'rivermark_resident_memory_bytes{instance="b"}', values: 84x20 }
      - { series: 'rivermark_memory_limit_bytes{instance="a"}', values: 100x20 }
      - { series: 'rivermark_memory_limit_bytes{instance="b"}', values: 100x20 }
    alert_rule_test:
      - { alertname: RivermarkMemoryShort, eval_time: 9m, exp_alerts: [] }
      - alertname: RivermarkMemoryShort
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a" }
            exp_annotations:
              summary: "a uses more than 85% of its memory"
              description: "Writes will be refused with OOM. Near `maxmemory`, trim the largest streams (`rivermark streams --sort bytes`). Otherwise lower `history-memory`, or add memory."

  - interval: 1m
    input_series:
      - { series: 'rivermark_stored_bytes{instance="a"}', values: 86x20 }
      - { series: 'rivermark_stored_bytes{instance="b"}', values: 86x20 }
      - { series: 'rivermark_maxmemory_bytes{instance="a"}', values: 100x20 }
      - { series: 'rivermark_maxmemory_bytes{instance="b"}', values: 0x20 }
    alert_rule_test:
      - { alertname: RivermarkMemoryShort, eval_time: 9m, exp_alerts: [] }
      - alertname: RivermarkMemoryShort
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a" }
            exp_annotations:
              summary: "a uses more than 85% of its memory"
              description: "Writes will be refused with OOM. Near `maxmemory`, trim the largest streams (`rivermark streams --sort bytes`). Otherwise lower `history-memory`, or add memory."

  - interval: 1m
    input_series:
      - { series: 'rivermark_log_sync_duration_seconds_bucket{instance="a", le="0.262144"}', values: 0+950x20 }
      - { series: 'rivermark_log_sync_duration_seconds_bucket{instance="a", le="1.048576"}', values: 0+1000x20 }
      - { series: 'rivermark_log_sync_duration_seconds_bucket{instance="a", le="+Inf"}', values: 0+1000x20 }
      - { series: 'rivermark_log_sync_duration_seconds_bucket{instance="b", le="0.262144"}', values: 0+995x20 }
      - { series: 'rivermark_log_sync_duration_seconds_bucket{instance="b", le="1.048576"}', values: 0+1000x20 }
      - { series: 'rivermark_log_sync_duration_seconds_bucket{instance="b", le="+Inf"}', values: 0+1000x20 }
    alert_rule_test:
      - { alertname: RivermarkDiskSlow, eval_time: 10m, exp_alerts: [] }
      - alertname: RivermarkDiskSlow
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a" }
            exp_annotations:
              summary: "Syncs on a take more than half a second"
              description: "Writes wait for this disk. Check `LATENCY LATEST`, and what else uses the disk."

  - interval: 1m
    input_series:
      - { series: 'rivermark_damage_found_total{instance="a"}', values: 0 0 1x9 }
      - { series: 'rivermark_damage_found_total{instance="b"}', values: 3x9 }
    alert_rule_test:
      - { alertname: RivermarkDiskDecays, eval_time: 1m, exp_alerts: [] }
      - alertname: RivermarkDiskDecays
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a" }
            exp_annotations:
              summary: "a found damage on its disk"
              description: "The node repairs it from its peers. Replace the disk if it happens again."

  - interval: 1m
    input_series:
      - { series: 'rivermark_replica_failing{instance="a", shard="1", reason="history-damaged"}', values: _ _ 1x5 }
      - { series: 'rivermark_replica_failing{instance="b", shard="1", reason="changing"}', values: 1x7 }
    alert_rule_test:
      - { alertname: RivermarkHistoryDamaged, eval_time: 2m, exp_alerts: [] }
      - alertname: RivermarkHistoryDamaged
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a", shard: "1", reason: "history-damaged" }
            exp_annotations:
              summary: "Entries of shard 1 are damaged on a"
              description: "The node cannot get an intact copy from its peers. `rivermark cluster status` names the stream and the ids. Start any node that is down; otherwise restore or trim those entries, or delete them with XDELDAMAGED."

  - interval: 1m
    input_series:
      - { series: 'rivermark_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: 1209600x90 }
      - { series: 'rivermark_tls_certificate_expiry_timestamp_seconds{instance="b"}', values: 1296000x90 }
    alert_rule_test:
      - { alertname: RivermarkCertificateEnds, eval_time: 60m, exp_alerts: [] }
      - alertname: RivermarkCertificateEnds
        eval_time: 61m
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a" }
            exp_annotations:
              summary: "The certificate of a expires within two weeks"
              description: "Renew it. The node reloads the files automatically."

  - interval: 1m
    input_series:
      - { series: 'up{job="rivermark", cluster="staging", instance="a"}', values: 0x5 }
    alert_rule_test:
      - alertname: RivermarkNodeDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: rivermark, cluster: staging, instance: a }
            exp_annotations:
              summary: "Node a is unreachable (cluster staging)"
              description: "The other nodes keep serving their clients. Start the node. If its machine is lost, use `rivermark cluster replace-node`."

  - interval: 1m
    input_series:
      - { series: 'rivermark_standby{cluster="west", source="east:6379"}', values: 1x60 }
      - { series: 'rivermark_groups{cluster="west", shard="1", state="stopped"}', values: 1x60 }
      - { series: 'rivermark_cluster_findings{cluster="west", kind="standby-behind"}', values: 1x60 }
      - { series: 'rivermark_cluster_findings{cluster="west", kind="follower-gone"}', values: 1x60 }
    alert_rule_test:
      - { alertname: RivermarkConsumersStopped, eval_time: 30m, exp_alerts: [] }
      - alertname: RivermarkStandbyBehind
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: west }
            exp_annotations:
              summary: "The standby's copy is old or incomplete (cluster west)"
              description: "`rivermark cluster status` at the standby shows the age and the cause."
      - alertname: RivermarkFollowerGone
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: west }
            exp_annotations:
              summary: "The standby's follower has stopped (cluster west)"
              description: "Read the output of `rivermark import --standby`, and start it again."

  - interval: 1m
    input_series:
      - { series: 'rivermark_cluster_findings{cluster="east", kind="archive-behind"}', values: 0x4 1x5 0x5 }
    alert_rule_test:
      - { alertname: RivermarkArchiveBehind, eval_time: 4m, exp_alerts: [] }
      - alertname: RivermarkArchiveBehind
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: east }
            exp_annotations:
              summary: "The archive has no recent point (cluster east)"
              description: "`rivermark cluster status` shows the age and the cause."
      - { alertname: RivermarkArchiveBehind, eval_time: 12m, exp_alerts: [] }

  - interval: 1m
    input_series:
      - { series: 'rivermark_cluster_findings{cluster="east", kind="archive-shrunk"}', values: 0x4 1x5 0x5 }
    alert_rule_test:
      - { alertname: RivermarkArchiveShrunk, eval_time: 4m, exp_alerts: [] }
      - alertname: RivermarkArchiveShrunk
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, cluster: east }
            exp_annotations:
              summary: "The archive has lost points (cluster east)"
              description: "`rivermark cluster status` shows which times are affected."

  - interval: 1m
    input_series:
      - { series: 'rivermark_cluster_findings{instance="a", kind="unserved-maxclients"}', values: _ 1x7 }
      - { series: 'rivermark_cluster_findings{instance="a", kind="drained"}', values: 1x8 }
      - { series: 'rivermark_cluster_hints{instance="a", kind="passwords-differ"}', values: 1x12 }
      - { series: 'rivermark_cluster_hints{instance="a", kind="crossslot"}', values: 1x12 }
    alert_rule_test:
      - { alertname: RivermarkClientsUnserved, eval_time: 1m, exp_alerts: [] }
      - { alertname: RivermarkCredentialsWrong, eval_time: 9m, exp_alerts: [] }
      - alertname: RivermarkClientsUnserved
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, kind: "unserved-maxclients" }
            exp_annotations:
              summary: "Clients are refused or kept waiting: unserved-maxclients"
              description: "`rivermark cluster status` names the node, the users and the fix."
      - alertname: RivermarkCredentialsWrong
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, kind: "passwords-differ" }
            exp_annotations:
              summary: "A password or the cluster secret does not protect the data: passwords-differ"
              description: "`rivermark cluster status` names the nodes and the fix."

  - interval: 1m
    input_series:
      - { series: 'rivermark_limit_usage_ratio{instance="a", db="0", limit="memory"}', values: 0.79 0.8x4 }
      - { series: 'rivermark_limit_usage_ratio{instance="b", db="0", limit="memory"}', values: 0.79 0.8x4 }
      - { series: 'rivermark_limit_usage_ratio{instance="a", user="mail", limit="connections"}', values: 0.5x5 }
      - { series: 'rivermark_limit_usage_ratio{instance="a", limit="subscriptions"}', values: 0.79 0.8x4 }
    alert_rule_test:
      - { alertname: RivermarkLimitNear, eval_time: 1m, exp_alerts: [] }
      - alertname: RivermarkLimitNear
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: warning, db: "0", limit: memory }
            exp_annotations:
              summary: "Database 0 is near its memory limit"
              description: "At the limit, its clients are refused or slowed. See `rivermark usage`, and tell its team or raise the limit with `rivermark limits set`."
          - exp_labels: { severity: warning, limit: subscriptions }
            exp_annotations:
              summary: "A user is near its subscriptions limit"
              description: "At the limit, its clients are refused or slowed. See `rivermark usage`, and tell its team or raise the limit with `rivermark limits set`."

  - interval: 1m
    input_series:
      - { series: 'up{job="rivermark", cluster="gone", instance="a"}', values: 1 stale }
      - { series: 'up{job="rivermark", cluster="shrunk", instance="a"}', values: 1x9 }
      - { series: 'up{job="rivermark", cluster="shrunk", instance="b"}', values: 1 stale }
      - { series: 'up{job="rivermark", cluster="pending", instance="a"}', values: 1x9 }
      - { series: 'up{job="rivermark", cluster="down", instance="a"}', values: 0x9 }
      - { series: 'rivermark_cluster_findings{cluster="pending", kind="node-unreachable"}', values: 0 1x9 }
      - { series: 'rivermark_cluster_findings{cluster="down", kind="node-unreachable"}', values: 0 1x9 }
    alert_rule_test:
      - { alertname: RivermarkClusterGone, eval_time: 2m, exp_alerts: [] }
      - { alertname: RivermarkNodeGone, eval_time: 2m, exp_alerts: [] }
      - alertname: RivermarkClusterGone
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: "gone" }
            exp_annotations:
              summary: "Prometheus has no node left to scrape (cluster gone)"
              description: "On Kubernetes, describe the pods. If you have removed the cluster, this alert ends after a day."
      - alertname: RivermarkNodeGone
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, cluster: "pending" }
            exp_annotations:
              summary: "The other nodes cannot reach a node (cluster pending)"
              description: "`rivermark cluster status` names it. On Kubernetes, describe its pod."
