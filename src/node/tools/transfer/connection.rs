//! A blocking connection to a node, a Redis or a memcached, with or without TLS.
//!
//! It is a `BufRead` and a buffered `Write`, so any protocol and any length can pass. For RESP2 it has methods: `send` several
//! commands, then read each reply whole (`reply`), or only its `header` and then the bytes of a long string. A read sends the buffer first.
//!
//! Lives here: connecting, logging in, timeouts, the framing of replies. Not here: the batches of an import (`target::pipeline`).

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use socket2::Socket;

use crate::call::parse_integer;
use crate::resp::Element;
use crate::resp::errors::{self, ErrorCode};

/// A server, and the means to get in.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// `HOST:PORT`, or the path of a unix socket, which has a `/`.
    pub address: String,
    pub access: Access,
}

#[derive(Clone, Default)]
pub(super) struct Access {
    pub user: Option<String>,
    pub password: Option<Vec<u8>>,
    pub tls: Option<Arc<ClientConfig>>,
    /// The option and the variable that give the password, for messages.
    pub password_remedy: &'static str,
}

/// Errors of the type `String` are sentences that name the server.
pub(super) struct Connection {
    address: String,
    input: BufReader<Stream>,
    output: Vec<u8>,
    line: Vec<u8>,
}

/// The first line of a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Header {
    /// [`Connection::status`] has its text.
    Status,
    Error(String),
    Integer(i64),
    Null,
    /// This many bytes follow, and a line end.
    Bulk(u64),
    /// This many replies follow.
    Array(usize),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// A status or a bulk string.
    Text(Vec<u8>),
    Error(String),
    Integer(i64),
    Null,
    Array(Vec<Reply>),
}

impl Connection {
    /// Connects, and sends nothing but the handshake of TLS.
    pub fn open(endpoint: &Endpoint) -> Result<Self, String> {
        let address = &endpoint.address;
        let socket = connect(address).map_err(|error| format!("{address} cannot be reached: {error}; check the address"))?;
        let stream = match &endpoint.access.tls {
            None => Stream::Plain(socket),
            Some(config) => shake_hands(socket, config, address)
                .map_err(|error| format!("TLS with {address} has failed: {error}; check the port and the certificates"))?,
        };
        let input = BufReader::with_capacity(BUFFER_BYTES, stream);
        Ok(Self { address: address.clone(), input, output: Vec::new(), line: Vec::new() })
    }

    /// Connects to a server that speaks RESP, and logs in.
    pub fn log_in(endpoint: &Endpoint) -> Result<Self, String> {
        let Endpoint { address, access: Access { user, password, password_remedy, .. } } = endpoint;
        let mut connection = Self::open(endpoint)?;
        let password = password.as_deref();
        let words: &[&[u8]] = match (user, password) {
            (Some(user), _) => &[b"AUTH", user.as_bytes(), password.unwrap_or_default()],
            (None, Some(password)) => &[b"AUTH", password],
            (None, None) => &[b"PING"],
        };
        match connection
            .ask(words)
            .map_err(|why| format!("{why}; check the port, and whether it needs TLS or a client certificate"))?
        {
            Reply::Error(why) if words.len() > 1 => {
                Err(format!("{address} refuses the login ({why}); check the user, and {password_remedy}"))
            }
            Reply::Error(why) if why.starts_with("NOAUTH") => {
                Err(format!("{address} asks for a password; give {password_remedy}"))
            }
            _ => Ok(connection),
        }
    }

    pub fn address(&self) -> &str {
        &self.address
    }

