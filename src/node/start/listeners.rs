//! The sockets on which the cores listen.
//!
//! Lives here: from options to listeners, and the errors of a port that cannot be used. Not here: accepting (`runtime::listener`), the admin
//! port (`admin`).

use std::io;
use std::net::SocketAddr;

use super::StartError;
use crate::node::options::Options;
use crate::runtime::listener::Listener;

/// The listening sockets of one core: every address, the unix socket on core 0, its shard port.
pub(in crate::node) fn of_core(options: &Options, index: u16) -> Result<Vec<Listener>, StartError> {
    let backlog = options.listen_backlog as i32;
    let tcp = |address: SocketAddr, balanced| {
        Listener::tcp(address, backlog, balanced).map_err(|error| cannot_listen(address, &error))
    };
    let mut listeners = Vec::new();
    for &address in &options.addresses {
        listeners.push(tcp(address, true)?);
    }
    for address in redis_addresses(options) {
        listeners.push(Listener { is_redis: true, ..tcp(address, true)? });
    }
    if let (0, Some(path)) = (index, &options.unix_socket) {
        let listener = Listener::unix(path, options.unix_mask, backlog).map_err(|error| {
            StartError(format!("cannot listen on the unix socket {}: {error}; choose another --unix_socket.", path.display()))
        })?;
        listeners.push(listener);
    }
    if let Some(base) = options.shard_ports {
        for address in &options.addresses {
            listeners.push(tcp(SocketAddr::new(address.ip(), base + index), false)?);
        }
    }
    Ok(listeners)
}

/// Checks that nobody else listens, and replaces port 0 by the one that the system gives.
pub(in crate::node) fn resolve_ports(options: &mut Options) -> Result<(), StartError> {
    for address in &mut options.addresses {
        *address = probe(*address).map_err(|error| cannot_listen(*address, &error))?;
    }
    if options.port == 0 {
        options.port = options.addresses.first().map_or(0, SocketAddr::port);
    }
    for address in redis_addresses(options) {
        probe(address).map_err(|error| cannot_listen(address, &error))?;
    }
    if let Some(base) = options.shard_ports {
        for core in 0..options.cores {
            for address in &options.addresses {
                let address = SocketAddr::new(address.ip(), base + core);
                Listener::probe_tcp(address).map_err(|error| cannot_listen(address, &error))?;
            }
        }
    }
    Ok(())
}

/// The line that tells where the node listens.
pub(in crate::node) fn announcement(options: &Options) -> String {
    let mut places: Vec<_> = options.addresses.iter().map(ToString::to_string).collect();
    places.extend(options.unix_socket.iter().map(|path| path.display().to_string()));
    places.extend(redis_addresses(options).iter().map(|address| format!("{address} (Redis clients)")));
    if let Some(base) = options.shard_ports {
        places.push(format!("shard ports {base} to {}", base + options.cores - 1));
    }
    let cores = if options.cores == 1 { "1 core".to_string() } else { format!("{} cores", options.cores) };
    format!("pbcache listens on {} with {cores} and {} MB", places.join(", "), options.memory_mb)
}

/// Where Redis clients alone are listened for: on the same addresses, or on all of them where there are none.
fn redis_addresses(options: &Options) -> Vec<SocketAddr> {
    let Some(port) = options.redis_port else { return Vec::new() };
    let mut addresses: Vec<_> = options.addresses.iter().map(|address| SocketAddr::new(address.ip(), port)).collect();
    if addresses.is_empty() {
        addresses.push(SocketAddr::from((std::net::Ipv4Addr::UNSPECIFIED, port)));
    }
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// Whether an address is free. A process that was killed a moment ago may hold it still: the kernel ends its rings behind its back.
fn probe(address: SocketAddr) -> io::Result<SocketAddr> {
    let end = std::time::Instant::now() + PORT_WAIT;
    loop {
        match Listener::probe_tcp(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && std::time::Instant::now() < end => {
                std::thread::sleep(PORT_WAIT / 20);
            }
            result => return result,
        }
    }
}

fn cannot_listen(address: SocketAddr, error: &io::Error) -> StartError {
    StartError(match error.kind() {
        io::ErrorKind::AddrInUse => {
            format!("cannot listen on {address}: the port is in use; stop the other process or choose another --port.")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("cannot listen on {address}: this machine has no such address; choose another --ip.")
        }
        io::ErrorKind::PermissionDenied => {
            format!("cannot listen on {address}: ports below 1024 need privileges; choose another --port.")
        }
        _ => format!("cannot listen on {address}: {error}; choose another --ip or --port."),
    })
}

/// Longest wait for an address that is in use.
const PORT_WAIT: std::time::Duration = std::time::Duration::from_secs(1);
