//! Bounds the number of connections per core, and chooses a connection's core within that bound.
//!
//! ```text
//!   48 clients, 8 cores, one hot key on core 2:      bound = 1.25 x 6 + 1 = 8
//!
//!   core          0  1  2  3  4  5  6  7
//!   connections   6  5  8  6  6  5  6  6      two have moved to their key; the others stay, and their requests hop
//! ```
//!
//! A connection is cheapest on the core of its keys. Without a bound, one hot key would pull all connections, and all their system
//! calls, to one core. The bound falls when connections close, and a core above it gives its surplus to the least loaded core.
//!
//! A core plans with a copy of the counts, because the counts share their cache lines with the cores' sleep flags. The move itself
//! makes an atomic reservation, so cores that decide at the same time cannot exceed the bound together.
//!
//! Lives here: the bound, the choice of a core, reservations. Not here: which core has a connection's keys (`connection`),
//! moving a socket (`io::event_loop`). The rule is that of consistent hashing with bounded loads.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use super::Shared;
use crate::routing::ShardId;
use crate::time::Monotonic;

/// One core's copy of the connection counts of all cores.
#[derive(Default)]
pub(in crate::runtime) struct Steering {
    /// The counts by core, including the moves that this core has planned since it made the copy.
    counts: Vec<u32>,
    bound: u32,
    /// The copy is renewed at its first use from this time on.
    stale_at: Monotonic,
}

impl Steering {
    /// Renews the copy if it is stale. O(cores) once in [`COPY_MS`], otherwise one comparison.
    #[inline]
    pub fn refresh(&mut self, shared: &Shared, at: Monotonic) {
        if at >= self.stale_at {
            self.counts.clear();
            self.counts.extend(shared.cores.iter().map(|core| core.connections.load(Relaxed)));
            self.bound = bound_of(shared);
            self.stale_at = at + COPY_MS;
        }
    }

    /// Makes the copy stale: a planned move has happened or failed.
    pub fn expire(&mut self) {
        self.stale_at = Monotonic::default();
    }

    /// Whether `core` may take one more connection.
    #[inline]
    pub fn has_room(&self, core: ShardId) -> bool {
        self.counts[usize::from(core.0)] < self.bound
    }

    /// Whether `core` has more connections than the bound.
    #[inline]
    pub fn has_surplus(&self, core: ShardId) -> bool {
        self.counts[usize::from(core.0)] > self.bound
    }

    /// The core with the fewest connections, if it has room.
    pub fn least_loaded(&self) -> Option<ShardId> {
        let cores = (0..self.counts.len()).map(|index| ShardId(index as u16));
        cores.min_by_key(|core| self.counts[usize::from(core.0)]).filter(|&core| self.has_room(core))
    }

    /// Counts a move that has begun, so that room for one connection does not interrupt the receives of many.
    pub fn plan(&mut self, Move { source, target }: Move) {
        self.counts[usize::from(source.0)] = self.counts[usize::from(source.0)].saturating_sub(1);
        self.counts[usize::from(target.0)] += 1;
    }
}

/// The move of one connection between two cores.
#[derive(Clone, Copy)]
pub(in crate::runtime) struct Move {
    pub source: ShardId,
    pub target: ShardId,
}

/// Counts one more connection for `core`, unless that would exceed the bound.
pub(in crate::runtime) fn reserve(shared: &Shared, core: ShardId) -> bool {
    add_within(&shared.cores[usize::from(core.0)].connections, bound_of(shared))
}

/// Whether `core` exceeds the bound now.
pub(in crate::runtime) fn exceeds_bound(shared: &Shared, core: ShardId) -> bool {
    shared.cores[usize::from(core.0)].connections.load(Relaxed) > bound_of(shared)
}

/// Chooses the core of a new connection, and counts it there: the first of `wishes` with room, or else the least loaded one.
pub(in crate::runtime) fn place(shared: &Shared, wishes: impl IntoIterator<Item = ShardId>) -> ShardId {
    if let Some(core) = wishes.into_iter().find(|&core| reserve(shared, core)) {
        return core;
    }
    let least = (0..shared.cores.len()).min_by_key(|&index| shared.cores[index].connections.load(Relaxed)).unwrap_or(0);
    shared.cores[least].connections.fetch_add(1, Relaxed);
    ShardId(least as u16)
}

