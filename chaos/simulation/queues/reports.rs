//! What every node reports of a policy that does not fit, of keys and lists, and of a change that it previews.

use anyhow::{Result, ensure};
use rivermark_tests::Reply as Wire;
use serde_json::{Value, json};

use crate::final_checks::{get_json, send};

/// # Errors
/// Says what a node has reported wrongly.
pub async fn check(nodes: u64) -> Result<()> {
    let policy = "XGROUP SETPOLICY reported g ACKWAIT 1h ORDERPATH body.k FILTERPATH body.k=*";
    let adds =
        [[r#"XADD reported * body {"k":1}"#].repeat(3), [r#"XADD reported * body {"renamed":1}"#].repeat(20)]
            .concat();
    let setup = ["SET reported:lock token", "XGROUP CREATE reported g 0 MKSTREAM", policy];
    for line in setup.into_iter().chain(adds).chain(["XREADGROUP GROUP g c STREAMS reported >"]) {
        send(&line.split(' ').collect::<Vec<_>>()).await?;
    }
    for node in 1..=nodes {
        for (path, pointer, expected) in [
            ("groups?stream=reported", "/rows/0/mismatch", json!("filter-field")),
            ("groups?stream=reported", "/rows/0/delivered", json!(1)),
            ("policy?stream=reported", "/groups/0/without_filter_field", json!(20)),
            ("entries?stream=reported&group=g&state=queued", "/entries/0/delivery/state", json!("queued")),
            ("keys?match=reported:*", "/rows/0/type", json!("string")),
            ("value?key=reported:lock", "/members/0/value", json!("token")),
            (
                "preview?do=trim&name=reported&keep=3",
                "/lines/0",
                json!("This permanently deletes 20 entries and keeps 3."),
            ),
        ] {
            let report: Value = get_json(node, &format!("/v1/{path}")).await?;
            ensure!(
                report.pointer(pointer) == Some(&expected),
                "node {node} has answered {path} with {report}"
            );
        }
    }
    ensure!(
        send(&["XTRIM", "reported", "MAXLEN", "3"]).await? == Wire::Integer(20),
        "a preview has changed its stream"
    );
    Ok(())
}

/// Every node must show a list that a script has popped, and the true length of each list that the run has left.
///
/// # Errors
/// Says what a node has reported wrongly.
pub async fn check_lists(nodes: u64) -> Result<()> {
    send(&["RPUSH", "popped", "a", "b", "c"]).await?;
    send(&["EVAL", "return redis.call('LPOP', KEYS[1])", "1", "popped"]).await?;
    for node in 1..=nodes {
        let report: Value = get_json(node, "/v1/queues").await?;
        let rows = report["rows"].as_array().map_or(&[][..], Vec::as_slice);
        let is_shown = rows.iter().any(|row| row["key"] == "popped" && row["was_popped"] == true);
        ensure!(is_shown, "node {node} does not show a list that was popped: {report}");
        for row in rows.iter().filter(|row| row["db"] == 0) {
            let key = row["key"].as_str().unwrap_or_default();
            let is_sorted_set = send(&["TYPE", key]).await?.text().as_deref() == Some("zset");
            let Wire::Integer(length) = send(&[if is_sorted_set { "ZCARD" } else { "LLEN" }, key]).await?
            else {
                continue;
            };
            // It may have expired since.
            ensure!(
                row["length"] == length || length == 0,
                "node {node} shows {row}, which has {length} items"
            );
        }
    }
    Ok(())
}
