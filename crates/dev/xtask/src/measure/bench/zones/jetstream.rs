//! JetStream between zones: a stream and a pull consumer with three replicas each, and `sync_interval: always`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::{PAUSE, median};
use crate::measure::bench::delay::start_proxy;
use crate::measure::launchers::Disk;
use crate::measure::servers::{NATS_PORT, NatsSync, start_nats, wait_until};
use crate::tools::PYTHON_BENCH;

const NODES: u16 = 3;
const TIMEOUT: Duration = Duration::from_secs(5);
const PULL: &str = "$JS.API.CONSUMER.MSG.NEXT.jobs.workers";

/// Returns the time of a publication, and that from a publication until a waiting consumer has the message.
pub(super) fn measure(data: &Path, round_trip: Duration, disk: &Disk) -> Result<(Duration, Duration)> {
    let program = PYTHON_BENCH.find()?.with_file_name("nats-server");
    let through_proxy = |port| Ok(start_proxy(port, round_trip)?);
    let _servers =
        start_nats(|| disk.command(&program), data, NATS_PORT, NODES, NatsSync::Always, through_proxy)?;
    request("STREAM.CREATE.jobs", &json!({"name": "jobs", "subjects": ["jobs"], "num_replicas": NODES}))?;
    let consumer =
        json!({"durable_name": "workers", "ack_policy": "explicit", "ack_wait": 3_600_000_000_000_u64});
    request("CONSUMER.DURABLE.CREATE.jobs.workers", &json!({"stream_name": "jobs", "config": consumer}))?;
    let leader_of =
        |subject| anyhow::Ok(request(subject, &json!({}))?["cluster"]["leader"].as_str().map(str::to_owned));
    let leader = leader_of("STREAM.INFO.jobs")?.context("the stream has no leader")?;
    wait_until("timed out waiting for the consumer to move to the stream's leader", || {
        let has_moved =
            leader_of("CONSUMER.INFO.jobs.workers").is_ok_and(|other| other.as_ref() == Some(&leader));
        if !has_moved {
            drop(request("CONSUMER.LEADER.STEPDOWN.jobs.workers", &json!({})));
            sleep(Duration::from_secs(1));
        }
        has_moved
    })?;
    let port = NATS_PORT + 2 * leader.trim_start_matches('n').parse::<u16>()?;
    let mut producer = Client::open(port)?;
    let mut worker = Client::open(port)?;
    let hand_over = median(|| {
        worker.publish(PULL, r#"{"batch": 1}"#)?;
        sleep(PAUSE);
        let began = Instant::now();
        producer.publish("jobs", "job")?;
        ensure!(worker.next_message()? == "job", "the consumer has got no job");
        let took = began.elapsed();
        producer.next_message().map(|_| took)
    })?;
    let publish = median(|| {
        sleep(PAUSE);
        let began = Instant::now();
        producer.publish("jobs", "job")?;
        ensure!(producer.next_message()?.contains("\"seq\""), "the publication has failed");
        Ok(began.elapsed())
    })?;
    Ok((publish, hand_over))
}

/// Repeats a request of JetStream's API until it succeeds, which it does not during elections.
fn request(subject: &str, body: &Value) -> Result<Value> {
    let attempt = || {
        let mut client = Client::open(NATS_PORT)?;
        client.publish(&format!("$JS.API.{subject}"), &body.to_string())?;
        anyhow::Ok(serde_json::from_str::<Value>(&client.next_message()?)?)
    };
    let mut response = None;
    wait_until("timed out waiting for JetStream", || {
        response = attempt().ok().filter(|it| it.get("error").is_none());
        response.is_some()
    })?;
    response.context("JetStream has not responded")
}

/// A connection that gets the replies to what it publishes.
struct Client {
    reader: BufReader<TcpStream>,
    inbox: String,
}

impl Client {
    fn open(port: u16) -> Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let inbox = format!("inbox.{}", stream.local_addr()?.port());
        stream.write_all(format!("CONNECT {{\"verbose\": false}}\r\nSUB {inbox} 1\r\n").as_bytes())?;
        Ok(Self { reader: BufReader::new(stream), inbox })
    }

    fn publish(&mut self, subject: &str, body: &str) -> Result<()> {
        let message = format!("PUB {subject} {} {}\r\n{body}\r\n", self.inbox, body.len());
        Ok(self.reader.get_mut().write_all(message.as_bytes())?)
    }

    fn next_message(&mut self) -> Result<String> {
        let mut line = String::new();
        while !line.starts_with("MSG ") {
            if line.starts_with("PING") {
                self.reader.get_mut().write_all(b"PONG\r\n")?;
            }
            line.clear();
            ensure!(self.reader.read_line(&mut line)? > 0, "nats-server has closed the connection");
        }
        let length: usize = line.split_whitespace().next_back().context("a message has a length")?.parse()?;
        let mut body = vec![0; length + 2];
        self.reader.read_exact(&mut body)?;
        Ok(String::from_utf8_lossy(&body[..length]).into_owned())
    }
}
