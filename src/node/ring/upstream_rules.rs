//! Which members have other upstreams than this one. They are named and not refused, or no rolling change were possible.
//!
//! Lives here: the comparison, for `ring status`. Not here: the upstreams (`runtime::upstreams`).

use super::survey::{NodeFigures, PATIENCE};
use crate::node::control::Cores;
use crate::node::control::exchange::{Caller, PeerReply, at_once};
use crate::peer::frame::MemberVerb;
use crate::upstream::Rule;

/// Asks for the digest of a node's upstreams. It travels as a question about keys, which a node of an earlier release refuses.
pub(in crate::node) const QUESTION: &[u8] = b"digest of upstreams 1";

/// The answer to [`QUESTION`]; empty without upstreams. It covers no secret, and no setting that only sizes a node's threads.
pub(in crate::node) fn digest(cores: &Cores) -> String {
    let mut text = String::new();
    for report in cores.shared.services.upstreams.reports() {
        let Rule { ttl_s, stale_s, stale_if_away_s, absent_s, away, write, obeys_cache_control, .. } = report.rule;
        let modes = (away as u8, write as u8, obeys_cache_control);
        text += &format!("{} {} {ttl_s} {stale_s} {stale_if_away_s} {absent_s} {modes:?}\n", report.rule.name(), report.source);
    }
    if text.is_empty() { text } else { blake3::hash(text.as_bytes()).to_string() }
}

/// The ids of the nodes whose upstreams differ. Of `others`, ids with addresses, only those that have just told their figures are asked.
pub(super) fn differing(cores: &Cores, caller: &Caller, others: &[(String, String)], answered: &[NodeFigures]) -> Vec<String> {
    let asked: Vec<_> = others.iter().filter(|(id, _)| answered.iter().any(|node| node.id == *id)).collect();
    let (own, caller) = (digest(cores), Caller { patience: PATIENCE, ..caller.clone() });
    let differing = at_once(&asked, |(id, address)| {
        let differs = match caller.ask(address, MemberVerb::Keys, QUESTION).ok()? {
            PeerReply::Text(digest) => digest != own,
            // A node that does not know the question has no upstreams.
            refusal => !refusal.is_busy() && !own.is_empty(),
        };
        differs.then(|| id.clone())
    });
    differing.into_iter().flatten().collect()
}
