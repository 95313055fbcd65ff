//! `pbcache health`: a health check for an image that has no HTTP client.
//!
//! It reads the node's own options, and asks `--probe_port`, or else the admin port. It connects from loopback, so it reaches only this
//! machine, and neither `--incoming_ip` nor `--admin_tls` stands in its way.
//! A node with Redis' defaults and a password has neither port: `--container` sends it a PING.
//!
//! Lives here: the choice of the port, the request, the exit code. Not here: the answers (`admin::probes`).

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use clap::Command;
use socket2::{Domain, SockAddr, Socket, Type};

use super::usage;
use crate::node::options::{Config, Refusal, table};
use crate::node::start::listeners::{NODE_HEADER, node_name, probe_addresses};
use crate::node::start::preflight;

/// Longest time for the whole check. The first `/readyz` of a member may take 3 s.
const TIMEOUT: Duration = Duration::from_secs(4);
/// Longest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Runs `pbcache health` with the words behind it. Returns 0 or 1: Docker reserves the exit code 2.
pub fn run(arguments: impl Iterator<Item = String>) -> u8 {
    // A reader that has gone changes no result.
    match check(arguments.collect()) {
        Ok(text) => {
            _ = writeln!(io::stdout(), "{}", text.trim_end());
            0
        }
        Err(sentence) => {
            _ = writeln!(io::stderr(), "pbcache health: {}", sentence.trim_end());
            1
        }
    }
}

pub(super) fn command() -> Command {
    let detail = "Give it the node's options, variables or --config. It asks /healthz on --probe_port, or else on the admin port, and \
                  waits 4 s at most.";
    usage::command(
        "health",
        "pbcache health [--ready] [--container | OPTIONS OF THE NODE]",
        "Check a node on this machine.",
        detail,
    )
    .arg(usage::switch("ready", "Ask /readyz: whether the node should get clients."))
    .arg(usage::switch("container", "Read the options from the container's node. Without such a port, send it a PING."))
    .after_help("Exit code: 0 if the check passes, 1 if not.")
}

fn check(mut words: Vec<String>) -> Result<String, String> {
    if words.iter().any(|word| word == "--help" || word == "-h") {
        return Ok(command().render_help().to_string());
    }
    let path = if words.iter().any(|word| word == "--ready") { "/readyz" } else { "/healthz" };
    words.retain(|word| word != "--ready");
    let is_container = words == ["--container"];
    if is_container {
        // A node that has changed its user hides its program, but may have its options in variables.
        words = words_of_node().unwrap_or_default();
    }
    words.insert(0, "pbcache".into());
    let config = match Config::parse_with_environment(words, preflight::cpus_count()) {
        Ok(config) => config,
        Err(Refusal::Print(text) | Refusal::Wrong(text)) => return Err(text),
    };
    let address = match address_of(&config) {
        Err(_) if is_container && path == "/healthz" => return ping(&config),
        address => address?,
    };
    let bytes = get(address, path).map_err(|error| format!("no answer from {address}: {error}"))?;
    let answer = Answer::parse(&bytes).ok_or_else(|| format!("{address} does not answer as a node does"))?;
    if let (Some(own), Some(other)) = (expected_name(&config), answer.node)
        && own != other
    {
        return Err(format!("{address} is the admin port of the node at {other}; give this node a --probe_port."));
    }
    match answer.status {
        200 if answer.body == "ok\n" => Ok(answer.body),
        503 if !answer.body.is_empty() => Err(answer.body),
        status => Err(format!("{address} gives no result for {path}: status {status}")),
    }
}

/// The arguments of the oldest other process of this program that has our mounts.
fn words_of_node() -> Option<Vec<String>> {
    let links = |pid: u32| ["exe", "ns/mnt"].map(|name| std::fs::read_link(format!("/proc/{pid}/{name}")).ok());
    let own = std::process::id();
    let pids = std::fs::read_dir("/proc").ok()?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let pid = pids.filter(|pid| *pid != own && links(*pid) == links(own)).min()?;
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let mut words: Vec<String> = String::from_utf8_lossy(&line).split_terminator('\0').skip(1).map(String::from).collect();
    if words.first().is_some_and(|word| matches!(word.rsplit('/').next(), Some("memcached" | "pbcache"))) {
        words.remove(0);
    }
    Some(words)
}

