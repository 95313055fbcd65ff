//! The options that decide on loss, and that the member table may therefore replace on all nodes.
//!
//! | name in the table | value | replaces |
//! |---|---|---|
//! | `maxmemory-policy` | as in Redis | `--disable_evictions`, and that setting of Redis |
//! | `minority`, `conflicts` | as the option | the option |
//! | `database.N` | `together,keep` | `--database N=..`, for a database that was added to a running ring |
//! | `ordered_copies` | as the option | the option, if all ordered databases were added so |
//! | `databases` | `1=keep 2=ordered ordered_prefix=lock: ordered_copies=3` | these options, on a node without any |
//!
//! Lives here: these values as text, and their reading. Not here: who changes them (`ring::settings`), their effect on a running
//! node (`node::ring_settings`).

use std::collections::BTreeMap;

use super::jobs::ConflictModes;
use super::mistakes::Mistake;
use super::ordered::{self, OrderedOptions};
use super::settings::Setting;
use super::values::Values;
use super::{Config, pins};
use crate::call::databases::Properties;
use crate::call::databases::pins::Pinned;
use crate::limits::DATABASES_MAX;
use crate::membership::settings::Settings;

pub(in crate::node) const POLICY: &str = "maxmemory-policy";
pub(in crate::node) const MINORITY: &str = "minority";
pub(in crate::node) const CONFLICTS: &str = "conflicts";
pub(in crate::node) const DATABASES: &str = "databases";
pub(in crate::node) const ORDERED_COPIES: &str = "ordered_copies";
pub(in crate::node) const POLICIES: &[&str] = &[
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
    "volatile-lrm",
    "allkeys-lrm",
];

/// Values by their names. A default is left out.
pub(in crate::node) type Named = BTreeMap<String, String>;

/// The settings with which a node runs: its options, under its ring's table.
#[derive(Clone)]
pub(in crate::node) struct RingSettings {
    /// As text. `databases` has those that were not added.
    pub named: Named,
    /// `None` for the node's own order.
    pub policy: Option<&'static str>,
    pub serves_in_minority: bool,
    pub conflicts: ConflictModes,
    pub databases: DatabaseOptions,
    /// The databases that the handshake compares. Added ones are left out, because nodes that ran before them keep their identity.
    pub compared: DatabaseOptions,
    /// The numbers of the added ones.
    pub added: Vec<u8>,
}

/// `--database`, with the options of ordered databases.
#[derive(Clone, Default)]
pub(in crate::node) struct DatabaseOptions {
    pub properties: Vec<(u8, Properties)>,
    pub pinned: Pinned,
    pub ordered: OrderedOptions,
}

impl RingSettings {
    /// # Errors
    /// A sentence, if a value of the table is wrong or does not fit the options.
    pub fn new(given: &Named, table: &Settings) -> Result<Self, String> {
        let mut named = given.clone();
        let replaced =
            [POLICY, MINORITY, CONFLICTS].into_iter().filter_map(|name| Some((name.into(), table.get(name)?.into())));
        named.extend(replaced);
        let added: Vec<u8> = (1..DATABASES_MAX).filter(|number| table.get(&database_name(*number)).is_some()).collect();
        let base = base_words(given, table, &added);
        let mut all: Vec<String> = base.iter().map(|word| (*word).into()).collect();
        all.extend(added.iter().filter_map(|number| Some(format!("{number}={}", table.get(&database_name(*number))?))));
        let copies = table.get(ORDERED_COPIES).filter(|_| !has_ordered(&base));
        all.extend(copies.map(|copies| format!("{ORDERED_COPIES}={copies}")));
        let databases = DatabaseOptions::parse(&all.join(" "))?;
        named.insert(DATABASES.into(), base.join(" "));
        named.retain(|_, value| !value.is_empty());
        let value = |name: &str| named.get(name).map(String::as_str);
        let unknown = |name: &str, values: &str| format!("{name} takes {values}.");
        let policy =
            |name| POLICIES.iter().copied().find(|policy| *policy == name).ok_or_else(|| unknown(POLICY, &POLICIES.join(", ")));
        Ok(Self {
            policy: value(POLICY).map(policy).transpose()?,
            serves_in_minority: match value(MINORITY) {
                None | Some("refuse") => false,
                Some("serve") => true,
                Some(_) => return Err(unknown(MINORITY, "refuse or serve")),
            },
            conflicts: ConflictModes::parse(value(CONFLICTS).into_iter().flat_map(|modes| modes.split(',')), DATABASES_MAX)
                .map_err(|mistake| mistake.sentence)?,
            // Prefixes that lead into an added database make sense only with it.
            compared: DatabaseOptions::parse(&base.join(" ")).unwrap_or_else(|_| databases.clone()),
            databases,
            added,
            named,
        })
    }

