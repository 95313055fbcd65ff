//! The sockets on which the cores listen, and those of `--probe_port`.
//!
//! The ports are checked first and opened last, when the items are loaded: a client is better refused than left waiting in a queue. Only the
//! sockets of a predecessor stay open meanwhile, and the probe port, which must answer during a long start.
//!
//! Lives here: from options to listeners, and the errors of a port that cannot be used. Not here: accepting (`runtime::io::listener`), the admin
//! port (`admin`), the conversation with a predecessor (`takeover`).

use std::collections::VecDeque;
use std::fs::Permissions;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use socket2::{SockAddr, SockRef};

use super::ending::Ending;
use super::process::when_free;
use super::takeover::{self, Offer, Predecessor};
#[cfg(feature = "program")]
pub(in crate::node) use super::takeover::{has_failed, standby};
use super::{StartError, start_thread};
use crate::node::options::tls::TlsOptions;
use crate::node::options::{Config, Options};
use crate::runtime::io::listener::{Listener, Reservation};
use crate::runtime::shared::Shared;
use crate::runtime::tls::{Mode, Rule};
use crate::sync::lock;

/// The listening sockets of a node, from its predecessor to its successor.
pub(in crate::node) struct Sockets {
    /// The predecessor's sockets, each with the core that will accept from it.
    inherited: Mutex<Vec<(u16, OwnedFd)>>,
    /// The sockets of `--probe_port`, until the admin thread takes them.
    probes: Mutex<Vec<TcpListener>>,
    /// The ports that the system has chosen, until the first core listens. Another node could get the same ones, and share their clients.
    reservations: Mutex<Vec<Reservation>>,
    /// With `--takeover`, a second descriptor of each listener.
    copies: Mutex<Vec<OwnedFd>>,
    offer: Option<Arc<Offer>>,
    ports: ExtraPorts,
}

/// The ports for clients that `Options` does not hold.
#[derive(Clone, Copy)]
struct ExtraPorts {
    tls: Option<u16>,
    sentinel: Option<u16>,
}

impl ExtraPorts {
    fn of(config: &Config) -> Self {
        Self { tls: config.tls.settings.port, sentinel: config.redis.sentinel.as_ref().and_then(|sentinel| sentinel.port) }
    }
}

impl Sockets {
    /// Checks that nobody else listens, and replaces port 0 by the one that the system gives. A node that listens on `takeover` is
    /// told to stop after these checks, and has stopped when this returns.
    pub fn claim(config: &mut Config) -> Result<Arc<Self>, StartError> {
        if let Some(path) = &config.options.unix_socket {
            // A predecessor still listens there.
            let is_free =
                |()| if config.takeover().is_some() { Ok(()) } else { when_free(PORT_WAIT, || Listener::probe_unix(path)) };
            check_path(path).and_then(is_free).map_err(|error| Endpoint::Unix(path).failure(&error))?;
        }
        let (Claimed { inherited, probes, reservations }, offer) = match config.disk.takeover.clone() {
            Some(path) => inherit(config, &path).map(|(claimed, offer)| (claimed, Some(Arc::new(offer))))?,
            None => (claim_ports(config, Vec::new())?, None),
        };
        let copies = copies_of(probes.iter().filter(|_| offer.is_some()))?;
        let ports = ExtraPorts::of(config);
        let reservations = reservations.into();
        Ok(Arc::new(Self {
            inherited: inherited.into(),
            probes: probes.into(),
            reservations,
            copies: copies.into(),
            offer,
            ports,
        }))
    }

    /// The sockets of `--probe_port`, which listen already.
    pub fn take_probes(&self) -> Vec<TcpListener> {
        std::mem::take(&mut lock(&self.probes))
    }

