//! The data that a change of the ring would move: by node, and how long that takes at the pace of the ring.
//!
//! ```text
//!   layout now, layout then --> owners of a sample of buckets --> who gets what from whom --> items, bytes, seconds, how full
//! ```
//!
//! An estimate: four buckets of each partition stand for all, and the items that nodes tell of are taken to be spread evenly, but for
//! those of pinned databases, which are counted.
//!
//! Lives here: the comparison and its arithmetic. Not here: when a change is refused (`orders`), which buckets follow (`placement`).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::survey::{NodeFigures, Survey};
use crate::key::PARTITIONS_COUNT;
use crate::membership::changes;
use crate::membership::table::Table;
use crate::placement::{self, Layout, Member, Move, NodeId, NodeIndex, Pin, Ring, RingError};

/// Buckets that are looked at, where there are so many: a share of 1 % is told to within a tenth of it.
const SAMPLES_MAX: u32 = 4 * PARTITIONS_COUNT;

/// The data that a change would move.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Preview {
    /// Copies of items that go to another node.
    pub items: u64,
    /// Their bytes.
    pub bytes: u64,
    /// How long that takes at the pace; `None` where that has no bound, or nobody knows.
    pub seconds: Option<u64>,
    /// Items of which no copy would be left.
    pub items_lost: u64,
    /// By node.
    pub nodes: Vec<NodeMoves>,
}

/// The effect that a change would have on one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeMoves {
    /// Which.
    pub id: String,
    /// Its share of all copies, in percent.
    pub share: f64,
    /// The same, when the change has ended.
    pub share_next: f64,
    /// Items that it gets.
    pub items_in: u64,
    /// Items that it need not keep.
    pub items_out: u64,
    /// How full its memory is then, in percent; it gets new items before it drops others.
    pub full_percent: Option<f64>,
}

/// The owners of a layout, and its number of replicas.
pub struct Owners<'a> {
    /// By id.
    pub members: &'a [Member],
    /// Copies of every item.
    pub redundancy: u8,
}

impl Owners<'_> {
    fn ring(&self, buckets: u32, pins: &[Pin]) -> Result<Ring, RingError> {
        let redundancy = usize::from(self.redundancy);
        Ring::pinned(Layout { buckets, redundancy, members: self.members.to_vec(), assignments: Vec::new() }, pins)
    }
}

/// Items that lie in few buckets, which a sample of all buckets would miss: those of a pinned or `together` database.
pub(super) struct Lump {
    pub buckets: Vec<u32>,
    /// Copies included.
    pub items: u64,
}

/// The effect of a change on the items of the sampled buckets.
#[derive(Default)]
struct Traffic<'r> {
    /// By node: items that it gets, and that it need not keep.
    nodes: BTreeMap<&'r str, (f64, f64)>,
    /// By who hands over, and to whom.
    ways: BTreeMap<(&'r str, &'r str), f64>,
    lost: f64,
}

/// Compares two layouts. `gone` is a node that cannot hand anything over.
///
/// # Errors
/// One of them is no ring.
pub fn of(
    now: &Owners<'_>,
    then: &Owners<'_>,
    buckets: u32,
    gone: Option<&str>,
    survey: &Survey,
) -> Result<Preview, RingError> {
    of_rings([&now.ring(buckets, &[])?, &then.ring(buckets, &[])?], gone, survey, Vec::new())
}

/// As `of`, for the serving layouts of two tables, with their pins.
pub(super) fn of_tables(
    tables: [&Table; 2],
    gone: Option<&str>,
    survey: &Survey,
    lumps: Vec<Lump>,
) -> Result<Preview, RingError> {
    let [old, new] = tables.map(|table| {
        let (members, ring) = (changes::layouts(table).serving, table.ring());
        Owners { members: &members, redundancy: ring.redundancy }.ring(ring.buckets, &table.pins().placed(ring.buckets, None))
    });
    of_rings([&old?, &new?], gone, survey, lumps)
}

