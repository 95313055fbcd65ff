//! The manual holds together: links lead to files and headings that exist, and the README stays short.

use std::fs;
use std::path::{Path, PathBuf};

use super::ROOT;

const README_LINES_MAX: usize = 120;

#[test]
fn the_readme_is_short() {
    let lines = read(&Path::new(ROOT).join("README.md")).lines().count();
    assert!(lines <= README_LINES_MAX, "README.md has {lines} lines: move a topic to docs/");
}

#[test]
fn links_between_pages_lead_somewhere() {
    let pages = files(Path::new(ROOT)).into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    check(pages, links, leads_somewhere);
}

#[test]
fn pages_that_the_sources_name_exist() {
    let readme = Path::new(ROOT).join("README.md");
    check(files(&Path::new(ROOT).join("src")), named_pages, |_, page| leads_somewhere(&readme, page));
}

#[test]
fn files_that_the_manual_names_exist() {
    let pages =
        files(&Path::new(ROOT).join("docs")).into_iter().filter(|path| path.extension().is_some_and(|ending| ending == "md"));
    check(pages, named_files, |_, path| Path::new(ROOT).join(path).exists());
}

#[test]
fn broken_links_are_found() {
    let page = "# A `b_c`, 0.1\n[a](a.md#b) ![c](c.png) [d](https://e.test) `[f](g)`\n```sh\n# h [i](j)\n```\n[k](#l)";
    assert_eq!(links(page), ["a.md#b", "c.png", "#l"]);
    assert_eq!(anchors(page), ["a-b_c-01"]);
    assert_eq!(named_pages("See docs/a-b.md. Or `docs/c.md#d`, not docs/ or other/docs/e.md"), ["docs/a-b.md", "docs/c.md#d"]);
    let readme = Path::new(ROOT).join("README.md");
    for (link, is_good) in [("#limits", true), ("#limit", false), ("docs/ring.md#limits", false), ("ring.md", false)] {
        assert_eq!(leads_somewhere(&readme, link), is_good, "{link}");
    }
}

fn check(files: impl IntoIterator<Item = PathBuf>, find: fn(&str) -> Vec<&str>, is_good: impl Fn(&Path, &str) -> bool) {
    let (mut count, mut broken) = (0, Vec::new());
    for file in files {
        for link in find(&read(&file)) {
            count += 1;
            if !is_good(&file, link) {
                broken.push(format!("{}: {link} does not exist", file.display()));
            }
        }
    }
    assert!(count > 0, "no link was found");
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

fn leads_somewhere(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
    target.exists() && (anchor.is_empty() || anchors(&read(&target)).iter().any(|known| known == anchor))
}

/// The targets of a page's relative links and pictures.
fn links(page: &str) -> Vec<&str> {
    let outside_code = prose(page).flat_map(|line| line.split('`').step_by(2));
    let targets = outside_code.flat_map(|text| text.split("](").skip(1)).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).collect()
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> Vec<String> {
    let titles = prose(page).filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    titles.map(|title| title.to_lowercase().replace(' ', "-").replace(|letter| !is_in_name(letter), "")).collect()
}

/// The pages that a source file names by their path from the root.
fn named_pages(source: &str) -> Vec<&str> {
    let words = source.split(|letter| !is_in_name(letter) && !"/.#".contains(letter));
    words.filter(|word| word.starts_with("docs/") && word.contains(".md")).map(|word| word.trim_end_matches('.')).collect()
}

/// The paths of the repository that a page names in backticks, without the arguments of a command.
fn named_files(page: &str) -> Vec<&str> {
    let quoted = prose(page).flat_map(super::architecture::quoted).filter_map(|text| text.split(' ').next());
    quoted.filter(|word| ["src/", "tests/", "benches/"].iter().any(|folder| word.starts_with(folder))).collect()
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || "-_".contains(letter)
}

/// The lines outside fenced blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2).flat_map(str::lines)
}

/// The files below a folder, without hidden ones and what tools have built or fetched.
fn files(folder: &Path) -> Vec<PathBuf> {
    let is_ours = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        !name.starts_with('.') && !["target", "node_modules"].contains(&&*name) && !path.join("CACHEDIR.TAG").exists()
    };
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).filter(is_ours);
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned()
}
