//! Streams, pipelines and transactions with the current fred, which is published without its tests.

use std::collections::HashMap;

use current_fred::prelude::*;
use current_fred::types::RespVersion;

type Entries = Vec<(String, HashMap<String, usize>)>;

/// A client for each version of the protocol, and a dozen new keys for it.
async fn clients(scheme: &str, prefix: &str) -> Result<Vec<(Client, Vec<String>)>, Error> {
    let port = std::env::var("FRED_REDIS_CLUSTER_PORT").expect("run.py names the port");
    let mut clients = Vec::new();
    for version in [RespVersion::RESP2, RespVersion::RESP3] {
        let keys = (0..12).map(|number| format!("{prefix}:{version:?}:{number}")).collect();
        let config = Config { version, ..Config::from_url(&format!("{scheme}://127.0.0.1:{port}"))? };
        let client = Builder::from_config(config).build()?;
        client.init().await?;
        clients.push((client, keys));
    }
    Ok(clients)
}

async fn queue(batch: &impl StreamsInterface, keys: &[String]) -> Result<(), Error> {
    for (number, key) in keys.iter().enumerate() {
        let _: Value = batch.xadd(key, false, None, "*", ("n", number.to_string())).await?;
    }
    Ok(())
}

/// Reads and acknowledges the one entry of each stream through a group.
async fn consume(client: &Client, keys: &[String], ids: Vec<String>) -> Result<(), Error> {
    assert_eq!(ids.len(), keys.len());
    for (number, (key, id)) in keys.iter().zip(ids).enumerate() {
        let () = client.xgroup_create(key, "g", "0", false).await?;
        let read: HashMap<String, Entries> =
            client.xreadgroup_map("g", "c", None, None, false, key, ">").await?;
        assert_eq!(read[key], [(id.clone(), [("n".to_owned(), number)].into())]);
        assert_eq!(client.xack::<u32, _, _, _>(key, "g", id).await?, 1);
    }
    Ok(())
}

async fn pipeline(scheme: &str) -> Result<(), Error> {
    for (client, keys) in clients(scheme, "pipeline").await? {
        let pipeline = client.pipeline();
        queue(&pipeline, &keys).await?;
        consume(&client, &keys, pipeline.all().await?).await?;
    }
    Ok(())
}

async fn transaction(scheme: &str, prefix: &str) -> Result<(), Error> {
    for (client, keys) in clients(scheme, prefix).await? {
        let transaction = client.multi();
        queue(&transaction, &keys).await?;
        consume(&client, &keys, transaction.exec(true).await?).await?;
    }
    Ok(())
}

#[tokio::test]
async fn plain_pipelines_span_shards() -> Result<(), Error> {
    pipeline("redis").await
}

#[tokio::test]
async fn plain_transactions_span_shards() -> Result<(), Error> {
    transaction("redis", "transaction").await
}

#[tokio::test]
async fn cluster_pipelines_span_shards() -> Result<(), Error> {
    pipeline("redis-cluster").await
}

/// The cluster client itself insists on one node.
#[tokio::test]
async fn cluster_transactions_work_with_a_hash_tag() -> Result<(), Error> {
    transaction("redis-cluster", "{transaction}").await
}
