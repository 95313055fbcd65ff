//! Runs the TLS handshakes of clients on separate threads, so that a signature, which takes a millisecond, delays no request.
//!
//! ```text
//!   core: a ClientHello arrives --Newcomer--> pbcache-tls: tokio, a task per handshake --Handover, Layer--> the same core
//! ```
//!
//! A client counts against `--conn_limit` meanwhile. The first thread also checks the certificate's files once a minute.
//!
//! Lives here: the limits on the number and duration of handshakes, and their counters. Not here: their messages
//! (`tls::handshake`), which connections use TLS (`runtime::tls`).

use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::time::{Duration, Instant};

use crossbeam_channel::Sender;
use rustls::ServerConfig;
use rustls::crypto::ring::Ticketer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::timeout;

use crate::runtime::core::{Core, ToCore};
use crate::runtime::mesh::record::Handover;
use crate::runtime::shared::Shared;
use crate::runtime::tls::certificates::{Certificates, common_name};
use crate::runtime::tls::handshake::{Established, Handshake};
use crate::runtime::tls::records::length_of;
use crate::runtime::tls::{Clients, HANDSHAKE_S_MAX, Layer, Newcomer};

/// Most concurrent handshakes. Further ones wait for a permit, until their timeout.
const HANDSHAKES_MAX: usize = 1024;
/// A handshake takes a permit when its first record has arrived, or this many bytes of it. A ClientHello with post-quantum keys
/// has half as many.
const HELLO_BYTES_MAX: usize = 4 << 10;
/// How long a handshake may keep its permit while none is free: two round trips around the earth, and a lost packet.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the files are compared with the certificate in use.
const REFRESH_PAUSE: Duration = Duration::from_secs(60);
/// How often a thread checks whether the node is shutting down. A handshake then has this long to finish.
const LOOK_PAUSE: Duration = Duration::from_millis(500);
/// How long a refused client may take to read its alert.
const PARTING: Duration = Duration::from_secs(1);
/// Failures are logged no more often than this, in milliseconds.
const LOG_PAUSE_MS: u64 = 10_000;

/// Starts the threads for handshakes, if the node has a certificate.
pub(crate) fn start(shared: &Arc<Shared>, inboxes: &[Sender<ToCore>]) -> io::Result<()> {
    let tls = &shared.services.tls;
    let Some(certificates) = tls.certificates() else { return Ok(()) };
    let acceptor = Acceptor::new(certificates.clone(), shared.clone(), inboxes.to_vec());
    tls.take_queues().into_iter().enumerate().try_for_each(|(index, queue)| acceptor.clone().start(queue, index == 0))
}

/// The state that the handshake threads share.
struct Acceptor {
    certificates: Arc<Certificates>,
    shared: Arc<Shared>,
    inboxes: Vec<Sender<ToCore>>,
    places: Semaphore,
    /// No failure is logged before this time of the node's clock, in milliseconds.
    quiet_until_ms: AtomicU64,
}

impl Acceptor {
    pub fn new(certificates: Arc<Certificates>, shared: Arc<Shared>, inboxes: Vec<Sender<ToCore>>) -> Arc<Self> {
        Arc::new(Self {
            certificates,
            shared,
            inboxes,
            places: Semaphore::new(HANDSHAKES_MAX),
            quiet_until_ms: AtomicU64::new(0),
        })
    }

    /// Starts a thread, which ends after the node's last connection.
    pub fn start(self: Arc<Self>, newcomers: UnboundedReceiver<Newcomer>, refreshes: bool) -> io::Result<()> {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_io().enable_time().max_blocking_threads(1).build()?;
        let run = move || runtime.block_on(self.run(newcomers, refreshes));
        std::thread::Builder::new().name("pbcache-tls".into()).spawn(run).map(drop)
    }

    async fn run(self: Arc<Self>, mut newcomers: UnboundedReceiver<Newcomer>, refreshes: bool) {
        let mut refreshed = Instant::now();
        while self.is_listening() || self.shared.services.open() > 0 {
            match timeout(LOOK_PAUSE, newcomers.recv()).await {
                Ok(Some(newcomer)) => drop(tokio::spawn(self.clone().admit(newcomer))),
                Ok(None) => return,
                Err(_) => {}
            }
            if refreshes && refreshed.elapsed() >= REFRESH_PAUSE {
                refreshed = Instant::now();
                let certificates = self.certificates.clone();
                tokio::task::spawn_blocking(move || certificates.refresh());
            }
        }
    }

    fn is_listening(&self) -> bool {
        self.shared.listening.load(Acquire) > 0
    }

    async fn admit(self: Arc<Self>, Newcomer { handover, clients, home }: Newcomer) {
        let (address, service) = (handover.address, handover.service);
        let shaken = tokio::select! {
            shaken = self.shake_hands(handover, clients) => shaken,
            why = self.reason_to_give_up() => Err(io::Error::other(why)),
        };
        let tls = &self.shared.services.tls;
        match shaken {
            Ok((handover, layer)) => {
                tls.counts.succeeded.fetch_add(1, Relaxed);
                self.give_to_core(handover, layer, home.0.into());
            }
            Err(error) => {
                tls.counts.failed.fetch_add(1, Relaxed);
                self.shared.cores[usize::from(home.0)].connections.fetch_sub(1, Relaxed);
                self.shared.services.leave(service);
                let now_ms = self.shared.clock.read_ns().1 / 1_000_000;
                let is_due = |until_ms| (until_ms <= now_ms).then_some(now_ms + LOG_PAUSE_MS);
                if let Some(address) = address
                    && self.quiet_until_ms.try_update(Relaxed, Relaxed, is_due).is_ok()
                {
                    log::warn!("the TLS handshake with {address} has failed: {error}");
                }
            }
        }
    }