/// Any reply shows that a core serves, also the refusal of a client without a password or without TLS.
fn ping(config: &Config) -> Result<String, String> {
    let options = &config.options;
    let reachable = |address: &SocketAddr| match address.ip().is_unspecified() {
        true => SocketAddr::new(loopback_of(*address), address.port()),
        false => *address,
    };
    let address = match (&options.unix_socket, options.addresses.first()) {
        (Some(path), _) => SockAddr::unix(path),
        (None, Some(address)) => Ok(reachable(address).into()),
        (None, None) => Err(io::ErrorKind::AddrNotAvailable.into()),
    };
    let ask = |address: SockAddr| {
        let mut socket = Socket::new(address.domain(), Type::STREAM, None)?;
        socket.connect_timeout(&address, TIMEOUT / 2)?;
        socket.set_read_timeout(Some(TIMEOUT / 2))?;
        socket.write_all(b"*1\r\n$4\r\nPING\r\n")?;
        socket.read_exact(&mut [0])
    };
    address.and_then(ask).map(|()| "ok".into()).map_err(|error| format!("no answer on the clients' port: {error}"))
}

fn address_of(config: &Config) -> Result<SocketAddr, String> {
    let admin = Some(config.options.admin.address).filter(|address| address.port() != 0);
    let address = probe_addresses(config).first().copied().or(admin);
    let address = address.ok_or("these options give the node no admin port; give it a --probe_port.")?;
    let ip = if address.ip().is_unspecified() { loopback_of(address) } else { address.ip() };
    Ok(SocketAddr::new(ip, address.port()))
}

/// The name that the answer must carry. The first node of a machine gets the default admin port, and must not answer for another one.
/// A check without an address accepts any node: an image's check does not see the arguments of its container.
fn expected_name(config: &Config) -> Option<String> {
    let options = &config.options;
    let is_guess = config.monitoring.probe_port.is_none() && !options.admin.port_given;
    let name = node_name(options);
    let is_default = name == format!("{}:{}", Ipv4Addr::UNSPECIFIED, table::find("port").default);
    (is_guess && !is_default && !name.ends_with(":0")).then_some(name)
}

fn loopback_of(address: SocketAddr) -> IpAddr {
    if address.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() }
}

/// The bytes of the answer. In HTTP/1.0 it has no chunks, and ends with the connection.
fn get(address: SocketAddr, path: &str) -> io::Result<Vec<u8>> {
    let deadline = Instant::now() + TIMEOUT;
    let mut socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.bind(&SocketAddr::new(loopback_of(address), 0).into())?;
    socket.connect_timeout(&address.into(), TIMEOUT)?;
    socket.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    let (mut answer, mut piece) = (Vec::new(), [0; 1024]);
    while answer.len() < ANSWER_BYTES_MAX {
        // A timeout below a microsecond would mean none.
        let left = deadline.checked_duration_since(Instant::now()).ok_or(io::ErrorKind::TimedOut)?;
        socket.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        match socket.read(&mut piece) {
            Ok(0) => break,
            Ok(count) => answer.extend_from_slice(&piece[..count]),
            Err(error) if [io::ErrorKind::WouldBlock, io::ErrorKind::Interrupted].contains(&error.kind()) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(answer)
}

struct Answer {
    status: u16,
    /// The value of [`NODE_HEADER`].
    node: Option<String>,
    body: String,
}

impl Answer {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut fields = [httparse::EMPTY_HEADER; 32];
        let mut head = httparse::Response::new(&mut fields);
        let httparse::Status::Complete(head_bytes) = head.parse(bytes).ok()? else { return None };
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let node =
            head.headers.iter().find(|field| field.name.eq_ignore_ascii_case(NODE_HEADER)).map(|field| text(field.value));
        Some(Self { status: head.code?, node, body: text(&bytes[head_bytes..]) })
    }
}