    /// The listening sockets of one core.
    pub fn of_core(&self, options: &Options, index: u16) -> Result<Vec<Listener>, StartError> {
        let mut inherited = lock(&self.inherited);
        let mut listeners = Vec::new();
        for endpoint in endpoints(options, self.ports, index) {
            let count = listeners.len();
            for (_, socket) in inherited.extract_if(.., |(core, socket)| *core == index && endpoint.is_bound_by(socket)) {
                listeners.push(endpoint.adopt(socket, options)?);
            }
            if listeners.len() == count {
                listeners.push(endpoint.listen(options)?);
            }
        }
        lock(&self.reservations).clear();
        if self.offer.is_some() {
            lock(&self.copies).extend(copies_of(listeners.iter().map(|listener| &listener.fd))?);
        }
        Ok(listeners)
    }

    /// With `--takeover`, waits on a thread for a successor, and calls `end` when one has the sockets.
    pub fn offer(&self, shared: Arc<Shared>, end: impl FnOnce(Ending) + Send + 'static) -> Result<(), StartError> {
        let Some(offer) = self.offer.clone() else { return Ok(()) };
        let copies = std::mem::take(&mut *lock(&self.copies));
        let served = offer.clone();
        start_thread("pbcache-takeover", move || {
            served.serve(&copies, || {
                shared.services.pass_listeners_on();
                end(Ending::TakenOver);
            });
        })?;
        offer.report_start();
        Ok(())
    }

    /// Before the stop of a node whose start has failed: its predecessor's sockets must go on listening.
    pub fn give_back(&self, shared: &Shared) {
        if self.offer.as_ref().is_some_and(|offer| offer.is_on_trial()) {
            shared.services.pass_listeners_on();
        }
    }

    /// Accepts no successor from now on.
    pub fn withdraw(&self) {
        self.offer.iter().for_each(|offer| offer.withdraw());
    }

    /// Whether a successor has the sockets.
    pub fn is_taken_over(&self) -> bool {
        self.offer.as_ref().is_some_and(|offer| offer.is_taken())
    }

    /// Tells a successor that the node's files and its admin port are free.
    pub fn release(&self) {
        self.offer.iter().for_each(|offer| offer.close());
    }
}

/// Second descriptors of these sockets, for a successor.
fn copies_of(sockets: impl Iterator<Item = impl AsFd>) -> Result<Vec<OwnedFd>, StartError> {
    let copies: io::Result<_> = sockets.map(|socket| socket.as_fd().try_clone_to_owned()).collect();
    copies.map_err(|error| StartError(format!("--takeover cannot keep the sockets: {error}; raise `ulimit -n`.")))
}

/// An address and its use.
#[derive(Clone, Copy)]
enum Endpoint<'a> {
    Clients(SocketAddr),
    Redis(SocketAddr),
    Shard(SocketAddr),
    Unix(&'a Path),
}

impl Endpoint<'_> {
    fn listen(self, options: &Options) -> Result<Listener, StartError> {
        let backlog = options.listen_backlog as i32;
        let listener = match self {
            Self::Clients(address) | Self::Redis(address) | Self::Shard(address) => Listener::tcp(address, backlog, true),
            Self::Unix(path) => when_free(PORT_WAIT, || Listener::unix(path, options.unix_mask, backlog)),
        };
        Ok(self.listener(listener.map_err(|error| self.failure(&error))?.fd))
    }

    /// Gives a predecessor's socket the settings of this process.
    fn adopt(self, socket: OwnedFd, options: &Options) -> Result<Listener, StartError> {
        SockRef::from(&socket).listen(options.listen_backlog as i32).map_err(|error| self.failure(&error))?;
        if let Self::Unix(path) = self {
            std::fs::set_permissions(path, Permissions::from_mode(options.unix_mask)).map_err(|error| self.failure(&error))?;
        }
        Ok(self.listener(socket))
    }

    fn listener(self, fd: OwnedFd) -> Listener {
        let name = match self {
            Self::Clients(address) | Self::Redis(address) | Self::Shard(address) => address.to_string(),
            Self::Unix(path) => path.display().to_string(),
        };
        Listener { fd, name, balanced: !matches!(self, Self::Shard(_)), is_redis: matches!(self, Self::Redis(_)) }
    }

    fn is_bound_by(self, socket: &OwnedFd) -> bool {
        SockRef::from(socket).local_addr().is_ok_and(|bound| match self {
            Self::Clients(address) | Self::Redis(address) | Self::Shard(address) => bound.as_socket() == Some(address),
            // Nobody reaches a socket whose file was deleted.
            Self::Unix(path) => bound.as_pathname() == Some(path) && path.exists(),
        })
    }

    fn failure(self, error: &io::Error) -> StartError {
        match self {
            Self::Clients(address) | Self::Redis(address) | Self::Shard(address) => cannot_listen(address, "--port", error),
            Self::Unix(path) => StartError(format!(
                "cannot listen on the unix socket {}: {error}; choose another --unix_socket.",
                path.display()
            )),
        }
    }
}

