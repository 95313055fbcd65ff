//! The jobs of a node, its `--note`, and `--conflicts`.
//!
//! Lives here: their values. Not here: names and bounds (`table`), their effect (`call::jobs`, `cluster::conflicts`).

use std::sync::LazyLock;
use std::time::Instant;

use super::Options;
use super::mistakes::{Mistake, wrong};
use super::values::Values;
use crate::call::jobs::NamedJob;
use crate::runtime::shared::Shared;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["note", "conflicts"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobSettings {
    /// Those of the program that embeds the node.
    pub jobs: Vec<NamedJob>,
    note: String,
    pub conflicts: ConflictModes,
}

/// `--conflicts`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConflictModes {
    /// The numbers of the databases whose keys are deleted after a conflict.
    reloaded: Vec<u8>,
    /// The numbers of the databases whose losers are kept.
    pub kept: Vec<u8>,
}

impl JobSettings {
    pub(super) fn checked(values: &Values<'_>, options: &Options) -> Result<Self, Mistake> {
        let note = values.text("note").unwrap_or_default();
        if note.len() > NOTE_BYTES_MAX || note.contains(char::is_control) {
            return Err(wrong("note", note));
        }
        let conflicts = ConflictModes::parse(values.list("conflicts").into_iter(), options.databases)?;
        Ok(Self { jobs: Vec::new(), note: note.into(), conflicts })
    }

    /// Gives them to the cores of a node, with the `jobs` that were taken out.
    pub(crate) fn apply(&self, jobs: &[NamedJob], shared: &Shared, options: &Options) {
        static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
        shared.services.embedding.jobs.install(jobs, || STARTED.elapsed().as_micros() as u64);
        shared.services.embedding.note.get_or_init(|| self.note.clone());
        self.conflicts.apply(shared, options);
    }
}

impl ConflictModes {
    pub(super) fn parse<'a>(words: impl Iterator<Item = &'a str>, databases_count: u8) -> Result<Self, Mistake> {
        let (mut by_default, mut by_number) = ("count", vec![None; databases_count.into()]);
        for word in words {
            let (number, mode) = word.split_once('=').map_or((None, word), |(number, mode)| (Some(number), mode));
            if !["count", "reload", "keep"].contains(&mode) {
                return Err(wrong("conflicts", word));
            }
            match number.map(|number| by_number.get_mut(number.parse::<usize>().ok()?)) {
                None => by_default = mode,
                Some(Some(own)) => *own = Some(mode),
                Some(None) => return Err(wrong("conflicts", word)),
            }
        }
        let with = |mode| {
            (0..databases_count).filter(|&number| by_number[usize::from(number)].unwrap_or(by_default) == mode).collect()
        };
        Ok(Self { reloaded: with("reload"), kept: with("keep") })
    }

    /// As the option takes it; empty for the default.
    pub(super) fn text(&self) -> String {
        let reloaded = self.reloaded.iter().map(|number| format!("{number}=reload"));
        reloaded.chain(self.kept.iter().map(|number| format!("{number}=keep"))).collect::<Vec<_>>().join(",")
    }

    /// Gives them to the cores of a node. Losers that are kept once stay exempt from eviction.
    pub(crate) fn apply(&self, shared: &Shared, options: &Options) {
        if !self.kept.is_empty() {
            shared.databases.keep_losers();
        }
        let places = |numbers: &[u8]| numbers.iter().map(|&number| shared.databases.place_of(number)).collect();
        shared.services.ring.conflicts.configure(places(&self.reloaded), options.dump_disabled);
        shared.services.ring.conflicts.keep(places(&self.kept));
    }
}

const NOTE_BYTES_MAX: usize = 256;