fn of_rings([old, new]: [&Ring; 2], gone: Option<&str>, survey: &Survey, mut lumps: Vec<Lump>) -> Result<Preview, RingError> {
    let moves = placement::moved(old, new)?;
    let (items, item_bytes) = totals(old.members(), survey);
    let spread = lumps.iter().fold(items, |rest, lump| rest.saturating_sub(lump.items));
    lumps.push(Lump { buckets: samples(old).collect(), items: spread });
    let mut traffic = Traffic::default();
    for Lump { buckets, items } in &lumps {
        let copies: usize = buckets.iter().map(|&bucket| old.owners_of(bucket).len()).sum();
        let each = *items as f64 / copies.max(1) as f64;
        buckets.iter().filter_map(|&bucket| moves.of(bucket)).for_each(|moved| traffic.add([old, new], gone, &moved, each));
    }
    let [before, after] = [old, new].map(shares);
    let ids: BTreeSet<&NodeId> = before.keys().chain(after.keys()).collect();
    let of_node = |id: &NodeId| {
        let (gained, dropped) = traffic.nodes.get(id.as_str()).copied().unwrap_or_default();
        let figures = survey.of(id.as_str()).filter(|figures| figures.limit_bytes > 0);
        let full = |figures: &NodeFigures| percent(figures.used_bytes as f64 + gained * item_bytes, figures.limit_bytes as f64);
        NodeMoves {
            id: id.to_string(),
            share: before.get(id).copied().unwrap_or_default(),
            share_next: after.get(id).copied().unwrap_or_default(),
            items_in: gained.round() as u64,
            items_out: dropped.round() as u64,
            full_percent: figures.map(full),
        }
    };
    let gained: f64 = traffic.ways.values().sum();
    Ok(Preview {
        items: gained.round() as u64,
        bytes: (gained * item_bytes) as u64,
        seconds: seconds(&traffic.ways, survey),
        items_lost: traffic.lost.round() as u64,
        nodes: ids.into_iter().map(of_node).collect(),
    })
}

