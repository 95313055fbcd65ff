//! Which members have other upstreams than this one. They are named and not refused, or no rolling change were possible.
//!
//! Only a node whose folder is empty and not the ring's does not start: it would take saved keys for absent.
//!
//! Lives here: the comparison, for `ring status` and the start. Not here: the upstreams (`runtime::upstream`).

use std::time::Duration;

use super::RingPlan;
use super::survey::{NodeFigures, PATIENCE};
use crate::node::control::Cores;
use crate::node::control::rpc::{self, PeerReply, Request, RpcClient, Security, at_once};
use crate::node::options::Options;
use crate::node::start::StartError;
use crate::runtime::upstream::{Prepared, Report};
use crate::upstream::Rule;

/// The answer to [`Request::UpstreamsDigest`]; empty without upstreams. It covers no secret, and no setting that only sizes a node's threads.
pub(in crate::node) fn digest(cores: &Cores) -> String {
    let mut text = String::new();
    for report in cores.shared.services.upstreams.reports() {
        let Rule { ttl_s, stale_s, stale_if_away_s, absent_s, away, write, obeys_cache_control, .. } = report.rule;
        let modes = (away as u8, write as u8, obeys_cache_control);
        text += &format!("{} {} {ttl_s} {stale_s} {stale_if_away_s} {absent_s} {modes:?}\n", report.rule.name(), report.source);
        // A line of its own keeps the digest of all other rules equal to that of earlier releases.
        if report.rule.misses_in_backlog {
            text += "away=miss\n";
        }
    }
    if text.is_empty() { text } else { blake3::hash(text.as_bytes()).to_string() }
}

/// The answer to [`Request::FolderMarks`]: a line `PREFIX URL ID` for each folder.
pub(in crate::node) fn marks(cores: &Cores) -> String {
    let reports = cores.shared.services.upstreams.reports();
    reports.iter().filter_map(|report| Some(format!("{}{}\n", line_start(report), report.mark.as_ref()?.id))).collect()
}

/// The ids of the nodes whose upstreams differ. Of `others`, ids with addresses, only those that have just told their figures are asked.
pub(super) fn differing(
    cores: &Cores,
    client: &RpcClient,
    others: &[(String, String)],
    answered: &[NodeFigures],
) -> Vec<String> {
    let asked: Vec<_> = others.iter().filter(|(id, _)| answered.iter().any(|node| node.id == *id)).collect();
    let own = digest(cores);
    let client = client.with_timeout(PATIENCE);
    let mut folders = cores.shared.services.upstreams.reports();
    folders.retain(|report| report.mark.is_some());
    let differing = at_once(&asked, |(id, address)| {
        let differs = match client.call(address, Request::UpstreamsDigest).ok()? {
            PeerReply::Text(digest) => digest != own,
            // A node that does not know the question has no upstreams.
            refusal => !refusal.is_busy() && !own.is_empty(),
        };
        let has_other_folder = || {
            let told = client.call(address, Request::FolderMarks).ok().and_then(PeerReply::text).unwrap_or_default();
            folders.iter().any(|report| is_same_folder(report, &told) == Some(false))
        };
        (differs || (!folders.is_empty() && has_other_folder())).then(|| id.clone())
    });
    differing.into_iter().flatten().collect()
}

/// Refuses a start with an empty folder that is not the one of the members who answer.
///
/// A folder with values passes: rings of earlier releases may have one on each node, and must be able to restart.
pub(in crate::node) fn check_folders(
    upstreams: &Prepared,
    plan: Option<&RingPlan>,
    options: &Options,
    security: Security,
) -> Result<(), StartError> {
    let mut empty = upstreams.reports();
    empty.retain(|report| report.mark.as_ref().is_some_and(|mark| mark.was_empty));
    let Some(RingPlan { view: Some(view), .. }) = plan.filter(|_| !empty.is_empty()) else { return Ok(()) };
    let client = RpcClient::before_start(options, security, START_TIMEOUT)?;
    let replies = client.call_all(rpc::other_addresses(view).take(ASKED_MAX), Request::FolderMarks);
    let told: Vec<String> = replies.into_iter().flatten().filter_map(PeerReply::text).collect();
    for report in &empty {
        let verdicts: Vec<_> = told.iter().filter_map(|told| is_same_folder(report, told)).collect();
        if !verdicts.is_empty() && !verdicts.contains(&true) {
            return Err(StartError(format!(
                "the upstream of '{}' has an empty folder at {}, and the ring's members write to another; mount their folder there.",
                report.rule.name(),
                report.source
            )));
        }
    }
    Ok(())
}

/// `None` unless both nodes have a mark for this prefix and URL.
fn is_same_folder(report: &Report, told: &str) -> Option<bool> {
    let start = line_start(report);
    Some(told.lines().find_map(|line| line.strip_prefix(&start))? == report.mark.as_ref()?.id)
}

fn line_start(report: &Report) -> String {
    format!("{} {} ", report.rule.name(), report.source)
}

/// Members that a starting node asks.
const ASKED_MAX: usize = 8;
/// A busy member should be heard, but nodes that start together wait this long for each other.
const START_TIMEOUT: Duration = Duration::from_secs(3);
