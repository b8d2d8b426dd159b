//! Publishes to RabbitMQ with confirms. Each stream is a quorum queue, which confirms once a majority has synced.

use std::collections::BTreeSet;
use std::time::Instant;

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::{BasicPublishArguments, Channel, ConfirmSelectArguments, QueueDeclareArguments};
use amqprs::connection::{Connection, OpenConnectionArguments};
use amqprs::error::Error;
use amqprs::{Ack, BasicProperties, Cancel, CloseChannel, FieldTable, FieldValue, Nack, Return};
use anyhow::{Context, Result};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::measurement::{Measurement, Part, Window};

/// Measures confirmed messages per second, and the time from sending a pipeline to its last confirm.
pub async fn measure(target: &Target, shape: Shape, arguments: &BenchArguments) -> Result<Measurement> {
    let mut publishers = Vec::new();
    for number in 0..shape.connections {
        let address = target.address(number);
        publishers.push(Publisher::open(address).await.with_context(|| format!("connecting to {address}"))?);
    }
    for stream in 0..arguments.streams() {
        publishers[0].declare(&arguments.key(stream), arguments.maxlen()).await?;
    }
    let window = Window::begin(arguments);
    let mut connections = JoinSet::new();
    for (number, publisher) in publishers.into_iter().enumerate() {
        let queues = (0..shape.pipeline).map(|position| arguments.key(number + position)).collect();
        connections.spawn(publisher.publish(queues, vec![b'x'; arguments.payload_bytes()], window));
    }
    Measurement::of_all(window, connections).await
}

struct Publisher {
    connection: Connection,
    channel: Channel,
    confirms: mpsc::UnboundedReceiver<Option<Ack>>,
}

impl Publisher {
    async fn open(address: &str) -> Result<Self> {
        let (host, port) = address.rsplit_once(':').context("the address must be host:port")?;
        let connection =
            Connection::open(&OpenConnectionArguments::new(host, port.parse()?, "guest", "guest")).await?;
        let channel = connection.open_channel(None).await?;
        let (sender, confirms) = mpsc::unbounded_channel();
        channel.register_callback(Confirms(sender)).await?;
        channel.confirm_select(ConfirmSelectArguments::default()).await?;
        Ok(Self { connection, channel, confirms })
    }

    async fn declare(&self, queue: &str, length_max: u64) -> Result<()> {
        let mut options = FieldTable::new();
        options.insert("x-queue-type".try_into()?, "quorum".into());
        options.insert("x-queue-leader-locator".try_into()?, "balanced".into());
        options.insert("x-max-length".try_into()?, FieldValue::l(length_max.try_into()?));
        let declared = QueueDeclareArguments::durable_client_named(queue).arguments(options).finish();
        self.channel.queue_declare(declared).await?;
        Ok(())
    }

    async fn publish(mut self, queues: Vec<String>, payload: Vec<u8>, window: Window) -> Result<Part> {
        let (mut part, mut tag, mut unconfirmed) = (Part::default(), 0, BTreeSet::new());
        while !window.is_over() {
            let sent_at = Instant::now();
            for queue in &queues {
                let to = BasicPublishArguments::new("", queue).mandatory(true).finish();
                self.channel.basic_publish(BasicProperties::default(), payload.clone(), to).await?;
                tag += 1;
                unconfirmed.insert(tag);
            }
            while !unconfirmed.is_empty() {
                let ack = self.confirms.recv().await.flatten().context("RabbitMQ refused a message")?;
                let first = if ack.mutiple() { 0 } else { ack.delivery_tag() };
                unconfirmed.retain(|tag| !(first..=ack.delivery_tag()).contains(tag));
            }
            part.count(window, queues.len() as u64, 0, sent_at);
        }
        self.channel.close().await?;
        self.connection.close().await?;
        Ok(part)
    }
}

/// Passes on each confirm, and `None` for any kind of refusal.
struct Confirms(mpsc::UnboundedSender<Option<Ack>>);

#[async_trait::async_trait]
impl ChannelCallback for Confirms {
    async fn publish_ack(&mut self, _: &Channel, ack: Ack) {
        let _ = self.0.send(Some(ack));
    }

    async fn publish_nack(&mut self, _: &Channel, _: Nack) {
        let _ = self.0.send(None);
    }

    async fn publish_return(&mut self, _: &Channel, _: Return, _: BasicProperties, _: Vec<u8>) {
        let _ = self.0.send(None);
    }

    async fn close(&mut self, _: &Channel, _: CloseChannel) -> Result<(), Error> {
        let _ = self.0.send(None);
        Ok(())
    }

    async fn cancel(&mut self, _: &Channel, _: Cancel) -> Result<(), Error> {
        Ok(())
    }

    async fn flow(&mut self, _: &Channel, active: bool) -> Result<bool, Error> {
        Ok(active)
    }
}
