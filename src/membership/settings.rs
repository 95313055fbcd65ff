//! The settings of a member table: values that replace an option on all nodes.
//!
//! The later stamp wins for each name. An empty value gives the setting back to the options, and stays, or an old table would bring
//! the former value back. A node keeps and spreads names that it does not know.
//!
//! Lives here: the records and their merge. Not here: bytes (`codec`), their meaning (`node::options::ring_settings`).

use std::collections::BTreeMap;

use super::table::Written;

/// All settings of a table, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings(pub(super) BTreeMap<String, Setting>);

/// The greater one wins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Setting {
    pub written: Written,
    pub value: String,
}

impl Settings {
    /// Whether the ring has never had a setting.
    pub fn is_unused(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(|setting| setting.value.as_str()).filter(|value| !value.is_empty())
    }

    /// The names and values, with an empty value for a setting that was given back.
    pub fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, setting)| (name.as_str(), setting.value.as_str()))
    }

    /// Takes a record over if it beats the one here. Returns whether it did.
    pub(super) fn put(&mut self, name: &str, setting: &Setting) -> bool {
        if self.0.get(name).is_some_and(|here| here >= setting) {
            return false;
        }
        self.0.insert(name.into(), setting.clone());
        if self.0.len() > SETTINGS_MAX {
            self.0.pop_last();
        }
        self.0.contains_key(name)
    }

    /// Returns whether anything has changed.
    pub(super) fn merge(&mut self, other: &Self) -> bool {
        other.0.iter().filter(|(name, setting)| self.put(name, setting)).count() > 0
    }

    /// The greatest stamp.
    pub(super) fn written(&self) -> Written {
        self.0.values().map(|setting| setting.written).max().unwrap_or_default()
    }

    /// Names a record that no node can have written before `latest`, if there is one.
    pub(super) fn impossible(&self, latest: Written) -> Option<&'static str> {
        let is_name =
            |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
        let is_value =
            |value: &str| value.len() <= VALUE_BYTES_MAX && value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        match () {
            () if !self.all().all(|(name, value)| is_name(name) && is_value(value)) => Some("a setting beyond its bounds"),
            () if self.written() >= latest => Some("a stamp of the future"),
            () => None,
        }
    }
}

/// One for each database, and some more.
pub(super) const SETTINGS_MAX: usize = 160;
const NAME_BYTES_MAX: usize = 64;
const VALUE_BYTES_MAX: usize = 4096;
