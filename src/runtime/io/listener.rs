//! Opens and shuts down listening sockets, and admits or refuses new connections.
//!
//! Each core has its own SO_REUSEPORT listener per address, so that it accepts by itself. Accepted sockets inherit the options
//! set here. A client from an address that is not allowed is refused before a byte is read.
//!
//! ```text
//!   a core ends:  ignore_newcomers --> accept the queued --> shut_down --> reap the accept --> close
//!                 a SYN is dropped,    every handshake that  no client can connect, even if
//!                 and is sent again    has begun can end     the descriptor is still open
//!                 in a second
//! ```
//!
//! Shutting a listener down resets the connections in its accept queue, although their clients believe that they are connected.
//! A listener that is only closed lives on in the accept that the kernel has not cancelled yet, beyond the end of the process.
//!
//! Lives here: binding, admission, and the shutdown of a listener. Not here: the allowed addresses and limits
//! (`shared::services`), accepting (`event_loop`), the choice of a connection's core (`shared::steering`).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use socket2::{Domain, Protocol, SockAddr, SockFilter, SockRef, Socket, TcpKeepalive, Type};

use crate::logging::Throttle;
use crate::protocol::{self, Protocols, Session};
use crate::runtime::os::clock::unix_ms;
use crate::runtime::os::sys;
use crate::runtime::shared::services::{ServiceId, Services};
use crate::runtime::shared::settings;

/// A listening socket of one core.
pub struct Listener {
    /// The socket.
    pub fd: OwnedFd,
    /// Its address, for messages.
    pub name: String,
    /// Whether connections may be given to a less loaded core (not on shard ports).
    pub balanced: bool,
    /// Whether the listener serves only Redis clients.
    pub is_redis: bool,
}

/// A bound socket that does not listen. The kernel gives its port to nobody who asks for port 0, but listeners may bind it.
pub(crate) struct Reservation {
    pub address: SocketAddr,
    _socket: Socket,
}

/// The decision about a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Admitted, and counted against this service's limit. The address is the client's; `None` on a unix socket.
    Admitted(Option<SocketAddr>, ServiceId),
    /// Its address is not in `--incoming_ip`, or `protected-mode` keeps it out.
    Denied,
    /// `--conn_limit` is reached, and the client was sent an error.
    Full,
}

/// A client whose network has vanished is probed after 5 minutes and closed after 10, as by Redis' `tcp-keepalive 300`.
const KEEPALIVE: TcpKeepalive = settings::keepalive(settings::KEEPALIVE_S);

impl Listener {
    /// Creates the session for a connection that this listener has accepted.
    pub fn session(&self, options: protocol::Options) -> Session {
        let protocols = if self.is_redis { Protocols::RespOnly } else { options.protocols };
        Session::new(protocol::Options { protocols, ..options })
    }

    /// The session of a new client, which is marked if this is the node's sentinel port.
    pub(super) fn session_for(&self, options: protocol::Options, services: &Services) -> Session {
        let mut session = self.session(options);
        let is_own = |port| self.name.parse().is_ok_and(|address: SocketAddr| address.port() == port);
        session.login.is_at_sentinel_port = services.sentinel.port().is_some_and(is_own);
        session
    }

    /// Listens on a TCP address, together with the other cores.
    ///
    /// # Errors
    /// The operating system's, most often that the address is in use.
    pub fn tcp(address: SocketAddr, backlog: i32, balanced: bool) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        socket.set_tcp_keepalive(&KEEPALIVE)?;
        socket.set_tcp_nodelay(true)?;
        socket.bind(&SockAddr::from(address))?;
        socket.listen(backlog)?;
        Ok(Self { fd: socket.into(), name: address.to_string(), balanced, is_redis: false })
    }

    /// Checks that no other process listens on the address. SO_REUSEPORT would silently share it with a process of the same user.
    /// The probe does not listen, because a client that connected at this moment would be accepted and then reset.
    ///
    /// # Errors
    /// When the address cannot be bound exclusively.
    pub fn probe_tcp(address: SocketAddr) -> io::Result<SocketAddr> {
        Self::reserve_tcp(address).map(|reservation| reservation.address)
    }

    /// As `probe_tcp`, and keeps the probe bound.
    pub(crate) fn reserve_tcp(address: SocketAddr) -> io::Result<Reservation> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.set_reuse_address(true)?;
        socket.bind(&SockAddr::from(address))?;
        let address = socket.local_addr()?.as_socket().ok_or_else(|| io::Error::other("not an IP address"))?;
        Ok(Reservation { address, _socket: socket })
    }

    /// Fails if a process listens on this unix socket. A full queue counts as an answer.
    pub(crate) fn probe_unix(path: &Path) -> io::Result<()> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
        match socket.connect(&SockAddr::unix(path)?) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Ok(()),
            _ => Err(io::Error::new(io::ErrorKind::AddrInUse, "another server listens there")),
        }
    }

    /// Listens on a unix socket; a stale file of that name is removed first.
    ///
    /// # Errors
    /// The operating system's.
    pub fn unix(path: &Path, mask: u32, backlog: i32) -> io::Result<Self> {
        use std::os::unix::fs::{FileTypeExt, PermissionsExt};
        if std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket()) {
            Self::probe_unix(path)?;
            std::fs::remove_file(path)?;
        }
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mask))?;
        socket.listen(backlog)?;
        Ok(Self { fd: socket.into(), name: path.display().to_string(), balanced: true, is_redis: false })
    }

    /// Accepts up to `count_max` connections that wait. No other thread may use the listener meanwhile.
    pub(super) fn accept_waiting(&self, count_max: usize) -> Vec<OwnedFd> {
        let socket = SockRef::from(&self.fd);
        let Ok(was_nonblocking) = socket.nonblocking().and_then(|was| socket.set_nonblocking(true).map(|()| was)) else {
            return Vec::new();
        };
        let accepted = std::iter::from_fn(|| socket.accept().ok()).map(|(socket, _)| socket.into()).take(count_max).collect();
        _ = socket.set_nonblocking(was_nonblocking);
        accepted
    }

    /// Lets no new TCP handshake begin, but lets those that have begun finish. It has no effect on a unix socket, which
    /// connects in one step, or if the kernel refuses the filter.
    pub fn ignore_newcomers(&self) {
        let _ = SockRef::from(&self.fd).attach_filter(NO_FIRST_PACKETS);
    }

    /// Shuts the listener down for good, even if its descriptor is still open elsewhere: no client can connect, and another
    /// process may listen. Connections that wait in a unix socket can still be accepted; those of a TCP socket are reset.
    pub fn shut_down(&self) {
        sys::shutdown(self.fd.as_raw_fd());
    }
}

