//! The client for requests to other nodes: a connection, its handshake, a request and its reply.
//!
//! ```text
//!   connect --> handshake, as on every link --> MEMBERS: verb, bytes --> TOLD: table | refusal | text --> close, or next request
//! ```
//!
//! [`Caller`] is public and cannot get a field for `--cluster_tls`, so [`RpcClient`] holds both. A call blocks for at most
//! `Caller::patience` in each step; a core never makes one.
//!
//! Lives here: the client and its connections. Not here: the requests (`request`), the upgrade to TLS (`runtime::tls::nodes`).

use std::io::{ErrorKind, Read, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use socket2::{Domain, SockRef, Socket, Type};

use super::request::{Encoded, Request};
use super::{AskError, BUSY, Caller, NO_NODE, PeerReply, at_once, source, visitor};
use crate::buffer::Buffer;
use crate::command::Value;
use crate::node::options::Options;
use crate::node::start::StartError;
use crate::peer::frame::{self, Frame, Horizon, Kind, Stamp, ToldCode};
use crate::peer::handshake::{Identity, Local, NONCE_BYTES};
use crate::peer::refusal::Cause;
use crate::peer::stream::{Overdraft, Stream};
use crate::runtime::connection::users;
use crate::runtime::os::clock::{system_ms, unix_ms};
use crate::runtime::shared::Shared;
use crate::runtime::tls::Settings;
use crate::runtime::tls::nodes::{ClusterTls, Upgrade};
use crate::runtime::tls::records::Records;

/// Sends requests to other nodes, under the TLS rule of the node that it belongs to.
#[derive(Clone)]
pub(crate) struct RpcClient {
    pub caller: Caller,
    tls: ClusterTls,
    /// The time that its handshakes show, in Unix milliseconds.
    clock: fn() -> u64,
}

/// The key and the TLS rule of a starting node, which calls others before it has a [`Shared`].
#[derive(Clone, Copy)]
pub(in crate::node) struct Security {
    /// Derived from the ring's secret.
    pub key: Option<[u8; 32]>,
    pub tls: ClusterTls,
}

impl RpcClient {
    pub fn new(caller: Caller, tls: ClusterTls) -> Self {
        Self { caller, tls, clock: unix_ms }
    }

    /// The client of a running node. New code takes `RingState::rpc_client`; released signatures that pass a `Caller` need this one.
    pub fn of_node(caller: Caller, shared: &Shared) -> Self {
        Self::new(caller, shared.services.tls.between_nodes())
    }

    /// The client of a starting node. It calls as an operator, because a predecessor may still run under the node's id.
    pub(in crate::node) fn before_start(options: &Options, security: Security, timeout: Duration) -> Result<Self, StartError> {
        let visitor = visitor(options.cluster_name.clone(), None, timeout).map_err(|why| StartError(format!("{why}.")))?;
        Ok(Self::new(Caller { key: security.key, source: source(options), ..visitor }, security.tls))
    }

    /// The client of a program that is not a node, such as `pbcache ring`. It upgrades to TLS only if the called node asks for that.
    ///
    /// A node would bypass its `--cluster_tls` with it, so `tests/tidy/` confines its callers.
    pub(in crate::node) fn outside_node(caller: Caller) -> Self {
        Self::new(caller, ClusterTls::of(&Settings::default()))
    }

    /// A copy with another timeout for each step.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self::new(Caller { patience: timeout, ..self.caller.clone() }, self.tls)
    }

    /// A copy that shows the system's clock, even if this node holds a step of it back.
    pub fn by_system_clock(&self) -> Self {
        Self { clock: system_ms, ..self.clone() }
    }

    /// Whether plain text to another node is forbidden.
    pub fn requires_tls(&self) -> bool {
        self.tls.is_required()
    }

    /// Sends a request to one node, and waits for its reply. A name is resolved at each call, and all its addresses are tried.
    pub(in crate::node) fn call(&self, address: &str, request: Request<'_>) -> Result<PeerReply, AskError> {
        self.call_over(&mut None, address, request)
    }

    /// Sends a request over the connection in `kept`, or over a new one if that is closed. After a reply, the connection stays in
    /// `kept`.
    pub(in crate::node) fn call_over(
        &self,
        kept: &mut Option<Connection>,
        address: &str,
        request: Request<'_>,
    ) -> Result<PeerReply, AskError> {
        self.exchange(kept, address, &request.encode())
    }

    /// Sends one request to many nodes, several at once. Returns one result for each address, in their order.
    pub(in crate::node) fn call_all<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a String>,
        request: Request<'_>,
    ) -> Vec<Result<PeerReply, AskError>> {
        let addresses: Vec<&String> = addresses.into_iter().collect();
        let request = request.encode();
        at_once(&addresses, |address| Some(self.exchange(&mut None, address, &request))).into_iter().flatten().collect()
    }

    pub(super) fn exchange(
        &self,
        kept: &mut Option<Connection>,
        address: &str,
        request: &Encoded<'_>,
    ) -> Result<PeerReply, AskError> {
        let usable = kept.take().filter(Connection::is_usable);
        let mut ask =
            |mut connection: Connection| self.converse(&mut connection, request).inspect(|_| *kept = Some(connection));
        if let Some(connection) = usable {
            return ask(connection);
        }
        let found: Vec<SocketAddr> = address.to_socket_addrs().map_err(|error| error.to_string())?.collect();
        let mut why = AskError::Away("the name has no address".into());
        for place in found {
            match self.open(place).and_then(&mut ask) {
                Ok(answer) => return Ok(answer),
                Err(error) => why = error,
            }
        }
        Err(why)
    }

    /// Connects, and begins the handshake.
    fn open(&self, place: SocketAddr) -> Result<Connection, AskError> {
        let socket = self.connect(place).map_err(|error| error.to_string())?;
        let mut stream = Stream::silent(ANSWER_BYTES_MAX);
        let upgrade = Upgrade::call(self.local()?, None, self.tls, &mut stream)?;
        Ok(Connection { socket, stream, upgrade, records: None })
    }

    /// Completes the handshake if necessary, sends the request, and waits for the reply.
    fn converse(&self, connection: &mut Connection, request: &Encoded<'_>) -> Result<PeerReply, AskError> {
        let Encoded { verb, bytes } = request;
        let put_question = |output: &mut Buffer| {
            frame::write(output, (Kind::Members, 0, 0, 1), Stamp::default(), Value::Bytes(bytes), |meta| {
                meta.push(*verb as u8)
            });
        };
        let (mut asked, mut answer) = (connection.stream.is_open(), None);
        if asked {
            put_question(&mut connection.stream.output);
        }
        connection.send()?;
        while answer.is_none() {
            let received = match connection.receive() {
                Ok(received) => received,
                Err(error) if !is_closed(error.kind()) && (asked || !speaks_lines(&mut connection.socket)) => {
                    return Err(AskError::Away(match error.kind() {
                        ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                            format!("no answer in {:.1} s", self.caller.patience.as_secs_f64())
                        }
                        _ => format!("no answer: {error}"),
                    }));
                }
                _ if asked => return Err(AskError::Away("the node has closed the connection".into())),
                _ => return Err(AskError::NoNode),
            };
            let (mut fresh, Connection { stream, upgrade, .. }) = (&received[..], &mut *connection);
            if !stream.is_open() && fresh == users::NO_SECRET {
                let why = String::from_utf8_lossy(fresh).trim_start_matches("-NOAUTH").trim().to_string();
                return Err(AskError::Handshake(Cause::decode(&why), why));
            }
            if !stream.is_open() {
                let is_over =
                    upgrade.handshake(stream, fresh).map_err(|why| AskError::Handshake(Cause::decode(&why), why))?.is_some();
                fresh = &[];
                if is_over && !std::mem::replace(&mut asked, true) {
                    put_question(&mut stream.output);
                }
            }
            if stream.is_open() {
                answer = self.read_answer(stream, fresh)?;
            }
            connection.send()?;
        }
        answer.ok_or_else(|| AskError::Away("no answer".into()))
    }

    /// Takes received bytes, and returns the reply once it is whole.
    fn read_answer(&self, stream: &mut Stream, fresh: &[u8]) -> Result<Option<PeerReply>, String> {
        let mut answer = None;
        let mut is_blocked = |stream: &mut Stream, fresh: &[u8]| {
            // No version of a reply is used, and after all clocks were set back, the ring's versions are ahead of them.
            let read = stream.frames(fresh, (&self.caller.arena, Horizon::UNBOUNDED), &mut |frame, _| {
                answer = answer.take().or(answer_of(frame));
                Ok(true)
            });
            read.map_err(|garbled| format!("its answer cannot be read: {}", garbled.0))
        };
        // No tick retries this stream, so a long reply to a full node takes the overdraft of responses at once.
        if is_blocked(stream, fresh)? && (!stream.end_wait(|_| Some(Overdraft::LastResort)) || is_blocked(stream, &[])?) {
            return Err("this node has no memory for its answer; try again, or raise --memory_size".into());
        }
        Ok(answer)
    }

    fn connect(&self, place: SocketAddr) -> std::io::Result<TcpStream> {
        let socket = Socket::new(Domain::for_address(place), Type::STREAM, None)?;
        if let Some(source) = self.caller.source.filter(|source| source.is_ipv4() == place.is_ipv4()) {
            socket.bind(&SocketAddr::new(source, 0).into())?;
        }
        socket.connect_timeout(&place.into(), self.caller.patience)?;
        let socket = TcpStream::from(socket);
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(self.caller.patience))?;
        socket.set_write_timeout(Some(self.caller.patience))?;
        Ok(socket)
    }

    fn local(&self) -> Result<Local, String> {
        let mut nonce = [0; NONCE_BYTES];
        getrandom::fill(&mut nonce).map_err(|error| format!("the system gives no random numbers: {error}"))?;
        // Any core will do: no core has this number.
        let identity = Identity { unix_ms: (self.clock)(), target_core: u16::MAX, ..self.caller.identity.clone() };
        Ok(Local { identity, key: self.caller.key, nonce, is_known: true })
    }
}

