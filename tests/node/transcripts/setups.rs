//! The transcripts in each set-up.
//!
//! Lives here: the transcripts that apply, and the return to the set-up's state after each. Not here: the verdict (`crate::setups`).

use std::collections::HashSet;

use support::deployment::Deployment;
use support::setups::Setup;
use support::transcript::format::{self, Options, Transcript};

use super::run::{self, Arrival, Peer};
use super::tcp::{self, Tcp};
use crate::setups::known_failures::Verdict;
use crate::setups::{case_hash, case_name, databases, in_each_setup};

in_each_setup!(
    #[ignore = "slow"]
    check
);

fn check(setup: Setup) {
    let mut transcripts: Vec<Transcript> = run::paths("").iter().map(|path| format::read(path)).collect();
    // A moved clock cannot go back.
    transcripts.sort_by_key(|transcript| transcript.options.clock);
    let mut verdict = Verdict::new(&setup, "transcripts");
    let mut deployment = Deployment::start(setup);
    for transcript in &transcripts {
        for database in databases(&setup) {
            let case = Case { setup, transcript, database };
            let name = case.name();
            if case.applies() && verdict.selects(&name, case_hash(&setup, &name).is_multiple_of(SHARE)) {
                verdict.record(&name, case.run(&mut deployment));
            }
        }
    }
    deployment.verify();
    verdict.finish();
}

struct Case<'t> {
    setup: Setup,
    transcript: &'t Transcript,
    database: u8,
}

impl Case<'_> {
    /// Such as `text/add/absent`.
    fn file(&self) -> String {
        self.transcript.path.strip_prefix(run::root()).unwrap().with_extension("").display().to_string()
    }

    fn name(&self) -> String {
        case_name(&self.file(), self.database)
    }

    /// Whether a request contains one of these texts, in any case.
    fn sends(&self, texts: &[&str]) -> bool {
        let requests = self.transcript.lines.iter().filter(|line| line.source.starts_with('>'));
        requests.map(|line| line.source.to_lowercase()).any(|request| texts.iter().any(|text| request.contains(text)))
    }

    fn names_databases(&self) -> bool {
        self.sends(&["select", "* move ", "swapdb", " db ", "@0__", "* reset"])
    }

    /// A set-up has its own options, and only Redis clients that name no database can be moved to another one.
    fn applies(&self) -> bool {
        let (file, options) = (self.file(), &self.transcript.options);
        let needs_options = options.memory_only || !Options { node_only: false, ..options.clone() }.plain();
        let is_exempt = exemptions(&self.setup, self.database).iter().any(|part| format!("{file}.txt").contains(part));
        let fits_database = self.database == 0 || (file.starts_with("resp/") && !self.names_databases());
        // After a jump of the test clock, members refuse each other for their clock skew.
        let skews_ring = options.clock && self.setup.is_ring();
        !needs_options && !skews_ring && !is_exempt && fits_database
    }

    fn run(&self, deployment: &mut Deployment) -> Result<(), String> {
        let mut tries_count = 0;
        loop {
            // By default a member publishes only the events of its own keys, as in Redis Cluster.
            if self.setup.is_ring() && self.sends(&["config set notify-keyspace-events"]) {
                *deployment = Deployment::start(Setup { ring_events: true, ..self.setup });
            }
            let before = run::second();
            let result = self.run_once(deployment);
            // Expiry times in replies are only right within one second.
            let is_final = result.is_ok() || run::second() == before || tries_count == run::TRIES_MAX;
            self.reset(deployment);
            if is_final {
                return result;
            }
            tries_count += 1;
        }
    }

    fn run_once(&self, deployment: &Deployment) -> Result<(), String> {
        let nodes = deployment.addresses();
        let node = nodes[case_hash(&self.setup, &self.name()) / SHARE % nodes.len()];
        let mut clients = Clients { tcp: Tcp::new(node), database: self.database, names: HashSet::new() };
        if self.transcript.options.clock {
            tcp::debug_time(node, "p");
        }
        let result = run::run(self.transcript, &mut clients, None);
        if self.transcript.options.clock {
            tcp::debug_time(node, "r");
        }
        result.map(drop)
    }

    fn reset(&self, deployment: &mut Deployment) {
        let flushes = self.sends(&["flush_all", "! flush", "flushall", "flushdb"]);
        if flushes || self.sends(&["config set", "cache_memlimit", "client kill", "swapdb", "detail"]) {
            *deployment = Deployment::start(self.setup);
        } else if self.names_databases() {
            deployment.reset(0..16);
        } else {
            deployment.reset([self.database]);
        }
    }
}

