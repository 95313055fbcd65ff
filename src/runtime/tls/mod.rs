//! TLS: rustls shakes hands on threads of its own, and the core that has a connection seals and opens its records.
//!
//! ```text
//!   accept --> Layer::Undecided --first byte--+-- a hello ------> io::tls_acceptor --> Layer::Sealed, on the same core
//!                                             +-- anything else --> no layer; or a sentence and the end, where TLS is required
//! ```
//!
//! A connection of a listener without TLS never has a layer. Nodes meet in plain text on any port, and turn to TLS by themselves (`nodes`).
//!
//! Reading order: `records`, `handshake`, `certificates`, `authorities`, `io::tls_acceptor`, `nodes`; then `io::event_loop::tls`.
//!
//! Lives here: the rule of each listener, and layers on their way between threads. Not here: options (`node::options::tls`).

mod authorities;
pub(crate) mod certificates;
#[cfg(feature = "program")]
pub(crate) mod client;
pub(super) mod handshake;
pub(crate) mod nodes;
pub(super) mod pem;
pub(crate) mod records;

use std::collections::HashMap;
use std::fmt;
use std::os::fd::{BorrowedFd, RawFd};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock, Mutex, OnceLock};

use rustls::crypto::CryptoProvider;
use socket2::SockRef;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use self::certificates::Certificates;
use self::nodes::ClusterTls;
use self::records::Records;
use super::mesh::record::Handover;
use crate::peer::handshake::MAGIC;
use crate::routing::ShardId;
use crate::sync::lock;

/// Seconds that a client has for its first byte where TLS is required, and again for its handshake.
pub(crate) const HANDSHAKE_S_MAX: u32 = 10;
/// Cores whose handshakes one thread does.
const CORES_PER_THREAD: usize = 4;
/// The response to a hello on a port without TLS: the fatal alert handshake_failure.
pub(super) const NO_TLS_HERE: &[u8] = &[records::ALERT, 3, 3, 0, 2, 2, 40];
/// The response to a plain HTTP request where TLS is required.
pub(crate) const NEEDS_HTTPS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Length: 34\r\nConnection: close\r\n\r\nthis port needs TLS; use https://\n";

/// The options of TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub mode: Mode,
    pub port: Option<u16>,
    pub certificate: Option<PathBuf>,
    /// `None` where the certificate's file has the key too.
    pub key: Option<PathBuf>,
    pub authorities: Option<PathBuf>,
    pub clients: Clients,
    /// TLS 1.2 is refused.
    pub needs_1_3: bool,
    /// The common name of a client's certificate is a user's.
    pub names_users: bool,
    pub is_for_admin: bool,
    pub is_between_nodes: bool,
    pub second_secret_file: Option<PathBuf>,
    /// Derived from that file at the start.
    pub second_key: Option<[u8; 32]>,
}

/// Whether a listener speaks TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Off,
    /// With clients that begin with a hello.
    Auto,
    Only,
}

/// Whether a client shows a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Clients {
    #[default]
    No,
    /// It may; one that is shown must be valid.
    Ask,
    Must,
}

impl Clients {
    const ALL: [Self; 3] = [Self::No, Self::Ask, Self::Must];
}

/// One listener's requirements for its clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub mode: Mode,
    pub clients: Clients,
}

/// The TLS layer between a socket and its connection.
pub(super) enum Layer {
    /// No byte has come yet.
    Undecided(Rule),
    Sealed(Box<Records>),
}

impl Layer {
    pub fn records(&mut self) -> Option<&mut Records> {
        match self {
            Self::Undecided(_) => None,
            Self::Sealed(records) => Some(records),
        }
    }
}

