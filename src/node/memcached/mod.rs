//! Commands of memcached clients that concern the node and not a key: `stats`, `flush_all`, `watch`, `lru_crawler` and their relatives.
//!
//! Lives here: from a command to its reply. Not here: parsing (`protocol::text`), effects that other protocols share (`node::state`).

pub(super) mod disk;
mod dumps;
mod jobs;
pub mod stats;
pub(super) mod tls;
pub mod tuning;
pub mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use self::tuning::Crawl;
use self::watch::{Refused, Watching};
use crate::command::{Error, Reply};
use crate::node::control::figures::{Lines, ProcessFigures, WatchTotals};
use crate::node::control::{Cores, Response, reply_to, sockets, upstream_stats, upstream_writes};
use crate::node::ring::members::RingState;
use crate::node::ring::settle_waiters::Waits;
use crate::node::ring::status::Status;
use crate::node::start::ending::Ending;
use crate::node::state::NodeState;
use crate::node::{flash, ordered, ring, users};
use crate::observe::prefixes::Prefixes;
use crate::protocol::Head;
use crate::routing::{ShardId, Ticket};
use crate::runtime::shared::requests::{ControlRequest, OwnedControl};
use crate::users::command_of_stats;

/// Longest `stats handoff wait`, and what it waits where no time is given, in seconds.
const WAIT_MAX_S: u32 = 3600;
const WAIT_DEFAULT_S: u32 = 60;

/// The state of these commands.
pub(super) struct MemcachedState {
    /// Knobs of the machine that are not as wanted.
    tuning_wanting: usize,
    dumping: Arc<AtomicBool>,
    watching: Arc<Watching>,
    waits: Waits,
}

impl MemcachedState {
    pub fn new(cores: Cores, ring: Arc<RingState>, tuning_wanting: usize) -> Self {
        Self { tuning_wanting, dumping: Arc::default(), watching: Watching::new(cores), waits: Waits::of(ring) }
    }

    /// The counts of `watch`, which a reset in any protocol clears.
    pub fn watch_totals(&self) -> Arc<WatchTotals> {
        self.watching.totals.clone()
    }

    /// Answers a request, or lets another thread do so.
    pub fn answer(&self, node: &mut NodeState, request: &ControlRequest) -> Response {
        match &request.control {
            OwnedControl::FlushAll { delay } => node.flush(*delay).into(),
            OwnedControl::Stats { group } => self.stats(node, group, request),
            OwnedControl::Verbosity { level } => {
                node.set_verbosity(*level);
                Response::Reply(Reply::Ok)
            }
            OwnedControl::CacheMemlimit { megabytes } => match node.set_limit(*megabytes) {
                Ok(()) => Response::Reply(Reply::Ok),
                Err(refused) => Response::line(refused.line()),
            },
            OwnedControl::LruCrawler { words } => match tuning::crawl(words, node.options.dump_disabled) {
                Crawl::Line(line) => Response::line(line),
                Crawl::Dump { short } => dumps::start(node, &self.dumping, short, request),
            },
            OwnedControl::Watch { words } => self.watch(node, words, request),
            OwnedControl::Tune { line } if line.starts_with(b"refresh_certs") => tls::refresh(&node.cores.shared.services.tls),
            OwnedControl::Tune { line } => Response::line(tuning::tune(line)),
            OwnedControl::Shutdown { mode } => shutdown(node, mode),
            OwnedControl::DebugTime { words } => debug_time(node, words),
            OwnedControl::Server(_) | OwnedControl::Together(_) | OwnedControl::Channels(_) => {
                Response::line("ERR no such request")
            }
        }
    }

    /// Carries out a request that no client waits for. Statistics come as JSON. An error is the line that a client would get.
    pub fn act(&self, node: &mut NodeState, control: OwnedControl) -> Result<Vec<u8>, String> {
        let framing = Head::Text(Default::default());
        match self.answer(node, &ControlRequest { core: ShardId(0), ticket: Ticket::NOBODY, control, framing }) {
            Response::Reply(Reply::Ok | Reply::Reset) | Response::Close => Ok(Vec::new()),
            Response::Stats(lines) => serde_json::to_vec(&lines).map_err(|error| error.to_string()),
            Response::Reply(Reply::Error(Error::Line(line))) => Err(line.into()),
            Response::Text(text) => Err(String::from_utf8_lossy(&text).trim_end().into()),
            _ => Err("this action needs a client's connection".into()),
        }
    }

