//! docs/architecture.md is true of the source, and no folder is too long to read at a glance.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::{ROOT, product, sources};

const PAGE: &str = include_str!("../../docs/architecture.md");
/// Modules and subfolders of one folder of `src` or `tests`.
const ENTRIES_MAX: usize = 35;

/// The cells of the table under a heading, without its head.
pub fn table(heading: &str) -> Vec<Vec<&'static str>> {
    let (_, section) = PAGE.split_once(&format!("\n## {heading}\n")).expect("docs/architecture.md has this heading");
    let rows = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    rows.skip(2).map(|row| row.split('|').skip(1).map(str::trim).collect()).collect()
}

/// The words in backticks.
pub fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[test]
fn the_layers_name_only_modules_that_exist() {
    let source = Path::new(ROOT).join("src");
    for name in table("Layers").iter().flat_map(|row| quoted(row[1])) {
        let mut paths = [source.join(name), source.join("base").join(name)].into_iter();
        assert!(paths.any(|path| path.exists() || path.with_extension("rs").exists()), "there is no module {name}");
    }
}

#[test]
fn a_search_for_the_name_of_a_feature_finds_its_places() {
    let rows = table("Features");
    assert!(rows.len() > 10, "the table has moved");
    for row in rows {
        let name = row[0].trim_matches('`');
        for place in row[2..].iter().flat_map(|cell| quoted(cell)).map(|place| format!("src/{place}")) {
            assert!(Path::new(ROOT).join(&place).exists(), "{place} does not exist");
            assert!(place.contains(name), "a search for {name} misses {place}");
        }
    }
}

#[test]
fn the_table_of_threads_has_each_thread_and_no_other() {
    let sources = sources("src");
    let lines = sources.iter().flat_map(|source| product(&source.text)).map(|(_, line)| line);
    let starts = lines.filter(|line| line.contains("start_thread(") || line.contains(".name("));
    let started: BTreeSet<&str> = starts.filter_map(|line| line.split_once("\"pbcache-")?.1.split('"').next()).collect();
    let listed: BTreeSet<&str> = table("Threads").iter().flat_map(|row| quoted(row[0])).collect();
    assert_eq!(started, listed);
}

#[test]
fn no_folder_of_the_source_or_of_a_test_program_is_long() {
    let sources: Vec<_> = ["src", "tests"].into_iter().flat_map(sources).collect();
    let mut folders: BTreeMap<&Path, BTreeSet<&Path>> = BTreeMap::new();
    for entry in sources.iter().flat_map(|source| Path::new(&source.path).ancestors()) {
        if let Some(folder) = entry.parent().filter(|folder| folder.components().count() > 0) {
            folders.entry(folder).or_default().insert(entry);
        }
    }
    assert!(folders.len() > 10, "the source has moved");
    for (folder, entries) in folders {
        assert!(entries.len() <= ENTRIES_MAX, "{} has {} entries: group them by feature", folder.display(), entries.len());
    }
}