    /// After this time a read fails with `WouldBlock`, and may be repeated.
    pub fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.input.get_ref().socket().set_read_timeout(Some(timeout))
    }

    /// Bytes that can be read without waiting.
    pub fn buffered(&self) -> &[u8] {
        self.input.buffer()
    }

    /// Ends the output, and waits until the server has executed all whole commands and closed its side.
    pub fn close(&mut self) {
        _ = self.flush();
        _ = self.input.get_ref().socket().shutdown(Shutdown::Write);
        _ = io::copy(&mut self.input, &mut io::sink());
    }

    /// Puts a command into the buffer.
    pub fn send(&mut self, words: &[&[u8]]) -> Result<(), String> {
        write_command(self, words).map_err(|error| self.broken(&error))
    }

    /// Sends a command, and returns the next reply.
    pub fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, String> {
        self.send(words)?;
        self.reply()
    }

    /// Asks a node a question about all keys of its ring. `has_slots` is for database 0 with `--redis_cluster`, where only a transaction
    /// sees beyond the node's slots.
    pub fn ask_ring(&mut self, has_slots: bool, words: &[&[u8]]) -> Result<Reply, String> {
        if !has_slots {
            return self.ask(words);
        }
        [&[&b"MULTI"[..]], words, &[b"EXEC"]].into_iter().try_for_each(|words| self.send(words))?;
        match [self.reply()?, self.reply()?, self.reply()?] {
            [error @ Reply::Error(_), ..] | [_, error @ Reply::Error(_), _] => Ok(error),
            [.., Reply::Array(mut replies)] => Ok(replies.pop().unwrap_or(Reply::Null)),
            [.., other] => Ok(other),
        }
    }

    /// Reads a whole reply of at most `REPLY_BYTES_MAX`.
    pub fn reply(&mut self) -> Result<Reply, String> {
        self.nested_reply(&mut { REPLY_BYTES_MAX }, REPLY_DEPTH_MAX)
    }

    fn nested_reply(&mut self, bytes_left: &mut u64, depth_left: usize) -> Result<Reply, String> {
        let mut charge = |bytes: u64| bytes_left.checked_sub(bytes.saturating_add(64)).map(|left| *bytes_left = left).is_some();
        Ok(match self.header()? {
            Header::Status if charge(self.status().len() as u64) => Reply::Text(self.status().into()),
            Header::Error(text) if charge(text.len() as u64) => Reply::Error(text),
            Header::Integer(number) if charge(0) => Reply::Integer(number),
            Header::Null if charge(0) => Reply::Null,
            Header::Bulk(length) if charge(length) => Reply::Text(self.bulk(length)?),
            Header::Array(count) if charge(0) && depth_left > 0 => {
                Reply::Array((0..count).map(|_| self.nested_reply(bytes_left, depth_left - 1)).collect::<Result<_, _>>()?)
            }
            _ => return Err(format!("{} sends a reply of more than {} MiB", self.address, REPLY_BYTES_MAX >> 20)),
        })
    }

    /// Reads a reply of any length and keeps nothing of it. Returns its text if it is an error.
    pub fn skip_reply(&mut self) -> Result<Option<String>, String> {
        let (mut left_count, mut error) = (1usize, None);
        while left_count > 0 {
            left_count -= 1;
            match self.header()? {
                Header::Error(text) => error = Some(text),
                Header::Bulk(length) => self.copy_bulk(length, |_| Ok(()))?,
                Header::Array(count) => left_count = left_count.saturating_add(count),
                Header::Status | Header::Integer(_) | Header::Null => {}
            }
        }
        Ok(error)
    }

    pub fn header(&mut self) -> Result<Header, String> {
        self.read_line()?;
        let number = self.line.get(1..).and_then(|digits| parse_integer(digits.trim_ascii_end()));
        Ok(match (Element::first(&self.line), number) {
            (Some(Element::Status(_)), _) => Header::Status,
            (Some(Element::Error(text)), _) => Header::Error(printable(text)),
            (Some(Element::Integer(_)), Some(number)) => Header::Integer(number),
            (Some(Element::Array(count)), _) => Header::Array(count),
            (Some(element), _) if element.is_null() => Header::Null,
            (_, Some(length @ 0..)) if self.line[0] == b'$' => Header::Bulk(length as u64),
            _ => return Err(format!("{} answers {}, which is not Redis' protocol", self.address, super::quoted(&self.line))),
        })
    }

    /// The text of the `Header::Status` that was just read.
    pub fn status(&self) -> &[u8] {
        self.line[1..].trim_ascii_end()
    }

    /// Reads the bytes behind `Header::Bulk` into memory. The caller has checked the length.
    pub fn bulk(&mut self, length: u64) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::with_capacity(length as usize);
        self.copy_bulk(length, |piece| {
            bytes.extend_from_slice(piece);
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Gives `take` the next `length` bytes piece by piece, and reads the line end that both protocols have behind a value.
    pub fn copy_bulk(&mut self, mut length: u64, mut take: impl FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
        while length > 0 {
            let piece = match self.fill_buf() {
                Ok([]) => return Err(self.broken(&ErrorKind::UnexpectedEof.into())),
                Ok(bytes) => &bytes[..bytes.len().min(length as usize)],
                Err(error) => return Err(self.broken(&error)),
            };
            let count = piece.len();
            take(piece)?;
            self.consume(count);
            length -= count as u64;
        }
        self.read_exact(&mut [0; 2]).map_err(|error| self.broken(&error))
    }

    /// Reads a line of any protocol, and returns it without its end.
    pub fn line(&mut self) -> Result<&[u8], String> {
        self.read_line()?;
        Ok(self.line.trim_ascii_end())
    }

    fn read_line(&mut self) -> Result<(), String> {
        self.line.clear();
        self.fill_buf().map(drop).map_err(|error| self.broken(&error))?;
        match (&mut self.input).take(LINE_BYTES_MAX).read_until(b'\n', &mut self.line) {
            Ok(_) if self.line.ends_with(b"\n") => Ok(()),
            Ok(_) => Err(self.broken(&ErrorKind::UnexpectedEof.into())),
            Err(error) => Err(self.broken(&error)),
        }
    }

    /// The sentence for an error of `Read` or `Write`.
    pub fn broken(&self, error: &io::Error) -> String {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => format!("{} has stopped answering", self.address),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                format!("{} has closed the connection", self.address)
            }
            _ => format!("the connection to {} has failed: {error}", self.address),
        }
    }

    /// Sends the buffer if the next read would wait for the server.
    fn flush_before_wait(&mut self) -> io::Result<()> {
        if self.input.buffer().is_empty() && !self.output.is_empty() { self.flush() } else { Ok(()) }
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.flush_before_wait()?;
        self.input.read(buffer)
    }
}

