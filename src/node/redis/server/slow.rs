//! `SLOWLOG` and `LATENCY`, over what the cores note: commands that took long, turns that did, and how long each command takes.
//!
//! ```text
//!   core: calls (128 entries)      -->  SLOWLOG GET: id, second, microseconds, words, address, name
//!         turns (128 entries)      -->  LATENCY LATEST, HISTORY
//!         samples by command       -->  LATENCY HISTOGRAM, INFO commandstats and latencystats
//! ```
//!
//! One turn in which something was done gives one sample, and the histogram of a command is as large as the number of its calls.
//!
//! Lives here: the answers. Not here: who measures (`runtime`, `observe::slow`, `latency`).

use std::collections::{BTreeMap, BTreeSet};

use super::clients;
use crate::call::builtin::query::Slow;
use crate::call::{Answer, parse_integer};
use crate::latency::{BUCKETS, Histogram, bound_s};
use crate::limits::SLOW_REQUESTS_PER_CORE;
use crate::node::redis::{Done, RedisState};
use crate::node::state::NodeState;
use crate::observe::commands::Count;
use crate::observe::slow::{SlowCall, SlowRequest};
use crate::protocol::resp::table::ROWS;
use crate::runtime::connection::redis::identity::shown;

/// Answers a subcommand of `SLOWLOG` or `LATENCY`.
pub(crate) fn answer(node: &NodeState, redis: &mut RedisState, query: Slow, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    match query {
        Slow::SlowlogGet => return get(node, words, answer),
        Slow::SlowlogLen => answer.integer(calls(node).len() as i64),
        Slow::SlowlogReset => {
            node.cores.tell_all(|core| core.context.slow.calls.clear());
            answer.ok();
        }
        Slow::LatencyGraph => match list(node, redis) {
            slow if words[0] == EVENT.as_bytes() && !slow.is_empty() => answer.verbatim(&drawn(&slow)),
            _ => return Err(format!("ERR No samples available for event '{}'", shown(words[0]))),
        },
        Slow::LatencyReset => {
            let wants_all = words.is_empty() || words.contains(&EVENT.as_bytes());
            let had_any = wants_all && !list(node, redis).is_empty();
            if had_any {
                forget(node, redis);
            }
            answer.flag(had_any);
        }
        Slow::LatencyLatest => latest(&list(node, redis), answer),
        Slow::LatencyHistory => {
            let slow = if words[0] == EVENT.as_bytes() { list(node, redis) } else { Vec::new() };
            answer.array(slow.len());
            for (_, request) in slow.iter().rev() {
                answer.array(2);
                answer.integer((request.unix_ms / 1000) as i64);
                answer.integer((request.took_ns / 1_000_000) as i64);
            }
        }
        Slow::LatencyHistogram => histograms(node, redis, words, answer),
        Slow::LatencyDoctor => answer.verbatim(&doctor(&list(node, redis))),
    }
    Ok(())
}

fn forget(node: &NodeState, redis: &mut RedisState) {
    redis.slow_since_ms = node.cores.shared.clock.now().unix_ms + 1;
}

/// The slow ones of all cores with their numbers, the last one first. Those below a millisecond, which a low threshold of SLOWLOG brings,
/// are not told: LATENCY counts in milliseconds.
fn list(node: &NodeState, redis: &RedisState) -> Vec<(u64, SlowRequest)> {
    let cores = node.cores.ask(|core| (core.context.slow.count, core.context.slow.list()));
    let count: u64 = cores.iter().map(|(count, _)| count).sum();
    let mut all: Vec<SlowRequest> = cores.into_iter().flat_map(|(_, list)| list).collect();
    all.sort_by_key(|request| std::cmp::Reverse(request.unix_ms));
    let numbered = all.into_iter().zip(0..).map(|(request, place)| (count.saturating_sub(place + 1), request));
    numbered.filter(|(_, request)| request.unix_ms >= redis.slow_since_ms && request.took_ns >= 1_000_000).collect()
}

/// The commands that took long, of all cores, with their numbers, the last one first.
fn calls(node: &NodeState) -> Vec<(u64, SlowCall)> {
    let cores = node.cores.ask(|core| (core.context.slow.calls_count, core.context.slow.calls.clone()));
    let count: u64 = cores.iter().map(|(count, _)| count).sum();
    let mut all: Vec<SlowCall> = cores.into_iter().flat_map(|(_, calls)| calls).collect();
    // Of the same moment, the one that was noted last comes first.
    all.reverse();
    all.sort_by_key(|call| std::cmp::Reverse(call.unix_ms));
    all.truncate(calls_max(node));
    all.into_iter().zip(0..).map(|(call, place)| (count.saturating_sub(place + 1), call)).collect()
}

/// `slowlog-max-len`. Whatever it is, each core keeps `SLOW_REQUESTS_PER_CORE` at most.
pub(super) fn calls_max(node: &NodeState) -> usize {
    node.cores.shared.services.settings.control().slow_calls_max.unwrap_or(SLOW_REQUESTS_PER_CORE)
}

/// Commands beyond the old length are dropped now, or a greater one would bring them back.
pub(super) fn set_calls_max(node: &NodeState, count_max: usize) {
    let old_max = calls_max(node);
    node.cores.tell_all(move |core| {
        let calls = &mut core.context.slow.calls;
        calls.drain(..calls.len().saturating_sub(old_max));
    });
    node.cores.shared.services.settings.control().slow_calls_max = Some(count_max);
}

