//! The options of a ring that a supervisor runs: its founding, a leave that lasts, the failure timeout, and a minority's answers. Also
//! its placement.
//!
//! Lives here: their checks. Not here: names and bounds (`table`), their effect (`ring::founding`, `ring::left_file`, `cluster::links`).

use std::path::PathBuf;

use super::Options;
use super::mistakes::{Mistake, conflict};
use super::values::Values;
use crate::cluster::Cluster;
use crate::key::slots::{Placement, SLOTS_COUNT};
use crate::limits;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["expect_nodes", "left_file", "failure_timeout", "minority", "placement"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RingOptions {
    /// `--expect_nodes`.
    pub expected_count: Option<usize>,
    pub left_file: Option<PathBuf>,
    /// `--drain_delay`, which also passes between a leave and the wait at the `left_file`.
    pub drain_delay_ms: u64,
    pub failure_timeout_ms: u64,
    /// `--minority serve`.
    pub serves_in_minority: bool,
    pub placement: Placement,
}

impl Default for RingOptions {
    fn default() -> Self {
        Self {
            expected_count: None,
            left_file: None,
            drain_delay_ms: 0,
            failure_timeout_ms: limits::PEER_SILENCE_MS_MAX,
            serves_in_minority: false,
            placement: Placement::Hash,
        }
    }
}

impl RingOptions {
    pub(super) fn checked(values: &Values<'_>, options: &Options) -> Result<Self, Mistake> {
        let expected_count = values.text("expect_nodes").map(|_| values.number("expect_nodes") as usize);
        let remedy = match () {
            () if options.joins.is_empty() => Some("needs --join with a name that has the addresses of all nodes; add it"),
            () if !options.ringnodes.is_empty() => Some("and --ringnode are two ways to found a ring; remove one"),
            () if options.weight == Some(0) => Some("is for nodes that store items; remove it from a proxy node"),
            () => None,
        };
        if let Some(remedy) = remedy.filter(|_| expected_count.is_some()) {
            return conflict(&["expect_nodes"], format!("option --expect_nodes {remedy}."));
        }
        let left_file = values.text("left_file").map(PathBuf::from);
        if left_file.is_some() && options.joins.is_empty() {
            return conflict(&["left_file"], "option --left_file keeps a node from joining, and needs --join; add it.".into());
        }
        let placement = placement(values);
        if placement == Placement::Slots && !u32::from(SLOTS_COUNT).is_multiple_of(options.buckets) {
            let sentence = "option --placement slots needs buckets of whole slots; give --buckets a power of two up to 16384.";
            return conflict(&["buckets", "placement"], sentence.into());
        }
        Ok(Self {
            expected_count,
            placement,
            left_file,
            drain_delay_ms: u64::from(options.drain_delay_s) * 1000,
            failure_timeout_ms: values.number("failure_timeout"),
            serves_in_minority: values.text("minority") == Some("serve"),
        })
    }

    /// Gives a core's part of the ring these options.
    pub(crate) fn configure(&self, cluster: &mut Cluster) {
        cluster.links.set_failure_timeout(self.failure_timeout_ms);
        cluster.serves_in_minority = self.serves_in_minority;
    }

    /// The lines of `stats settings`.
    pub(crate) fn settings(&self) -> [(String, String); 5] {
        [
            ("pbcache_expect_nodes".into(), self.expected_count.map_or("none".into(), |count| count.to_string())),
            ("pbcache_left_file".into(), if self.left_file.is_some() { "given" } else { "none" }.into()),
            ("pbcache_failure_timeout".into(), self.failure_timeout_ms.to_string()),
            ("pbcache_minority".into(), if self.serves_in_minority { "serve" } else { "refuse" }.into()),
            ("pbcache_placement".into(), self.placement.name().into()),
        ]
    }
}

pub(super) fn placement(values: &Values<'_>) -> Placement {
    if values.number("placement") == 1 { Placement::Slots } else { Placement::Hash }
}

pub(super) fn buckets(values: &Values<'_>) -> u32 {
    let is_default = placement(values) == Placement::Slots && values.text("buckets").is_none();
    if is_default { SLOT_BUCKETS_COUNT } else { values.number("buckets") as u32 }
}

/// The default of `--buckets` with `--placement slots`. The shares of three nodes then differ by about 2 %, and `CLUSTER SLOTS` lists about
/// 2,700 ranges; four times as many buckets would halve the first figure.
const SLOT_BUCKETS_COUNT: u32 = 4096;
