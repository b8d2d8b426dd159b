//! A RESP client that does little work for each entry, so that it does not limit what it measures. Where a reply
//! is known in advance, it is compared as bytes instead of being parsed.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

const TIMEOUT: Duration = Duration::from_secs(120);
const BUFFER_BYTES: usize = 64 * 1024;

pub struct Connection {
    reader: BufReader<TcpStream>,
    line: Vec<u8>,
}

impl Connection {
    /// Connects to a port on loopback.
    pub fn open(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).with_context(|| format!("port {port}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self { reader: BufReader::with_capacity(BUFFER_BYTES, stream), line: Vec::new() })
    }

    pub fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.reader.get_mut().write_all(bytes)?)
    }

    /// Sends a command whose words are separated by blanks, and whose reply is a number or a string.
    pub fn call(&mut self, line: &str) -> Result<String> {
        self.send(&command(line))?;
        self.read_line().with_context(|| line.to_owned())?;
        let text = String::from_utf8_lossy(&self.line[1..]).trim_end().to_owned();
        if self.line[0] != b'$' {
            return Ok(text);
        }
        let mut bytes = vec![0; text.parse::<usize>()? + 2];
        self.reader.read_exact(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).trim_end().to_owned())
    }

    /// Reads the replies to so many XADDs.
    pub fn skip_ids(&mut self, count: u64) -> Result<()> {
        (0..2 * count).try_for_each(|_| self.read_line())
    }

    /// Reads exactly these bytes.
    pub fn expect(&mut self, mut expected: &[u8]) -> Result<()> {
        while !expected.is_empty() {
            let received = self.reader.fill_buf()?;
            ensure!(!received.is_empty(), "the server closed the connection");
            let length = received.len().min(expected.len());
            if received[..length] != expected[..length] {
                let same = received.iter().zip(expected).take_while(|(one, other)| one == other).count();
                let shown =
                    |bytes: &[u8]| bytes[same..bytes.len().min(same + 200)].escape_ascii().to_string();
                bail!("a reply has \"{}\" instead of \"{}\"", shown(received), shown(expected));
            }
            self.reader.consume(length);
            expected = &expected[length..];
        }
        Ok(())
    }

    fn read_line(&mut self) -> Result<()> {
        self.line.clear();
        ensure!(self.reader.read_until(b'\n', &mut self.line)? > 0, "the server closed the connection");
        ensure!(self.line[0] != b'-', "{}", String::from_utf8_lossy(&self.line).trim_end());
        Ok(())
    }
}

/// Encodes a command whose words are separated by blanks.
pub fn command(line: &str) -> Vec<u8> {
    rivermark_resp::encode(&line.split(' ').collect::<Vec<_>>())
}

/// The beginning of an XADD, up to its key.
pub fn xadd_head(key: &str) -> Vec<u8> {
    format!("*5\r\n$4\r\nXADD\r\n${}\r\n{key}\r\n", key.len()).into_bytes()
}

/// Appends an XADD of an entry with the field `f`.
pub fn push_xadd(bytes: &mut Vec<u8>, head: &[u8], id: &str, value: &[u8]) {
    bytes.extend_from_slice(head);
    push_entry_words(bytes, id, "", value);
}

/// Appends such an entry as replies have it.
pub fn push_entry(bytes: &mut Vec<u8>, id: &str, value: &[u8]) {
    bytes.extend_from_slice(b"*2\r\n");
    push_entry_words(bytes, id, "*2\r\n", value);
}

fn push_entry_words(bytes: &mut Vec<u8>, id: &str, after_id: &str, value: &[u8]) {
    let words = format!("${}\r\n{id}\r\n{after_id}$1\r\nf\r\n${}\r\n", id.len(), value.len());
    bytes.extend_from_slice(words.as_bytes());
    bytes.extend_from_slice(value);
    bytes.extend_from_slice(b"\r\n");
}
