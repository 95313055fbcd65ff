//! Answers "is my data safe?" for the whole ring, as JSON and as metrics.
//!
//! ```text
//!   survey: every member, now --> shares: of the keys, by their replicas --> state and summary
//!                             \-> steps: the next event, or the remedy       loss: of this node, at a restart or crash
//! ```
//!
//! A survey runs only on demand, one at a time. No caller gets one that ended more than `KEPT` ago: an old "all is replicated"
//! would be worse than none. A standalone node needs no survey, and wakes no core.
//!
//! Lives here: the route, the metrics and the cache. Not here: the definition of "settled" (`ring::settling`).

mod loss;
mod shares;
mod steps;
mod survey;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::response::Response;
use serde::Serialize;
use tokio::sync::Mutex;

use self::loss::Losses;
use self::shares::{Shares, percent};
use self::steps::Step;
use self::survey::Survey;
use super::{asked, json_of};
use crate::node::admin::metrics::families::{Families, Kind::Gauge};
use crate::node::control::Cores;
use crate::node::disk::Persistence;
use crate::node::flash::statistics::FlashFigures;
use crate::node::ring::ordered::counted;
use crate::node::statistics::Facts;

/// How long a survey is cached.
const KEPT: Duration = Duration::from_secs(1);
/// Timeouts for a survey, after which all is unknown. A scrape must end well within Prometheus' default of 10 s.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(4);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Surveys the ring for all routes of the admin thread.
#[derive(Clone)]
pub(in crate::node) struct Surveyor {
    facts: Arc<Facts>,
    cores: Cores,
    /// The last survey. Locked while the next one runs.
    cache: Arc<Mutex<Option<Cached>>>,
}

impl Surveyor {
    pub fn new(facts: Arc<Facts>, cores: Cores) -> Self {
        Self { facts, cores, cache: Arc::default() }
    }
}

struct Cached {
    ended_at: Instant,
    replication: Replication,
}

/// `/api/v1/safety`.
#[derive(Serialize)]
struct Safety {
    state: Condition,
    summary: String,
    #[serde(flatten)]
    replication: Replication,
    loss: Losses,
}

/// The worst condition that some of the data is in.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Condition {
    Unavailable,
    Degraded,
    Unknown,
    /// All data has its replicas, but the replication factor is 1.
    Single,
    Replicated,
}

/// The part of [`Safety`] that follows from a survey.
#[derive(Clone, Serialize)]
struct Replication {
    settled: bool,
    redundancy: usize,
    replicas: Shares,
    next: Vec<Step>,
}

/// `/api/v1/safety`.
pub(super) async fn report(
    Extension(surveyor): Extension<Surveyor>,
    Extension(persistence): Extension<Persistence>,
) -> Response {
    json_of(&safety(&surveyor, &persistence, REQUEST_TIMEOUT).await)
}

/// Adds the figures of `/api/v1/safety` to a scrape.
pub(in crate::node) async fn collect(surveyor: &Surveyor, persistence: &Persistence, families: &mut Families) {
    let Safety { replication, loss, .. } = safety(surveyor, persistence, SCRAPE_TIMEOUT).await;
    let help = "1 while the ring is settled: all members are reachable, none lacks data, and no change is under way";
    families.put("pbcache_settled", Gauge, help, vec![], u64::from(replication.settled));
    let help = "Replicas that every item should have";
    families.put("pbcache_redundancy", Gauge, help, vec![], replication.redundancy as u64);
    let Shares { all, too_few, none, unknown } = replication.replicas;
    for (name, share) in [("all", all), ("too_few", too_few), ("none", none), ("unknown", unknown)] {
        let help = "Share of the whole ring's keys, by the replicas that this node can reach";
        families.put("pbcache_keys_ratio", Gauge, help, vec![("replicas", name.into())], share);
    }
    for step in replication.next {
        let (Some(node), Some(seconds)) = (step.node, step.removal_in_s) else { continue };
        let help = "Time until the ring removes this unreachable node; absent if it will not";
        families.put("pbcache_removal_seconds", Gauge, help, vec![("node", node)], seconds);
    }
    let labels = vec![("restart", loss.restart.into()), ("crash", loss.crash.into())];
    families.put("pbcache_loss_info", Gauge, "1; this node's loss at a restart and at a crash, in its labels", labels, 1);
}

