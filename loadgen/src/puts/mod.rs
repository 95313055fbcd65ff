//! Writes in a closed loop, by one client for three systems: an ordered database, Redis with `WAIT`, and etcd.
//!
//! One thread, and a connection for each client. Keys have 16 bytes and values 100. A refused write ends the run with an error.
//!
//! Lives here: the loop, RESP, and the line of JSON for `benches/parts/ordered.py`. Not here: etcd's protocol (`grpc`), servers and their CPU time.

mod grpc;

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::tally::Latency;

const KEYS_COUNT: u32 = 100_000;
const VALUE: [u8; 100] = [b'v'; 100];
/// A run in which nothing comes for so long has failed.
const SILENCE_MAX: Duration = Duration::from_secs(30);

#[derive(Args, Clone, Debug)]
pub struct Puts {
    /// How to write
    #[arg(long = "to", value_enum)]
    to: System,
    /// IP:PORT of the nodes; clients take them in turn
    #[arg(long = "target", required = true, value_delimiter = ',')]
    targets: Vec<SocketAddr>,
    /// Clients
    #[arg(long = "connections", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    connections: u16,
    /// Writes in flight per client
    #[arg(long = "depth", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    depth: u16,
    /// Milliseconds after which no write begins
    #[arg(long = "duration_ms", default_value_t = 5000)]
    duration_ms: u32,
    /// Give all keys the same hash tag
    #[arg(long = "one_tag")]
    one_tag: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum System {
    /// SET in database 2
    Ordered,
    /// SET and WAIT 1 0, in one packet
    Redis,
    /// Put over gRPC
    Etcd,
}

/// Prints the figures of a run.
pub fn puts(options: &Puts) -> Result<u8, String> {
    if options.to == System::Etcd && options.depth > 1 {
        return Err("writes to etcd are not pipelined; leave out --depth".into());
    }
    let (count, seconds, latency) = run(options).map_err(|error| error.to_string())?;
    let (p50_us, p99_us) = (latency.quantile_us(0.5), latency.quantile_us(0.99));
    println!("{}", serde_json::json!({ "writes": count, "seconds": seconds, "p50_us": p50_us, "p99_us": p99_us }));
    Ok(0)
}

/// Every write that begins is awaited and counted.
fn run(options: &Puts) -> io::Result<(u64, f64, Latency)> {
    let (mut poll, mut events, mut clients) = (Poll::new()?, Events::with_capacity(1024), Vec::new());
    for (index, target) in options.targets.iter().cycle().take(options.connections.into()).enumerate() {
        let mut client = Client::connect(*target, options.to)?;
        poll.registry().register(&mut client.stream, Token(index), Interest::READABLE | Interest::WRITABLE)?;
        clients.push(client);
    }
    let (mut random, mut buffer, mut latency) = (fastrand::Rng::with_seed(1), vec![0; 64 << 10], Latency::default());
    let (begun, mut sent_count, mut done_count) = (Instant::now(), 0, 0);
    let end = begun + Duration::from_millis(options.duration_ms.into());
    while done_count < sent_count || Instant::now() < end {
        match poll.poll(&mut events, Some(SILENCE_MAX)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Ok(()) if events.is_empty() => return Err(io::Error::other("the servers have fallen silent")),
            other => other?,
        }
        for event in &events {
            let client = &mut clients[event.token().0];
            let (count, now) = (client.receive(options.to, &mut buffer)?, Instant::now());
            if count > client.sent.len() {
                return Err(io::Error::other("more answers than requests"));
            }
            client.sent.drain(..count).for_each(|sent| latency.record((now - sent).as_nanos() as u64));
            done_count += count as u64;
            while now < end && client.sent.len() < options.depth.into() {
                client.put(options.to, &key(random.u32(..KEYS_COUNT), options.one_tag));
                client.sent.push_back(now);
                sent_count += 1;
            }
            client.flush()?;
        }
    }
    Ok((done_count, begun.elapsed().as_secs_f64(), latency))
}

fn key(mut number: u32, has_tag: bool) -> [u8; 16] {
    let mut key = if has_tag { *b"{t}:000000000000" } else { *b"key:000000000000" };
    for digit in key[4..].iter_mut().rev() {
        (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
    }
    key
}

struct Client {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
    /// When each write in flight began.
    sent: VecDeque<Instant>,
    calls: grpc::Calls,
}

impl Client {
    fn connect(target: SocketAddr, system: System) -> io::Result<Self> {
        let mut stream = std::net::TcpStream::connect_timeout(&target, SILENCE_MAX)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;
        match system {
            System::Ordered => {
                let mut reply = [0; 5];
                stream.write_all(b"*2\r\n$6\r\nSELECT\r\n$1\r\n2\r\n")?;
                stream.read_exact(&mut reply)?;
                (&reply == b"+OK\r\n").then_some(()).ok_or_else(|| io::Error::other("SELECT 2 is refused"))?;
            }
            System::Redis => {}
            System::Etcd => stream.write_all(&grpc::preface())?,
        }
        stream.set_nonblocking(true)?;
        let (input, output, sent, calls) = Default::default();
        Ok(Self { stream: TcpStream::from_std(stream), input, output, sent, calls })
    }

    fn put(&mut self, system: System, key: &[u8; 16]) {
        if system == System::Etcd {
            return self.calls.put(key, &VALUE, &mut self.output);
        }
        let wait: &[u8] = if system == System::Redis { b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n" } else { b"" };
        let parts: [&[u8]; 6] = [b"*3\r\n$3\r\nSET\r\n$16\r\n", key, b"\r\n$100\r\n", &VALUE, b"\r\n", wait];
        parts.iter().for_each(|part| self.output.extend_from_slice(part));
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                written => drop(self.output.drain(..written?)),
            }
        }
        Ok(())
    }

    /// Returns how many writes were acknowledged.
    fn receive(&mut self, system: System, buffer: &mut [u8]) -> io::Result<usize> {
        let mut length = buffer.len();
        while length == buffer.len() {
            length = match self.stream.read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => 0,
                Ok(0) => return Err(io::Error::other("a server has closed its connection")),
                other => other?,
            };
            self.input.extend_from_slice(&buffer[..length]);
        }
        let (count, used) = match system {
            System::Etcd => self.calls.take(&self.input, &mut self.output),
            _ => take_lines(&self.input, system),
        }?;
        self.input.drain(..used);
        Ok(count)
    }
}

/// The writes that whole lines of RESP acknowledge, and the length of these lines.
fn take_lines(input: &[u8], system: System) -> io::Result<(usize, usize)> {
    let (mut count, mut used) = (0, 0);
    for end in memchr::memchr_iter(b'\n', input) {
        match &input[used..end] {
            b"+OK\r" => count += usize::from(system == System::Ordered),
            [b':', b'1'..=b'9', b'\r'] if system == System::Redis => count += 1,
            line => return Err(io::Error::other(format!("a write is answered with {:?}", String::from_utf8_lossy(line)))),
        }
        used = end + 1;
    }
    Ok((count, used))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_confirmed_write_counts() {
        assert_eq!(take_lines(b"+OK\r\n+OK\r\n+O", System::Ordered).unwrap(), (2, 10));
        assert_eq!(take_lines(b"+OK\r\n:2\r\n+OK\r\n", System::Redis).unwrap(), (1, 14));
        assert!(take_lines(b"+OK\r\n:0\r\n", System::Redis).is_err());
        assert!(take_lines(b"-CLUSTERDOWN\r\n", System::Ordered).is_err());
    }
}