    /// Returns the reason when a handshake has timed out, or the node is shutting down.
    async fn reason_to_give_up(&self) -> String {
        let end = Instant::now() + Duration::from_secs(HANDSHAKE_S_MAX.into());
        while Instant::now() < end {
            let is_ending = !self.is_listening();
            tokio::time::sleep(LOOK_PAUSE).await;
            if is_ending {
                return "the node ends".into();
            }
        }
        format!("the client has not finished it in {HANDSHAKE_S_MAX} s")
    }

    async fn shake_hands(&self, mut handover: Handover, clients: Clients) -> io::Result<(Handover, Layer)> {
        let socket = std::net::TcpStream::from(handover.fd);
        socket.set_nonblocking(true)?;
        let mut socket = TcpStream::from_std(socket)?;
        while handover.input.len() < length_of(&handover.input).min(HELLO_BYTES_MAX) {
            receive(&mut socket, &mut handover.input).await?;
        }
        let _place = self.places.acquire().await.map_err(io::Error::other)?;
        let Established { records, content, certificate } = tokio::select! {
            biased;
            established = self.converse(clients, &mut socket, handover.input) => established?,
            () = self.crowding() => return Err(io::Error::other("the client is slow, and others wait for its place")),
        };
        let socket = socket.into_std()?;
        // io_uring would answer EAGAIN instead of waiting.
        socket.set_nonblocking(false)?;
        let names_users = self.shared.services.tls.settings().names_users;
        if let Some(name) = certificate.filter(|_| names_users).as_ref().and_then(common_name) {
            // If the certificate names no user, the client may still send a password.
            self.shared.services.users.certify(&mut handover.session, &name);
        }
        Ok((Handover { fd: socket.into(), input: content, ..handover }, Layer::Sealed(records)))
    }

    /// Returns when a handshake has had its permit for `CROWDED_TIMEOUT`, and no permit is free.
    async fn crowding(&self) {
        tokio::time::sleep(CROWDED_TIMEOUT).await;
        while self.places.available_permits() > 0 {
            tokio::time::sleep(LOOK_PAUSE).await;
        }
    }

    /// Runs a handshake to its end. `received` has its first bytes.
    async fn converse(&self, clients: Clients, socket: &mut TcpStream, mut received: Vec<u8>) -> io::Result<Established> {
        let config = self.certificates.config(clients);
        let mut handshake = Handshake::server(config.clone()).map_err(io::Error::other)?;
        let (mut fed_bytes, mut sent_bytes, mut is_checked) = (0, 0_usize, false);
        loop {
            let mut output = Vec::new();
            let mut is_over = handshake.feed(&received[fed_bytes..], &mut output);
            if let Some(chain) = handshake.resumed_chain()
                && !std::mem::replace(&mut is_checked, true)
                && !self.certificates.accepts(chain)
            {
                // The ticket has outlived its certificate. With another key for tickets, the same hello gets a full handshake.
                let mut full = ServerConfig::clone(&config);
                full.ticketer = Ticketer::new().map_err(io::Error::other)?;
                (handshake, output) = (Handshake::server(full.into()).map_err(io::Error::other)?, Vec::new());
                is_over = handshake.feed(&received, &mut output);
                // Only a HelloRetryRequest can have been sent, and it is the same again.
                output.drain(..sent_bytes.min(output.len()));
            }
            socket.write_all(&output).await?;
            (fed_bytes, sent_bytes) = (received.len(), sent_bytes + output.len());
            match is_over {
                Ok(true) => return handshake.finish().map_err(io::Error::other),
                Ok(false) => receive(socket, &mut received).await?,
                Err(error) => {
                    // A socket that is closed with unread input is reset, and the client may then lose the alert.
                    let _ = socket.shutdown().await;
                    let _ = timeout(PARTING, tokio::io::copy(&mut socket.take(1 << 20), &mut tokio::io::sink())).await;
                    return Err(explain(error));
                }
            }
        }
    }

    fn give_to_core(&self, handover: Handover, layer: Layer, index: usize) {
        self.shared.services.tls.check_in(handover.fd.as_raw_fd(), layer);
        let _ = self.inboxes[index].send(ToCore::Run(Box::new(|core: &mut Core| core.adopted.push(handover))));
        self.shared.cores[index].ring_doorbell();
    }
}

async fn receive(socket: &mut TcpStream, received: &mut Vec<u8>) -> io::Result<()> {
    received.reserve_exact(HELLO_BYTES_MAX);
    match socket.read_buf(received).await? {
        0 => Err(io::Error::other("the client has closed the connection; check that it trusts the certificate")),
        _ => Ok(()),
    }
}

/// Adds the remedy to an error that has only a code.
fn explain(error: rustls::Error) -> io::Error {
    if error.to_string().contains("CaUsedAsEndEntity") {
        return io::Error::other("the client's certificate is marked CA:TRUE; issue it with CA:FALSE, or add it to --tls_ca");
    }
    io::Error::other(error)
}
