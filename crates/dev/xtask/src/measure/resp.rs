//! A RESP client that does little work for each entry, so that it does not limit what it measures. Where a reply
//! is known in advance, it is compared as bytes instead of being parsed.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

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

    /// Reads so many replies of any kind.
    pub fn skip_replies(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            self.read_line()?;
            // Nulls have the length -1.
            let length = String::from_utf8_lossy(&self.line[1..]).trim_end().parse::<usize>();
            match (self.line[0], length) {
                (b'*', Ok(items)) => self.skip_replies(items)?,
                (b'$', Ok(bytes)) => self.reader.read_exact(&mut vec![0; bytes + 2])?,
                _ => {}
            }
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
