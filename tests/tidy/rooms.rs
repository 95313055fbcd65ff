//! The rooms of `src/node` import in one direction. Their order is the table in the head of `src/node/mod.rs`.

use super::{Source, code, modules, product};

/// The rooms, lowest first.
fn order() -> Vec<&'static str> {
    let rows = include_str!("../../src/node/mod.rs").lines().filter_map(|line| line.strip_prefix("//! |"));
    rows.filter_map(|row| row.split('|').next()?.split('`').nth(1)).collect()
}

pub fn rooms(source: &Source) -> Vec<String> {
    let Some(path) = source.path.strip_prefix("src/node/").filter(|path| *path != "mod.rs") else { return Vec::new() };
    let module: Vec<&str> = path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
    let order = order();
    let rank = |room: &str| order.iter().position(|known| *known == room);
    let Some(own) = rank(module[0]) else {
        return vec![format!("{} is no room of the table in src/node/mod.rs", module[0])];
    };
    // The items of `mod.rs` itself belong to the last room, which puts the others together.
    let is_above = |name: &&str| !name.is_empty() && rank(name).unwrap_or(order.len() - 1) > own;
    let text: String = product(&source.text).flat_map(|(_, line)| [code(line), "\n"]).collect();
    let mut complaints = Vec::new();
    for start in ["node::", &"super::".repeat(module.len())] {
        for (at, found) in text.match_indices(start) {
            let number = text[..at].lines().count().max(1);
            let above = modules(&text[at + found.len()..]).into_iter().filter(is_above);
            complaints.extend(above.map(|name| format!("line {number}: {} imports {name}", module[0])));
        }
    }
    complaints
}
