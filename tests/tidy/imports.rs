//! Finds the paths into its own crate that a source file names, and makes them absolute.

use super::{Source, code, product};

/// A path from the crate's root, and the line that names it.
pub struct Import {
    pub line: usize,
    pub path: Vec<String>,
}

/// The path of a file's module from its crate's root, as other files write it: without `base`.
pub fn module_of(source: &Source) -> Vec<String> {
    let (_, path) = source.path.split_once("src/").unwrap_or(("", &source.path));
    let names = path.trim_start_matches("base/").trim_end_matches(".rs").split('/');
    names.filter(|name| !["mod", "lib", "main"].contains(name)).map(String::from).collect()
}

/// All paths outside the file's tests that begin with `crate`, `super`, `self` or one of its submodules.
pub fn imports(source: &Source) -> Vec<Import> {
    // As one text: a `use` may have several lines.
    let text: String = product(&source.text).flat_map(|(_, line)| [code(line), "\n"]).collect();
    let module = module_of(source);
    let submodules = text.lines().filter_map(|line| line.strip_suffix(';')?.split_once("mod ")).map(|(_, name)| name);
    let mut imports = Vec::new();
    for first in ["crate", "super", "self"].into_iter().chain(submodules) {
        for (at, _) in text.match_indices(&format!("{first}::")) {
            let (before, mut rest) = text.split_at(at);
            if before.ends_with(|letter| is_in_name(letter) || letter == ':') || before.ends_with("pub(in ") {
                continue;
            }
            let line = before.matches('\n').count() + 1;
            imports.extend(read_tree(&mut rest, module.clone()).into_iter().map(|path| Import { line, path }));
        }
    }
    imports
}

/// Reads `a::b` or `a::{b, c::{d, e}}`, and returns each of its paths behind `path`.
fn read_tree(text: &mut &str, mut path: Vec<String>) -> Vec<Vec<String>> {
    loop {
        if let Some(group) = text.strip_prefix('{') {
            *text = group;
            return read_group(text, &path);
        }
        let (name, rest) = text.split_at(text.find(|letter| !is_in_name(letter)).unwrap_or(text.len()));
        match name {
            "crate" => path.clear(),
            "super" => drop(path.pop()),
            "self" | "" => {}
            _ => path.push(name.into()),
        }
        *text = rest;
        let Some(rest) = rest.strip_prefix("::") else { return vec![path] };
        *text = rest;
    }
}

fn read_group(text: &mut &str, path: &[String]) -> Vec<Vec<String>> {
    let mut paths = Vec::new();
    loop {
        *text = text.trim_start_matches([',', ' ', '\n']);
        if text.is_empty() || text.starts_with('}') {
            *text = text.get(1..).unwrap_or("");
            return paths;
        }
        paths.extend(read_tree(text, path.to_vec()));
        // Skips an `as`.
        *text = text.trim_start_matches(|letter| letter != ',' && letter != '}');
    }
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

#[test]
fn a_path_is_found_however_it_is_written() {
    let text = "mod child;\nuse crate::{\n    a::{self, B as C},\n    d,\n};\nuse super::super::e::*; // crate::comment\n\
                pub(in crate::scope) fn f() { self::g::h(child::i, other::child::j) }\n";
    let source = Source { path: "src/x/y/z/mod.rs".into(), text: text.into() };
    let found: Vec<String> =
        imports(&source).iter().map(|import| format!("{} {}", import.line, import.path.join("::"))).collect();
    assert_eq!(found, ["2 a", "2 a::B", "2 d", "6 x::e", "7 x::y::z::g::h", "7 x::y::z::child::i"]);
}
