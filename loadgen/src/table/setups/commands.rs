//! A client for any sequence of Redis commands, with the shape of valkey-benchmark: one thread, and each connection sends a batch
//! and awaits all its replies.
//!
//! Its connections outlast the rounds, and a round ends with nothing in flight. An error or a nil, also inside the reply of EXEC,
//! fails the round: both are cheaper than the work.
//!
//! Lives here: templates, the loop, single calls, and the slots of a cluster. Not here: the commands (`plan`).

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use setups::REDIS_LOAD;
use socket2::SockRef;

use crate::doors::elements::digits;
use crate::doors::resp;
use crate::doors::syntax::{line, number};
use crate::interrupt;

/// A load. All its steps for one number count as one request.
pub struct Commands {
    pub name: &'static str,
    pub database: u8,
    pub script: Option<&'static str>,
    /// Sent once for each number before the rounds, so that a slow server works on as many keys as a fast one.
    pub stored: &'static [Step],
    /// The steps of each connection of a client.
    pub connections: &'static [&'static [Step]],
}

pub struct Step {
    /// `#` stands for the request's number, `VALUE` for a value, and `DIGEST` for the script's SHA-1.
    pub command: &'static str,
    /// The beginning of a right reply.
    pub reply: &'static str,
}

/// A server, and the numbers of the keys that clients send to it.
pub struct Route {
    address: SocketAddr,
    numbers: Rc<[u32]>,
}

pub struct Clients {
    poll: Poll,
    clients: Vec<Client>,
    rng: fastrand::Rng,
}

struct Client {
    pipelines: Vec<Pipeline>,
    numbers: Rc<[u32]>,
}

/// A connection that repeats some steps.
struct Pipeline {
    connection: Connection,
    steps: &'static [Step],
    template: Vec<u8>,
    /// Offsets of the request's number in `template`.
    number_offsets: Vec<usize>,
    output: Vec<u8>,
    sent_count: usize,
    replies_count: usize,
}

/// The socket blocks until it joins a poll. A write cannot fail for lack of room then: a batch is smaller than its buffer.
pub struct Connection {
    stream: mio::net::TcpStream,
    input: Box<[u8]>,
    input_bytes: usize,
}

impl Clients {
    /// Stores the load's keys, and deals its connections out over the routes.
    pub fn connect(routes: &[Route], commands: &Commands, connections_count: usize) -> Result<Self, String> {
        routes.iter().try_for_each(|route| route.store(commands))?;
        let poll = Poll::new().map_err(told)?;
        let width = commands.connections.len();
        let mut clients = Vec::new();
        for route in routes.iter().cycle().take(connections_count / width) {
            let mut pipelines = Vec::new();
            for steps in commands.connections {
                let mut pipeline = Pipeline::open(route.address, commands, steps)?;
                let token = Token(clients.len() * width + pipelines.len());
                let stream = &mut pipeline.connection.stream;
                SockRef::from(&*stream).set_nonblocking(true).map_err(told)?;
                poll.registry().register(stream, token, Interest::READABLE).map_err(told)?;
                pipelines.push(pipeline);
            }
            clients.push(Client { pipelines, numbers: route.numbers.clone() });
        }
        Ok(Self { poll, clients, rng: fastrand::Rng::with_seed(1) })
    }

    /// Begins batches of `depth` requests for so long, and gives the count of requests once all are answered.
    pub fn run(&mut self, depth: usize, duration: Duration) -> Result<u64, String> {
        let end = Instant::now() + duration;
        let width = self.clients[0].pipelines.len();
        let mut events = Events::with_capacity(self.clients.len() * width);
        self.clients.iter_mut().try_for_each(|client| client.send(depth, &mut self.rng))?;
        let mut busy_count = self.clients.len();
        let mut requests_count = 0;
        while busy_count > 0 {
            interrupt::check()?;
            match self.poll.poll(&mut events, Some(REPLY_TIMEOUT)) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Ok(()) if events.is_empty() => return Err(silence()),
                other => other.map_err(told)?,
            }
            for Token(index) in events.iter().map(|event| event.token()) {
                let client = &mut self.clients[index / width];
                if !client.pipelines[index % width].receive()? || client.pipelines.iter().any(Pipeline::is_waiting) {
                    continue;
                }
                requests_count += depth as u64;
                if Instant::now() < end {
                    client.send(depth, &mut self.rng)?;
                } else {
                    busy_count -= 1;
                }
            }
        }
        Ok(requests_count)
    }

    /// Requests per second, with one in flight.
    pub fn rate(&mut self, duration: Duration) -> Result<f64, String> {
        let start = Instant::now();
        Ok(self.run(1, duration)? as f64 / start.elapsed().as_secs_f64())
    }
}

