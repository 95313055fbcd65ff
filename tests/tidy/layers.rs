//! Modules import in one direction: the crate's by the table of docs/architecture.md, those of `runtime` and `node` by the tables in their heads.

use super::architecture::{quoted, table};
use super::imports::{Import, imports, module_of};
use super::{Source, sources};

/// The layer whose modules do not import each other.
const INDEPENDENT: &str = "machines";
/// The first module that may use clocks, sockets and threads.
const FIRST_WITH_IO: &str = "runtime";

/// An import within `runtime` that runs against its order.
struct Exception {
    file: &'static str,
    imports: &'static [&'static str],
}

/// This list may only become shorter.
const UPWARD: &[Exception] = &[
    // Public fields have these types: `Context::peer_setup`, `Handover::peer` and `Handover::identity`.
    Exception { file: "context.rs", imports: &["connection::peer::PeerSetup"] },
    Exception { file: "mesh/record.rs", imports: &["connection::peer::Peer", "connection::redis::identity::Identity"] },
    // So a socket that changes threads is a `Handover`.
    Exception { file: "tls/mod.rs", imports: &["mesh::record::Handover"] },
    // `Shared`, `CoreState` and `Context` have only public fields and cannot grow. `Services`, `Board` and `Mesh` hold their new state.
    Exception { file: "shared/services.rs", imports: &["ordered::Ordered"] },
    Exception { file: "shared/features.rs", imports: &["mesh::Crossing", "mesh::Offers", "sequencer::Sequencer"] },
    Exception { file: "shared/stats.rs", imports: &["core::upstream_writes::Post"] },
    Exception { file: "mesh/mod.rs", imports: &["sequencer::Endpoint", "sequencer::Sequencer"] },
    // Connections use that state.
    Exception { file: "connection/dispatch.rs", imports: &["core::upstream_writes"] },
    Exception { file: "connection/ordered/tasks.rs", imports: &["ordered::Ordered"] },
    Exception {
        file: "connection/redis/pipeline_order.rs",
        imports: &["sequencer::Batch", "sequencer::Entry", "sequencer::Role"],
    },
    Exception { file: "connection/redis/txn/split.rs", imports: &["sequencer::Role"] },
];

struct Module {
    name: &'static str,
    layer: &'static str,
}

/// The crate's modules, lowest first.
fn modules() -> Vec<Module> {
    table("Layers").iter().flat_map(|row| quoted(row[1]).map(|name| Module { name, layer: row[0] })).collect()
}

/// The index of a file's module in [`modules`].
fn rank(modules: &[Module], path: &[String]) -> Option<usize> {
    modules.iter().position(|module| path.first().is_some_and(|first| first == module.name))
}

/// Whether a file must do without clocks, sockets and threads.
pub fn is_pure(source: &Source) -> bool {
    let modules = modules();
    let own = rank(&modules, &module_of(source)).filter(|_| source.path.starts_with("src/"));
    own.is_some_and(|own| modules[own + 1..].iter().any(|module| module.name == FIRST_WITH_IO))
}

pub fn layers(source: &Source) -> Vec<String> {
    let (modules, module) = (modules(), module_of(source));
    if !source.path.starts_with("src/") || source.path.ends_with("/tests.rs") || module.is_empty() {
        return Vec::new();
    }
    let Some(own) = rank(&modules, &module) else {
        return vec![format!("{} is in no layer of docs/architecture.md", module[0])];
    };
    let is_independent = |index: usize| modules[index].layer == INDEPENDENT;
    let is_forbidden = |other: usize| other > own || (other != own && is_independent(own) && is_independent(other));
    let forbidden = imports(source).into_iter().filter(|import| rank(&modules, &import.path).is_some_and(is_forbidden));
    forbidden.map(|Import { line, path }| format!("line {line}: {} imports {}", module[0], path[0])).collect()
}

/// The modules of a folder, lowest first, from the table in its head.
fn order(folder: &str) -> Vec<&'static str> {
    let head = match folder {
        "node" => include_str!("../../src/node/mod.rs"),
        "runtime" => include_str!("../../src/runtime/mod.rs"),
        _ => "",
    };
    let rows = head.lines().filter_map(|line| line.strip_prefix("//! |"));
    rows.filter_map(|row| quoted(row.split('|').next()?).next()).collect()
}

/// The imports of a file that run against the order of its folder, without the folder's name.
fn upward(source: &Source) -> Result<Vec<Import>, String> {
    let module = module_of(source);
    let ([folder, own, ..], true) = (&module[..], source.path.starts_with("src/")) else { return Ok(Vec::new()) };
    let order = order(folder);
    if order.is_empty() {
        return Ok(Vec::new());
    }
    let rank = |name: &String| order.iter().position(|known| known == name);
    let own = rank(own).ok_or_else(|| format!("{own} is missing in the table of src/{folder}/mod.rs"))?;
    // The items of `mod.rs` itself belong to the last module, which puts the others together.
    let is_above = |name: &String| rank(name).unwrap_or(order.len() - 1) > own;
    let mut imports = imports(source);
    imports.retain(|import| import.path.first() == Some(folder) && import.path.get(1).is_some_and(is_above));
    imports.iter_mut().for_each(|import| drop(import.path.remove(0)));
    Ok(imports)
}

pub fn folder_order(source: &Source) -> Vec<String> {
    let exception = UPWARD.iter().find(|exception| source.path.strip_prefix("src/runtime/") == Some(exception.file));
    let complaint = |Import { line, path }: Import| {
        let path = path.join("::");
        let is_excepted = exception.is_some_and(|exception| exception.imports.contains(&&*path));
        (!is_excepted).then(|| format!("line {line}: imports {path}"))
    };
    upward(source).map_or_else(|missing| vec![missing], |imports| imports.into_iter().filter_map(complaint).collect())
}

#[test]
fn every_exception_is_still_needed() {
    let sources = sources("src/runtime");
    for Exception { file, imports } in UPWARD {
        let source = sources.iter().find(|source| source.path == format!("src/runtime/{file}"));
        let found: Vec<String> =
            source.iter().flat_map(|source| upward(source).unwrap()).map(|import| import.path.join("::")).collect();
        for import in *imports {
            assert!(found.iter().any(|path| path == import), "{file} no longer imports {import}: remove it from UPWARD");
        }
    }
}