async fn safety(surveyor: &Surveyor, persistence: &Persistence, timeout: Duration) -> Safety {
    let facts = &surveyor.facts;
    let loss = Losses::of(&persistence.last_status(), facts.shared.databases.ordered.is_on())
        .with_flash(FlashFigures::published(&facts.shared));
    let Some(view) = facts.view() else { return of_standalone(facts, loss) };
    let redundancy = view.ring.redundancy();
    let replication = tokio::time::timeout(timeout, surveyed(surveyor)).await.ok().flatten().unwrap_or_else(|| Replication {
        settled: false,
        redundancy,
        replicas: Shares { unknown: 1.0, ..Shares::default() },
        next: vec![Step::of_ring("The members have not replied in time; `pbcache ring status` waits longer.")],
    });
    let (state, summary) = judge(&replication, Groups::of(facts));
    Safety { state, summary, replication, loss }
}

fn of_standalone(facts: &Facts, loss: Losses) -> Safety {
    let (redundancy, groups) = (usize::from(facts.options.redundancy), Groups::of(facts));
    let (state, replicas) = match redundancy {
        1 => (Condition::Single, Shares { all: 1.0, ..Shares::default() }),
        _ => (Condition::Degraded, Shares { too_few: 1.0, ..Shares::default() }),
    };
    let settled = facts.hindrances().is_empty() && groups.leaderless == 0;
    let next = steps::too_few_nodes(1, redundancy).into_iter().chain(loss.remedy.map(Step::of_ring)).collect();
    let replication = Replication { settled, redundancy, replicas, next };
    let (state, summary) = if groups.leaderless > 0 { judge(&replication, groups) } else { (state, loss.text.clone()) };
    Safety { state, summary, replication, loss }
}

/// Returns the cached result, or surveys the ring. `None` if the node is stopping.
async fn surveyed(surveyor: &Surveyor) -> Option<Replication> {
    let mut cache = surveyor.cache.clone().lock_owned().await;
    if let Some(cached) = cache.as_ref().filter(|cached| cached.ended_at.elapsed() < KEPT) {
        return Some(cached.replication.clone());
    }
    let Surveyor { facts, cores, .. } = surveyor.clone();
    // The thread holds the lock, so a caller that times out lets no second survey begin.
    let run = move || {
        let survey = Survey::take(&facts, &cores)?;
        let replication = Replication {
            settled: survey.is_settled(),
            redundancy: survey.view.ring.redundancy(),
            replicas: Shares::of(&survey),
            next: steps::of(&facts, &survey),
        };
        *cache = Some(Cached { ended_at: Instant::now(), replication: replication.clone() });
        Some(replication)
    };
    asked(run).await.flatten()
}

/// The ordered groups in trouble. They have replicas of their own, which the shares do not cover.
#[derive(Clone, Copy)]
struct Groups {
    leaderless: usize,
    lacking_host: usize,
}

impl Groups {
    fn of(facts: &Facts) -> Self {
        let status = facts.published.health().status().unwrap_or_default();
        Self { leaderless: status.count(|group| !group.serves()), lacking_host: status.count(|group| group.lacks_host) }
    }
}

/// Returns the worst condition, and a sentence about it.
fn judge(Replication { redundancy, replicas, .. }: &Replication, groups: Groups) -> (Condition, String) {
    let Shares { too_few, none, unknown, .. } = *replicas;
    let lack =
        if *redundancy == 1 { "has not reached its owner".into() } else { format!("has fewer than {redundancy} replicas") };
    match () {
        () if none > 0.0 => (Condition::Unavailable, format!("No replica is reachable for {} of the data.", percent(none))),
        () if groups.leaderless > 0 => {
            (Condition::Unavailable, format!("No leader is reachable for {}.", counted(groups.leaderless)))
        }
        () if unknown > 0.0 && too_few > 0.0 => {
            (Condition::Unknown, format!("Of the data, {} {lack}, and {} is unknown.", percent(too_few), percent(unknown)))
        }
        () if unknown > 0.0 => (Condition::Unknown, format!("The replicas of {} of the data are unknown.", percent(unknown))),
        () if too_few > 0.0 => (Condition::Degraded, format!("All data is reachable, but {} {lack}.", percent(too_few))),
        () if groups.lacking_host > 0 => (
            Condition::Degraded,
            format!("All data is reachable, but a replica is missing in {}.", counted(groups.lacking_host)),
        ),
        () if *redundancy == 1 => (Condition::Single, "All data is reachable, but has only one replica.".into()),
        () => (Condition::Replicated, format!("All data has its {redundancy} replicas.")),
    }
}
