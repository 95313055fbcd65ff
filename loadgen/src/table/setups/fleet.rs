//! The servers of one side of a row: their command lines, their folder, and the forming of a ring or of a Valkey Cluster.
//!
//! Lives here: empty servers that are ready. Not here: their contents and clients (`side`).

use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use setups::Setup;

use super::commands::{Connection, SLOTS_COUNT};
use super::plan::System;
use super::relay::Relay;
use crate::interrupt;
use crate::options::SetupsOptions;
use crate::servers::server::{Server, free_ports, quoted};
use crate::servers::usage;
use crate::table::layout::{self, Layout};
use crate::table::stage::await_settled;

/// Ends its servers and removes their files when dropped.
pub struct Fleet {
    pub system: System,
    pub layout: Layout,
    servers: Vec<Server>,
    relays: Vec<Relay>,
    folder: PathBuf,
}

impl Fleet {
    /// A `round_trip` above zero is added to the links between pbcache's nodes.
    pub fn start(system: System, round_trip: Duration, options: &SetupsOptions) -> Result<Self, String> {
        let folder = options.scratch.join(format!("loadgen-setups-{:016x}", fastrand::u64(..)));
        let folder = std::path::absolute(&folder).map_err(unwritable)?;
        DirBuilder::new().mode(0o700).create(&folder).map_err(unwritable)?;
        let layout = Layout::new(system.setup().cores * system.setup().nodes_count, &layout::cpus());
        let mut fleet = Self { system, layout, servers: Vec::new(), relays: Vec::new(), folder };
        match &system {
            System::Pbcache(setup) => fleet.start_pbcache(&quoted(&options.pbcache()), setup, round_trip),
            System::Memcached(setup) => fleet.start_memcached(&quoted(&options.memcached), setup),
            System::Valkey(setup) => fleet.start_valkey(&quoted(&options.valkey), setup),
        }?;
        Ok(fleet)
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.address).collect()
    }

    /// CPU time of all servers and their children so far.
    pub fn cpu_ns(&self) -> u64 {
        self.servers.iter().map(|server| usage::lifetime_cpu_ns(server.id())).sum()
    }

    pub fn check_running(&mut self) -> Result<(), String> {
        self.servers.iter_mut().find_map(Server::ended).map_or(Ok(()), Err)
    }

    fn start_pbcache(&mut self, program: &str, setup: &Setup, round_trip: Duration) -> Result<(), String> {
        let ports = free_ports(setup.nodes_count)?;
        let mut members: Vec<SocketAddr> = ports.iter().map(|&port| SocketAddr::from(([127, 0, 0, 1], port))).collect();
        for member in members.iter_mut().filter(|_| !round_trip.is_zero()) {
            let relay = Relay::start(*member, round_trip).map_err(|error| format!("cannot start a relay: {error}"))?;
            *member = relay.address;
            self.relays.push(relay);
        }
        for (port, member) in ports.into_iter().zip(&members) {
            let mut words = setup.options(&self.folder_of(port)).map_err(unwritable)?;
            if setup.is_ring() {
                words.extend(setups::ring_options(&members));
                // The nodes share their CPUs with the load, and must not take a wait for one as a failure.
                words.extend(["--advertise", &member.to_string(), "--failure_timeout", "2000"].map(String::from));
            }
            let words = words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" ");
            self.add(&format!("{program} {words} --ip 127.0.0.1 --port {{port}} --admin_port 0"), port)?;
        }
        if setup.is_ring() { await_settled(&self.servers) } else { Ok(()) }
    }

    fn start_memcached(&mut self, program: &str, setup: &Setup) -> Result<(), String> {
        let memory = setup.memory_mb.map_or(String::new(), |memory_mb| format!("-m {memory_mb}"));
        let command = format!("{program} -t {} {memory} -l 127.0.0.1 -p {{port}} -U 0 -u nobody", setup.cores);
        free_ports(setup.nodes_count)?.into_iter().try_for_each(|port| self.add(&command, port))
    }

    fn start_valkey(&mut self, program: &str, setup: &Setup) -> Result<(), String> {
        let servers_count = setup.nodes_count * setup.replicas;
        let ports = free_ports(2 * servers_count)?;
        let (ports, bus_ports) = ports.split_at(servers_count);
        let persistence = if setup.log { "--appendonly yes" } else { "--save ''" };
        for (&port, bus_port) in ports.iter().zip(bus_ports) {
            let folder = quoted(&self.folder_of(port).to_string_lossy());
            let mut command =
                format!("{program} --bind 127.0.0.1 --port {{port}} --dir {folder} --logfile {LOG} {persistence}");
            if setup.is_ring() {
                command += &format!(" --cluster-enabled yes --cluster-port {bus_port} --repl-diskless-sync-delay 0");
            }
            self.add(&command, port)?;
        }
        if setup.is_ring() { form_cluster(&self.addresses(), bus_ports, setup.nodes_count) } else { Ok(()) }
    }

    fn add(&mut self, command: &str, port: u16) -> Result<(), String> {
        let Setup { cores, nodes_count, .. } = *self.system.setup();
        let Layout { server_cpus, client_cpus, .. } = &self.layout;
        let first_cpu = self.servers.len() % nodes_count * cores;
        let cpus = if client_cpus.is_empty() { server_cpus } else { &server_cpus[first_cpu..][..cores] };
        let path = self.folder_of(port).join(LOG);
        let log = fs::create_dir_all(self.folder_of(port)).and_then(|()| File::create(&path)).map_err(unwritable)?;
        let server = Server::start_on(command, port, cpus, log.into()).map_err(|words| words + &last_line(&path))?;
        self.servers.push(server);
        Ok(())
    }

    fn folder_of(&self, port: u16) -> PathBuf {
        self.folder.join(port.to_string())
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // A graceful stop would take seconds to save data that nobody reads.
        self.servers.drain(..).for_each(Server::kill);
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Gives the first servers equal shares of the slots, makes the others their replicas, and waits until these are in sync.
fn form_cluster(addresses: &[SocketAddr], bus_ports: &[u16], primaries_count: usize) -> Result<(), String> {
    let call = |address, command: &str| Connection::open(address)?.call(&command.split(' ').collect::<Vec<_>>());
    let await_reply = |address, command: &str, wanted: &str| {
        retry(|| call(address, command)?.contains(wanted).then_some(()).ok_or(format!("{command} does not show {wanted}")))
    };
    let (primaries, replicas) = addresses.split_at(primaries_count);
    let first_slot = |index: usize| index * usize::from(SLOTS_COUNT) / primaries_count;
    for (index, &primary) in primaries.iter().enumerate() {
        call(primary, &format!("CLUSTER ADDSLOTSRANGE {} {}", first_slot(index), first_slot(index + 1) - 1))?;
    }
    for (index, &address) in addresses.iter().enumerate() {
        call(address, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1))?;
        // Gossip alone would take seconds to introduce them all.
        for (other, bus_port) in addresses[..index].iter().zip(bus_ports) {
            call(address, &format!("CLUSTER MEET {} {} {bus_port}", other.ip(), other.port()))?;
        }
    }
    for (&replica, &primary) in replicas.iter().zip(primaries.iter().cycle()) {
        let reply = call(primary, "CLUSTER MYID")?;
        await_reply(replica, &format!("CLUSTER REPLICATE {}", reply.lines().nth(1).unwrap_or_default()), "+OK")?;
    }
    replicas.iter().try_for_each(|&replica| await_reply(replica, "INFO replication", "master_link_status:up"))?;
    addresses.iter().try_for_each(|&address| await_reply(address, "CLUSTER INFO", "cluster_state:ok"))
}

/// Repeats an attempt that fails while servers get ready. After `READY_TIMEOUT`, gives its last error.
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        interrupt::check()?;
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(50)),
            result => return result,
        }
    }
}

fn last_line(log: &Path) -> String {
    fs::read_to_string(log).unwrap_or_default().lines().last().map_or(String::new(), |line| format!("; its log ends: {line}"))
}

fn unwritable(error: io::Error) -> String {
    format!("the servers' files cannot be written, so give another folder with --scratch: {error}")
}

const LOG: &str = "server.log";
const READY_TIMEOUT: Duration = Duration::from_secs(20);