/// The two addresses of a TCP connection.
#[derive(Clone, Copy)]
pub(in crate::runtime) struct Ends {
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// The core that is pinned to the CPU on which a connection's packets arrive. `cpus` has the CPU of each core.
///
/// `None` for a client on this machine: its packets arrive on the client's own CPU, and a core there would compete with it.
pub(in crate::runtime) fn core_of_packets(cpus: &[Option<usize>], incoming_cpu: usize, ends: Ends) -> Option<ShardId> {
    let peer = ends.peer.ip().to_canonical();
    if peer.is_loopback() || peer == ends.local.ip().to_canonical() {
        return None;
    }
    cpus.iter().position(|&cpu| cpu == Some(incoming_cpu)).map(|index| ShardId(index as u16))
}

/// The connection totals of a node.
#[derive(Clone, Copy)]
struct Totals {
    clients_count: u32,
    /// Connections that other nodes have opened.
    links_count: u32,
    cores_count: u32,
}

/// Computes the current bound. The totals come from the services, whose counts a move does not change. A sum over the cores would
/// count a moving connection twice.
fn bound_of(shared: &Shared) -> u32 {
    let services = &shared.services;
    bound(Totals {
        clients_count: services.clients.open() + services.unproven.open(),
        links_count: services.nodes.open(),
        cores_count: shared.cores.len() as u32,
    })
}

/// The most connections of one core: 1.25 times the mean of the clients, plus one, plus its share of the links.
///
/// Other nodes link to all cores evenly, and links never move to make room. If they too got the extra quarter, the links of a large
/// ring would let one core have most clients.
fn bound(Totals { clients_count, links_count, cores_count }: Totals) -> u32 {
    let clients_max = u64::from(clients_count) * 5 / (4 * u64::from(cores_count)) + 1;
    clients_max as u32 + links_count.div_ceil(cores_count)
}

fn add_within(count: &AtomicU32, bound: u32) -> bool {
    count.try_update(Relaxed, Relaxed, |count| (count < bound).then_some(count + 1)).is_ok()
}

/// How long a core plans with one copy of the counts, in milliseconds. A move may be delayed by as much.
const COPY_MS: u64 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_is_a_quarter_above_the_mean_of_the_clients_plus_one() {
        let of_eight = |clients_count, links_count| bound(Totals { clients_count, links_count, cores_count: 8 });
        assert_eq!([0, 1, 6, 7, 48, 51, 52, 8000].map(|clients| of_eight(clients, 0)), [1, 1, 1, 2, 8, 8, 9, 1251]);
        assert_eq!(of_eight(48, 8 * 72), 8 + 72, "links add no room for clients");
    }

    #[test]
    fn the_least_loaded_core_always_has_room() {
        for cores_count in 1..20 {
            for clients_count in 0..100 {
                for links_count in 0..40 {
                    let least_max = (clients_count + links_count) / cores_count;
                    assert!(least_max < bound(Totals { clients_count, links_count, cores_count }));
                }
            }
        }
    }

    #[test]
    fn threads_that_reserve_at_once_fill_the_bound_exactly() {
        let count = AtomicU32::new(0);
        let reserve_all = || (0..10_000).filter(|_| add_within(&count, 25_000)).count();
        let reserved: usize =
            std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(reserve_all)).map(|one| one.join().unwrap()).iter().sum());
        assert_eq!(reserved, 25_000);
        assert_eq!(count.load(Relaxed), 25_000);
    }

    #[test]
    fn planned_moves_use_up_the_surplus_and_spread_over_the_cores() {
        let mut steering = Steering { counts: vec![6, 0, 0], bound: 3, ..Steering::default() };
        let source = ShardId(0);
        while steering.has_surplus(source) {
            steering.plan(Move { source, target: steering.least_loaded().unwrap() });
        }
        assert_eq!(steering.counts, [3, 2, 1]);
        assert!(!steering.has_room(source), "a connection that was given away does not come back");
    }

    #[test]
    fn only_a_client_on_another_machine_follows_its_packets() {
        let core = |incoming_cpu, local: &str, peer: &str| {
            let ends = Ends { local: local.parse().unwrap(), peer: peer.parse().unwrap() };
            core_of_packets(&[Some(2), Some(4), None], incoming_cpu, ends)
        };
        assert_eq!(core(4, "10.0.0.1:1", "10.0.0.2:2"), Some(ShardId(1)));
        assert_eq!(core(0, "10.0.0.1:1", "10.0.0.2:2"), None, "no core runs on that CPU");
        for peer in ["10.0.0.1:2", "127.0.0.2:2", "[::1]:2", "[::ffff:127.0.0.1]:2"] {
            assert_eq!(core(4, "10.0.0.1:1", peer), None, "{peer}");
        }
    }
}