/// A connection to another node's control plane, which can be reused for further requests.
pub(crate) struct Connection {
    socket: TcpStream,
    stream: Stream,
    upgrade: Box<Upgrade>,
    /// The TLS record layer, once the connection has upgraded to TLS.
    records: Option<Box<Records>>,
}

impl Connection {
    /// Sends the stream's output.
    fn send(&mut self) -> Result<(), String> {
        let mut bytes = self.stream.output.flatten();
        self.stream.output.clear();
        self.records = self.records.take().or_else(|| self.upgrade.take_records());
        if let Some(records) = &mut self.records {
            records.seal(&std::mem::take(&mut bytes), &mut bytes);
        }
        self.socket.write_all(&bytes).map_err(|error| match is_closed(error.kind()) {
            true => NO_NODE.into(),
            false => format!("it accepts no request: {error}"),
        })
    }

    /// Waits for input, and returns the stream's bytes in it, which may be none. The end of the connection is an error.
    fn receive(&mut self) -> std::io::Result<Vec<u8>> {
        let (mut received, mut content) = ([0; 16 << 10], Vec::new());
        let has_ended = self.records.as_ref().is_some_and(|records| records.has_input_ended());
        match (if has_ended { 0 } else { self.socket.read(&mut received)? }, &mut self.records) {
            (0, _) => return Err(ErrorKind::ConnectionAborted.into()),
            (count, Some(records)) => records.open(&received[..count], &mut content),
            (count, None) => content.extend_from_slice(&received[..count]),
        }
        Ok(content)
    }

