//! The orders `pin`, `unpin` and `pins`: their words, what speaks against them, and the pins as an operator sees them.
//!
//! ```text
//!   pin key K | partition A-B | database N  --to a,b | zone=Z  [--only]  -->  scope, rule  -->  the table, if every member knows pins
//! ```
//!
//! Lives here: words and sentences, and the question `holds`. Not here: the course of an order (`orders`), records (`membership::pins`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::members::Members;
use super::orders::named;
use super::preview::Lump;
use crate::call::databases::Databases;
use crate::key::{self, PARTITIONS_COUNT, pins};
use crate::limits::KEY_BYTES_MAX;
use crate::membership::changes;
use crate::membership::pins::{NAMES_BYTES_MAX, PinRecord, Rule, Scope};
use crate::membership::table::Table;
use crate::node::control::Cores;
use crate::node::control::rpc::{PeerReply, Request, RpcClient};
use crate::placement::{Holders, Member, NodeId};

const USAGE: &str = "the command is pin key K | partition A-B | database N --to NODE,NODE | zone=Z, perhaps with --only";

/// A pin, as `ring pins` and `ring status` tell it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PinNow {
    /// `key K`, `partition A-B` or `database N`.
    pub what: String,
    /// The rule that serves.
    pub now: Option<RuleNow>,
    /// The next rule; equal to `now` where it is to stay.
    pub next: Option<RuleNow>,
    /// `pinned`, or the step of its change: `waits`, `announced` or `moving`.
    pub step: String,
}

/// Where the keys of a pin lie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RuleNow {
    /// As `--to` has it.
    pub to: String,
    pub only: bool,
    /// The members that it stands for.
    pub nodes: Vec<String>,
}

/// The members' replies to `holds`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holdings {
    /// By place: the items of a database at all of them, copies included.
    items: BTreeMap<u8, u64>,
    /// Members that do not know the question, and so no pins.
    older: Vec<String>,
    silent: Vec<String>,
}

/// An order `pin` or `unpin` that can be obeyed.
pub(super) struct Asked {
    pub scope: Scope,
    pub rule: Option<Rule>,
    pub against: Vec<String>,
}

impl Holdings {
    /// Asks these nodes, ids and addresses, and this one. Blocks.
    pub(super) fn ask(cores: &Cores, client: &RpcClient, others: &[(String, String)]) -> Self {
        let mut all = Self { items: held(cores), ..Self::default() };
        let answers = client.call_all(others.iter().map(|(_, address)| address), Request::Order(b"holds"));
        for ((id, _), answer) in others.iter().zip(answers) {
            match answer.ok().filter(|answer| !answer.is_busy()) {
                Some(PeerReply::Text(text)) => {
                    let items: BTreeMap<u8, u64> = serde_json::from_str(&text).unwrap_or_default();
                    items.into_iter().for_each(|(place, count)| add(&mut all.items, place, count));
                }
                Some(_) => all.older.push(id.clone()),
                None => all.silent.push(id.clone()),
            }
        }
        all
    }

    /// The databases that can be pinned: their items lie in few buckets.
    pub(super) fn lumps(&self, buckets: u32) -> Vec<Lump> {
        let scopes = self.items.iter().map(|(place, items)| (Scope::Database(*place), *items));
        let lump =
            |(scope, items): (Scope, u64)| Lump { buckets: scope.buckets(buckets).into_iter().flatten().collect(), items };
        scopes.filter(|(scope, _)| scope.is_possible()).map(lump).collect()
    }
}

/// The answer to `holds`: this node's items by the place of their database.
pub(super) fn held(cores: &Cores) -> BTreeMap<u8, u64> {
    let mut items = BTreeMap::new();
    let of_cores = cores.ask(|core| core.context.shard.engine.census(core.context.now).databases);
    of_cores.into_iter().flatten().for_each(|(place, count)| add(&mut items, place, count.keys));
    items
}

fn add(items: &mut BTreeMap<u8, u64>, place: u8, count: u64) {
    let sum = items.entry(place).or_default();
    *sum = sum.saturating_add(count);
}

