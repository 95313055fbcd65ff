//! Changes the settings that belong to the ring: by `pbcache ring set`, by `CONFIG SET`, and at a node's start.
//!
//! ```text
//!   ask all members for their report --> check --> write the table --> send it to each, which applies it before it answers
//! ```
//!
//! A release without these settings cannot read a table that has one. So the first needs the word of all owners, and a ring that never
//! changes one keeps the older bytes.
//!
//! Lives here: these steps, and the orders `set` and `settings`. Not here: the values (`options::ring_settings`), their effect
//! (`node::ring_settings`).

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::joining;
use super::members::{Members, RingState};
use super::orders::{Outcome, Words};
use crate::limits::DATABASES_MAX;
use crate::membership::codec;
use crate::membership::settings::Settings;
use crate::membership::table::{Record, Table};
use crate::node::control::rpc::{BUSY, PeerReply, Request, RpcClient, Security};
use crate::node::options::Config;
use crate::node::options::ring_settings::{
    CONFLICTS, DATABASES, DatabaseOptions, MINORITY, Named, ORDERED_COPIES, POLICY, RingSettings, database_name,
};
use crate::node::start::{StartError, start_thread};
use crate::runtime::os::clock::unix_ms;

/// The end of the refusal in a ring with an older release.
pub(in crate::node) const OLDER: &str = "runs a release without settings of the ring; upgrade all members first";
const USAGE: &str =
    "the command is set maxmemory-policy|minority|conflicts VALUE|default, or set database N=together,keep,ordered";

/// The parts of a running node that the settings reach.
pub(in crate::node) trait Target: Send {
    /// Puts a table's settings into effect.
    fn apply(&mut self, table: &Table);
    fn report(&self) -> Report;
}

/// A member's answer to `settings`. Nodes of different releases exchange it as JSON: a field keeps its name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// The values with which it runs.
    pub values: Named,
    /// The values of its table.
    pub ring: Named,
    /// The numbers of its databases that have keys or clients.
    pub used: BTreeSet<u8>,
}

/// The answers of the other members.
struct Poll {
    client: RpcClient,
    table: Table,
    reports: Vec<Reported>,
    /// A member that does not know the question.
    older: Option<String>,
    /// An owner that has not answered.
    silent: Option<String>,
}

struct Reported {
    id: String,
    /// `None` for this node.
    address: Option<String>,
    report: Report,
}

impl Poll {
    /// Asks all members but `me`. Blocks.
    fn take(client: RpcClient, table: Table, me: &str) -> Self {
        let others: Vec<Record> =
            table.records().filter(|record| record.id.as_str() != me && !record.state.is_terminal()).cloned().collect();
        let answers = client.call_all(others.iter().map(|record| &record.address), Request::Order(b"settings"));
        let mut poll = Self { client, table, reports: Vec::new(), older: None, silent: None };
        for (record, answer) in others.into_iter().zip(answers) {
            let id = record.id.to_string();
            match answer.ok().filter(|answer| !answer.is_busy()).map(PeerReply::json) {
                Some(Some(report)) => poll.reports.push(Reported { id, address: Some(record.address), report }),
                Some(None) => poll.older = Some(id),
                None if record.state.is_serving() && record.is_placed() => poll.silent = Some(id),
                None => {}
            }
        }
        poll
    }

    /// The value that all members have; `None` if they differ, and empty for the default.
    fn common(&self, name: &str) -> Option<&str> {
        let mut values = self.reports.iter().map(|other| other.report.values.get(name).map_or("", String::as_str));
        values.next().filter(|first| values.all(|value| value == *first))
    }

    /// The table with these changes.
    ///
    /// # Errors
    /// A sentence without its full stop.
    fn changed(&self, changes: &Named, is_forced: bool) -> Result<Table, String> {
        if let Some(id) = &self.older {
            return Err(format!("{id} {OLDER}"));
        }
        let mut table = self.table.clone();
        for (name, value) in changes {
            table.set(name, value, unix_ms()).map_err(|refusal| refusal.to_string())?;
        }
        let added: Vec<u8> = (1..DATABASES_MAX).filter(|number| changes.contains_key(&database_name(*number))).collect();
        match &self.silent {
            Some(id) if !added.is_empty() => {
                return Err(format!("{id} cannot be reached, and may have keys there; wait for it"));
            }
            Some(id) if self.table.settings().is_unused() && !is_forced => {
                return Err(format!(
                    "{id} cannot be reached, and may run an older release; wait, or use `pbcache ring set --force`"
                ));
            }
            _ => {}
        }
        for Reported { id, report, .. } in &self.reports {
            let read =
                |settings| RingSettings::new(&report.values, settings).map_err(|why| why.trim_end_matches('.').to_string());
            let (before, after) = (read(self.table.settings())?.databases, read(table.settings())?.databases);
            added
                .iter()
                .try_for_each(|number| check_added(*number, &before, &after, report).map_err(|why| format!("{why} at {id}")))?;
        }
        Ok(table)
    }