impl Client {
    fn send(&mut self, depth: usize, rng: &mut fastrand::Rng) -> Result<(), String> {
        for _ in 0..depth {
            let number = self.numbers[rng.usize(..self.numbers.len())];
            self.pipelines.iter_mut().for_each(|pipeline| pipeline.push(number));
        }
        self.pipelines.iter_mut().try_for_each(Pipeline::flush)
    }
}

impl Route {
    pub fn whole(address: SocketAddr, keys_count: u32) -> Self {
        Self { address, numbers: (0..keys_count).collect() }
    }

    /// The routes of a cluster client for `key:#`, by the slots that the server at `address` reports.
    pub fn by_slots(address: SocketAddr, keys_count: u32) -> Result<Vec<Self>, String> {
        let nodes = Connection::open(address)?.call(&["CLUSTER", "NODES"])?;
        let slots: Vec<u16> = (0..keys_count).map(|number| slot(format!("key:{number:0DIGITS_COUNT$}").as_bytes())).collect();
        let routes: Vec<Self> = nodes.lines().filter_map(|line| Self::of_primary(line, &slots)).collect();
        if routes.iter().map(|route| route.numbers.len()).sum::<usize>() != slots.len() {
            return Err(format!("not every slot has one primary: {nodes}"));
        }
        Ok(routes)
    }

    /// Reads a line of CLUSTER NODES. `slots` has the slot of each number.
    fn of_primary(line: &str, slots: &[u16]) -> Option<Self> {
        let address = line.split(' ').nth(1)?.split('@').next()?.parse().ok()?;
        let mut is_owned = vec![false; SLOTS_COUNT.into()];
        for range in line.split_whitespace().skip(8) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            is_owned.get_mut(first.parse::<usize>().ok()?..=last.parse().ok()?)?.fill(true);
        }
        let numbers: Rc<[u32]> =
            (0..slots.len() as u32).filter(|&number| is_owned[usize::from(slots[number as usize])]).collect();
        (!numbers.is_empty()).then_some(Self { address, numbers })
    }

    /// Sends `commands.stored` for each number.
    pub fn store(&self, commands: &Commands) -> Result<(), String> {
        let mut pipeline = Pipeline::open(self.address, commands, commands.stored)?;
        for numbers in self.numbers.chunks(STORE_DEPTH) {
            interrupt::check()?;
            numbers.iter().for_each(|&number| pipeline.push(number));
            pipeline.flush()?;
            while pipeline.is_waiting() {
                pipeline.receive()?.then_some(()).ok_or_else(silence)?;
            }
        }
        Ok(())
    }
}

impl Pipeline {
    fn open(address: SocketAddr, commands: &Commands, steps: &'static [Step]) -> Result<Self, String> {
        let mut connection = Connection::open(address)?;
        if commands.database != 0 {
            connection.call(&["SELECT", &commands.database.to_string()])?;
        }
        let loaded =
            commands.script.map(|script| connection.call(&["SCRIPT", "LOAD", script])).transpose()?.unwrap_or_default();
        let digest = loaded.lines().nth(1).unwrap_or_default();
        let (value, blank) = ("v".repeat(REDIS_LOAD.value_bytes), format!("{:0<DIGITS_COUNT$}", '#'));
        let mut template = Vec::new();
        for step in steps {
            let command = step.command.replace('#', &blank).replace("VALUE", &value).replace("DIGEST", digest);
            encode(command.split(' '), &mut template);
        }
        let number_offsets: Vec<usize> = memchr::memchr_iter(b'#', &template).collect();
        number_offsets.iter().for_each(|&offset| template[offset] = b'0');
        Ok(Self { connection, steps, template, number_offsets, output: Vec::new(), sent_count: 0, replies_count: 0 })
    }