/// Reads the words behind `pin`.
///
/// # Errors
/// Why not even `--force` helps.
pub(super) fn pin(members: &Members, words: &[&str], holdings: &Holdings) -> Result<Asked, String> {
    let (kind, what, to, is_only) = match *words {
        [kind, what, "--to", to] => (kind, what, to, false),
        [kind, what, "--to", to, "--only"] => (kind, what, to, true),
        _ => return Err(USAGE.into()),
    };
    let table = &members.begin.table;
    let scope = scope_of(members.cores.shared.databases, kind, what)?;
    let rule = Rule::new(holders_of(table, &scope, to)?, is_only);
    if !rule.is_possible() {
        return Err(format!(
            "the names of --to have more than {NAMES_BYTES_MAX} bytes; put the nodes into a zone, and name that"
        ));
    }
    if let Some(id) = holdings.older.first() {
        return Err(format!("{id} runs a release without pins; upgrade all members first"));
    }
    if table.pins().get(&scope).is_some_and(|pin| pin.next.as_ref() == Some(&rule)) {
        return Err(format!("{scope} is pinned to {rule} already"));
    }
    let mut against = overlaps(table, &scope, &rule)?;
    // An owner that is away speaks against every change.
    let silent = holdings.silent.iter().find(|id| table.serving().all(|owner| owner.id.as_str() != *id));
    against.extend(silent.map(|id| format!("{id} cannot be reached, and may not know pins; wait, remove it, or say --force")));
    Ok(Asked { scope, rule: Some(rule), against })
}

/// Reads the words behind `unpin`. The scope is found by its name: the options of this node may have changed since.
///
/// # Errors
/// There is no such pin.
pub(super) fn unpin(table: &Table, words: &[&str]) -> Result<Asked, String> {
    let name = match *words {
        ["key", key] => key_scope(key)?.to_string(),
        ["partition", range] => partitions_scope(range)?.to_string(),
        ["database", number] => format!("database {number}"),
        _ => return Err("the command is unpin key K | partition A-B | database N".into()),
    };
    let pin = table.pins().live().find(|pin| pin.next.is_some() && pin.scope.to_string() == name);
    let pin = pin.ok_or_else(|| format!("{name} is not pinned; pbcache ring pins lists the pins"))?;
    Ok(Asked { scope: pin.scope.clone(), rule: None, against: Vec::new() })
}

fn scope_of(databases: &Databases, kind: &str, what: &str) -> Result<Scope, String> {
    match kind {
        "key" => match databases.pinned.number_of(what.as_bytes()) {
            Some(number) => Err(format!("{what} belongs to database {number} by its prefix; pin that database")),
            None => key_scope(what),
        },
        "partition" => partitions_scope(what),
        "database" => {
            let number = what.parse::<u8>().ok().filter(|number| *number < databases.count);
            let scope = Scope::Database(databases.place_of(number.ok_or_else(|| format!("there is no database {what}"))?));
            // After SWAPDB on a node that was alone, the other nodes know the place by another number.
            if scope.is_possible() && scope.to_string() == format!("database {what}") {
                return Ok(scope);
            }
            Err(format!(
                "the keys of database {what} lie all over the ring; start all nodes with --database N=pinned, N from 1 to {}",
                pins::NUMBER_MAX
            ))
        }
        _ => Err(USAGE.into()),
    }
}

fn key_scope(key: &str) -> Result<Scope, String> {
    let scope = Scope::Key(String::from_utf8_lossy(key::routing_part(key.as_bytes())).into());
    let why = || format!("a pin takes a key or hash tag of at most {KEY_BYTES_MAX} bytes, without control characters");
    Some(scope).filter(Scope::is_possible).ok_or_else(why)
}

fn partitions_scope(range: &str) -> Result<Scope, String> {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let scope = first.parse().ok().zip(last.parse().ok()).map(|(first, last)| Scope::Partitions(first, last));
    let why = || format!("{range} is no range of partitions: A or A-B, from 0 to {}", PARTITIONS_COUNT - 1);
    scope.filter(Scope::is_possible).ok_or_else(why)
}

/// A single bucket gets its nodes in the given order. Anything larger ranks them, or the first one would coordinate it all.
fn holders_of(table: &Table, scope: &Scope, to: &str) -> Result<Holders, String> {
    if let Some(zone) = to.strip_prefix("zone=") {
        if zone.is_empty() || table.serving().all(|record| record.zone != zone) {
            return Err(format!("no node is in the zone '{zone}'; pbcache ring status lists the zones"));
        }
        return Ok(Holders::Zone(zone.into()));
    }
    let mut ids: Vec<NodeId> = Vec::new();
    for name in to.split(',') {
        let record = if name.is_empty() { Err(USAGE.into()) } else { named(table, name) }?;
        if table.serving().all(|owner| owner.id != record.id) {
            return Err(format!("{} is {} and holds no items; name another node", record.id, record.state_name()));
        }
        if ids.contains(&record.id) {
            return Err(format!("--to names {} twice", record.id));
        }
        ids.push(record.id.clone());
    }
    if matches!(scope, Scope::Key(_) | Scope::Database(key::TOGETHER..)) {
        return Ok(Holders::Ordered(ids));
    }
    ids.sort();
    Ok(Holders::Ranked(ids))
}

