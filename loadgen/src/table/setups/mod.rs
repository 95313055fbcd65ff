//! The set-ups that people run, each beside the servers that its user would run instead.
//!
//! ```text
//!   plan (rows) -> fleet (the servers of one side; relay) -> side (state, client, one round; commands) -> a line of Markdown
//! ```
//!
//! Each row starts its own servers and is printed at once, so it depends on no other row.
//!
//! Lives here: the programs, the order of the rounds, and the page. Not here: the set-ups themselves (the crate `setups`).

mod commands;
mod fleet;
mod plan;
mod relay;
mod side;

use std::process::Command;
use std::time::Duration;

use super::Progress;
use super::page::{plain, three_digits, with_range};
use super::programs::version;
use crate::interrupt;
use crate::machine::Machine;
use crate::options::SetupsOptions;
use crate::report::comparison::spread;
use crate::run::UNJUDGED;
use commands::Clients;
use fleet::Fleet;
use plan::{Load, Question, Row, System};
use side::{Round, Side};

/// Measures and prints; gives the exit code.
pub fn setups(options: &SetupsOptions) -> Result<u8, String> {
    let rows = plan::rows(options)?;
    println!("{}", head(options, &versions(options, &rows)?));
    interrupt::catch();
    let mut progress = Progress::of(rows.iter().map(|row| estimate_s(row, options)).collect());
    let mut failures = Vec::new();
    let mut last_heading = "";
    for row in &rows {
        eprintln!("{} {}: {}", progress.next_row(), row.title(), row.load_name());
        let (heading, subject, figures) = match row.question {
            Question::Cost { load, peer } => (COST_HEADING, peer.title(), costs(row, load, peer, options)),
            Question::Overlap { round_trip_ms } => {
                (OVERLAP_HEADING, format!("{round_trip_ms} ms"), rates(row, round_trip_ms, options))
            }
        };
        interrupt::check()?;
        if std::mem::replace(&mut last_heading, heading) != heading {
            println!("\n{heading}");
        }
        let figures = figures.unwrap_or_else(|reason| {
            eprintln!("loadgen: this row is invalid: {reason}");
            failures.push(format!("- **Invalid:** {}, {}: {}", row.title(), row.load_name(), plain(&reason)));
            "invalid | – | –".into()
        });
        println!("| {} | {} | {subject} | {figures} |", row.title(), row.load_name());
    }
    eprintln!("{} rows in {} s, {} invalid", rows.len(), progress.start.elapsed().as_secs(), failures.len());
    if failures.is_empty() {
        return Ok(0);
    }
    println!("\n{}", failures.join("\n"));
    Ok(UNJUDGED)
}

/// The rounds of both sides at one depth.
#[derive(Default)]
struct Rounds {
    ours: Vec<Round>,
    peer: Vec<Round>,
}

/// The last three cells under `COST_HEADING`.
fn costs(row: &Row, load: Load, peer: System, options: &SetupsOptions) -> Result<String, String> {
    let mut ours = Side::start(System::Pbcache(row.setup), load, options)?;
    let mut peer = Side::start(peer, load, options)?;
    let [warm_up, duration] = [options.warm_up, options.duration].map(Duration::from_secs_f64);
    let mut depths = Vec::new();
    for depth in DEPTHS {
        ours.round(depth, warm_up)?;
        peer.round(depth, warm_up)?;
        let mut rounds = Rounds::default();
        for _ in 0..options.rounds {
            rounds.ours.push(ours.round(depth, duration)?);
            rounds.peer.push(peer.round(depth, duration)?);
        }
        depths.push(rounds);
    }
    ours.check_state()?;
    peer.check_state()?;
    Ok(cost_cells(&depths))
}

fn cost_cells(depths: &[Rounds]) -> String {
    let by_depth = |cell: fn(&Rounds) -> String| depths.iter().map(cell).collect::<Vec<_>>().join(" / ");
    let costs = by_depth(|rounds| three_digits(median(rounds.ours.iter().map(|round| round.request_ns))));
    let ratios = by_depth(|rounds| {
        with_range(spread(rounds.peer.iter().zip(&rounds.ours).map(|(peer, ours)| peer.request_ns / ours.request_ns).collect()))
    });
    let ours = median(depths.iter().flat_map(|rounds| &rounds.ours).filter_map(|round| round.miss_ratio));
    let peer = median(depths.iter().flat_map(|rounds| &rounds.peer).filter_map(|round| round.miss_ratio));
    let misses = if ours.is_nan() { "–".into() } else { format!("{:.1}; {:.1} %", ours * 100.0, peer * 100.0) };
    format!("{costs} ns | {ratios} | {misses}")
}

