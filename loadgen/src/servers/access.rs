//! The steps that a protected server requires before the first request: a TLS handshake, a password.
//!
//! ```text
//!   connect:  socket -> handshake -> login          blocking, within a time limit
//!   later:    outbox -> seal -> pump                pump -> open -> answers
//! ```
//!
//! Any certificate is accepted: loadgen measures servers of one's own, and does not find out whose they are.

use std::io::{self, BufRead, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme};
use socket2::Socket;

use crate::doors::{Protocol, resp};
use crate::servers::target::Target;

/// How to get into a server. By default, as into an open one.
#[derive(Clone, Default)]
pub struct Access {
    tls: Option<Arc<ClientConfig>>,
    /// User and password.
    login: Option<(String, String)>,
}

/// A connection that is ready for requests. Reads and writes block.
pub struct Link {
    socket: Socket,
    tls: Option<Tls>,
}

/// The records of one connection.
pub struct Tls(Box<ClientConnection>);

impl Access {
    /// The first line of `password_file` is `USER:PASSWORD`, or a password of the user `default`.
    pub fn new(tls: bool, password_file: Option<&Path>) -> Result<Self, String> {
        let login = |path: &Path| {
            let text = std::fs::read_to_string(path)
                .map_err(|error| format!("--password_file {} cannot be read: {error}", path.display()))?;
            let line = text.lines().next().filter(|line| !line.is_empty());
            let line = line.ok_or(format!("--password_file {} is empty: write USER:PASSWORD into it", path.display()))?;
            let (user, password) = line.split_once(':').unwrap_or(("default", line));
            Ok::<_, String>((user.to_owned(), password.to_owned()))
        };
        let tls = tls.then(tls_config).transpose().map_err(|error| format!("TLS cannot be set up: {error}"))?;
        Ok(Self { tls, login: password_file.map(login).transpose()? })
    }

    /// Connects and logs in by this protocol, waiting at most `timeout` for each step.
    pub fn connect(&self, target: &Target, protocol: Protocol, timeout: Duration) -> io::Result<Link> {
        let mut link = Link { socket: target.connect(timeout)?.into(), tls: None };
        if self.tls.is_none() && self.login.is_none() {
            return Ok(link);
        }
        link.socket.set_read_timeout(Some(timeout))?;
        if let Some(config) = &self.tls {
            let name = match target {
                Target::Tcp(address) => address.ip().into(),
                Target::Unix(_) => ServerName::try_from("localhost").map_err(io::Error::other)?,
            };
            let mut tls = ClientConnection::new(config.clone(), name).map_err(io::Error::other)?;
            tls.set_buffer_limit(None);
            let failed = |error| io::Error::other(format!("no handshake, so check that this port speaks TLS: {error}"));
            tls.complete_io(&mut link.socket).map_err(failed)?;
            link.tls = Some(Tls(Box::new(tls)));
        }
        if let Some((user, password)) = &self.login {
            link.log_in(protocol, user, password)?;
        }
        link.socket.set_read_timeout(None)?;
        Ok(link)
    }
}

impl Link {
    /// The socket for a pump, and what its bytes must pass through.
    pub fn into_parts(self) -> (OwnedFd, Option<Tls>) {
        (self.socket.into(), self.tls)
    }

    fn log_in(&mut self, protocol: Protocol, user: &str, password: &str) -> io::Result<()> {
        let mut request = Vec::new();
        let welcome = match protocol {
            Protocol::Binary => return self.log_in_by_sasl(user, password),
            Protocol::Http | Protocol::Raw => {
                return Err(io::Error::other("loadgen sends no password over HTTP: choose another --protocol"));
            }
            Protocol::Resp => {
                resp::auth(user.as_bytes(), password.as_bytes(), &mut request);
                "+OK"
            }
            Protocol::Text | Protocol::Meta => {
                write!(request, "set login 0 0 {}\r\n{user} {password}\r\n", user.len() + 1 + password.len())?;
                "STORED"
            }
        };
        self.write_all(&request)?;
        // Nothing follows this line, so the buffer takes no bytes of other answers.
        let mut answer = String::new();
        io::BufReader::new(self.take(LOGIN_BYTES_MAX)).read_line(&mut answer)?;
        if answer.trim_end() == welcome { Ok(()) } else { Err(refused(user)) }
    }

    fn log_in_by_sasl(&mut self, user: &str, password: &str) -> io::Result<()> {
        let body = format!("PLAIN\0{user}\0{password}");
        let mut header = [0; 24];
        // A request, SASL Auth, and the length of the mechanism's name.
        header[..4].copy_from_slice(&[0x80, 0x21, 0, 5]);
        header[8..12].copy_from_slice(&(body.len() as u32).to_be_bytes());
        self.write_all(&[&header, body.as_bytes()].concat())?;
        self.read_exact(&mut header)?;
        let body_bytes = u32::from_be_bytes([header[8], header[9], header[10], header[11]]);
        io::copy(&mut self.take(LOGIN_BYTES_MAX.min(body_bytes.into())), &mut io::sink())?;
        if header[6..8] == [0, 0] { Ok(()) } else { Err(refused(user)) }
    }
}

impl Read for Link {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(Tls(tls)) => rustls::Stream::new(&mut **tls, &mut self.socket).read(buffer),
            None => self.socket.read(buffer),
        }
    }
}

impl Write for Link {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(Tls(tls)) => rustls::Stream::new(&mut **tls, &mut self.socket).write(bytes),
            None => self.socket.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Tls {
    /// Replaces requests by their records.
    pub fn seal(&mut self, message: &mut Vec<u8>) -> io::Result<()> {
        self.0.writer().write_all(message)?;
        message.clear();
        while self.0.wants_write() {
            self.0.write_tls(message)?;
        }
        Ok(())
    }

    /// Appends the contents of the records that these bytes complete.
    pub fn open(&mut self, mut bytes: &[u8], plain: &mut Vec<u8>) -> io::Result<()> {
        // Behind the server's notice of its end, nothing is taken.
        while !bytes.is_empty() && self.0.read_tls(&mut bytes)? > 0 {
            let count = self.0.process_new_packets().map_err(io::Error::other)?.plaintext_bytes_to_read();
            let start = plain.len();
            plain.resize(start + count, 0);
            self.0.reader().read_exact(&mut plain[start..])?;
        }
        Ok(())
    }
}

/// The server's own words stay out: one that does not know the command repeats the password.
fn refused(user: &str) -> io::Error {
    io::Error::other(format!("the server does not let `{user}` in: check --password_file"))
}

/// AES-128-GCM comes first, so that servers that follow the client's order are measured with the same cipher.
fn tls_config() -> Result<Arc<ClientConfig>, rustls::Error> {
    #[allow(deprecated, reason = "ring lacks post-quantum key exchange, which no figure depends on")]
    let mut provider = crypto::ring::default_provider();
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
    Ok(Arc::new(builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth()))
}

/// Checks only that the server has the key of its certificate.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// Longest answer to a login.
const LOGIN_BYTES_MAX: u64 = 1024;