/// The classification of the first bytes of a connection.
pub(super) enum Opening {
    Hello,
    Plain,
    /// Plain text where TLS is required: this is the answer.
    Refused(&'static [u8]),
}

impl Rule {
    pub(super) fn opening(self, first: &[u8], is_in_ring: bool, counts: &Counts) -> Opening {
        let is_node = first.first() == Some(&MAGIC[0]) && is_in_ring;
        if first.first() == Some(&records::HANDSHAKE) {
            return Opening::Hello;
        }
        if self.mode != Mode::Only || is_node {
            return Opening::Plain;
        }
        counts.failed.fetch_add(1, Relaxed);
        Opening::Refused(match first {
            _ if memchr::memmem::find(first, b" HTTP/1.").is_some() => NEEDS_HTTPS,
            [b'*' | b'A'..=b'Z', ..] => b"-ERR this port needs TLS; turn it on in the client\r\n",
            _ => b"CLIENT_ERROR this port needs TLS; turn it on in the client\r\n",
        })
    }
}

/// The ciphers.
#[allow(deprecated, reason = "ring has no post-quantum key exchange; the manual says so")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Whether the first bytes of a connection are a client's hello.
pub(crate) fn is_hello(first: &[u8]) -> bool {
    first.starts_with(&[records::HANDSHAKE, 3])
}

/// Sends the bytes that the socket takes at once, and returns their number: 0 after an error.
pub(super) fn send_now(fd: BorrowedFd<'_>, bytes: &[u8]) -> usize {
    SockRef::from(&fd).send_with_flags(bytes, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).unwrap_or(0)
}

/// The TLS of a node, shared by its threads. The default is that of a node without any.
#[derive(Default)]
pub(crate) struct Tls {
    settings: OnceLock<Settings>,
    serving: OnceLock<Serving>,
    /// The layers of sockets that are on their way to a core. A `Handover` has no room for them: programs build it field by field.
    in_transit: Mutex<HashMap<RawFd, Layer>>,
    pub counts: Counts,
}

/// A connection whose `input` begins with a hello.
pub(in crate::runtime) struct Newcomer {
    pub handover: Handover,
    pub clients: Clients,
    /// The core that it goes back to, and that counts it meanwhile.
    pub home: ShardId,
}

/// Handshakes since the start.
#[derive(Default)]
pub(crate) struct Counts {
    pub succeeded: AtomicU64,
    pub failed: AtomicU64,
}

/// The TLS state of a node with a certificate.
struct Serving {
    certificates: Arc<Certificates>,
    /// By the names of listeners; one that is missing has no TLS.
    rules: Vec<(String, Rule)>,
    threads: Vec<UnboundedSender<Newcomer>>,
    /// The other ends of `threads`, until those start.
    queues: Mutex<Vec<UnboundedReceiver<Newcomer>>>,
}

impl Tls {
    /// Takes the options, before any core listens.
    pub fn configure(
        &self,
        settings: Settings,
        certificates: Option<Arc<Certificates>>,
        rules: Vec<(String, Rule)>,
        cores: u16,
    ) {
        self.settings.get_or_init(|| settings);
        let Some(certificates) = certificates else { return };
        let (threads, queues) = (0..usize::from(cores).div_ceil(CORES_PER_THREAD)).map(|_| unbounded_channel()).unzip();
        self.serving.get_or_init(|| Serving { certificates, rules, threads, queues: Mutex::new(queues) });
    }

    /// The queues of the threads for handshakes, once.
    pub(super) fn take_queues(&self) -> Vec<UnboundedReceiver<Newcomer>> {
        self.serving.get().map(|serving| std::mem::take(&mut *lock(&serving.queues))).unwrap_or_default()
    }

    /// The options; until `configure`, those of a node without TLS. So a start must not keep anything that it has read earlier.
    pub fn settings(&self) -> &Settings {
        static DEFAULTS: LazyLock<Settings> = LazyLock::new(Settings::default);
        self.settings.get().unwrap_or_else(|| &DEFAULTS)
    }

    /// The node's rule for connections to and from other nodes.
    pub fn between_nodes(&self) -> ClusterTls {
        ClusterTls::of(self.settings())
    }

    pub fn certificates(&self) -> Option<&Arc<Certificates>> {
        self.serving.get().map(|serving| &serving.certificates)
    }

    /// Reads the certificate's files again.
    ///
    /// # Errors
    /// A sentence: the node has none, or they cannot be used.
    pub fn refresh(&self) -> Result<(), String> {
        self.certificates().ok_or("this node has no certificates: it does not speak TLS")?.refresh()
    }

    /// Gives a socket that the listener of this name has just accepted its layer, if the listener speaks TLS.
    pub(super) fn accepted(&self, fd: RawFd, listener: &str) {
        let mut rules = self.serving.get().into_iter().flat_map(|serving| &serving.rules);
        if let Some((_, rule)) = rules.find(|(name, _)| name == listener) {
            self.check_in(fd, Layer::Undecided(*rule));
        }
    }

    /// Keeps the layer of a socket that is about to be handed over.
    pub(super) fn check_in(&self, fd: RawFd, layer: Layer) {
        lock(&self.in_transit).insert(fd, layer);
    }

    /// The layer of a socket that was handed over.
    pub(super) fn check_out(&self, fd: RawFd) -> Option<Layer> {
        lock(&self.in_transit).remove(&fd)
    }

    /// Has a thread shake hands with a client whose `input` begins with a hello. The connection comes back to `home`, which counts it meanwhile.
    pub(super) fn shake_hands(&self, handover: Handover, rule: Rule, home: ShardId) {
        let Some(serving) = self.serving.get() else { return };
        // A thread ends only behind the last connection.
        let _ =
            serving.threads[usize::from(home.0) / CORES_PER_THREAD].send(Newcomer { handover, clients: rule.clients, home });
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.settings.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: `--cluster_tls` would stay off. Cause: a read before `configure` stored the defaults. Cure: the getter stores nothing.
    #[test]
    fn an_early_read_does_not_fix_the_settings() {
        let tls = Tls::default();
        assert!(!tls.between_nodes().is_required());
        tls.configure(Settings { is_between_nodes: true, ..Settings::default() }, None, Vec::new(), 1);
        assert!(tls.between_nodes().is_required());
    }
}
