//! The values in `/metrics` are correct, and only the configured streams are named.

use crate::process::Server;
use crate::tools::{configured, configured_with};

const ORDERS: &str = "XADD orders 4000000000000 n 1
    XADD orders 4000000001000 n 2
    XADD orders 4000000002500 n 3
    XGROUP CREATE orders billing 0
    XREADGROUP GROUP billing ann COUNT 2 STREAMS orders >
    XCLAIM orders billing bob 0 4000000000000 RETRYCOUNT 5";

#[test]
fn by_default_groups_are_summed_up_without_names() {
    let server = Server::start_with(&["--shards=1"]);
    server.perform("CONFIG SET maxmemory 500000000");
    server.perform(ORDERS);
    for line in [
        r#"rivermark_undelivered_entries{shard="1"} 1"#,
        r#"rivermark_pending_entries{shard="1"} 2"#,
        r#"rivermark_failed_entries{shard="1"} 1"#,
        r#"rivermark_oldest_undelivered_timestamp_seconds{shard="1"} 4000000002.5"#,
        r#"rivermark_groups{shard="1",state="failing"} 1"#,
        r#"rivermark_groups{shard="1",state="losing"} 0"#,
        r#"rivermark_redeliveries_total{shard="1"} 1"#,
        "rivermark_maxmemory_bytes 500000000",
        "rivermark_backup_last_success_timestamp_seconds 0",
    ] {
        server.wait_for_metric(line);
    }
    let (_, metrics) = server.get("/metrics");
    assert!(!metrics.contains("orders") && !metrics.contains("billing"), "{metrics}");
    let value = |name: &str| -> f64 {
        let line = metrics.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect(name)
    };
    assert!(value("rivermark_memory_limit_bytes") > value("rivermark_resident_memory_bytes"));
    assert!(value("rivermark_log_sync_duration_seconds_count") >= 1.0);
    assert!(value("rivermark_commit_duration_seconds_sum") > 0.0);
    assert!((1.0..value("rivermark_data_dir_size_bytes")).contains(&value("rivermark_data_dir_free_bytes")));
}

#[test]
fn lists_are_summed_up_and_named_only_after_all_streams() {
    let (server, _file) =
        configured_with("metrics-streams = 'mail* orders'\nmetrics-rows-max = 2", &["--shards=1"]);
    server.perform(
        "RPUSH mail a b c\nEVAL \"return redis.call('LPOP', KEYS[1])\" 1 mail\nRPUSH secret a b\nLPOP secret",
    );
    let mut worker = server.connect();
    worker.send("BLPOP mail:urgent 0");
    for line in [
        r#"rivermark_queues{shard="1"} 3"#,
        r#"rivermark_queued_items{shard="1"} 3"#,
        r#"rivermark_list_items_added_total{shard="1"} 5"#,
        r#"rivermark_list_items_removed_total{shard="1"} 2"#,
        r#"rivermark_oldest_queue_stall_timestamp_seconds{shard="1"} 0"#,
        r#"rivermark_queue_length{db="db0",key="mail"} 2"#,
        r#"rivermark_queue_waiting_clients{db="db0",key="mail:urgent"} 1"#,
    ] {
        server.wait_for_metric(line);
    }
    server.perform("RPUSH secret c");
    let (_, metrics) = server.get("/metrics");
    assert!(
        !metrics.contains("secret") && !metrics.contains(r#"stall_timestamp_seconds{shard="1"} 0"#),
        "{metrics}"
    );

    server.perform(ORDERS);
    server.wait_for_metric(r#"redis_stream_group_lag{db="db0",stream="orders",group="billing"} 1"#);
    server.wait_for_metric("rivermark_metrics_rows_left_out 2");
}

#[test]
fn chosen_streams_have_series_up_to_the_limit() {
    let (server, _file) = configured("metrics-streams = 'orders a*'\nmetrics-rows-max = 3");
    server.perform(ORDERS);
    server.perform("XADD salaries 1 n 1\nSELECT 2\nXADD \"a\\\"}\\n\\xff\" 1 n 1");
    for line in [
        r#"redis_stream_length{db="db2",stream="a\"}\\x0a\\xff"} 1"#,
        r#"redis_stream_length{db="db0",stream="orders"} 3"#,
        r#"redis_stream_last_generated_id{db="db0",stream="orders"} 4000000002500"#,
        r#"redis_stream_group_lag{db="db0",stream="orders",group="billing"} 1"#,
        r#"redis_stream_group_messages_pending{db="db0",stream="orders",group="billing"} 2"#,
        r#"redis_stream_group_last_delivered_id{db="db0",stream="orders",group="billing"} 4000000001000"#,
        "rivermark_metrics_rows_left_out 0",
    ] {
        server.wait_for_metric(line);
    }
    assert!(!server.get("/metrics").1.contains("salaries"));
    server.perform("XGROUP CREATE orders mail 0");
    server.wait_for_metric("rivermark_metrics_rows_left_out 1");
}
