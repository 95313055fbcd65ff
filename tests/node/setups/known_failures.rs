//! Compares the results of a checker with `tests/data/known-failures.txt`, whose head explains the format.
//!
//! Lives here: the list's rules. Not here: cases that do not apply to a set-up, which their checker leaves out.

use std::collections::HashSet;

use support::setups::Setup;

use super::runs_all;

/// The length of the list. Lower it with each line that goes, and never raise it.
const FAILURES_COUNT: usize = 6;

const PATH: &str = "tests/data/known-failures.txt";
const CHECKERS: [&str; 3] = ["transcripts", "differential", "histories"];

/// The results of one checker in one set-up.
pub struct Verdict {
    known: Vec<KnownFailure>,
    cases: HashSet<String>,
    complaints: Vec<String>,
}

struct KnownFailure {
    setup: String,
    checker: String,
    case: String,
    /// The case may also pass.
    is_race: bool,
    /// A part of the failure's message, so that the line excuses no other failure of its case.
    symptom: String,
}

impl Verdict {
    pub fn new(setup: &Setup, checker: &str) -> Self {
        assert!(CHECKERS.contains(&checker));
        Self::with(read().into_iter().filter(|known| known.setup == setup.name && known.checker == checker).collect())
    }

    fn with(known: Vec<KnownFailure>) -> Self {
        Self { known, cases: HashSet::new(), complaints: Vec::new() }
    }

    /// Notes that a case exists, and tells whether it runs this time.
    pub fn selects(&mut self, case: &str, is_in_share: bool) -> bool {
        assert!(self.cases.insert(case.into()), "two cases are named {case}");
        match std::env::var("PBCACHE_CASE") {
            Ok(text) => case.contains(&text),
            Err(_) => runs_all() || is_in_share || self.known.iter().any(|known| known.case == case && !known.is_race),
        }
    }

    pub fn record(&mut self, case: &str, result: Result<(), String>) {
        let complaint = match (self.known.iter().find(|known| known.case == case), result) {
            (None, Err(failure)) => format!("{case} fails: {failure}"),
            (Some(known), Ok(())) if !known.is_race => format!("{case} passes: remove this line from {PATH}"),
            (Some(known), Err(failure)) if !failure.contains(&known.symptom) => {
                format!("{case} fails without its known symptom `{}`: {failure}", known.symptom)
            }
            (Some(_), Err(failure)) => return println!("known: {case}: {failure}"),
            (_, Ok(())) => return,
        };
        // Printed at once, because a later case may panic.
        println!("{complaint}");
        self.complaints.push(complaint);
    }

    #[track_caller]
    pub fn finish(self) {
        let complaints = self.into_complaints();
        let first_lines: Vec<&str> = complaints.iter().filter_map(|complaint| complaint.lines().next()).collect();
        assert!(complaints.is_empty(), "PBCACHE_CASE=NAME repeats one of these:\n{}", first_lines.join("\n"));
    }

    fn into_complaints(mut self) -> Vec<String> {
        let strays = self.known.iter().filter(|known| !self.cases.contains(&known.case));
        self.complaints.extend(strays.map(|known| format!("{} is no case: remove this line from {PATH}", known.case)));
        self.complaints
    }
}

fn read() -> Vec<KnownFailure> {
    let text = std::fs::read_to_string(format!("{}/{PATH}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| parse(line).unwrap_or_else(|| panic!("{PATH}: malformed line: {line}"))).collect()
}

fn parse(line: &str) -> Option<KnownFailure> {
    let fields: Vec<&str> = line.split('|').map(str::trim).collect();
    let [setup, checker, case, when @ ("always" | "race"), symptom, _reason] = fields[..] else { return None };
    let is_valid = Setup::named(setup).is_some() && CHECKERS.contains(&checker) && !fields.contains(&"");
    is_valid.then(|| KnownFailure {
        setup: setup.into(),
        checker: checker.into(),
        case: case.into(),
        is_race: when == "race",
        symptom: symptom.into(),
    })
}

#[test]
fn the_list_only_shrinks() {
    let list = read();
    assert!(list.len() <= FAILURES_COUNT, "{PATH} may not grow: mend the new failure");
    assert_eq!(list.len(), FAILURES_COUNT, "{PATH} has shrunk: lower FAILURES_COUNT");
    let cases: HashSet<_> = list.iter().map(|known| [&known.setup, &known.checker, &known.case]).collect();
    assert_eq!(cases.len(), list.len(), "{PATH} names a case twice");
}

#[test]
fn a_line_excuses_only_its_own_failure() {
    let judge = |when: &str, case: &str, result: Result<(), &str>| {
        let mut verdict = Verdict::with(vec![parse(&format!("pool | histories | listed | {when} | torn | why")).unwrap()]);
        verdict.selects(case, true);
        verdict.record(case, result.map_err(String::from));
        verdict.into_complaints().join("\n")
    };
    assert!(judge("always", "listed", Ok(())).starts_with("listed passes: remove this line"));
    assert_eq!(judge("race", "listed", Ok(())), "");
    for when in ["always", "race"] {
        assert_eq!(judge(when, "listed", Err("a torn read")), "");
        assert!(judge(when, "listed", Err("closed")).starts_with("listed fails without its known symptom"));
        assert!(judge(when, "other", Err("a torn read")).starts_with("other fails"));
        assert!(judge(when, "other", Ok(())).starts_with("listed is no case"));
    }
}

#[test]
fn a_line_needs_a_setup_a_checker_a_symptom_and_a_reason() {
    let line = "pool | histories | listed | race | torn | why";
    assert!(parse(line).is_some());
    ["pool", "histories", "race"].iter().for_each(|field| assert!(parse(&line.replace(field, "other")).is_none()));
    ["listed", "torn", "why", "| why"].iter().for_each(|field| assert!(parse(&line.replace(field, "")).is_none()));
}
