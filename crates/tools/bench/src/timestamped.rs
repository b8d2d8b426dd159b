//! Entries whose values begin with a timestamp, from which a consumer computes their latency.

use std::time::Duration;

use anyhow::{Context, Result};
use rivermark_resp::encode;

use crate::arguments::{BenchArguments, Shape, Target};
use crate::connection::Connection;

const TIMESTAMP_BYTES: usize = 12;

/// Writes pipelines of such entries to one stream.
pub struct Writer {
    key: String,
    filler: String,
    maxlen: String,
    pub pipeline: usize,
    wait: Vec<u8>,
}

impl Writer {
    pub fn new(key: &str, target: &Target, shape: Shape, arguments: &BenchArguments) -> Self {
        Self {
            key: key.to_owned(),
            filler: "x".repeat(arguments.payload_bytes().saturating_sub(TIMESTAMP_BYTES)),
            maxlen: arguments.maxlen().to_string(),
            pipeline: shape.pipeline,
            wait: target.wait(),
        }
    }

    /// Sends one pipeline and waits for its replies. Returns how many of them were errors.
    pub async fn write(&self, connection: &mut Connection, timestamp: Duration) -> Result<u64> {
        let value = format!("{:0TIMESTAMP_BYTES$}{}", timestamp.as_micros(), self.filler);
        let entry = encode(&["XADD", &self.key, "MAXLEN", "~", &self.maxlen, "*", "f", &value]);
        connection.write(entry.repeat(self.pipeline), self.pipeline, &self.wait).await
    }
}

/// The timestamp in an entry's value, in microseconds.
pub fn timestamp_us(value: &[u8]) -> Result<u64> {
    let digits = value.get(..TIMESTAMP_BYTES).and_then(|digits| str::from_utf8(digits).ok());
    digits.and_then(|digits| digits.parse().ok()).context("an entry's value does not start with a timestamp")
}
