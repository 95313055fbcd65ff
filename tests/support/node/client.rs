//! A client that sends bytes and compares the replies byte by byte.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A client over any stream, with bounded waits.
pub struct Client<S = TcpStream> {
    pub stream: S,
}

impl Client<TcpStream> {
    pub fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
        stream.set_write_timeout(Some(Duration::from_secs(10))).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream }
    }
}

impl<S: Read + Write> Client<S> {
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.stream.write_all(bytes.as_ref()).unwrap();
    }

    /// Reads exactly what is expected.
    #[track_caller]
    pub fn expect(&mut self, expected: impl AsRef<[u8]>) {
        let expected = expected.as_ref();
        let mut received = vec![0; expected.len()];
        let mut filled = 0;
        while filled < received.len() {
            match self.stream.read(&mut received[filled..]) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) => panic!("{error} after {:?}", String::from_utf8_lossy(&received[..filled])),
            }
        }
        let (got, wanted) = (&received[..filled], expected);
        assert!(got == wanted, "got {:?}, wanted {:?}", Short(got), Short(wanted));
    }

    /// Sends a request and reads its expected reply.
    #[track_caller]
    pub fn ask(&mut self, request: impl AsRef<[u8]>, expected: impl AsRef<[u8]>) {
        self.send(request);
        self.expect(expected);
    }

    /// Reads up to and with the end of file.
    pub fn read_to_end(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        // A reset behind the last byte is an end too.
        let _ = self.stream.read_to_end(&mut bytes);
        bytes
    }

    /// Reads one line.
    pub fn line(&mut self) -> String {
        let (mut line, mut byte) = (Vec::new(), [0]);
        while !line.ends_with(b"\r\n") {
            assert_eq!(self.stream.read(&mut byte).unwrap(), 1, "closed after {:?}", String::from_utf8_lossy(&line));
            line.push(byte[0]);
        }
        String::from_utf8_lossy(&line[..line.len() - 2]).into_owned()
    }

    /// Reads lines up to and with `last`.
    pub fn lines_until(&mut self, last: &str) -> Vec<String> {
        let mut lines = Vec::new();
        while lines.last().is_none_or(|line| line != last) {
            lines.push(self.line());
        }
        lines
    }

    /// The figure of that name in `stats GROUP`.
    pub fn stat(&mut self, group: &str, name: &str) -> String {
        self.send(format!("stats {group}").trim_end().to_string() + "\r\n");
        let lines = self.lines_until("END");
        let prefix = format!("STAT {name} ");
        let line = lines.iter().find_map(|line| line.strip_prefix(&prefix));
        line.unwrap_or_else(|| panic!("no {name} in {lines:?}")).to_string()
    }
}

/// Bytes for a message: the beginning and the end.
struct Short<'a>(&'a [u8]);

impl std::fmt::Debug for Short<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0.len() {
            0..=400 => write!(f, "{:?}", String::from_utf8_lossy(self.0)),
            length => write!(
                f,
                "{:?} ... {:?} ({length} bytes)",
                String::from_utf8_lossy(&self.0[..200]),
                String::from_utf8_lossy(&self.0[length - 100..])
            ),
        }
    }
}