    /// Gives a table to the members that have answered. Returns one that has not confirmed it.
    fn spread(&self, table: &Table) -> Option<&str> {
        let (bytes, others) = (codec::encode(table), || self.reports.iter().filter(|other| other.address.is_some()));
        let answers = self.client.call_all(others().filter_map(|other| other.address.as_ref()), Request::CompareTables(&bytes));
        others().zip(answers).find(|(_, answer)| !matches!(answer, Ok(PeerReply::Table(_)))).map(|(other, _)| other.id.as_str())
    }
}

/// Only a plain database that nobody uses may get other properties: its keys would have other places.
fn check_added(number: u8, before: &DatabaseOptions, after: &DatabaseOptions, report: &Report) -> Result<(), String> {
    let (words, keys) = (before.words_of(number), &before.ordered.keys);
    let why = match () {
        () if !words.is_empty() => format!("take another number than {number}, which is {words} already"),
        () if report.used.contains(&number) => format!("empty database {number} and close its connections first; it is in use"),
        () if after.pinned != before.pinned => format!("stop all nodes to pin database {number}; that cannot change"),
        () if !keys.prefixes().is_empty() && keys.numbers().next() != after.ordered.keys.numbers().next() => {
            format!("take a higher number than {number}; the first ordered database has the keys of --ordered_prefix")
        }
        () => return Ok(()),
    };
    Err(why)
}

/// Obeys `set NAME VALUE` on a thread.
pub(super) fn set_later(members: &Members, order: &Words, on_answer: Box<dyn FnOnce(Result<String, String>) + Send>) {
    let (name, value) = match read_order(&order.words()) {
        Ok(setting) => setting,
        Err(why) => return on_answer(Err(why)),
    };
    if let Err(why) = members.cores.shared.databases.check_company() {
        return on_answer(Err(why));
    }
    let (client, table, me) = (members.client.clone(), members.begin.table.clone(), members.begin.me.to_string());
    let (report, published, order) = (members.report(), members.published.clone(), order.clone());
    // Each thread holds one reference.
    let running = published.groups_orders.clone();
    if Arc::strong_count(&running) > super::members::SURVEYS_MAX {
        return on_answer(Err(BUSY.into()));
    }
    let run = move || {
        let mut poll = Poll::take(client, table, &me);
        poll.reports.push(Reported { id: me, address: None, report });
        on_answer(set(&poll, &name, &value, &order, &published).map(|outcome| serde_json::json!(outcome).to_string()));
        drop(running);
    };
    if start_thread("pbcache-order", run).is_err() {
        log::warn!("no thread can be started to change a setting of the ring; try again");
    }
}

/// The name and the value in the table.
fn read_order(words: &[&str]) -> Result<(String, String), String> {
    match *words {
        ["set", name @ (POLICY | MINORITY | CONFLICTS), value] => {
            Ok((name.into(), if value == "default" { String::new() } else { value.to_ascii_lowercase() }))
        }
        ["set", "database", word] => {
            let databases = DatabaseOptions::parse(word).map_err(|why| why.trim_end_matches('.').to_string())?;
            match (0..DATABASES_MAX).filter(|number| !databases.words_of(*number).is_empty()).collect::<Vec<_>>()[..] {
                [0] => Err("database 0 cannot change while nodes run; take another number".into()),
                [number] => Ok((database_name(number), databases.words_of(number))),
                _ => Err(USAGE.into()),
            }
        }
        _ => Err(USAGE.into()),
    }
}

fn set(poll: &Poll, name: &str, value: &str, order: &Words, published: &RingState) -> Result<Outcome, String> {
    let sentence = match value {
        "" => format!("each node takes {name} from its options"),
        value => format!("{} is {value} on all nodes", name.replace('.', " ")),
    };
    let old = poll.table.settings().get(name);
    // Applications repeat their CONFIG SET at each start.
    let is_common = old.is_none() && poll.older.is_none() && poll.common(name) == Some(value);
    if old.unwrap_or_default() == value || is_common {
        return Ok(Outcome { done: Some(sentence), ..Outcome::default() });
    }
    let table = poll.changed(&[(name.into(), value.into())].into(), order.is_forced)?;
    if order.is_plan {
        return Ok(Outcome { would: Some(format!("then {sentence}")), ..Outcome::default() });
    }
    let unconfirmed = poll.spread(&table);
    published.merge_table(codec::encode(&table))?;
    match (unconfirmed, &poll.silent) {
        (Some(id), _) => {
            Err(format!("{id} has not confirmed the change, and gets it later; check `pbcache ring settings` there"))
        }
        (None, Some(id)) => {
            Ok(Outcome { done: Some(format!("{sentence}; {id} gets it when it is back")), ..Outcome::default() })
        }
        (None, None) => Ok(Outcome { done: Some(sentence), ..Outcome::default() }),
    }
}

