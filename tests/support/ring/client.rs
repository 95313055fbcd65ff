//! A memcached client that parses the replies, and whose values name their keys.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A client with bounded waits.
pub struct Client {
    stream: BufReader<TcpStream>,
}

impl Client {
    pub fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(Duration::from_secs(70))).unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream: BufReader::new(stream) }
    }

    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.get_mut().write_all(bytes).unwrap();
    }

    pub fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        line.trim_end().into()
    }

    pub fn read_bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes
    }

    /// A request, and the one line that answers it.
    pub fn line(&mut self, request: &str) -> String {
        self.send(request.as_bytes());
        self.read_line()
    }

    pub fn set(&mut self, key: &str) -> String {
        let value = value_of(key);
        self.line(&format!("set {key} 0 0 {}\r\n{value}\r\n", value.len()))
    }

    pub fn get(&mut self, key: &str) -> Option<String> {
        self.get_many(&[key.to_string()]).pop().map(|(_, value)| value)
    }

    /// The keys that are there, with their values.
    pub fn get_many(&mut self, keys: &[String]) -> Vec<(String, String)> {
        self.send(format!("get {}\r\n", keys.join(" ")).as_bytes());
        let mut found = Vec::new();
        loop {
            let line = self.read_line();
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["END"] => return found,
                ["VALUE", key, _, bytes] => {
                    let bytes: usize = bytes.parse().unwrap();
                    let mut value = self.read_bytes(bytes + 2);
                    value.truncate(bytes);
                    found.push((key.to_string(), String::from_utf8(value).unwrap()));
                }
                _ => panic!("{line}"),
            }
        }
    }

    pub fn meta_get(&mut self, key: &str) -> Option<String> {
        let line = self.line(&format!("mg {key} v\r\n"));
        let bytes: usize = line.strip_prefix("VA ")?.parse().unwrap();
        let mut value = self.read_bytes(bytes + 2);
        value.truncate(bytes);
        String::from_utf8(value).ok()
    }

    pub fn binary_get(&mut self, key: &str) -> Option<String> {
        let mut request = vec![0x80, 0];
        request.extend_from_slice(&(key.len() as u16).to_be_bytes());
        request.extend_from_slice(&[0; 4]);
        request.extend_from_slice(&(key.len() as u32).to_be_bytes());
        request.extend_from_slice(&[0; 12]);
        request.extend_from_slice(key.as_bytes());
        self.send(&request);
        let head = self.read_bytes(24);
        let length = u32::from_be_bytes([head[8], head[9], head[10], head[11]]) as usize;
        let body = self.read_bytes(length);
        (head[6..8] == [0, 0]).then(|| String::from_utf8(body[4..].to_vec()).unwrap())
    }

    /// The CAS token of a key.
    pub fn gets(&mut self, key: &str) -> Option<u64> {
        let line = self.line(&format!("gets {key}\r\n"));
        let words: Vec<&str> = line.split(' ').collect();
        let ["VALUE", _, _, bytes, token] = words[..] else { return None };
        self.read_bytes(bytes.parse::<usize>().unwrap() + 2);
        assert_eq!(self.read_line(), "END");
        token.parse().ok()
    }

    pub fn stats(&mut self, group: &str) -> Vec<(String, String)> {
        self.send(format!("{}\r\n", format!("stats {group}").trim_end()).as_bytes());
        let mut stats = Vec::new();
        loop {
            let line = self.read_line();
            if line == "END" {
                return stats;
            }
            let rest = line.strip_prefix("STAT ").unwrap_or_else(|| panic!("{line}"));
            let (name, value) = rest.split_once(' ').unwrap();
            stats.push((name.into(), value.into()));
        }
    }

    pub fn stat(&mut self, group: &str, name: &str) -> String {
        let stats = self.stats(group);
        stats.iter().find(|(found, _)| found == name).unwrap_or_else(|| panic!("no {name} in {stats:?}")).1.clone()
    }

    /// Waits until every member is there and lacks nothing.
    pub fn settled(&mut self, seconds: u32) -> String {
        self.stat(&format!("handoff wait {seconds}"), "settled")
    }

    /// Reads until the other side closes.
    pub fn read_to_end(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let _ = self.stream.read_to_end(&mut bytes);
        bytes
    }
}

/// The value that a key is given: it names the key.
pub fn value_of(key: &str) -> String {
    format!("{key}={}", "v".repeat(key.len() % 7))
}
