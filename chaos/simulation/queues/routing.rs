//! Commands for a queue that are sent together with others for another shard.

use anyhow::{Result, ensure};
use rivermark_tests::Reply as Wire;
use rivermark_tests::resp::encode;

use crate::clients::connect;
use crate::final_checks::ask;

/// `tags` has a hash tag for each shard.
///
/// # Errors
/// Says what the cluster did wrong.
pub async fn check(tags: &[String]) -> Result<()> {
    let plain = &*format!("{}routed:plain", tags[0]);
    let queue = &*format!("{}routed:queue", tags[tags.len() - 1]);
    let mut client = connect(1).await?;
    for key in [plain, queue] {
        ask(&mut client, &["XADD", key, "1", "customer", "ann"]).await?;
        ask(&mut client, &["XGROUP", "CREATE", key, "g", "0"]).await?;
    }
    ask(&mut client, &["XGROUP", "SETPOLICY", queue, "g", "ACKWAIT", "1h", "ORDERFIELD", "customer"]).await?;
    ask(&mut client, &["XCFGSET", queue, "FULL-ERROR", "1"]).await?;

    let read = |option: &[&str]| {
        encode(&[&["XREADGROUP", "GROUP", "g", "c"], option, &["STREAMS", plain, queue, ">", ">"]].concat())
    };
    client.send(&[read(&["NOACK"]), read(&[])].concat()).await?;
    let refused = client.reply().await?;
    let delivered = client.reply().await?;
    ensure!(
        refused.is_error() && delivered.items().len() == 2,
        "a read with NOACK returned {refused:?}, and the next read {delivered:?}"
    );

    // The XADD is refused as long as its trim would remove the unfinished job.
    let pipeline: [&[&str]; 3] = [
        &["XADD", plain, "2", "customer", "ann"],
        &["XACK", queue, "g", "1"],
        &["XADD", queue, "MAXLEN", "1", "2", "customer", "ann"],
    ];
    client.send(&pipeline.map(encode).concat()).await?;
    let replies = [client.reply().await?, client.reply().await?, client.reply().await?];
    let added = Wire::Bulk("2-0".into());
    ensure!(replies == [added.clone(), Wire::Integer(1), added], "{pipeline:?} returned {replies:?}");
    Ok(())
}
