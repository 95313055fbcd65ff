//! Upstreams in the metrics, with the label `prefix`.
//!
//! Lives here: Prometheus' names and units. Not here: the figures (`control::upstreams`).

use super::families::{Families, Kind};
use crate::node::control::saving;
use crate::node::control::upstreams::{FIGURES, shown_prefix};
use crate::runtime::mesh::Shared;
use crate::runtime::upstreams::Upstreams;

pub(super) fn collect(upstreams: &Upstreams, families: &mut Families) {
    for report in upstreams.reports() {
        for figure in FIGURES {
            let (labels, value) = (vec![("prefix", shown_prefix(&report))], (figure.read)(&report));
            let kind = if figure.is_counter { Kind::Counter } else { Kind::Gauge };
            match figure.name.strip_suffix("_us") {
                Some(name) => {
                    families.put(&format!("pbcache_upstream_{name}_seconds"), kind, figure.help, labels, value as f64 / 1e6)
                }
                None => families.put(&format!("pbcache_upstream_{}", figure.name), kind, figure.help, labels, value),
            }
        }
    }
}

pub(super) fn collect_writes(shared: &Shared, families: &mut Families) {
    let reports = shared.services.upstreams.reports();
    for (rule, figures) in saving::figures(shared) {
        for (name, is_counter, help, value) in figures {
            let (kind, labels) =
                (if is_counter { Kind::Counter } else { Kind::Gauge }, vec![("prefix", shown_prefix(&reports[rule]))]);
            families.put(&format!("pbcache_upstream_{name}"), kind, help, labels, value);
        }
    }
}