/// A sentence for each pin with `--only` that would lose buckets to other nodes, this one included.
///
/// # Errors
/// Two ranges of partitions overlap.
fn overlaps(table: &Table, scope: &Scope, rule: &Rule) -> Result<Vec<String>, String> {
    let (count, members, mut against) = (table.ring().buckets, changes::layouts(table).serving, Vec::new());
    let buckets = scope.buckets(count);
    for (other, other_rule) in table.pins().live().filter_map(|pin| Some((&pin.scope, pin.next.as_ref()?))) {
        if other == scope || !intersect(&buckets, &other.buckets(count)) {
            continue;
        }
        if matches!((scope, other), (Scope::Partitions(..), Scope::Partitions(..))) {
            return Err(format!("{scope} overlaps the pinned {other}; unpin that first"));
        }
        let ((winner, won), (loser, lost)) =
            if scope < other { ((scope, rule), (other, other_rule)) } else { ((other, other_rule), (scope, rule)) };
        if lost.is_only && !(won.is_only && nodes_of(won, &members).is_subset(&nodes_of(lost, &members))) {
            against.push(format!(
                "{winner} shares buckets with {loser}, and would take some of its keys away from {lost}; say --force"
            ));
        }
    }
    Ok(against)
}

/// Whether two sorted lists of ranges have a bucket in common.
fn intersect(some: &[RangeInclusive<u32>], others: &[RangeInclusive<u32>]) -> bool {
    some.iter().any(|range| {
        let next = others.get(others.partition_point(|other| other.end() < range.start()));
        next.is_some_and(|other| other.start() <= range.end())
    })
}

fn nodes_of<'m>(rule: &Rule, members: &'m [Member]) -> BTreeSet<&'m str> {
    members.iter().filter(|member| rule.holders.include(member)).map(|member| member.id.as_str()).collect()
}

/// A sentence for each pin that any change would leave without nodes, or with fewer than it needs for its copies.
pub(super) fn too_few(now: &Table, then: &Table) -> Vec<String> {
    let [members_now, members_then] = [now, then].map(|table| changes::layouts(table).serving);
    let copies = usize::from(then.ring().redundancy);
    let of = |pin: &PinRecord| {
        let (scope, rule) = (&pin.scope, pin.next.as_ref()?);
        let is_new = now.pins().get(scope).is_none_or(|before| before.next != pin.next);
        let nodes = nodes_of(rule, &members_then).len();
        let is_worse = is_new || nodes < nodes_of(rule, &members_now).len();
        match nodes {
            0 if is_worse && rule.is_only => Some(format!(
                "{scope} is pinned to {rule} and would have no node: its items would be lost and its requests fail; \
                 change the pin first, or say --force"
            )),
            0 if is_worse => {
                Some(format!("{scope} is pinned to {rule} and would have no node; change the pin first, or say --force"))
            }
            1.. if rule.is_only && nodes < copies && (is_worse || then.ring().redundancy > now.ring().redundancy) => Some(
                format!("{scope} would have {nodes} of its {copies} replicas on {rule}; pin it to more nodes, or say --force"),
            ),
            _ => None,
        }
    };
    then.pins().live().filter_map(of).collect()
}

/// The name of a pin's change that operators see.
pub(super) fn kind(pin: &PinRecord) -> &'static str {
    if pin.next.is_some() { "pin" } else { "unpin" }
}

/// Where the keys of a scope lie under a rule, or without one.
pub(super) fn place_text(rule: Option<&Rule>) -> String {
    rule.map_or("unpinned".into(), |rule| format!("pinned to {rule}"))
}

/// The pins of a table, by precedence.
pub(super) fn list(table: &Table) -> Vec<PinNow> {
    let (members, first) = (changes::layouts(table).serving, changes::first_pin(table));
    let rule_now = |rule: &Rule| RuleNow {
        to: rule.to(),
        only: rule.is_only,
        nodes: nodes_of(rule, &members).into_iter().map(String::from).collect(),
    };
    let pin_now = |pin: &PinRecord| PinNow {
        what: pin.scope.to_string(),
        now: pin.now.as_ref().map(rule_now),
        next: pin.next.as_ref().map(rule_now),
        step: String::from(match () {
            () if !pin.is_changing() => "pinned",
            () if first != Some(pin) => "waits",
            () if pin.is_moving => "moving",
            () => "announced",
        }),
    };
    table.pins().live().map(pin_now).collect()
}