/// Parts of the names of transcripts that expect the opposite of the set-up's definition. Any other difference is a failure.
fn exemptions(setup: &Setup, database: u8) -> Vec<&'static str> {
    let mut parts = Vec::new();
    if setup.redis_defaults {
        // Redis' defaults turn HTTP off and `shutdown` on.
        parts.extend(["http/", "text/admin/shutdown_disabled"]);
        // They also allow values above 1 MB.
        parts.extend(["/too_large", "grows_too_large", "own_value_too_large", "text/large/key_counts", "sort_too_long"]);
    }
    if setup.full {
        // These list all items.
        parts.extend(["text/admin/metadump_empty", "text/admin/metadump_flags"]);
        // These count them.
        parts.extend(["resp/scripts/node.txt", "resp/server/figures"]);
    }
    if !setup.idle_clients.is_empty() {
        // This one expects that no other client subscribes.
        parts.push("resp/connection/others");
    }
    if setup.log {
        // These expect that nothing is saved.
        parts.extend(["resp/server/waitaof", "resp/server/save_without_folder", "resp/server/config_promises"]);
    }
    if setup.users.is_some() {
        // These expect that SASL is unknown.
        parts.extend(["binary/sasl/auth.txt", "binary/sasl/list.txt"]);
    }
    if setup.is_ring() {
        // These report one node's items, and the key may live on another node.
        parts.extend(["text/admin/watch_deletions", "text/admin/stats_detail_counts", "text/admin/stats_detail_meta"]);
        // These expect that one call of SCAN ends it, but it visits one node.
        parts.extend(["resp/keys/scan.txt", "resp/streams/elsewhere"]);
        // This one expects SWAPDB, which a ring refuses as Redis Cluster does (`cluster::redis::databases`).
        parts.push("resp/keys/swap.txt");
    }
    if setup.redis_cluster {
        // These expect that cluster mode is off.
        parts.extend(["resp/server/absent.txt", "resp/connection/hello.txt"]);
    }
    if database != 0 {
        // These expect `db=0`, or read the key through a memcached client.
        parts.extend(["resp/connection/others", "resp/keys/shared_with_memcached"]);
        // This one must send the first bytes of its connection.
        parts.push("resp/wire/inline_of_memcached");
    }
    parts
}

/// The connections of one transcript. They share a node, because client ids and settings are a node's own.
struct Clients {
    tcp: Tcp,
    database: u8,
    names: HashSet<String>,
}

impl Peer for Clients {
    fn connect(&mut self, name: &str) -> Result<(), String> {
        self.tcp.connect(name)?;
        if self.database != 0 && self.names.insert(name.into()) {
            self.tcp.ask(format!("SELECT {}\r\n", self.database).as_bytes(), b"+OK\r\n")?;
        }
        Ok(())
    }

    fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.tcp.send(bytes)
    }

    fn receive(&mut self, into: &mut Vec<u8>) -> Arrival {
        self.tcp.receive(into)
    }

    fn settle(&mut self, into: &mut Vec<u8>) -> Arrival {
        self.tcp.settle(into)
    }

    fn advance(&mut self, seconds: u32) {
        self.tcp.advance(seconds);
    }
}

/// One case in so many runs by default. Each set-up has another share.
const SHARE: usize = 20;