    /// Whether the other side has neither closed the connection nor sent unrequested bytes.
    fn is_usable(&self) -> bool {
        let peeked =
            SockRef::from(&self.socket).recv_with_flags(&mut [MaybeUninit::uninit()], libc::MSG_PEEK | libc::MSG_DONTWAIT);
        peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// Whether a server that has been silent so far answers an empty line, as memcached does. A node does not.
fn speaks_lines(socket: &mut TcpStream) -> bool {
    let mut answer = [0; 16];
    let is_sent = socket.write_all(b"\r\n").and_then(|()| socket.set_read_timeout(Some(EMPTY_LINE_WAIT)));
    is_sent.is_ok() && socket.read(&mut answer).is_ok_and(|count| count > 0 && answer[..count].is_ascii())
}

fn is_closed(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe)
}

fn answer_of(frame: &Frame<'_>) -> Option<PeerReply> {
    let bytes = frame.value.to_vec();
    let text = || String::from_utf8_lossy(&bytes).into_owned();
    match (frame.head.kind, ToldCode::of(frame.meta)) {
        (Kind::Told, Some(ToldCode::Table)) => Some(PeerReply::Table(bytes)),
        (Kind::Told, Some(ToldCode::Refused)) => Some(PeerReply::Refused(text())),
        (Kind::Told, Some(ToldCode::Text)) => Some(PeerReply::Text(text())),
        (Kind::Refused, _) => Some(PeerReply::Refused(BUSY.into())),
        _ => None,
    }
}

/// Timeout for the reply of another kind of server to an empty line.
const EMPTY_LINE_WAIT: Duration = Duration::from_millis(300);
/// Maximum size of a reply: a list of keys that ends with 60 of the longest, at four letters a byte.
const ANSWER_BYTES_MAX: usize = 16 << 20;