    fn push(&mut self, number: u32) {
        let start = self.output.len();
        self.output.extend_from_slice(&self.template);
        self.number_offsets.iter().for_each(|offset| digits(number, &mut self.output[start + offset..][..DIGITS_COUNT]));
        self.sent_count += self.steps.len();
    }

    fn flush(&mut self) -> Result<(), String> {
        self.connection.stream.write_all(&self.output).map_err(told)?;
        self.output.clear();
        Ok(())
    }

    fn is_waiting(&self) -> bool {
        self.replies_count < self.sent_count
    }

    /// Reads once and checks the whole replies; false if nothing came.
    fn receive(&mut self) -> Result<bool, String> {
        let has_read = self.connection.read()?;
        let mut rest = self.connection.input();
        while let Some(reply) = first_reply(rest)? {
            let step = &self.steps[self.replies_count % self.steps.len()];
            let is_missing = reply.has_nil && step.reply != ANY_ARRAY;
            if is_missing || !reply.bytes.starts_with(step.reply.as_bytes()) || !self.is_waiting() {
                return Err(format!("{} is answered with {}", step.command, reply.bytes.escape_ascii()));
            }
            self.replies_count += 1;
            rest = &rest[reply.bytes.len()..];
        }
        self.connection.consume(self.connection.input_bytes - rest.len());
        Ok(has_read)
    }
}

impl Connection {
    pub fn open(address: SocketAddr) -> Result<Self, String> {
        let stream = TcpStream::connect_timeout(&address, REPLY_TIMEOUT).map_err(told)?;
        stream.set_nodelay(true).map_err(told)?;
        stream.set_read_timeout(Some(REPLY_TIMEOUT)).map_err(told)?;
        stream.set_write_timeout(Some(REPLY_TIMEOUT)).map_err(told)?;
        Ok(Self { stream: mio::net::TcpStream::from_std(stream), input: vec![0; INPUT_BYTES_MAX].into(), input_bytes: 0 })
    }

    pub fn send(&mut self, words: &[&str]) -> Result<(), String> {
        let mut output = Vec::new();
        encode(words.iter().copied(), &mut output);
        self.stream.write_all(&output).map_err(told)
    }

    /// The reply as it was sent. An error reply is an error.
    pub fn call(&mut self, words: &[&str]) -> Result<String, String> {
        self.send(words)?;
        loop {
            if let Some(reply) = first_reply(self.input())? {
                let text = String::from_utf8_lossy(reply.bytes).into_owned();
                self.consume(reply.bytes.len());
                return Ok(text);
            }
            self.read()?.then_some(()).ok_or_else(silence)?;
        }
    }

    /// Fails if the server has closed the connection, or has sent an error.
    pub fn check_idle(&mut self) -> Result<(), String> {
        SockRef::from(&self.stream).set_nonblocking(true).map_err(told)?;
        self.read()?;
        first_reply(self.input()).map(drop)
    }

    /// False if nothing came.
    fn read(&mut self) -> Result<bool, String> {
        match self.stream.read(&mut self.input[self.input_bytes..]) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
            Ok(0) if self.input_bytes == INPUT_BYTES_MAX => Err("a reply is too long".into()),
            Ok(0) => Err("the server closed a connection".into()),
            result => {
                self.input_bytes += result.map_err(told)?;
                Ok(true)
            }
        }
    }

    fn input(&self) -> &[u8] {
        &self.input[..self.input_bytes]
    }

    fn consume(&mut self, bytes: usize) {
        self.input.copy_within(bytes..self.input_bytes, 0);
        self.input_bytes -= bytes;
    }
}

struct Reply<'a> {
    bytes: &'a [u8],
    has_nil: bool,
}