    fn stats(&self, node: &mut NodeState, group: &[u8], request: &ControlRequest) -> Response {
        let mut words = tuning::words(group);
        match words.next().unwrap_or("") {
            _ if command_of_stats(group).is_none() => Response::error("ERROR"),
            "" => {
                let process = ProcessFigures { watch: self.watching.figures(), ..node.process() };
                let lines = node.logins().with_stats(stats::general(&node.figures(), &process, &node.options));
                let mut lines = stats::with_backend(lines, &node.cores.shared.services);
                lines.extend(node.flash().iter().flat_map(|flash| flash.extstore_lines()));
                Response::Stats(tls::with_stats(lines, &node.cores.shared.services.tls))
            }
            "settings" => Response::Stats(self.settings(node)),
            "ordered" if node.cores.shared.services.ordered.get().is_some() => {
                Response::Stats(ordered::figures::stats(&node.ring))
            }
            "jobs" => Response::Stats(jobs::stats(&node.cores.shared.services.embedding.jobs)),
            "conflicts" => Response::Stats(jobs::conflicts(&node.cores.shared, node.options.dump_disabled)),
            "storage" => Response::Stats(disk::stats(&node.persistence.status())),
            "upstream" if words.next() == Some("refused") => match node.options.dump_disabled {
                true => Response::error("CLIENT_ERROR stats upstream refused not allowed; the admin page has these keys"),
                false => Response::Stats(upstream_writes::refused_lines(&node.cores.shared)),
            },
            "upstream" => Response::Stats(upstream_writes::with_stats(
                upstream_stats::stats(&node.cores.shared.services.upstreams),
                &node.cores.shared,
            )),
            "memory" => Response::Stats(
                node.memory.arena.charges().map(|(name, bytes)| (format!("{name}_bytes"), bytes.to_string())).collect(),
            ),
            "items" => Response::Stats(stats::items(&node.figures())),
            "slabs" => Response::Stats(stats::slabs(&node.figures(), node.memory.arena.segment_bytes() as u64)),
            "shards" => {
                let counts = node.cores.ask(|core| core.context.mesh.access.counts);
                Response::Stats(stats::with_access(stats::shards(&node.figures(), &node.options), &counts))
            }
            "handoff" if group.starts_with(b"handoff wait") => self.wait_handoff(node, words.nth(1), request),
            name @ ("ring" | "transfer") => ring_status(node, name, request),
            name @ ("peers" | "handoff" | "where") => ring_stats(node, name, &group[name.len().min(group.len())..]),
            "sizes" => Response::Stats(vec![("sizes_status".into(), "disabled".into())]),
            "conns" => {
                let connections: Vec<_> = node.cores.ask(|core| core.describe_connections()).concat();
                let now = node.cores.shared.clock.now();
                Response::Stats(stats::conns(&stats::connections(&sockets::list(), &connections, now, node.started)))
            }
            "extstore" => Response::Stats(flash::statistics::extstore_pages(&node.cores.shared)),
            "flash" => node.flash().map_or(Response::error("ERROR"), |flash| Response::Stats(flash.lines(""))),
            "reset" => {
                node.reset();
                Response::Reply(Reply::Reset)
            }
            "detail" => detail(node, words.next()),
            "cachedump" => dumps::cachedump(node, words.next(), words.next()),
            _ => Response::error("ERROR"),
        }
    }

    /// `stats settings`.
    fn settings(&self, node: &NodeState) -> Lines {
        let limit_bytes = node.memory.limit_bytes() as u64;
        let lines = stats::settings(&node.present_options(), limit_bytes, node.verbosity(), self.tuning_wanting);
        let lines = stats::with_pinned(lines, &node.cores.shared.databases.pinned);
        let lines = tls::with_settings(lines, node.cores.shared.services.tls.settings());
        let lines = users::figures::with_settings(lines, node.users().users());
        let lines = stats::with_script_limits(lines, &node.cores.shared.services.scripts.runs);
        let lines = upstream_stats::with_settings(lines, &node.cores.shared.services.upstreams);
        let lines = ordered::figures::with_settings(lines, &node.cores.shared, &node.ring);
        let lines = flash::statistics::with_settings(lines, &node.cores.shared);
        let lines = jobs::with_settings(lines, &node.cores.shared);
        let lines = stats::with_backend(lines, &node.cores.shared.services);
        let mut lines = stats::with_crossing(lines, &node.cores.shared.services);
        lines.extend(node.ring.present_options().settings());
        lines.extend_from_slice(&node.fixed_settings);
        disk::with_settings(lines, &node.persistence.settings())
    }

    /// Answers `stats handoff wait` when everything has gone where it belongs, or the time is over.
    fn wait_handoff(&self, node: &NodeState, seconds: Option<&str>, request: &ControlRequest) -> Response {
        let Some(view) = &node.ring.view() else { return Response::Stats(vec![("settled".into(), "yes".into())]) };
        let seconds =
            seconds.map_or(Some(WAIT_DEFAULT_S), |text| tuning::number(text).filter(|&seconds| seconds <= WAIT_MAX_S));
        let Some(seconds) = seconds else {
            return Response::Reply(Reply::Error(Error::Line(
                "CLIENT_ERROR usage: stats handoff wait [SECONDS], at most 3600",
            )));
        };
        match self.waits.add(&node.cores, view, (request.core, request.ticket, request.framing), seconds) {
            true => Response::Later,
            false => Response::error("SERVER_ERROR too many clients wait already"),
        }
    }

