//! The laws about nodes.
//!
//! | law | |
//! |---|---|
//! | O3 | copies with the same index have the same items and the same time, and each can apply the log |
//! | O4 | a term has one leader |
//! | O5 | the versions of a key only rise |
//! | O6 | when the faults end, all groups take writes within 5 s |
//! | rest | then each group comes to lie on exactly its hosts |
//! | calm | while a majority lives and is linked, no client hears an error (`clients`) |
//! | failover | a leader that dies is replaced within 1.5 s (`scenes`) |
//!
//! Lives here: these checks. Not here: laws about what clients hear (`histories`).

use std::collections::BTreeMap;

use pbcache::call::Kind;
use pbcache::engine::{Cursor, Engine};
use pbcache::ordered::{Keyspace, Status};
use pbcache::time::Timestamp;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::clients::{Ask, Told};
use super::world::{NEVER, Standing, World};

/// The observations of the nodes so far.
#[derive(Default)]
pub struct Watch {
    leaders: BTreeMap<(Founding, u64), usize>,
    /// By index, the digest of the items.
    digests: BTreeMap<(Founding, u64), u64>,
    /// By key, the highest index at which it was seen, and its version there.
    versions: BTreeMap<(Founding, Vec<u8>), (u64, u64)>,
}

/// A group and its lineage.
type Founding = (u8, u64);

impl Watch {
    pub fn check(
        &mut self,
        host: usize,
        keyspace: &mut Keyspace,
        status: &Status,
        reads_items: bool,
        broken: &mut Vec<String>,
    ) {
        for (group, status) in (0..).zip(&status.groups) {
            let Some(copy) = &status.copy else { continue };
            let (founding, index) = ((group, status.lineage), copy.applied);
            if copy.leads && *self.leaders.entry((founding, copy.term)).or_insert(host) != host {
                broken.push(format!("O4: group {group} has two leaders in term {}", copy.term));
            }
            if copy.is_damaged {
                broken.push(format!("O3: host {host} cannot apply the log of group {group}"));
            }
            let Some((engine, time)) = keyspace.certain_engine(group).filter(|_| reads_items) else { continue };
            let digest = digest(engine, time, 256, |key, version| {
                let last = self.versions.entry((founding, key.to_vec())).or_default();
                if index > last.0 && version < last.1 {
                    broken.push(format!("O5: the version of {} in group {group} has fallen", key.escape_ascii()));
                }
                *last = (index, version).max(*last);
            });
            if *self.digests.entry((founding, index)).or_insert(digest) != digest {
                broken.push(format!("O3: host {host} has other items in group {group} at index {index}"));
            }
        }
    }
}

/// Of the time and all items. Of longer values only the length counts.
fn digest(engine: &mut Engine, time: Timestamp, value_bytes_max: usize, mut visit: impl FnMut(&[u8], u64)) -> u64 {
    let mut sum = time.unix_ms;
    engine.walk_copies(Cursor::default(), time, u32::MAX, &mut |item| {
        let deadline = item.typing.deadline(item.expiry).unwrap_or(NEVER);
        if !item.tombstone && deadline > time.unix_ms {
            let value = if item.value.len() <= value_bytes_max { item.value.to_vec() } else { Vec::new() };
            // A hash has no order.
            let value =
                if item.typing.kind == Kind::HASH { value.iter().map(|byte| u64::from(*byte)).sum() } else { xxh3_64(&value) };
            let facts = [value, item.value.len() as u64, deadline, item.version.bits()];
            sum = sum.wrapping_add(facts.iter().fold(0, |seed, fact| xxh3_64_with_seed(item.key.bytes, seed ^ fact)));
            visit(item.key.bytes, item.version.bits());
        }
    });
    sum
}

/// Ends all faults, and waits for the rest behind them.
pub fn heal(world: &mut World) {
    world.heal();
    let host = world.random.pick(&world.with_standing(Standing::Member));
    let probes: Vec<usize> = (0..world.plan.groups).map(|group| world.clients.order(host, group, Ask::Increment)).collect();
    world.run_until(5100, |world| probes.iter().all(|probe| world.clients.records[*probe].told != Told::Nothing));
    match probes.iter().map(|probe| &world.clients.records[*probe]).find(|probe| !matches!(probe.told, Told::Numbers(_))) {
        Some(probe) => complain(world, format!("O6: no write within 5 s: {probe:?}")),
        None => {
            world.clients.expect_calm(u8::MAX);
            come_to_rest(world);
        }
    }
}

pub fn come_to_rest(world: &mut World) {
    let is_in_place = |world: &World, index: usize| {
        let (host, status) = (&world.hosts[index], world.status(index));
        let mut groups = (0..).zip(&status.groups);
        let has_its_own = groups.all(|(group, status)| status.copy.is_some() == world.places.hosts(group).contains(&host.node));
        host.standing == Standing::Outside
            || (host.keyspace.is_some() && host.table_at == NEVER && status.is_settled() && has_its_own)
    };
    let is_at_rest = |world: &mut World| {
        world.with_standing(Standing::Leaving).is_empty() && (0..world.hosts.len()).all(|index| is_in_place(world, index))
    };
    if !world.run_until(20_000, is_at_rest) {
        complain(world, "rest: the groups do not come to lie on their hosts".into());
    }
}

/// Stops the clients, reads each list, and compares all copies.
pub fn take_stock(world: &mut World) {
    (world.clients.are_busy, world.clients.rush) = (false, None);
    assert!(world.run_until(5100, |world| world.clients.have_all_answers()), "each request has an answer within 5 s");
    for group in 0..world.plan.groups {
        let host = world.random.pick(&world.running());
        for ask in [Ask::Get("value"), Ask::Get("counter"), Ask::GetPair, Ask::WholeList] {
            world.clients.order(host, group, ask);
        }
    }
    let are_equal = |world: &mut World| {
        (0..world.plan.groups).all(|group| {
            let hosts: Vec<usize> = world.places.hosts(group).iter().map(|node| world.index_of(*node)).collect();
            let mut digests = hosts.iter().map(|host| {
                let (engine, time) = world.hosts[*host].keyspace.as_mut()?.certain_engine(group)?;
                Some(digest(engine, time, usize::MAX, |_, _| {}))
            });
            digests.next().flatten().is_some_and(|first| digests.all(|digest| digest == Some(first)))
        })
    };
    world.run_until(5100, |world| world.clients.have_all_answers());
    if !world.run_until(3000, are_equal) {
        complain(world, "O3: the copies of a group stay different".into());
    }
}

/// With the state of all copies.
pub fn complain(world: &mut World, sentence: String) {
    let mut lines = vec![format!("{sentence} (at {} ms)", world.now)];
    for host in world.running() {
        for (group, status) in world.status(host).groups.iter().enumerate() {
            let (leader, standing) = (status.leader.map(|node| world.index_of(node)), world.hosts[host].standing);
            let copy = status.copy.as_ref().map(|copy| {
                let voters: Vec<_> = copy.voters.iter().map(|node| node.map(|node| world.index_of(node))).collect();
                let (lineage, term, last, applied) = (status.lineage, copy.term, copy.last, copy.applied);
                format!("lineage {lineage:x}, term {term}, last {last:?}, applied {applied}, voters {voters:?}")
            });
            lines.push(format!("group {group} on host {host} ({standing:?}): leader {leader:?}, {}", copy.unwrap_or_default()));
        }
    }
    lines[1..].sort();
    world.broken.push(lines.join("\n        "));
}
