//! The shape of the sources, checked: layers, folders, file heads, lengths, unsafe code, words that may not stay.
//!
//! Each rule is a function from a file to its complaints, and has a planted file that it must catch. The modules have rules for the whole tree.
//!
//! Lives here: rules that the compiler and clippy do not know. Not here: style that formatting settles.
#![cfg(test)]
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

mod architecture;
mod cycles;
mod imports;
mod layers;
mod manual;

use std::fs;
use std::path::{Path, PathBuf};

/// The repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// Longest function, in lines with its signature: one screen.
const FUNCTION_LINES_MAX: usize = 70;
/// Longest file, in lines, without its test module.
const FILE_LINES_MAX: usize = 900;

/// A source file and where it lies below the root.
struct Source {
    path: String,
    text: String,
}

type Rule = fn(&Source) -> Vec<String>;

const RULES: &[(&str, Rule)] = &[
    ("layers", layers::layers),
    ("folder order", layers::folder_order),
    ("head", head),
    ("function length", function_length),
    ("file length", file_length),
    ("unsafe", unsafe_code),
    ("clocks and sockets", clocks_and_sockets),
    ("unfinished", unfinished),
    ("names", names),
    ("places", places),
    ("cluster TLS", cluster_tls),
];

/// Files and functions that may call other nodes without a node's `--cluster_tls`: `outside_node` itself, and released functions
/// whose parameters cannot carry the option. No node calls them. The list may only become shorter.
const WITHOUT_CLUSTER_TLS: &[(&str, &str)] = &[
    ("src/node/control/rpc/client.rs", "outside_node"),
    ("src/node/control/rpc/mod.rs", "ask"),
    ("src/node/ring/joining.rs", "begin"),
    ("src/node/ring/plan.rs", "plan"),
    ("src/node/ring/survey.rs", "ask"),
];

#[test]
fn the_sources_are_tidy() {
    let mut complaints = Vec::new();
    for source in
        ["src", "loadgen/src", "tuning/src", "examples", "tests", "tests/setups", "tests/support", "tests/tidy", "benches"]
            .into_iter()
            .flat_map(sources)
    {
        for (name, rule) in RULES {
            complaints.extend(rule(&source).into_iter().map(|text| format!("{}: {name}: {text}", source.path)));
        }
    }
    assert!(complaints.is_empty(), "{} complaints\n{}", complaints.len(), complaints.join("\n"));
}

#[test]
fn no_new_doc_comment_leaves_its_subject_unnamed() {
    let sources = sources("src");
    let comments = sources.iter().flat_map(|source| source.text.lines()).filter_map(|line| {
        let line = line.trim_start();
        line.strip_prefix("/// ").or(line.strip_prefix("//! "))
    });
    let count = comments.filter(|comment| comment.starts_with("What ") || comment.starts_with("Who ")).count();
    assert_eq!(count, 0, "{count} doc lines begin with \"What\" or \"Who\": name the subject in yours");
}

/// The Rust files below a folder of the repository.
fn sources(folder: &str) -> Vec<Source> {
    let root = Path::new(ROOT);
    let read = |path: PathBuf| Source {
        text: fs::read_to_string(&path).unwrap(),
        path: path.strip_prefix(root).unwrap().to_string_lossy().into_owned(),
    };
    rust_files(&root.join(folder)).into_iter().map(read).collect()
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut files = Vec::new();
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.join("Cargo.toml").exists() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

/// The lines in front of the first test module.
fn product(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_inline = |&at: &usize| text[at..].lines().nth(1).is_some_and(|line| line.contains("mod ") && line.ends_with('{'));
    let end = text.match_indices("\n#[cfg(test)]\n").map(|(at, _)| at + 1).find(is_inline).unwrap_or(text.len());
    text[..end].lines().enumerate().map(|(index, line)| (index + 1, line))
}

/// A line without its comment. Good enough: no string of ours holds `//` but addresses.
fn code(line: &str) -> &str {
    line.find("//").map_or(line, |at| &line[..at])
}

fn head(source: &Source) -> Vec<String> {
    let head: String = source.text.lines().take_while(|line| line.starts_with("//!")).collect();
    let leads_folder = source.path.starts_with("src/") && source.path.ends_with("/mod.rs");
    match () {
        () if head.is_empty() => vec!["the file has no head".into()],
        () if leads_folder && !(head.contains("Lives here") && head.contains("Not here")) => {
            vec!["the head does not say what lives here and what does not".into()]
        }
        () => Vec::new(),
    }
}

fn function_length(source: &Source) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut open: Option<(usize, usize, &str)> = None;
    for (index, line) in source.text.lines().enumerate() {
        let indent = line.len() - line.trim_start().len();
        let words = line.trim_start();
        if open.is_none() && starts_function(words) && !words.ends_with(';') && !words.ends_with("{}") {
            open = Some((index, indent, words));
        }
        if let Some((start, depth, name)) = open
            && indent == depth
            && (words == "}" || (index == start && words.ends_with('}')) || words.ends_with(");"))
        {
            let lines = index - start + 1;
            if lines > FUNCTION_LINES_MAX {
                complaints.push(format!("line {}: {lines} lines: {name}", start + 1));
            }
            open = None;
        }
    }
    complaints
}