    /// `watch fetchers mutations ...`.
    fn watch(&self, node: &NodeState, words: &[u8], request: &ControlRequest) -> Response {
        if node.options.watch_disabled {
            return Response::line("CLIENT_ERROR watch commands not allowed");
        }
        let Some(kinds) = watch::kinds(tuning::words(words)) else { return Response::line("ERROR") };
        match self.watching.add(request.core, request.ticket, kinds) {
            Ok(()) => Response::Later,
            Err(Refused::TooMany) => Response::line("WATCHER_TOO_MANY log watcher limit reached"),
            Err(Refused::Failed) => Response::line("WATCHER_FAILED failed to add log watcher"),
        }
    }
}

/// `stats ring | transfer` of a ring with a table, once all nodes have told their figures.
fn ring_status(node: &NodeState, group: &str, request: &ControlRequest) -> Response {
    let (cores, core, ticket, framing) = (node.cores.clone(), request.core, request.ticket, request.framing);
    let is_ring = group == "ring";
    let tell = move |status: Option<&Status>| {
        let lines = status.map(|status| if is_ring { status.ring_lines() } else { status.transfer_lines() });
        let busy = Reply::Error(Error::Line("SERVER_ERROR too many ask for that; ask again"));
        reply_to(&cores, core, ticket, framing, &lines.as_ref().map_or(busy, |lines| Reply::Stats(lines)), false);
    };
    match node.ring.ask_status(Box::new(tell)) {
        Ok(()) => Response::Later,
        Err(_) => ring_stats(node, group, b""),
    }
}

/// `stats ring | peers | handoff [wait [SECONDS]] | where KEY`; on a standalone node there is little to tell.
fn ring_stats(node: &NodeState, group: &str, rest: &[u8]) -> Response {
    if group == "transfer" {
        // The ring is an explicit list, or none: it never changes.
        return Response::Stats(vec![("changes".into(), "0".into())]);
    }
    let Some(view) = &node.ring.view() else {
        return Response::Stats(vec![("nodes".into(), "1".into()), ("buckets".into(), node.options.buckets.to_string())]);
    };
    match group {
        "ring" => Response::Stats(ring::stats_ring(view, &node.options)),
        "peers" => Response::Stats(ring::stats_peers(view, &node.cores)),
        "where" => match rest.split(|byte| *byte == b' ').find(|word| !word.is_empty()) {
            Some(key) => Response::Stats(ring::stats_where(view, &node.cores, &node.options, key)),
            None => Response::error("CLIENT_ERROR usage: stats where KEY"),
        },
        _ => Response::Stats(jobs::with_conflicts(
            ring::stats_handoff(view, &node.cores),
            &node.cores.shared.services.ring.conflicts,
        )),
    }
}

/// `stats detail on | off | dump`: counters by prefix of the key.
fn detail(node: &mut NodeState, word: Option<&str>) -> Response {
    match word {
        _ if node.options.dump_disabled => Response::error("CLIENT_ERROR stats detail not allowed"),
        Some(switch @ ("on" | "off")) => {
            let on = switch == "on";
            node.options.detail = on;
            node.cores.ask(move |core| core.context.shard.observer.count_prefixes(on));
            Response::Reply(Reply::Ok)
        }
        Some("dump") => {
            let mut sum = Prefixes::of_node();
            let tables = node.cores.ask(|core| core.context.shard.observer.prefixes.pack());
            tables.iter().for_each(|table| sum.add(table));
            Response::Text(stats::prefixes(&sum))
        }
        _ => Response::error("CLIENT_ERROR usage: stats detail on|off|dump"),
    }
}

fn shutdown(node: &NodeState, mode: &[u8]) -> Response {
    match mode {
        _ if !node.options.shutdown_enabled => Response::line("SERVER_ERROR: shutdown not enabled"),
        b"" | b"graceful" => {
            node.ring.end(Ending::Shutdown);
            Response::Close
        }
        _ => Response::line("CLIENT_ERROR invalid shutdown mode"),
    }
}

fn debug_time(node: &NodeState, words: &[u8]) -> Response {
    let clock = &node.cores.shared.clock;
    let seconds_in = |word| std::str::from_utf8(word).ok()?.parse().ok();
    match words {
        b"p" => clock.pause(),
        b"r" => clock.resume(),
        _ => match (words.starts_with(b"s"), seconds_in(words.strip_prefix(b"s").unwrap_or(words))) {
            (true, Some(seconds)) => crate::runtime::os::clock::fake_step(seconds),
            (false, Some(seconds)) => clock.advance(seconds),
            (_, None) => return Response::error("ERROR"),
        },
    }
    // A turn that began before may still have the old time; the next one has the new.
    node.cores.ask(|core| core.begin_turn());
    Response::Reply(Reply::Ok)
}