/// A filter that drops the packets that begin a handshake: SYN without ACK in the flags, byte 13 of a TCP header. Accepted
/// sockets inherit it, but never get such packets.
const NO_FIRST_PACKETS: &[SockFilter] = &[
    SockFilter::new((libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16, 0, 0, 13),
    SockFilter::new((libc::BPF_ALU | libc::BPF_AND | libc::BPF_K) as u16, 0, 0, (TCP_SYN | TCP_ACK) as u32),
    SockFilter::new((libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16, 0, 1, TCP_SYN as u32),
    SockFilter::new((libc::BPF_RET | libc::BPF_K) as u16, 0, 0, 0),
    SockFilter::new((libc::BPF_RET | libc::BPF_K) as u16, 0, 0, u32::MAX),
];
/// RFC 9293, *Header Format*.
const TCP_SYN: u8 = 0x02;
/// See [`TCP_SYN`].
const TCP_ACK: u8 = 0x10;

/// Decides whether to admit a new connection, which takes one system call.
pub fn check(fd: &OwnedFd, services: &Services, is_redis: bool) -> Admission {
    let socket = SockRef::from(fd);
    let peer = match socket.peer_addr() {
        Ok(address) => address.as_socket(),
        // The client has disconnected already.
        Err(_) => return Admission::Denied,
    };
    if let Some(stranger) = peer.filter(|peer| !services.clients.admits(peer.ip())) {
        log_refusal(stranger.ip());
        return Admission::Denied;
    }
    if peer.is_some_and(|peer| services.refusals.deny_unprotected(&socket, peer.ip(), &services.users)) {
        return Admission::Denied;
    }
    if let Some(service) = services.enter() {
        peer.inspect(|_| services.settings.keep_alive(&socket));
        return Admission::Admitted(peer, service);
    }
    services.refusals.tell_full(&socket, is_redis);
    Admission::Full
}

/// Logs that `--incoming_ip` has refused an address, at a bounded rate. The client itself sees only a reset.
#[cold]
pub(crate) fn log_refusal(address: IpAddr) {
    static THROTTLE: Throttle = Throttle::new();
    let address = address.to_canonical();
    let octets = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    };
    if THROTTLE.allows(&octets, (unix_ms() / 1000) as u32) {
        log::warn!("refused a connection from {address}; to admit it, list its network and all others in --incoming_ip");
    }
}

/// The address of this end of a TCP socket; `None` for a unix socket.
pub(super) fn local_address(fd: &OwnedFd) -> Option<SocketAddr> {
    SockRef::from(fd).local_addr().ok()?.as_socket()
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;
    use std::time::Duration;

    use super::*;

    /// Symptom: a vanished client kept its connection for over two hours. Cause: the system's keepalive time. Cure: the
    /// listener sets its own.
    #[test]
    fn accepted_connections_are_probed_after_five_minutes() {
        let listener = Socket::from(Listener::tcp("127.0.0.1:0".parse().unwrap(), 8, true).unwrap().fd);
        let _client = TcpStream::connect(listener.local_addr().unwrap().as_socket().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        assert!(accepted.keepalive().unwrap());
        assert_eq!(accepted.tcp_keepalive_time().unwrap(), Duration::from_secs(300));
    }

    #[test]
    #[ignore = "needs root where the kernel reserves filters on TCP sockets"]
    fn a_listener_that_ends_keeps_who_has_come_and_lets_nobody_in() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let address = Listener::probe_tcp(address.parse().unwrap()).unwrap();
            let listener = Listener::tcp(address, 8, true).unwrap();
            // This imitates a kernel that has not cancelled an accept yet.
            let held = Socket::from(listener.fd.try_clone().unwrap());
            let early = TcpStream::connect(address).unwrap();

            listener.ignore_newcomers();
            let late = TcpStream::connect_timeout(&address, Duration::from_millis(100));
            assert_eq!(late.unwrap_err().kind(), io::ErrorKind::TimedOut, "a first packet is not answered");
            let (accepted, peer) = held.accept().unwrap();
            assert_eq!(peer.as_socket(), Some(early.local_addr().unwrap()));
            accepted.send(b"hello").unwrap();

            listener.shut_down();
            drop(listener);
            assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
            assert!(Listener::probe_tcp(address).is_ok(), "the next process may listen");
            let successor = Listener::tcp(address, 8, true).unwrap();
            drop(TcpStream::connect(address).unwrap());
            drop((successor, held));

            early.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
            let mut bytes = [0; 5];
            std::io::Read::read_exact(&mut &early, &mut bytes).unwrap();
            assert_eq!(&bytes, b"hello");
        }
    }
}