impl<'r> Traffic<'r> {
    /// A bucket of so many items changes hands.
    fn add(&mut self, [old, new]: [&'r Ring; 2], gone: Option<&str>, moved: &Move, items: f64) {
        let old_id = |index: &NodeIndex| old.member(*index).id.as_str();
        moved.losers.iter().for_each(|loser| self.nodes.entry(old_id(loser)).or_default().1 += items);
        let source = old.owners_of(moved.bucket).iter().map(old_id).find(|id| Some(*id) != gone);
        let Some(source) = source.filter(|_| !new.owners_of(moved.bucket).is_empty()) else {
            self.lost += if moved.losers.is_empty() { 0.0 } else { items };
            return;
        };
        for winner in moved.winners.iter().map(|&index| new.member(index).id.as_str()) {
            self.nodes.entry(winner).or_default().0 += items;
            *self.ways.entry((source, winner)).or_default() += items;
        }
    }
}

fn samples(ring: &Ring) -> impl Iterator<Item = u32> {
    let (buckets, count) = (u64::from(ring.buckets()), u64::from(ring.buckets().min(SAMPLES_MAX)));
    (0..count).map(move |sample| (sample * buckets / count) as u32)
}

/// Each member's share of all copies, in percent.
pub(super) fn shares(ring: &Ring) -> BTreeMap<NodeId, f64> {
    let mut counts = vec![0.0; ring.members().len()];
    samples(ring).for_each(|bucket| ring.owners_of(bucket).iter().for_each(|owner| counts[usize::from(owner.0)] += 1.0));
    let total = counts.iter().sum::<f64>().max(1.0);
    ring.members().iter().zip(counts).map(|(member, count)| (member.id.clone(), percent(count, total))).collect()
}

fn percent(part: f64, whole: f64) -> f64 {
    (10_000.0 * part / whole).round() / 100.0
}

/// The items of all owners, and the bytes of one. Who is silent is taken to have as much as the others.
fn totals(members: &[Member], survey: &Survey) -> (u64, f64) {
    let told: Vec<&NodeFigures> = members.iter().filter_map(|member| survey.of(member.id.as_str())).collect();
    let sum = |part: fn(&NodeFigures) -> u64| told.iter().map(|node| part(node) as f64).sum::<f64>();
    let all = members.len() as f64 / told.len().max(1) as f64;
    ((all * sum(|node| node.items)) as u64, sum(|node| node.item_bytes) / sum(|node| node.items).max(1.0))
}

/// Each core of a source hands over at its pace, to each node for itself: the longest way counts.
fn seconds(ways: &BTreeMap<(&str, &str), f64>, survey: &Survey) -> Option<u64> {
    let way = |(&(source, _), &items): (&(&str, &str), &f64)| {
        let source = survey.of(source).filter(|source| source.pace > 0)?;
        let rate = u64::from(source.pace) * u64::from(source.cores.max(1));
        Some((items.round() as u64).div_ceil(rate))
    };
    ways.iter().map(way).try_fold(0, |longest, seconds| Some(longest.max(seconds?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(names: &[(&str, u32, &str)]) -> Vec<Member> {
        let member =
            |&(name, weight, zone): &(&str, u32, &str)| Member { id: NodeId::new(name).unwrap(), weight, zone: zone.into() };
        names.iter().map(member).collect()
    }

    fn survey(names: &[&str], items: u64) -> Survey {
        let node = |name: &&str| NodeFigures {
            id: (*name).into(),
            cores: 2,
            items,
            item_bytes: items * 100,
            used_bytes: items * 120,
            limit_bytes: items * 240,
            pace: 1000,
            ..NodeFigures::default()
        };
        Survey { nodes: names.iter().map(node).collect(), ..Survey::default() }
    }

    fn near(found: u64, expected: u64) -> bool {
        found.abs_diff(expected) * 20 <= expected
    }

    #[test]
    fn a_node_that_joins_takes_its_share_and_one_that_leaves_gives_it() {
        let (three, two) = (members(&[("a", 1, ""), ("b", 1, ""), ("c", 1, "")]), members(&[("a", 1, ""), ("b", 1, "")]));
        let owners = |members| Owners { members, redundancy: 1 };
        let joins = of(&owners(&two), &owners(&three), 1_000_000, None, &survey(&["a", "b"], 30_000)).unwrap();
        assert!(near(joins.items, 20_000) && near(joins.bytes, 2_000_000) && joins.items_lost == 0, "{joins:?}");
        // 10,000 from each, by two cores of a thousand a second.
        assert!(near(joins.seconds.unwrap(), 5), "{joins:?}");
        assert_eq!(joins.nodes.iter().map(|node| node.items_in > 0).collect::<Vec<_>>(), [false, false, true]);
        let leaves = of(&owners(&three), &owners(&two), 1_000_000, None, &survey(&["a", "b", "c"], 20_000)).unwrap();
        assert!(near(leaves.items, 20_000) && near(leaves.nodes[2].items_out, 20_000), "{leaves:?}");
        assert!((leaves.nodes[0].full_percent.unwrap() - 70.8).abs() < 2.0, "{leaves:?}");
        assert_eq!((leaves.nodes[2].share.round(), leaves.nodes[2].share_next), (33.0, 0.0));
        let dies = of(&owners(&three), &owners(&two), 1_000_000, Some("c"), &survey(&["a", "b"], 20_000)).unwrap();
        assert!(dies.items == 0 && near(dies.items_lost, 20_000), "{dies:?}");
    }

    #[test]
    fn more_copies_move_as_much_as_there_is() {
        let three = members(&[("a", 1, ""), ("b", 1, ""), ("c", 1, "")]);
        let owners = |redundancy| Owners { members: &three, redundancy };
        let survey = survey(&["a", "b", "c"], 10_000);
        let more = of(&owners(1), &owners(2), 1_000_000, None, &survey).unwrap();
        assert!(near(more.items, 30_000) && more.nodes.iter().all(|node| node.items_out == 0), "{more:?}");
        let fewer = of(&owners(2), &owners(1), 1_000_000, None, &survey).unwrap();
        assert!(fewer.items == 0 && fewer.nodes.iter().all(|node| near(node.items_out, 5000)), "{fewer:?}");
        assert_eq!(of(&owners(2), &owners(2), 3, None, &survey).unwrap().items, 0, "fewer buckets than samples");
        let unpaced =
            Survey { nodes: survey.nodes.iter().map(|node| NodeFigures { pace: 0, ..node.clone() }).collect(), ..survey };
        assert_eq!(of(&owners(1), &owners(2), 1000, None, &unpaced).unwrap().seconds, None);
    }
}