/// Whether a function begins here, whoever may call it and however it is called.
fn starts_function(mut words: &str) -> bool {
    words = match words.strip_prefix("pub(") {
        Some(rest) => rest.split_once(')').map_or(rest, |(_, behind)| behind),
        None => words.strip_prefix("pub ").unwrap_or(words),
    };
    while let Some((word, rest)) = words.trim_start().split_once(' ') {
        match word {
            "fn" => return true,
            "const" | "async" | "unsafe" | "extern" | "\"C\"" => words = rest,
            _ => return false,
        }
    }
    false
}

fn file_length(source: &Source) -> Vec<String> {
    let lines = product(&source.text).count();
    if lines > FILE_LINES_MAX { vec![format!("{lines} lines")] } else { Vec::new() }
}

fn unsafe_code(source: &Source) -> Vec<String> {
    if !source.path.starts_with("src/") {
        return Vec::new();
    }
    let mut complaints = Vec::new();
    let says = source.text.lines().take_while(|line| line.starts_with("//!")).any(|line| line.contains("nsafe"));
    let lines: Vec<&str> = source.text.lines().collect();
    for (index, line) in lines.iter().enumerate() {
        let code = code(line);
        if !(code.contains("unsafe {") || code.contains("unsafe impl") || code.contains("unsafe fn")) {
            continue;
        }
        if !says {
            complaints.push(format!("line {}: unsafe code in a file whose head does not say so", index + 1));
        }
        let near = &lines[index.saturating_sub(12)..index];
        if !near.iter().any(|line| line.contains("SAFETY:") || line.contains("# Safety")) {
            complaints.push(format!("line {}: no SAFETY comment", index + 1));
        }
    }
    complaints
}

fn clocks_and_sockets(source: &Source) -> Vec<String> {
    // A module of tests may have a file of its own.
    if !layers::is_pure(source) || source.path.ends_with("/tests.rs") {
        return Vec::new();
    }
    let forbidden = ["SystemTime", "std::time::Instant", "thread::sleep", "std::net", "std::fs", "std::thread", "rand::"];
    product(&source.text)
        .flat_map(|(number, line)| {
            let found = forbidden.iter().filter(move |word| code(line).contains(**word));
            found.map(move |word| format!("line {number}: {word} below the runtime"))
        })
        .collect()
}

fn unfinished(source: &Source) -> Vec<String> {
    let words = [
        concat!("TO", "DO"),
        concat!("FIX", "ME"),
        concat!("to", "do!("),
        concat!("unimple", "mented!("),
        concat!("db", "g!("),
    ];
    let found = |line: &str| words.iter().find(|word| line.contains(**word)).copied();
    source
        .text
        .lines()
        .enumerate()
        .filter_map(|(index, line)| found(line).map(|word| format!("line {}: {word}", index + 1)))
        .collect()
}

fn names(source: &Source) -> Vec<String> {
    let empty = ["utils", "util", "common", "types", "manager", "helpers", "misc"];
    // Types of values: that is what is in it.
    let path = source.path.strip_prefix("src/types/").unwrap_or(&source.path);
    let stems = path.split('/').map(|part| part.trim_end_matches(".rs"));
    stems.filter(|stem| empty.contains(stem)).map(|stem| format!("'{stem}' says nothing about what is in it")).collect()
}

fn places(source: &Source) -> Vec<String> {
    let paths = [concat!("/ho", "me/"), concat!("/ro", "ot/"), concat!("/wo", "rk/")];
    let found = |line: &str| paths.iter().find(|path| line.contains(**path)).copied();
    source
        .text
        .lines()
        .enumerate()
        .filter_map(|(index, line)| found(line).map(|path| format!("line {}: a path of a machine: {path}", index + 1)))
        .collect()
}

/// A node calls other nodes under its `--cluster_tls`. The tools are not nodes, and have no such option.
fn cluster_tls(source: &Source) -> Vec<String> {
    if !source.path.starts_with("src/") || source.path.starts_with("src/node/tools/") {
        return Vec::new();
    }
    let bypasses = ["outside_node", "ClusterTls::of(&Settings::default())"];
    let (mut complaints, mut function) = (Vec::new(), "");
    for (number, line) in product(&source.text) {
        if let Some((_, signature)) = line.split_once("fn ").filter(|_| starts_function(line.trim_start())) {
            function = signature.split(['(', '<']).next().unwrap_or_default();
        }
        if let Some(bypass) = bypasses.iter().find(|bypass| code(line).contains(**bypass))
            && !WITHOUT_CLUSTER_TLS.contains(&(&source.path, function))
        {
            complaints.push(format!("line {number}: {bypass} bypasses --cluster_tls; use RingState::rpc_client"));
        }
    }
    complaints
}