/// The settings of a node that is about to start, as far as its folder knows them.
pub(in crate::node) fn of_folder(config: &Config, given: &Named) -> Result<RingSettings, StartError> {
    let saved = config.options.data_dir.as_deref().and_then(super::members::peek_file);
    read(given, saved.as_ref().map_or(&Settings::default(), |saved| saved.table.settings()))
}

/// The settings of a node that is about to start. A new member takes over those that its options lack, and a member that returns
/// with one more database adds that to its ring. If the ring refuses either, the options stay, and the handshake judges them.
pub(in crate::node) fn at_start(config: &Config, given: &Named, security: Security) -> Result<RingSettings, StartError> {
    let Some(joining::Ahead { table, client }) = joining::table_ahead(config, security)? else {
        return of_folder(config, given);
    };
    let me = client.caller.identity.id.clone();
    let is_member = table.get(&me).is_some_and(|own| !own.state.is_terminal());
    let own = read(given, table.settings())?;
    if is_member && own.compared.places_alike(&DatabaseOptions::default()) {
        return Ok(warned(own, given));
    }
    let poll = Poll::take(client, table, &me);
    let changes = if is_member { added(&poll, given, &own) } else { taken_over(&poll, &own) };
    let said = || changes.iter().map(|(name, value)| format!("{name} {value}")).collect::<Vec<_>>().join(", ");
    match (!changes.is_empty()).then(|| poll.changed(&changes, false)) {
        Some(Ok(table)) => {
            poll.spread(&table);
            log::warn!("all nodes have {} from now on, whatever their options say", said());
            joining::remember_settings(config, &table);
            read(given, table.settings())
        }
        Some(Err(why)) => {
            log::warn!("this node and its ring cannot share {}: {why}", said());
            Ok(own)
        }
        None => Ok(warned(own, given)),
    }
}

fn read(given: &Named, settings: &Settings) -> Result<RingSettings, StartError> {
    RingSettings::new(given, settings).map_err(|why| StartError(format!("the ring's settings do not fit this node's: {why}")))
}

/// Warns of each option that the table replaces.
fn warned(own: RingSettings, given: &Named) -> RingSettings {
    for name in [POLICY, MINORITY, CONFLICTS] {
        if let Some((option, ring)) = given.get(name).zip(own.named.get(name)).filter(|(option, ring)| option != ring) {
            log::warn!(
                "{name} is {option} by this node's options, but the ring's {ring} applies; `pbcache ring set` changes it"
            );
        }
    }
    own
}

/// The values that all members have, and a new one lacks.
fn taken_over(poll: &Poll, own: &RingSettings) -> Named {
    let mut changes = Named::new();
    for name in [POLICY, MINORITY, CONFLICTS, DATABASES] {
        match (own.named.get(name), poll.common(name)) {
            (None, Some(value)) if !value.is_empty() => _ = changes.insert(name.into(), value.into()),
            (Some(value), Some(common)) if value != common && name != DATABASES => {
                log::warn!("{name} is {value} only on this node; `pbcache ring set {name} VALUE` gives all nodes the same");
            }
            _ => {}
        }
    }
    changes
}

/// The databases that a returning member has and the others lack, if it then agrees with them.
fn added(poll: &Poll, given: &Named, own: &RingSettings) -> Named {
    let Some(others) = poll.common(DATABASES).and_then(|text| DatabaseOptions::parse(text).ok()) else { return Named::new() };
    // `keep` alone moves no key, and so stays an option of each node.
    let is_new =
        |number: &u8| others.words_of(*number).is_empty() && !["", "keep"].contains(&own.compared.words_of(*number).as_str());
    let mut changes: Named =
        (1..DATABASES_MAX).filter(is_new).map(|number| (database_name(number), own.compared.words_of(number))).collect();
    let keys = &own.compared.ordered.keys;
    if keys.is_on() && !others.ordered.keys.is_on() && !changes.is_empty() {
        changes.insert(ORDERED_COPIES.into(), keys.copies.to_string());
    }
    let mut table = poll.table.clone();
    let is_set = changes.iter().all(|(name, value)| table.set(name, value, unix_ms()).is_ok());
    let agrees = RingSettings::new(given, table.settings()).is_ok_and(|then| then.compared.places_alike(&others));
    if is_set && agrees { changes } else { Named::new() }
}