    /// Replaces the options of a node that is about to start.
    pub fn configure(&self, config: &mut Config) {
        if let Some(policy) = self.policy.filter(|policy| given(config).get(POLICY).map(String::as_str) != Some(*policy)) {
            config.redis.settings.push((POLICY.into(), policy.into()));
            config.options.evictions_disabled = !policy.starts_with("allkeys-");
        }
        config.ring.serves_in_minority = self.serves_in_minority;
        config.jobs.conflicts = self.conflicts.clone();
        let DatabaseOptions { properties, pinned, ordered } = self.databases.clone();
        let own = if config.ordered.keys.is_on() { &config.ordered } else { &ordered };
        config.ordered = OrderedOptions { keys: ordered.keys.clone(), added: self.added.clone(), ..own.clone() };
        (config.options.properties, config.pinned) = (properties, pinned);
    }
}

impl DatabaseOptions {
    /// Reads a value of `databases`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let setting = |word: &str| match word.split_once('=') {
            Some(("ordered_prefix", prefix)) => Setting::new("ordered_prefix", prefix),
            Some((ORDERED_COPIES, copies)) => Setting::new(ORDERED_COPIES, copies),
            _ => Setting::new("database", word),
        };
        let settings: Vec<Setting> =
            text.split_whitespace().map(setting).chain([Setting::new("databases", DATABASES_MAX)]).collect();
        let read = |values: Values<'_>| -> Result<Self, Mistake> {
            values.check()?;
            let options = values.options(1)?;
            let pinned = pins::checked(&values, &options)?;
            Ok(Self { ordered: OrderedOptions::checked(&values, &options, &pinned)?, pinned, properties: options.properties })
        };
        read(Values(settings.iter().collect())).map_err(|mistake| mistake.sentence)
    }

    /// The words of `--database` for one number; empty for a plain database.
    pub fn words_of(&self, number: u8) -> String {
        let properties = self.properties.iter().filter(|(other, _)| *other == number).map(|(_, how)| how.to_string());
        let pinned = self.pinned.words().filter_map(|word| Some(word.strip_prefix(&format!("{number}="))?.into()));
        let ordered = self.ordered.keys.numbers().filter(|other| *other == number).map(|_| ordered::WORD.into());
        properties.chain(pinned).chain(ordered).collect::<Vec<String>>().join(",")
    }

    /// Whether two nodes with these databases give each key the same place.
    pub fn places_alike(&self, other: &Self) -> bool {
        let together = |options: &Self| -> Vec<u8> {
            options.properties.iter().filter(|(_, how)| how.is_together).map(|(number, _)| *number).collect()
        };
        together(self) == together(other) && self.pinned == other.pinned && self.ordered.keys == other.ordered.keys
    }

    fn text(&self) -> String {
        let numbered = (0..DATABASES_MAX).map(|number| (number, self.words_of(number))).filter(|(_, words)| !words.is_empty());
        let keys = &self.ordered.keys;
        let prefixes = keys.prefixes().iter().map(|prefix| format!("ordered_prefix={prefix}"));
        let copies = keys.is_on().then(|| format!("{ORDERED_COPIES}={}", keys.copies));
        numbered.map(|(number, words)| format!("{number}={words}")).chain(prefixes).chain(copies).collect::<Vec<_>>().join(" ")
    }
}