/// `SLOWLOG GET [count]`.
fn get(node: &NodeState, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let count = words.first().map_or(Some(10), |word| parse_integer(word).filter(|count| *count >= -1));
    let count = count.ok_or("ERR count should be greater than or equal to -1")?;
    let mut slow = calls(node);
    slow.truncate(usize::try_from(count).unwrap_or(usize::MAX));
    let sockets: BTreeSet<i32> = slow.iter().map(|(_, call)| call.descriptor).collect();
    let clients = if slow.is_empty() { Vec::new() } else { clients::names_of(node, |socket| sockets.contains(&socket)) };
    answer.array(slow.len());
    for (number, call) in slow {
        answer.array(6);
        answer.integer(number as i64);
        answer.integer((call.unix_ms / 1000) as i64);
        answer.integer((call.took_ns / 1000) as i64);
        answer.array(call.words.len());
        call.words.iter().for_each(|word| answer.bulk(word));
        let client = clients.iter().find(|(descriptor, ..)| *descriptor == call.descriptor);
        let (address, name) = client.map_or(("", ""), |(_, address, name)| (address, name));
        answer.bulk(address.as_bytes());
        answer.bulk(name.as_bytes());
    }
    Ok(())
}

/// `LATENCY GRAPH`: a line for each, as long as it took.
fn drawn(slow: &[(u64, SlowRequest)]) -> String {
    let ms = |request: &SlowRequest| request.took_ns / 1_000_000;
    let most = slow.iter().map(|(_, request)| ms(request)).max().unwrap_or(0).max(1);
    let line = |(_, request): &(u64, SlowRequest)| {
        let stars = "*".repeat((ms(request) * GRAPH_WIDTH / most).max(1) as usize);
        format!("{} {stars} {} ms\n", request.unix_ms / 1000, ms(request))
    };
    slow.iter().rev().map(line).collect()
}

/// The kind of most of its commands.
fn what(request: &SlowRequest) -> &'static str {
    request.kind.map_or("none", |kind| kind.parts().1.name())
}

/// The last, and how long the slowest took.
fn latest(slow: &[(u64, SlowRequest)], answer: &mut Answer<'_>) {
    let Some((_, last)) = slow.first() else { return answer.array(0) };
    let most_ns = slow.iter().map(|(_, request)| request.took_ns).max().unwrap_or(0);
    answer.array(1);
    answer.array(4);
    answer.bulk(EVENT.as_bytes());
    answer.integer((last.unix_ms / 1000) as i64);
    answer.integer((last.took_ns / 1_000_000) as i64);
    answer.integer((most_ns / 1_000_000) as i64);
}

/// `LATENCY HISTOGRAM [command ..]`; counts are cumulative.
fn histograms(node: &NodeState, redis: &RedisState, names: &[&[u8]], answer: &mut Answer<'_>) {
    let is_named = |name: &str| names.iter().any(|own| own.eq_ignore_ascii_case(name.as_bytes()));
    let is_wanted =
        |name: &str| names.is_empty() || is_named(name) || name.split_once('|').is_some_and(|(command, _)| is_named(command));
    let found: Vec<_> =
        commands(node, redis).into_iter().filter(|(name, count, _)| is_wanted(name) && count.calls > 0).collect();
    answer.map(found.len());
    for (name, count, histogram) in found {
        answer.bulk(name.as_bytes());
        answer.map(2);
        answer.bulk(b"calls");
        answer.integer(count.calls as i64);
        answer.bulk(b"histogram_usec");
        let filled: Vec<usize> = (0..BUCKETS).filter(|bucket| histogram.buckets[*bucket] > 0).collect();
        answer.map(filled.len());
        for bucket in filled {
            // Beyond the last bound, nothing better is known than that bound.
            answer.integer((bound_s(bucket.min(BUCKETS - 2)) * 1e6) as i64);
            let share = histogram.buckets[..=bucket].iter().sum::<u64>() as f64 / histogram.count() as f64;
            answer.integer((count.calls as f64 * share).round() as i64);
        }
    }
}

/// The commands that Redis clients have sent, in the order of their names, with samples of their latency.
pub(crate) fn commands(node: &NodeState, redis: &RedisState) -> Vec<(&'static str, Count, Histogram)> {
    let specs = redis.registry.specs();
    let name = |number: usize| match specs.get(number) {
        Some(spec) => spec.name,
        None => ROWS[number - specs.len()].name,
    };
    let mut all: BTreeMap<&'static str, (Count, Histogram)> = BTreeMap::new();
    let scripted = node.cores.shared.services.scripts.tally.list().map(|(number, count)| (number, count, Histogram::default()));
    for (number, count, histogram) in node.cores.ask(|core| core.context.commands.list()).into_iter().flatten().chain(scripted)
    {
        let (counts, times) = all.entry(name(number)).or_default();
        counts.calls += count.calls;
        counts.failed += count.failed;
        counts.rejected += count.rejected;
        times.merge(&histogram);
    }
    all.into_iter().map(|(name, (count, histogram))| (name, count, histogram)).collect()
}

fn doctor(slow: &[(u64, SlowRequest)]) -> String {
    match slow.iter().max_by_key(|(_, request)| request.took_ns) {
        None => "No request has taken long since the node was started, or since LATENCY RESET.\n".into(),
        Some((_, worst)) => format!(
            "{} of the last requests took long. The worst took {} ms: {} commands, most of them of the kind {}. SLOWLOG GET shows them.\n",
            slow.len(),
            worst.took_ns / 1_000_000,
            worst.commands,
            what(worst),
        ),
    }
}

/// Length of the longest line of `LATENCY GRAPH`.
const GRAPH_WIDTH: u64 = 60;
/// The one event of `LATENCY`: a request took long.
const EVENT: &str = "command";