#[test]
fn every_rule_catches_what_it_is_for() {
    let long = format!("//! Head. Not here: x.\nfn long() {{\n{}}}\n", "    step();\n".repeat(FUNCTION_LINES_MAX));
    let [constant, wide, scoped] = ["const fn", "pub(super) unsafe fn", "pub(in crate::node) fn"]
        .map(|start| long.replace("fn long", &format!("{start} long")));
    let planted: &[(&str, &str, &str)] = &[
        ("layers", "src/engine/index.rs", "use crate::shard::Shard;\n"),
        ("layers", "src/engine/index.rs", "use crate::protocol::Session;\n"),
        ("layers", "src/engine/index.rs", "use crate::{key::Key, shard::Shard};\n"),
        ("layers", "src/engine/index.rs", "use crate::{\n    command::{Command, Verb},\n    protocol,\n};\n"),
        ("layers", "src/cluster/turn.rs", "use crate::shard::Shard;\n"),
        ("layers", "src/peer/frame/mod.rs", "use crate::engine::Cursor;\n"),
        ("layers", "src/base/routing.rs", "use crate::cluster::Origin;\n"),
        ("layers", "src/base/key.rs", "fn f() { crate::engine::g() }\n"),
        ("folder order", "src/node/ring/status.rs", "use crate::node::admin::App;\n"),
        ("folder order", "src/node/ring/mod.rs", "use super::{control, redis};\n"),
        ("folder order", "src/node/start/budget.rs", "use super::super::Node;\n"),
        ("folder order", "src/node/loose.rs", ""),
        ("folder order", "src/runtime/mesh/queue.rs", "use super::super::core::Core;\n"),
        ("folder order", "src/runtime/context.rs", "use super::connection::{Connection, peer::PeerSetup};\n"),
        ("layers", "src/base/command.rs", "use crate::call::Kind;\n"),
        ("layers", "src/call/batch.rs", "use super::super::users::Table;\n"),
        ("layers", "src/loose.rs", ""),
        ("head", "src/engine/index.rs", "use std::mem;\n"),
        ("head", "src/engine/mod.rs", "//! An index.\n"),
        ("head", "src/engine/mod.rs", "//! An index. Lives here: lines.\n"),
        ("head", "src/engine/mod.rs", "//! An index. Not here: items.\n"),
        ("function length", "src/engine/index.rs", &long),
        ("function length", "src/engine/index.rs", &constant),
        ("function length", "src/engine/index.rs", &wide),
        ("function length", "src/engine/index.rs", &scoped),
        ("file length", "src/engine/index.rs", &"// x\n".repeat(FILE_LINES_MAX + 1)),
        ("unsafe", "src/engine/index.rs", "//! An index.\n// SAFETY: none\nfn f() { unsafe { g() } }\n"),
        ("unsafe", "src/engine/index.rs", "//! Unsafe lives here.\nfn f() { unsafe { g() } }\n"),
        ("clocks and sockets", "src/shard/mod.rs", "use std::time::SystemTime;\n"),
        ("unfinished", "src/shard/mod.rs", concat!("fn f() { to", "do!() }\n")),
        ("names", "src/shard/utils.rs", ""),
        ("cluster TLS", "src/node/redis/jobs.rs", "fn ask() { RpcClient::outside_node(caller) }\n"),
        ("cluster TLS", "src/node/ring/survey.rs", "fn ask() {}\nfn get() { caller.map(RpcClient::outside_node) }\n"),
        ("cluster TLS", "src/node/ring/plan.rs", "fn plan_with() { ClusterTls::of(&Settings::default()) }\n"),
        ("places", "src/shard/mod.rs", concat!("const P: &str = \"/ho", "me/me\";\n")),
    ];
    for &(name, path, text) in planted {
        let rule = RULES.iter().find(|(rule, _)| *rule == name).unwrap().1;
        let complaints = rule(&Source { path: path.into(), text: text.into() });
        assert!(!complaints.is_empty(), "{name} does not catch {text:?} in {path}");
    }
}

#[test]
fn the_rules_let_good_files_pass() {
    let good = "//! An index.\n//!\n//! Lives here: lines. Not here: items.\n\nuse crate::key::Key;\nuse crate::{command::Verb, limits};\n\nconst fn f(key: Key<'_>) -> u64 {\n    key.hash\n}\n";
    let source = Source { path: "src/engine/index.rs".into(), text: good.into() };
    assert!(RULES.iter().all(|(_, rule)| rule(&source).is_empty()));
}