/// The first reply in RESP2 or RESP3; `None` while it is not whole. An error reply at any depth is an error.
fn first_reply(input: &[u8]) -> Result<Option<Reply<'_>>, String> {
    let (mut end, mut values_left, mut has_nil) = (0, 1, false);
    while values_left > 0 {
        let rest = input.get(end..).unwrap_or_default();
        let Some(first) = line(rest).map_err(|()| "a reply is garbled")? else { return Ok(None) };
        let refusal = || format!("the server replied {}", String::from_utf8_lossy(first));
        let count = |digits| number(digits).filter(|&count| count <= INPUT_BYTES_MAX as u64).ok_or_else(refusal);
        end += first.len() + 2;
        values_left -= 1;
        match first {
            b"$-1" | b"*-1" | b"_" => has_nil = true,
            [b'+' | b':', ..] => {}
            [b'$', digits @ ..] => end += count(digits)? as usize + 2,
            [b'*' | b'>', digits @ ..] => values_left += count(digits)?,
            [b'%', digits @ ..] => values_left += 2 * count(digits)?,
            _ => return Err(refusal()),
        }
    }
    Ok(input.get(..end).map(|bytes| Reply { bytes, has_nil }))
}

fn encode<'a>(words: impl Iterator<Item = &'a str>, output: &mut Vec<u8>) {
    resp::head(&words.map(str::as_bytes).collect::<Vec<_>>(), 0, output);
}

/// The slot of a key without a hash tag: CRC-16/XMODEM.
fn slot(key: &[u8]) -> u16 {
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    key.iter().fold(0, |crc, &byte| (0..8).fold(crc ^ (u16::from(byte) << 8), shift)) % SLOTS_COUNT
}

fn told(error: io::Error) -> String {
    format!("a connection failed: {error}")
}

fn silence() -> String {
    format!("no reply came in {} s", REPLY_TIMEOUT.as_secs())
}

/// The expected reply that a null array matches too.
pub const ANY_ARRAY: &str = "*";
pub const SLOTS_COUNT: u16 = 16_384;
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
const DIGITS_COUNT: usize = 12;
const STORE_DEPTH: usize = 500;
/// More than the replies of a batch, so that one read empties the socket, as edge-triggered polling requires.
const INPUT_BYTES_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// Runs one batch of two requests against a server that answers each with `reply`.
    fn answered_with(reply: &'static str) -> Result<u64, String> {
        const STEPS: &[Step] = &[Step { command: "GET k:#", reply: "*2\r\n" }];
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let route = Route { address: listener.local_addr().unwrap(), numbers: [42].into() };
        let commands = Commands { name: "", database: 0, script: None, stored: &[], connections: &[STEPS] };
        let mut clients = Clients::connect(&[route], &commands, 1)?;
        // The first connection has stored the keys.
        let mut server = listener.incoming().nth(1).unwrap().unwrap();
        server.write_all(reply.repeat(2).as_bytes()).unwrap();
        let result = clients.run(2, Duration::ZERO);
        drop(clients);
        assert_eq!(io::read_to_string(server).unwrap(), "*2\r\n$3\r\nGET\r\n$14\r\nk:000000000042\r\n".repeat(2));
        result
    }

    #[test]
    fn only_right_replies_count_as_work() {
        assert_eq!(answered_with("*2\r\n:1\r\n$2\r\n-1\r\n"), Ok(2));
        for reply in ["-OOM full\r\n", "*2\r\n:1\r\n-WRONGTYPE\r\n", "*2\r\n:1\r\n$-1\r\n", "*-1\r\n", "*0\r\n", "END\r\n"] {
            assert!(answered_with(reply).is_err(), "{reply}");
        }
    }

    #[test]
    fn a_reply_is_whole_with_its_last_byte() {
        let reply = b"%1\r\n$1\r\na\r\n*2\r\n:1\r\n$2\r\n\r\n\r\n";
        assert!((0..reply.len()).all(|length| first_reply(&reply[..length]).unwrap().is_none()));
        assert_eq!(first_reply(reply).unwrap().unwrap().bytes, reply);
    }

    #[test]
    fn a_primary_gets_the_keys_of_its_slots() {
        assert_eq!([slot(b"123456789"), slot(b"foo")], [0x31c3, 12_182]);
        let route = Route::of_primary("id 127.0.0.1:7001@7002 master - 0 0 1 connected 0-5 9", &[5, 6, 9]).unwrap();
        assert_eq!((route.address.port(), &*route.numbers), (7001, &[0, 2][..]));
        assert!(Route::of_primary("id 127.0.0.1:7003@7004 slave id 0 0 1 connected", &[5]).is_none());
    }
}
