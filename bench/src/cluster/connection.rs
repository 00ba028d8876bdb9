//! A connection to another server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use super::ours::Result;

/// Reads answers by lines and by bytes.
pub(crate) struct Connection {
    writer: TcpStream,
    reader: BufReader<TcpStream>,
    /// A number that the protocol remembers. 0 at first.
    pub(crate) count: u64,
    /// A position that the protocol remembers. Empty at first.
    pub(crate) position: String,
}

impl Connection {
    /// Connects to a port of the loopback interface. Reading fails when nothing arrives for `answered_within`.
    pub(crate) fn open(port: u16, answered_within: Duration) -> Result<Self> {
        let writer = TcpStream::connect(("127.0.0.1", port))?;
        writer.set_nodelay(true)?;
        writer.set_read_timeout(Some(answered_within))?;
        let reader = BufReader::with_capacity(1 << 20, writer.try_clone()?);
        Ok(Self { writer, reader, count: 0, position: String::new() })
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.writer.write_all(bytes)?)
    }

    /// Reads a line. Fails if it tells an error.
    pub(crate) fn line(&mut self) -> Result<String> {
        let mut line = Vec::new();
        self.reader.read_until(b'\n', &mut line)?;
        let line = String::from_utf8_lossy(&line).trim_end().to_owned();
        if line.is_empty() || line.starts_with('-') {
            Err(format!("the server says {line:?}").into())
        } else {
            Ok(line)
        }
    }

    pub(crate) fn bytes(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.reader.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a value and the end of its line. Returns the beginning of the value.
    pub(crate) fn value(&mut self, length: usize) -> Result<[u8; 8]> {
        let mut beginning = [0; 8];
        self.reader.read_exact(&mut beginning)?;
        let mut left = (length + 2).saturating_sub(beginning.len());
        while left > 0 {
            let have = self.reader.fill_buf()?.len().min(left);
            if have == 0 {
                return Err("the server closed the connection".into());
            }
            self.reader.consume(have);
            left -= have;
        }
        Ok(beginning)
    }

    /// Waits until `mark` arrives, and returns how often it has arrived. So answers are counted without reading them.
    pub(crate) fn marks(&mut self, mark: u8) -> Result<u32> {
        loop {
            let answers = self.reader.fill_buf()?;
            let length = answers.len();
            if length == 0 || (answers[0] == b'-' && answers.get(1).is_some_and(u8::is_ascii_uppercase)) {
                return Err("the server refuses".into());
            }
            let marks = answers.iter().filter(|byte| **byte == mark).count();
            self.reader.consume(length);
            if marks > 0 {
                return Ok(u32::try_from(marks)?);
            }
        }
    }
}