/// The values that a node's options have.
pub(in crate::node) fn given(config: &Config) -> Named {
    let policy = config.redis.setting(POLICY).or_else(|| config.options.evictions_disabled.then(|| "noeviction".into()));
    let databases = DatabaseOptions {
        properties: config.options.properties.clone(),
        pinned: config.pinned.clone(),
        ordered: config.ordered.clone(),
    };
    let values = [
        (POLICY, policy.unwrap_or_default()),
        (MINORITY, if config.ring.serves_in_minority { "serve" } else { "" }.into()),
        (CONFLICTS, config.jobs.conflicts.text()),
        (DATABASES, databases.text()),
    ];
    values.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name.into(), value)).collect()
}

/// The name of an added database in the table.
pub(in crate::node) fn database_name(number: u8) -> String {
    format!("database.{number}")
}

/// The words of `databases` for those that were not added: the node's own, or else those of its ring.
fn base_words<'a>(given: &'a Named, table: &'a Settings, added: &[u8]) -> Vec<&'a str> {
    let number_of = |word: &str| word.split_once('=').and_then(|(number, _)| number.parse::<u8>().ok());
    let words = |text: Option<&'a str>| {
        text.unwrap_or_default().split_whitespace().filter(|word| number_of(word).is_none_or(|number| !added.contains(&number)))
    };
    let mut base: Vec<&str> = words(given.get(DATABASES).map(String::as_str)).collect();
    if base.iter().all(|word| number_of(word).is_none()) {
        base.retain(|word| !word.starts_with(ORDERED_COPIES));
        base.extend(words(table.get(DATABASES)));
    }
    if !has_ordered(&base) {
        base.retain(|word| !word.starts_with(ORDERED_COPIES));
    }
    base
}

fn has_ordered(words: &[&str]) -> bool {
    let is_database = |word: &&&str| word.starts_with(|first: char| first.is_ascii_digit());
    words.iter().filter(is_database).any(|word| word.ends_with("=ordered") || word.ends_with(",ordered"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::table::{RingRecord, Table};

    fn config(line: &str) -> Config {
        Config::parse(format!("pbcache {line}").split_whitespace().map(String::from), 1).unwrap()
    }

    /// The options after a start under a table with these settings, and the databases that the handshake compares.
    fn under(line: &str, settings: &[(&str, &str)]) -> (Named, String) {
        let (mut table, mut config) = (Table::new(RingRecord::new(1, "ring".into(), 1, 1)), config(line));
        settings.iter().for_each(|(name, value)| table.set(name, value, 1).unwrap());
        let settings = RingSettings::new(&given(&config), table.settings()).unwrap();
        settings.configure(&mut config);
        (given(&config), settings.compared.text())
    }

    /// Nodes of other releases read these values.
    #[test]
    fn the_values_keep_their_form_and_give_the_same_options_again() {
        let line = "-M --minority serve --conflicts 1=keep,2=reload --database 1=together,keep,3=pinned,prefix=eu:,4=together,ordered \
                    --ordered_prefix lock: --ordered_copies 5";
        let databases = "1=together,keep 3=pinned,prefix=eu: 4=together,ordered ordered_prefix=lock: ordered_copies=5";
        let values = [(CONFLICTS, "2=reload,1=keep"), (DATABASES, databases), (POLICY, "noeviction"), (MINORITY, "serve")];
        let named: Named = values.map(|(name, value)| (name.into(), value.into())).into();
        assert_eq!(given(&config(line)), named);
        assert_eq!([under(line, &[]), under("", &values)], [(named.clone(), databases.into()), (named, databases.into())]);
    }

    #[test]
    fn an_added_database_is_not_compared_whether_the_options_name_it_or_not() {
        let added = [("database.2", "ordered"), (ORDERED_COPIES, "5")];
        for line in ["--database 1=together", "--database 1=together,2=ordered", "--database 1=together,2=keep"] {
            let (named, compared) = under(line, &added);
            assert_eq!(
                [named[DATABASES].as_str(), &compared],
                ["1=together 2=ordered ordered_copies=5", "1=together"],
                "{line}"
            );
        }
        assert_eq!(under("--database 2=ordered", &[added[0], (DATABASES, "1=keep")]).1, "1=keep");
        assert_eq!(under("--database 2=ordered --ordered_prefix a", &added).1, "2=ordered ordered_prefix=a ordered_copies=5");
    }
}
