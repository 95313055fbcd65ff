//! Parity with memcached_exporter: name by name, type by type, label by label, figure by figure.
//!
//! ```text
//!   memcached --stats--> reader --> names, types, labels, figures --.
//!   node -------stats--> reader --> the same                        +-- held against what the node tells at /metrics
//! ```
//!
//! The exporter is in no package that tests may install. What it does is here as a table of facts: which stat becomes which metric, read
//! from all of its source (prometheus/memcached_exporter, pkg/exporter/exporter.go, and its client grobie/gomemcache). The reader asks as
//! it does, and is as strict: a line that the client cannot take means `up 0`. A shortened
//! build of its collector once ran beside memcached 1.6.18 and a node, and told what the reader tells.
//!
//! Lives here: the table, the reader, the comparison. Not here: dashboards and alert rules (`prometheus`).

use std::collections::{BTreeMap, BTreeSet};

use support::node::Client;
use support::skip;

use crate::admin::asking::get;
use crate::admin::{get_until, sample, start};
use crate::memcached::Memcached;

/// Group of stats, stat, metric behind `memcached_`, its type, its labels. A minus takes one stat from another.
const READ: &str = "\
stats uptime uptime_seconds counter
stats time time_seconds gauge
stats rusage_user process_user_cpu_seconds_total counter
stats rusage_system process_system_cpu_seconds_total counter
stats bytes_read read_bytes_total counter
stats bytes_written written_bytes_total counter
stats curr_connections current_connections gauge
stats total_connections connections_total counter
stats rejected_connections connections_rejected_total counter
stats conn_yields connections_yielded_total counter
stats listen_disabled_num connections_listener_disabled_total counter
stats accepting_conns accepting_connections gauge
stats bytes current_bytes gauge
stats limit_maxbytes limit_bytes gauge
stats total_malloced malloced_bytes gauge
stats curr_items current_items gauge
stats total_items items_total counter
stats evictions items_evicted_total counter
stats reclaimed items_reclaimed_total counter
stats store_too_large item_too_large_total counter
stats store_no_memory item_no_memory_total counter
stats direct_reclaims direct_reclaims_total counter
stats lru_crawler_starts lru_crawler_starts_total counter
stats crawler_reclaimed lru_crawler_reclaimed_total counter
stats crawler_items_checked lru_crawler_items_checked_total counter
stats moves_to_cold lru_crawler_moves_to_cold_total counter
stats moves_to_warm lru_crawler_moves_to_warm_total counter
stats moves_within_lru lru_crawler_moves_within_lru_total counter
stats get_hits commands_total counter command=get,status=hit
stats get_misses commands_total counter command=get,status=miss
stats delete_hits commands_total counter command=delete,status=hit
stats delete_misses commands_total counter command=delete,status=miss
stats incr_hits commands_total counter command=incr,status=hit
stats incr_misses commands_total counter command=incr,status=miss
stats decr_hits commands_total counter command=decr,status=hit
stats decr_misses commands_total counter command=decr,status=miss
stats cas_hits commands_total counter command=cas,status=hit
stats cas_misses commands_total counter command=cas,status=miss
stats cas_badval commands_total counter command=cas,status=badval
stats touch_hits commands_total counter command=touch,status=hit
stats touch_misses commands_total counter command=touch,status=miss
stats cmd_flush commands_total counter command=flush,status=hit
stats cmd_set-cas_misses-cas_hits-cas_badval commands_total counter command=set,status=hit
settings maxconns max_connections gauge
settings lru_crawler lru_crawler_enabled gauge
settings lru_crawler_sleep lru_crawler_sleep gauge
settings lru_crawler_tocrawl lru_crawler_to_crawl gauge
settings lru_maintainer_thread lru_crawler_maintainer_thread gauge
settings hot_lru_pct lru_crawler_hot_percent gauge
settings warm_lru_pct lru_crawler_warm_percent gauge
settings hot_max_factor lru_crawler_hot_max_factor gauge
settings warm_max_factor lru_crawler_warm_max_factor gauge
items number slab_current_items gauge
items age slab_items_age_seconds gauge
items crawler_reclaimed slab_items_crawler_reclaimed_total counter
items evicted slab_items_evicted_total counter
items evicted_nonzero slab_items_evicted_nonzero_total counter
items evicted_time slab_items_evicted_time_seconds counter
items evicted_unfetched slab_items_evicted_unfetched_total counter
items expired_unfetched slab_items_expired_unfetched_total counter
items outofmemory slab_items_outofmemory_total counter
items reclaimed slab_items_reclaimed_total counter
items tailrepairs slab_items_tailrepairs_total counter
items mem_requested slab_mem_requested_bytes counter
items moves_to_cold slab_items_moves_to_cold counter
items moves_to_warm slab_items_moves_to_warm counter
items moves_within_lru slab_items_moves_within_lru counter
items number_hot slab_hot_items gauge
items number_warm slab_warm_items gauge
items number_cold slab_cold_items gauge
items number_temp slab_temporary_items gauge
items age_hot slab_hot_age_seconds gauge
items age_warm slab_warm_age_seconds gauge
items hits_to_hot slab_lru_hits_total counter lru=hot
items hits_to_warm slab_lru_hits_total counter lru=warm
items hits_to_cold slab_lru_hits_total counter lru=cold
items hits_to_temp slab_lru_hits_total counter lru=temporary
slabs chunk_size slab_chunk_size_bytes gauge
slabs chunks_per_page slab_chunks_per_page gauge
slabs total_pages slab_current_pages gauge
slabs total_chunks slab_current_chunks gauge
slabs used_chunks slab_chunks_used gauge
slabs free_chunks slab_chunks_free gauge
slabs free_chunks_end slab_chunks_free_end gauge
slabs get_hits slab_commands_total counter command=get,status=hit
slabs delete_hits slab_commands_total counter command=delete,status=hit
slabs incr_hits slab_commands_total counter command=incr,status=hit
slabs decr_hits slab_commands_total counter command=decr,status=hit
slabs cas_hits slab_commands_total counter command=cas,status=hit
slabs cas_badval slab_commands_total counter command=cas,status=badval
slabs touch_hits slab_commands_total counter command=touch,status=hit
slabs cmd_set-cas_hits-cas_badval slab_commands_total counter command=set,status=hit
";

