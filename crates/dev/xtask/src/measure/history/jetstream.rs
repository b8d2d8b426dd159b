//! As much of the NATS protocol as it takes to fill a JetStream stream and to ask about it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::measure::servers::wait_until;

/// The one stream. Its subjects stand for the keys of the other brokers.
const STREAM: &str = "history";
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(60);
/// A request to a cluster without a leader gets no reply.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

pub struct Client {
    reader: BufReader<TcpStream>,
    /// The subject of the replies, which no other connection has.
    inbox: String,
}

impl Client {
    pub fn open(port: u16) -> Result<Self> {
        let mut stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(PUBLISH_TIMEOUT))?;
        let inbox = format!("inbox.{port}.{}", stream.local_addr()?.port());
        stream.write_all(format!("CONNECT {{\"verbose\":false}}\r\nSUB {inbox} 1\r\n").as_bytes())?;
        Ok(Self { reader: BufReader::new(stream), inbox })
    }

    /// Appends a message for a key.
    pub fn push(&self, bytes: &mut Vec<u8>, key: &str, value: &[u8]) {
        bytes.extend_from_slice(format!("PUB {STREAM}.{key} {} {}\r\n", self.inbox, value.len()).as_bytes());
        bytes.extend_from_slice(value);
        bytes.extend_from_slice(b"\r\n");
    }

    /// Sends messages, and waits until so many are acknowledged.
    pub fn publish(&mut self, bytes: &[u8], count: u64) -> Result<()> {
        self.reader.get_mut().write_all(bytes)?;
        for _ in 0..count {
            let reply = self.reply()?;
            ensure!(reply.starts_with(b"{\"stream\""), "{}", reply.escape_ascii());
        }
        Ok(())
    }

    fn reply(&mut self) -> Result<Vec<u8>> {
        loop {
            let mut line = String::new();
            ensure!(self.reader.read_line(&mut line)? > 0, "nats-server closed the connection");
            ensure!(!line.starts_with("-ERR"), "{line}");
            if line.starts_with("PING") {
                self.reader.get_mut().write_all(b"PONG\r\n")?;
            } else if line.starts_with("MSG") {
                let length = line.trim_end().rsplit(' ').next().context("a message has a length")?;
                let mut payload = vec![0; length.parse::<usize>()? + 2];
                self.reader.read_exact(&mut payload)?;
                return Ok(payload);
            }
        }
    }
}

/// Calls `$JS.API.STREAM.<operation>` for the stream.
pub fn request(port: u16, operation: &str, body: &str) -> Result<Value> {
    let mut client = Client::open(port)?;
    let message =
        format!("PUB $JS.API.STREAM.{operation}.{STREAM} {} {}\r\n{body}\r\n", client.inbox, body.len());
    client.reader.get_ref().set_read_timeout(Some(REQUEST_TIMEOUT))?;
    client.reader.get_mut().write_all(message.as_bytes())?;
    let reply: Value = serde_json::from_slice(&client.reply()?)?;
    ensure!(reply["error"].is_null(), "JetStream's {operation}: {}", reply["error"]);
    Ok(reply)
}

pub fn create_stream(port: u16) -> Result<()> {
    let body =
        format!(r#"{{"name":"{STREAM}","subjects":["{STREAM}.>"],"storage":"file","num_replicas":3}}"#);
    wait_until("timed out creating the JetStream stream", || request(port, "CREATE", &body).is_ok())?;
    wait_for_replicas(port)
}

/// Waits until the stream has a leader, and both followers have all of its messages.
pub fn wait_for_replicas(port: u16) -> Result<()> {
    let has_all = |replica: &Value| replica["current"] == true && replica["lag"].as_u64().unwrap_or(0) == 0;
    wait_until("timed out waiting for the replicas of the JetStream stream", || {
        request(port, "INFO", "").is_ok_and(|info| {
            let replicas = info["cluster"]["replicas"].as_array();
            replicas.is_some_and(|replicas| replicas.len() == 2 && replicas.iter().all(has_all))
        })
    })
}
