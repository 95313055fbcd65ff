//! Each file of the cluster names few fields of `Cluster`. A `Turn` leads to all of them, so imports do not show what a file depends on.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{code, product, rust_files};

/// A file that needs more has two jobs, or should ask `Turn` or the owner of a field. The number may only fall.
const FIELDS_MAX: usize = 11;
/// The files that put the parts together.
const DOORS: [&str; 2] = ["mod.rs", "turn.rs"];

#[test]
fn a_file_of_the_cluster_names_few_of_its_fields() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cluster");
    let mut files = rust_files(&folder);
    assert!(files.len() > 10, "the folder has moved");
    files.retain(|path| DOORS.iter().all(|door| *path != folder.join(door)));
    for path in files {
        let fields = named_fields(&fs::read_to_string(&path).unwrap());
        assert!(fields.len() <= FIELDS_MAX, "{} names {} fields of Cluster: {fields:?}", path.display(), fields.len());
    }
}

/// The fields behind `cluster.`, and those in patterns `Cluster { .. }`.
fn named_fields(text: &str) -> BTreeSet<String> {
    let lines: Vec<&str> = product(text).map(|(_, line)| code(line).trim()).collect();
    let text = lines.join(" ").replace(" .", ".");
    let patterns = text.split("Cluster {").skip(1).filter_map(|rest| rest.split('}').next());
    let mentions = text.split("cluster.").skip(1).chain(patterns.flat_map(|pattern| pattern.split(',')));
    mentions.filter_map(|mention| leading_field(mention.trim_start())).collect()
}

fn leading_field(text: &str) -> Option<String> {
    let (name, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len()));
    (!name.is_empty() && !rest.starts_with('(')).then(|| name.into())
}

#[test]
fn a_field_is_counted_however_it_is_written() {
    let text = "
        let Cluster { cache, links: table, .. } = &mut *turn.cluster;
        turn.cluster.send(request); // cluster.pins
        turn.cluster
            .hints
            .add(cluster.view.me, cluster.links);";
    assert_eq!(Vec::from_iter(named_fields(text)), ["cache", "hints", "links", "view"]);
}