/// Where one core listens: on every address, on the unix socket if it is core 0, on its shard port.
fn endpoints(options: &Options, ports: ExtraPorts, index: u16) -> Vec<Endpoint<'_>> {
    let mut endpoints: Vec<_> = options.addresses.iter().copied().map(Endpoint::Clients).collect();
    endpoints.extend(addresses_with(options, options.redis_port).into_iter().map(Endpoint::Redis));
    endpoints.extend(addresses_with(options, ports.sentinel).into_iter().map(Endpoint::Redis));
    endpoints.extend(addresses_with(options, ports.tls).into_iter().map(Endpoint::Clients));
    endpoints.extend(options.unix_socket.as_deref().filter(|_| index == 0).map(Endpoint::Unix));
    endpoints.extend(shard_addresses(options, index).map(Endpoint::Shard));
    endpoints
}

/// The sockets that a node holds during its start.
struct Claimed {
    /// The predecessor's sockets, each with the core that will accept from it.
    inherited: Vec<(u16, OwnedFd)>,
    probes: Vec<TcpListener>,
    reservations: Vec<Reservation>,
}

/// Checks the ports of the cores and opens the probe port, as far as a predecessor's `sockets` do not listen there.
fn claim_ports(config: &mut Config, mut sockets: Vec<OwnedFd>) -> Result<Claimed, StartError> {
    let ports = ExtraPorts::of(config);
    let reservations = resolve_ports(&mut config.options, ports, &sockets)?;
    let mut probes = Vec::new();
    for address in probe_addresses(config) {
        let count = probes.len();
        probes.extend(sockets.extract_if(.., |socket| Endpoint::Clients(address).is_bound_by(socket)).map(TcpListener::from));
        if probes.len() == count {
            let free = when_free(PORT_WAIT, || Listener::probe_tcp(address));
            let listener = free.and_then(|address| Listener::tcp(address, PROBE_BACKLOG, false));
            probes.push(listener.map_err(|error| cannot_listen(address, "--probe_port", &error))?.fd.into());
        }
    }
    Ok(Claimed { inherited: distribute(&config.options, ports, sockets), probes, reservations })
}

/// Replaces the node that listens on `path`, if there is one.
fn inherit(config: &mut Config, path: &Path) -> Result<(Claimed, Offer), StartError> {
    if config.options.unix_socket.as_deref() == Some(path) {
        return Err(takeover::refusal(path, "this is also the --unix_socket; choose another path"));
    }
    if let Some((offer, sockets)) = Offer::returned(path) {
        log::warn!("the process that took over has not started; this node starts again");
        return Ok((claim_ports(config, sockets)?, offer));
    }
    let Some((predecessor, sockets)) = Predecessor::find(path)? else {
        return Ok((claim_ports(config, Vec::new())?, Offer::listen(path)?));
    };
    let claimed = claim_ports(config, sockets)?;
    if claimed.inherited.is_empty() {
        return Err(takeover::refusal(
            path,
            "the node there listens on other addresses; give its --ip and --port, or another path",
        ));
    }
    let offer = predecessor.replace()?;
    // The predecessor's gossip ends only with its process.
    config.options.addresses.iter().take(1).for_each(|address| _ = when_free(EXIT_WAIT, || UdpSocket::bind(address)));
    Ok((claimed, offer))
}

