//! Publishes to NATS JetStream. Each stream has one subject.

use std::time::Duration;

use anyhow::{Context, Result};
use async_nats::jetstream::{self, stream};
use bytes::Bytes;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::measurement::{Measurement, Part, Window};

/// How long a new cluster may take to agree on its streams.
const READY_WITHIN: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);

/// Measures acknowledged messages per second, and the time from sending a pipeline to its last
/// acknowledgement.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    let context = connect(target, 0).await?;
    for stream in 0..arguments.streams() {
        prepare(&context, &arguments.key(stream), target, arguments).await?;
    }
    let window = Window::begin(arguments);
    let mut connections = JoinSet::new();
    for number in 0..shape.connections {
        let context = connect(target, number).await?;
        let subjects: Vec<String> =
            (0..shape.pipeline).map(|position| subject(&arguments.key(number + position))).collect();
        let payload = Bytes::from(arguments.value());
        connections.spawn(async move { publish(&context, &subjects, &payload, window).await });
    }
    Measurement::of_all(window, connections).await
}

async fn connect(target: &Target, number: usize) -> Result<jetstream::Context> {
    let address = target.address(number);
    let client = async_nats::connect(address).await.with_context(|| format!("connecting to {address}"))?;
    Ok(jetstream::new(client))
}

/// The name of a key's stream and of its subject, without colons.
fn subject(key: &str) -> String {
    key.replace(':', "-")
}

async fn prepare(
    context: &jetstream::Context,
    key: &str,
    target: &Target,
    arguments: &BenchArguments,
) -> Result<()> {
    let config = stream::Config {
        name: subject(key),
        subjects: vec![subject(key)],
        num_replicas: target.replicas,
        max_messages: i64::try_from(arguments.maxlen())?,
        ..Default::default()
    };
    let creation = async {
        while let Err(error) = context.get_or_create_stream(config.clone()).await {
            tokio::time::sleep(PAUSE).await;
            drop(error);
        }
    };
    tokio::time::timeout(READY_WITHIN, creation)
        .await
        .with_context(|| format!("timed out creating the JetStream stream for {key}"))
}

async fn publish(
    context: &jetstream::Context,
    subjects: &[String],
    payload: &Bytes,
    window: Window,
) -> Result<Part> {
    let mut part = Part::default();
    let mut acknowledgements = Vec::with_capacity(subjects.len());
    while !window.is_over() {
        let sent_at = std::time::Instant::now();
        for subject in subjects {
            acknowledgements.push(context.publish(subject.clone(), payload.clone()).await?);
        }
        for acknowledgement in acknowledgements.drain(..) {
            acknowledgement.await?;
        }
        part.count(window, subjects.len() as u64, 0, sent_at);
    }
    Ok(part)
}
