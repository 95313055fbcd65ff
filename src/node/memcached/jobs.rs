//! `stats jobs` and `stats conflicts`.
//!
//! Lives here: their lines. Not here: the counting (`call::jobs`, `cluster::conflicts`).

use std::sync::atomic::Ordering::Relaxed;

use super::stats::uri_encode;
use crate::call::jobs::Jobs;
use crate::cluster::{Conflict, Conflicts};
use crate::node::control::figures::Lines;
use crate::runtime::shared::Shared;

/// `stats jobs`.
pub(super) fn stats(jobs: &Jobs) -> Lines {
    let mut lines = vec![("jobs".into(), jobs.list().count().to_string())];
    for (job, counts) in jobs.list() {
        lines.extend(counts.rows().map(|row| row.line(&format!("{job}:"))));
        lines.push((format!("{job}:longest_us"), counts.longest_us.load(Relaxed).to_string()));
    }
    lines
}

/// Completes `stats handoff`.
pub(super) fn with_conflicts(mut lines: Lines, conflicts: &Conflicts) -> Lines {
    lines.extend(conflicts.rows().map(|row| row.line("")));
    lines
}

/// `stats conflicts`: the counts, then the latest keys, the newest first.
pub(super) fn conflicts(shared: &Shared, hides_keys: bool) -> Lines {
    let conflicts = &shared.services.ring.conflicts;
    let mut lines = with_conflicts(Lines::new(), conflicts);
    for (index, Conflict { place, name, node, unix_ms, has_won }) in conflicts.latest().into_iter().enumerate() {
        let mut put = |field: &str, value: String| lines.push((format!("{index}:{field}"), value));
        if !hides_keys {
            put("key", word_of(&name));
        }
        put("database", shared.databases.number_of(place).to_string());
        put("time", (unix_ms / 1000).to_string());
        put("node", node);
        put("winner", if has_won { "here" } else { "there" }.into());
    }
    lines
}

/// Completes `stats settings`.
pub(super) fn with_settings(mut lines: Lines, shared: &Shared) -> Lines {
    let (databases, services) = (&shared.databases, &shared.services);
    let mode_of = |number: u8| match databases.place_of(number) {
        place if services.ring.conflicts.reloads(place) => "reload",
        place if services.ring.conflicts.keeps(place) => "keep",
        _ => "count",
    };
    let conflicts = if (0..databases.count).all(|number| mode_of(number) == mode_of(0)) {
        mode_of(0).into()
    } else {
        let chosen = (0..databases.count).filter(|&number| mode_of(number) != "count");
        chosen.map(|number| format!("{number}={}", mode_of(number))).collect::<Vec<_>>().join(",")
    };
    let note =
        services.embedding.note.get().filter(|note| !note.is_empty()).map_or("none".into(), |note| note.replace(' ', "%20"));
    lines.extend([("pbcache_conflicts".into(), conflicts), ("pbcache_note".into(), note)]);
    lines
}

fn word_of(key: &[u8]) -> String {
    let mut word = Vec::new();
    uri_encode(key, &mut word);
    String::from_utf8_lossy(&word).into()
}