/// Prefixes of the metrics that the exporter has only for a memcached with extstore or a proxy. `flash` tests the former.
const OTHER_MODES: &str = "extstore_ proxy_ round_robin_fallback_total unexpected_napi_ids_total";

/// Figures by name, type and labels, as in `READ`.
type Samples = BTreeMap<String, f64>;

/// Stats by name.
type Stats = BTreeMap<String, String>;

/// The lines of a group of stats. Of `settings`, the exporter's client takes lines of three or four words and nothing else.
fn lines(client: &mut Client, group: &str) -> Result<Stats, String> {
    client.send(format!("stats {group}").trim_end().to_string() + "\r\n");
    let mut found = Stats::new();
    for line in client.lines_until("END").iter().filter(|line| *line != "END") {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["STAT", name, value] => drop(found.insert(name.into(), value.into())),
            ["STAT", _, _, _] => {}
            _ if group == "settings" => return Err(format!("the exporter's client cannot read {line:?}")),
            _ => {}
        }
    }
    Ok(found)
}

/// A figure of these stats; `None` where one is missing.
fn figure(stats: &Stats, expression: &str) -> Option<f64> {
    let number = |name: &str| match stats.get(name)?.as_str() {
        "yes" => Some(1.0),
        "no" => Some(0.0),
        text => text.parse::<f64>().ok(),
    };
    let mut numbers = expression.split('-').map(number);
    let first = numbers.next()??;
    numbers.try_fold(first, |rest, number| Some(rest - number?))
}

/// The samples that the exporter would report for this server. Classes of memcached become one, as a node has it.
fn read(client: &mut Client) -> Result<Samples, String> {
    let mut general = lines(client, "")?;
    let (settings, items, slabs) = (lines(client, "settings")?, lines(client, "items")?, lines(client, "slabs")?);
    // The client puts what belongs to no class beside the general stats.
    general.extend(slabs.iter().filter(|(name, _)| !name.contains(':')).map(|(name, value)| (name.clone(), value.clone())));
    let of_class = |stats: &Stats, prefix: &str| -> Stats {
        stats.iter().filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.into(), value.clone()))).collect()
    };
    let (items, slabs) = (of_class(&items, "items:1:"), of_class(&slabs, "1:"));
    let mut samples = Samples::from([("up gauge".into(), 1.0), ("version gauge version=".into(), 1.0)]);
    for row in READ.lines() {
        let words: Vec<&str> = row.split(' ').collect();
        let [group, stat, name, kind] = words[..4] else { panic!("{row}") };
        let (stats, class) = match group {
            "stats" => (&general, ""),
            // Those of the crawler are told only where there is one.
            "settings" if stat != "maxconns" && settings["lru_crawler"] != "yes" => continue,
            "settings" => (&settings, ""),
            "items" => (&items, "slab=1"),
            "slabs" => (&slabs, "slab=1"),
            _ => panic!("{row}"),
        };
        let labels = [class, words.get(4).unwrap_or(&"")].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>();
        if let Some(value) = figure(stats, stat) {
            samples.insert(format!("{name} {kind} {}", labels.join(",")).trim_end().into(), value);
        }
    }
    Ok(samples)
}

