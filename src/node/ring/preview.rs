//! What a change of the ring would move: by node, and how long that takes at the pace of the ring.
//!
//! ```text
//!   layout now, layout then --> owners of a sample of buckets --> who gets what from whom --> items, bytes, seconds, how full
//! ```
//!
//! An estimate: four buckets of each partition stand for all, and the items that nodes tell of are taken to be spread evenly.
//!
//! Lives here: the comparison and its arithmetic. Not here: when a change is refused (`orders`), which buckets follow (`placement`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::survey::{NodeFigures, Survey};
use crate::key::PARTITIONS_COUNT;
use crate::placement::{self, Layout, Member, NodeIndex, Ring, RingError};

/// Buckets that are looked at, where there are so many: a share of 1 % is told to within a tenth of it.
const SAMPLES_MAX: u32 = 4 * PARTITIONS_COUNT;

/// What a change would move.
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

/// What a change would mean for one node.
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

/// Who owns what, and how often.
pub struct Owners<'a> {
    /// By id.
    pub members: &'a [Member],
    /// Copies of every item.
    pub redundancy: u8,
}

impl Owners<'_> {
    fn ring(&self, buckets: u32) -> Result<Ring, RingError> {
        let redundancy = usize::from(self.redundancy);
        Ring::new(Layout { buckets, redundancy, members: self.members.to_vec(), assignments: Vec::new() })
    }
}

/// What one node gets and gives, in sampled buckets.
#[derive(Clone, Copy, Default)]
struct Buckets {
    before: u64,
    after: u64,
    gained: u64,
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
    let (old, new) = (now.ring(buckets)?, then.ring(buckets)?);
    let moves = placement::moved(&old, &new)?;
    let samples = buckets.min(SAMPLES_MAX);
    let mut nodes: BTreeMap<&str, Buckets> = BTreeMap::new();
    // By who hands over, and to whom.
    let mut ways: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    let mut lost = 0;
    let (old_id, new_id) = (|index: NodeIndex| old.member(index).id.as_str(), |index: NodeIndex| new.member(index).id.as_str());
    for sample in 0..samples {
        let bucket = (u64::from(sample) * u64::from(buckets) / u64::from(samples)) as u32;
        let owners = old.owners_of(bucket);
        owners.iter().for_each(|&owner| nodes.entry(old_id(owner)).or_default().before += 1);
        new.owners_of(bucket).iter().for_each(|&owner| nodes.entry(new_id(owner)).or_default().after += 1);
        let Some(source) = owners.iter().map(|&owner| old_id(owner)).find(|id| Some(*id) != gone) else {
            lost += 1;
            continue;
        };
        for &winner in moves.of(bucket).iter().flat_map(|moved| moved.winners.iter()) {
            nodes.entry(new_id(winner)).or_default().gained += 1;
            *ways.entry((source, new_id(winner))).or_default() += 1;
        }
    }
    let copies = usize::from(now.redundancy).min(now.members.len()).max(1) as f64;
    let scale = Scale::of(now.members, survey, copies * f64::from(samples));
    let gained: u64 = nodes.values().map(|node| node.gained).sum();
    let total = |part: fn(&Buckets) -> u64| nodes.values().map(part).sum::<u64>().max(1) as f64;
    let (before, after) = (total(|node| node.before), total(|node| node.after));
    let percent = |part: f64, whole: f64| (10_000.0 * part / whole).round() / 100.0;
    let of_node = |(id, node): (&&str, &Buckets)| {
        let figures = survey.of(id).filter(|figures| figures.limit_bytes > 0);
        let full =
            |figures: &NodeFigures| percent(figures.used_bytes as f64 + scale.bytes(node.gained), figures.limit_bytes as f64);
        NodeMoves {
            id: (*id).into(),
            share: percent(node.before as f64, before),
            share_next: percent(node.after as f64, after),
            items_in: scale.items(node.gained),
            items_out: scale.items((node.before + node.gained).saturating_sub(node.after)),
            full_percent: figures.map(full),
        }
    };
    Ok(Preview {
        items: scale.items(gained),
        bytes: scale.bytes(gained) as u64,
        seconds: seconds(&ways, &scale, survey),
        items_lost: scale.items(lost),
        nodes: nodes.iter().map(of_node).collect(),
    })
}

/// What a sampled bucket stands for.
struct Scale {
    items: f64,
    item_bytes: f64,
}

impl Scale {
    /// From what the owners tell; who is silent is taken to have as much as the others.
    fn of(members: &[Member], survey: &Survey, samples: f64) -> Self {
        let told: Vec<&NodeFigures> = members.iter().filter_map(|member| survey.of(member.id.as_str())).collect();
        let sum = |part: fn(&NodeFigures) -> u64| told.iter().map(|node| part(node)).sum::<u64>() as f64;
        let all = members.len() as f64 / told.len().max(1) as f64;
        Self {
            items: all * sum(|node| node.items) / samples,
            item_bytes: sum(|node| node.item_bytes) / sum(|node| node.items).max(1.0),
        }
    }

    fn items(&self, buckets: u64) -> u64 {
        (buckets as f64 * self.items).round() as u64
    }

    fn bytes(&self, buckets: u64) -> f64 {
        buckets as f64 * self.items * self.item_bytes
    }
}

/// Each core of a source hands over at its pace, to each node for itself: the longest way counts.
fn seconds(ways: &BTreeMap<(&str, &str), u64>, scale: &Scale, survey: &Survey) -> Option<u64> {
    let way = |(&(source, _), &buckets): (&(&str, &str), &u64)| {
        let source = survey.of(source).filter(|source| source.pace > 0)?;
        let rate = u64::from(source.pace) * u64::from(source.cores.max(1));
        Some(scale.items(buckets).div_ceil(rate))
    };
    ways.iter().map(way).try_fold(0, |longest, seconds| Some(longest.max(seconds?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::NodeId;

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