/// The last three cells under `OVERLAP_HEADING`. All clients use one node, because different nodes overlap anyway.
fn rates(row: &Row, round_trip_ms: u64, options: &SetupsOptions) -> Result<String, String> {
    let fleet = Fleet::start(System::Pbcache(row.setup), Duration::from_millis(round_trip_ms), options)?;
    let routes = [commands::Route::whole(fleet.addresses()[0], plan::redis_keys_count(options))];
    let mut one = Clients::connect(&routes, &plan::ONE_KEY_MULTI, 1)?;
    let mut many = Clients::connect(&routes, &plan::ONE_KEY_MULTI, OVERLAP_CLIENTS_COUNT)?;
    let [warm_up, duration] = [options.warm_up, options.duration].map(Duration::from_secs_f64);
    one.rate(warm_up)?;
    let (mut alone, mut together) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        alone.push(one.rate(duration)?);
        together.push(many.rate(duration)?);
    }
    let ratio = with_range(spread(together.iter().zip(&alone).map(|(together, alone)| together / alone).collect()));
    Ok(format!("{} | {} | {ratio}", three_digits(median(alone)), three_digits(median(together))))
}

fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    spread(values.into_iter().collect()).1
}

/// Names and versions of the programs that the rows need. A missing one ends the run before its first row.
fn versions(options: &SetupsOptions, rows: &[Row]) -> Result<String, String> {
    let ask = |name: &str, path: &str, remedy: &str| match Command::new(path).arg("--version").output() {
        Ok(output) => Ok(format!("{name} {}", version(&output.stdout))),
        Err(error) => Err(format!("{path} does not run, so {remedy} or give its path with --{}: {error}", name.to_lowercase())),
    };
    let peers = || rows.iter().filter_map(Row::peer);
    let mut versions = vec![ask("pbcache", &options.pbcache(), "build it with `cargo build --release`")?];
    if peers().any(|peer| matches!(peer, System::Memcached(_))) {
        versions.push(ask("memcached", &options.memcached, "install memcached")?);
    }
    if peers().any(|peer| matches!(peer, System::Valkey(_))) {
        versions.push(ask("Valkey", &options.valkey, "install Valkey")?);
    }
    Ok(versions.join(", "))
}

fn head(options: &SetupsOptions, versions: &str) -> String {
    let SetupsOptions { rounds, duration, .. } = options;
    let Machine { cpu, cpus, kernel, load_average, commit, .. } = Machine::this();
    let commit = commit.map_or(String::new(), |commit| format!(" Run at commit {commit}."));
    let facts = format!("{cpu}, {cpus} CPUs, Linux {kernel}, load average {load_average} at the start; {versions}.{commit}");
    let is_trial = options.shrink > 1 || cfg!(debug_assertions);
    let trial = if is_trial { "**A trial, with `--shrink` or a debug build: its figures do not count.**\n\n" } else { "" };
    format!(
        "{trial}A cost is the CPU time per request of all servers together, at 1 / 16 in flight. Above 1, pbcache is ahead of its peer.\n\
         Figures are medians of {rounds} alternating rounds of {duration} s, with the least and the greatest in brackets.\n\
         `mixed` has no peer, so it stands beside a plain pbcache of as many cores.\n\n{}",
        plain(&facts)
    )
}

fn estimate_s(row: &Row, options: &SetupsOptions) -> f64 {
    let turns_count = if row.peer().is_some() { 2 * DEPTHS.len() } else { 2 };
    let start_s = if row.setup.full || row.setup.is_ring() { 8.0 } else { 2.0 };
    start_s + turns_count as f64 * (options.warm_up + f64::from(options.rounds) * options.duration)
}

const DEPTHS: [usize; 2] = [1, 16];
const OVERLAP_CLIENTS_COUNT: usize = 32;
const COST_HEADING: &str =
    "| set-up | load | peer | pbcache | peer ÷ pbcache | misses: pbcache; peer |\n|---|---|---|---|---|---|";
const OVERLAP_HEADING: &str = "| set-up | load | round trip between nodes | a second, 1 client | a second, 32 clients | 32 ÷ 1 |\n\
                               |---|---|---|---|---|---|";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_peers_cost_over_ours_round_by_round() {
        let rounds = |costs: [f64; 3], miss_ratio| costs.map(|request_ns| Round { request_ns, miss_ratio }).into();
        let depth =
            |ours, peer| Rounds { ours: rounds([100.0, 200.0, 400.0], ours), peer: rounds([300.0, 100.0, 800.0], peer) };
        assert_eq!(cost_cells(&[depth(Some(0.25), Some(0.3))]), "200 ns | 2.00 (0.50–3.00) | 25.0; 30.0 %");
        assert_eq!(
            cost_cells(&[depth(None, None), depth(None, None)]),
            "200 / 200 ns | 2.00 (0.50–3.00) / 2.00 (0.50–3.00) | –"
        );
    }
}