/// The samples of a text under the exporter's names.
fn told(text: &str) -> Samples {
    let mut kinds = BTreeMap::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE memcached_")) {
        let (name, kind) = line.split_once(' ').unwrap();
        assert_eq!(kinds.insert(name, kind), None, "{name} has two types");
    }
    let sample = |line: &str| {
        let (sample, value) = line.strip_prefix("memcached_")?.rsplit_once(' ')?;
        let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
        let labels = if name == "version" { "version=".into() } else { labels.trim_end_matches('}').replace('"', "") };
        Some((format!("{name} {} {labels}", kinds[name]).trim_end().to_string(), value.parse().unwrap()))
    };
    text.lines().filter_map(sample).collect()
}

fn names(samples: &Samples) -> BTreeSet<&str> {
    samples.keys().map(String::as_str).collect()
}

/// Commands with every outcome that the exporter tells apart, and some that memcached counts in a way of its own: numbers changed in place
/// are no new items, an append that compares is no `cas`, a delete that compares in vain is a miss. Ends with `MN`.
const WORK: &str = "set a 0 0 1\nx\nset n 0 0 1\n5\nset b 0 0 1\nx\nget a\nget b\nget no\nincr n 1\nincr no 1\ndecr n 1\ndecr no 1\n\
    cas a 0 0 1 999999\nx\ncas no 0 0 1 5\nx\ntouch a 0\ntouch no 0\ndelete b\ndelete no\n\
    incr n 100\nms a 1 MA C9\nx\nmd a C9\nmn\n";

fn work(client: &mut Client) {
    client.send(WORK.replace('\n', "\r\n"));
    client.lines_until("MN");
}

#[test]
#[ignore = "needs memcached"]
fn names_types_and_labels_are_those_of_the_exporter_beside_memcached() {
    let (server, port) = start(&["--cores", "2"]);
    work(&mut server.connect());
    // One core may have done the work, and the other one has the items; each writes its own figures.
    let is_whole =
        |text: &str| told(text).get("current_items gauge") == Some(&2.0) && sample(text, "pbcache_gets_total", "") == 3.0;
    let text = get_until(port, "/metrics", |answer| is_whole(&answer.body)).body;
    let ours = told(&text);
    // Every row of the table is there, but what memcached has with a list for temporary items only.
    let rows = READ.lines().filter(|row| !row.contains("number_temp")).count();
    assert_eq!(ours.len(), rows + 2, "{:#?}", names(&ours));
    assert!(OTHER_MODES.split(' ').all(|name| !text.contains(&format!("memcached_{name}"))));
    let Some(memcached) = Memcached::start(&[]) else { return };
    let mut client = memcached.connect();
    work(&mut client);
    let theirs = read(&mut client).unwrap();
    let (ours_only, theirs_only): (Vec<_>, Vec<_>) = (
        names(&ours).difference(&names(&theirs)).copied().collect(),
        names(&theirs).difference(&names(&ours)).copied().collect(),
    );
    assert!(ours_only.is_empty() && theirs_only.is_empty(), "ours only {ours_only:#?}, the exporter's only {theirs_only:#?}");
    // After the same work the same figures, wherever they do not depend on what an item takes, or on time.
    let same = |name: &&str| {
        ["commands_total", "slab_commands_total", "items_total"].iter().any(|start| name.starts_with(start))
            || name.contains("items_evicted")
    };
    for name in names(&ours).into_iter().filter(same).chain(["current_items gauge", "slab_current_items gauge slab=1"]) {
        assert_eq!(ours[name], theirs[name], "{name}");
    }
}

#[test]
fn the_comparison_is_not_left_out_in_silence() {
    let test = "admin::exporter::names_types_and_labels_are_those_of_the_exporter_beside_memcached";
    skip::fails_without(test, "memcached is not installed");
}

/// Symptom: the exporter, pointed at a node, said `memcached_up 0`. Cause: a value of `stats settings` had several words, and its client
/// takes no such line. Cure: it has one.
#[test]
fn the_exporter_can_be_pointed_at_a_node_and_tells_what_the_node_tells() {
    let (server, port) = start(&["--cores", "2"]);
    let mut client = server.connect();
    work(&mut client);
    // Boards are written four times a second, so figures that move are between those before and those after.
    let is_same = |text: &str, before: &Samples, after: &Samples| {
        let ours = told(text);
        let is_between =
            |name: &str, value: f64| before[name].min(after[name]) <= value && value <= before[name].max(after[name]);
        names(before).iter().find(|name| !is_between(name, ours[**name])).map(|name| format!("{name} {}", ours[*name]))
    };
    let mut differs = None;
    for _ in 0..100 {
        let before = read(&mut client).unwrap();
        std::thread::sleep(std::time::Duration::from_millis(300));
        let text = get(port, "/metrics").body;
        differs = is_same(&text, &before, &read(&mut client).unwrap());
        if differs.is_none() {
            return;
        }
    }
    panic!("/metrics tells something else than stats: {differs:?}");
}