/// Gives each socket to one of the cores that listen on its address. With fewer cores than before a core gets several, because closing a
/// socket would reset the connections in its queue.
fn distribute(options: &Options, ports: ExtraPorts, sockets: Vec<OwnedFd>) -> Vec<(u16, OwnedFd)> {
    let mut places: VecDeque<_> = (0..options.cores)
        .flat_map(|core| endpoints(options, ports, core).into_iter().map(move |endpoint| (core, endpoint)))
        .collect();
    let place = |socket| {
        let (core, endpoint) = places.remove(places.iter().position(|(_, endpoint)| endpoint.is_bound_by(&socket))?)?;
        places.push_back((core, endpoint));
        Some((core, socket))
    };
    sockets.into_iter().filter_map(place).collect()
}

/// Checks every address that is not inherited, and reserves a port for each that has none.
fn resolve_ports(options: &mut Options, ports: ExtraPorts, inherited: &[OwnedFd]) -> Result<Vec<Reservation>, StartError> {
    let probe = |address| match inherited.iter().any(|socket| Endpoint::Clients(address).is_bound_by(socket)) {
        true => Ok(address),
        false => {
            when_free(PORT_WAIT, || Listener::probe_tcp(address)).map_err(|error| cannot_listen(address, "--port", &error))
        }
    };
    let mut reservations = Vec::new();
    for address in &mut options.addresses {
        if address.port() == 0 {
            let reservation = Listener::reserve_tcp(*address).map_err(|error| cannot_listen(*address, "--port", &error))?;
            *address = reservation.address;
            reservations.push(reservation);
        } else {
            probe(*address)?;
        }
    }
    if options.port == 0 {
        options.port = options.addresses.first().map_or(0, SocketAddr::port);
    }
    let shards = (0..options.cores).flat_map(|core| shard_addresses(options, core));
    let others = [options.redis_port, ports.tls, ports.sentinel].into_iter().flat_map(|port| addresses_with(options, port));
    others.chain(shards).try_for_each(|address| probe(address).map(drop))?;
    Ok(reservations)
}

/// Finds the usual mistakes in the path of a unix socket, without making the socket.
fn check_path(path: &Path) -> io::Result<()> {
    SockAddr::unix(path)?;
    match path.symlink_metadata() {
        Ok(file) if file.file_type().is_socket() => Ok(()),
        Ok(_) => Err(io::Error::from_raw_os_error(libc::EADDRINUSE)),
        Err(_) => path.with_file_name(".").metadata().map(drop),
    }
}

/// The line that tells where the node listens.
pub(in crate::node) fn announcement(options: &Options, tls: &TlsOptions, sentinel_port: Option<u16>) -> String {
    let rules = tls_rules(options, tls, sentinel_port);
    let with_rule = |address: &SocketAddr| match rules.iter().find(|(name, _)| *name == address.to_string()) {
        Some((name, Rule { mode: Mode::Only, .. })) => format!("{name} (TLS)"),
        Some((name, _)) => format!("{name} (TLS optional)"),
        None => address.to_string(),
    };
    let mut places: Vec<_> =
        options.addresses.iter().chain(&addresses_with(options, tls.settings.port)).map(with_rule).collect();
    places.extend(options.unix_socket.iter().map(|path| path.display().to_string()));
    places.extend(addresses_with(options, options.redis_port).iter().map(|address| with_rule(address) + " (Redis clients)"));
    places.extend(addresses_with(options, sentinel_port).iter().map(|address| with_rule(address) + " (Sentinel clients)"));
    if let Some(base) = options.shard_ports {
        places.push(format!("shard ports {base} to {}", base + options.cores - 1));
    }
    let cores = if options.cores == 1 { "1 core".to_string() } else { format!("{} cores", options.cores) };
    format!("pbcache listens on {} with {cores} and {} MB", places.join(", "), options.memory_mb)
}

/// The addresses of `--probe_port`.
pub(in crate::node) fn probe_addresses(config: &Config) -> Vec<SocketAddr> {
    addresses_with(&config.options, config.monitoring.probe_port)
}