impl BufRead for Connection {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.flush_before_wait()?;
        self.input.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.input.consume(count);
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.output.len() + bytes.len() > 2 * BUFFER_BYTES {
            self.flush()?;
        }
        let taken = &bytes[..bytes.len().min(2 * BUFFER_BYTES)];
        self.output.extend_from_slice(taken);
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let written = match self.input.get_mut() {
            Stream::Plain(socket) => socket.write_all(&self.output),
            Stream::Tls(stream) => stream.write_all(&self.output).and_then(|()| stream.flush()),
        };
        self.output.clear();
        written
    }
}

impl Reply {
    pub fn text(&self) -> Option<&[u8]> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub fn integer(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { None }
    }

    /// The elements of an array; none for any other reply.
    pub fn elements(&self) -> &[Self] {
        if let Self::Array(elements) = self { elements } else { &[] }
    }
}

pub(super) fn write_command(output: &mut impl Write, words: &[&[u8]]) -> io::Result<()> {
    write_header(output, b'*', words.len() as u64)?;
    words.iter().try_for_each(|word| write_word(output, word))
}

pub(super) fn write_word(output: &mut impl Write, word: &[u8]) -> io::Result<()> {
    write_header(output, b'$', word.len() as u64)?;
    output.write_all(word)?;
    output.write_all(b"\r\n")
}

/// `*3` or `$5`, and a line end.
pub(super) fn write_header(output: &mut impl Write, mark: u8, count: u64) -> io::Result<()> {
    output.write_all(&[mark])?;
    output.write_all(itoa::Buffer::new().format(count).as_bytes())?;
    output.write_all(b"\r\n")
}

/// Whether the error for a read says that a client has deleted the key or its group meanwhile, or has made a key of another type.
pub(super) fn is_about_changed_key(error: &str) -> bool {
    matches!(ErrorCode::of(error.as_bytes()).kind, errors::ErrorKind::WrongType | errors::ErrorKind::NoGroup)
        || error.starts_with("ERR no such key")
}

/// An error's text, which may repeat a key, without control characters.
fn printable(text: &[u8]) -> String {
    String::from_utf8_lossy(text).replace(char::is_control, "?")
}

enum Stream {
    Plain(Socket),
    Tls(Box<StreamOwned<ClientConnection, Socket>>),
}

impl Stream {
    fn socket(&self) -> &Socket {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = match self {
                Self::Plain(socket) => socket.read(buffer),
                Self::Tls(stream) => stream.read(buffer),
            };
            // A socket with a timeout is interrupted when its process is stopped and continued.
            if !read.as_ref().is_err_and(|error| error.kind() == ErrorKind::Interrupted) {
                return read;
            }
        }
    }
}

fn connect(address: &str) -> io::Result<Socket> {
    let socket = if address.contains('/') { UnixStream::connect(address)?.into() } else { connect_tcp(address)? };
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.set_write_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

fn connect_tcp(address: &str) -> io::Result<Socket> {
    let mut connected = Err(ErrorKind::AddrNotAvailable.into());
    for place in address.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&place, CONNECT_TIMEOUT));
    }
    let socket = connected?;
    socket.set_nodelay(true)?;
    Ok(socket.into())
}

fn shake_hands(mut socket: Socket, config: &Arc<ClientConfig>, address: &str) -> io::Result<Stream> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
    let mut session = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
    socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    while session.is_handshaking() {
        session.complete_io(&mut socket)?;
    }
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(Stream::Tls(Box::new(StreamOwned::new(session, socket))))
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a server that neither reads nor answers.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
const BUFFER_BYTES: usize = 64 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
/// Most memory for a reply that is read whole.
const REPLY_BYTES_MAX: u64 = 24 << 20;
const REPLY_DEPTH_MAX: usize = 16;