/// The header with which the admin port tells `pbcache health` its [`node_name`].
#[cfg(feature = "admin")]
pub(in crate::node) const NODE_HEADER: &str = "pbcache-node";

/// The name that tells the nodes of one machine apart: the first address for clients.
#[cfg(feature = "admin")]
pub(in crate::node) fn node_name(options: &Options) -> String {
    let socket =
        || options.unix_socket.iter().flat_map(|path| path.as_os_str().as_encoded_bytes().escape_ascii()).map(char::from);
    options.addresses.first().map_or_else(|| socket().collect(), SocketAddr::to_string)
}

/// The listeners that speak TLS, by their names. A unix socket never does.
pub(super) fn tls_rules(options: &Options, tls: &TlsOptions, sentinel_port: Option<u16>) -> Vec<(String, Rule)> {
    let usual = Rule { mode: tls.settings.mode, clients: tls.settings.clients };
    let shards = (0..options.cores).flat_map(|core| shard_addresses(options, core));
    let of_redis = [options.redis_port, sentinel_port].into_iter().flat_map(|port| addresses_with(options, port));
    let others = of_redis.chain(shards).map(|address| (address, usual));
    let own_port =
        addresses_with(options, tls.settings.port).into_iter().map(|address| (address, Rule { mode: Mode::Only, ..usual }));
    let all = options.addresses.iter().copied().zip(tls.rules.iter().copied()).chain(others).chain(own_port);
    all.filter(|(_, rule)| rule.mode != Mode::Off).map(|(address, rule)| (address.to_string(), rule)).collect()
}

/// Where an additional port is listened on: on the same addresses, or on all of them where there are none.
fn addresses_with(options: &Options, port: Option<u16>) -> Vec<SocketAddr> {
    let Some(port) = port else { return Vec::new() };
    let mut addresses: Vec<_> = options.addresses.iter().map(|address| SocketAddr::new(address.ip(), port)).collect();
    if addresses.is_empty() {
        addresses.push(SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, port)));
    }
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

fn shard_addresses(options: &Options, index: u16) -> impl Iterator<Item = SocketAddr> {
    options.addresses.iter().filter_map(move |address| Some(SocketAddr::new(address.ip(), options.shard_ports? + index)))
}

/// `option` is the one that gives the port.
fn cannot_listen(address: SocketAddr, option: &str, error: &io::Error) -> StartError {
    StartError(match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("cannot listen on {address}: the port is in use; stop the other process or choose another {option}.")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("cannot listen on {address}: this machine has no such address; choose another --ip.")
        }
        io::ErrorKind::PermissionDenied => {
            format!("cannot listen on {address}: ports below 1024 need privileges; choose another {option}.")
        }
        _ => format!("cannot listen on {address}: {error}; choose another --ip or {option}."),
    })
}

/// Probes that may wait to be accepted.
const PROBE_BACKLOG: i32 = 128;
/// Longest wait for an address that is in use.
const PORT_WAIT: Duration = Duration::from_secs(1);
/// Longest wait for the process of a predecessor that has stopped: the kernel frees its memory before it closes its sockets.
const EXIT_WAIT: Duration = Duration::from_secs(10);

#[cfg(all(test, feature = "program"))]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Symptom: two nodes that started together on port 0 served each other's clients. Cause: the port was free again between its
    /// choice and the first listener. Cure: it stays bound.
    #[test]
    fn nodes_that_start_together_get_different_ports() {
        let config = Config::parse(["--ip=127.0.0.1", "--port=0"].map(String::from), 1).unwrap();
        let mut configs = vec![config; 400];
        let claimed: Vec<_> = configs.iter_mut().map(|config| Sockets::claim(config).unwrap()).collect();
        let ports: BTreeSet<u16> = configs.iter().map(|config| config.options.port).collect();
        assert_eq!(ports.len(), configs.len());
        assert_eq!(claimed[0].of_core(&configs[0].options, 0).unwrap().len(), 1);
    }
}
