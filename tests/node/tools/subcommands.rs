//! The command lines of `pbcache ring` and `top`, the man page and the completions.
//!
//! Lives here: help, mistakes, spellings. Not here: the effect of orders (`cluster/operator`), the screen (`top`).

use std::process::Command;
use std::time::Duration;

use pbcache::node::options::table::ROWS;
use support::node::{Node, program};
use support::process::RunToEnd;
use support::wait::until_ok;

const ORDERS: [&str; 17] = [
    "status",
    "log",
    "wait",
    "leave",
    "shrink",
    "remove",
    "weight",
    "zone",
    "redundancy",
    "pace",
    "cancel",
    "copy",
    "pin",
    "unpin",
    "pins",
    "set",
    "settings",
];

/// Standard output and standard error of a command line that ends with this code.
#[track_caller]
fn run(line: &str, code: i32) -> String {
    let output = Command::new(program()).args(line.split(' ')).run_to_end();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {text}");
    text
}

#[test]
fn each_order_has_its_own_help() {
    let overview = run("ring", 0);
    for order in ORDERS {
        let help = run(&format!("ring {order} --help"), 0);
        assert!(help.split_whitespace().take(4).eq(["usage:", "pbcache", "ring", order]) && help.contains("--node"), "{help}");
        assert_eq!(run(&format!("ring help {order}"), 0), help);
        assert!(overview.contains(&format!("\n  {order} ")), "{overview}");
        assert_eq!(help.lines().chain(overview.lines()).find(|line| line.len() > 80), None);
    }
}

#[test]
fn options_stand_anywhere_and_mistakes_get_a_remedy() {
    let server = Node::start(&["--cores", "1", "--node_id", "-a"]);
    let node = server.address();
    let ring = |line: &str, code| run(&format!("ring --node {node} {line}"), code);
    for line in [
        &format!("status --node={node} --json --json"),
        &format!("--json=true status --cluster-name pbcache {node}"),
        "weight -a --plan 2 --json",
        "--json --plan --force zone -a -b",
        "wait --json ready 30",
    ] {
        assert!(ring(line, 0).starts_with('{'), "{line}");
    }
    for (line, sentence) in [
        ("stauts", "there is no command 'stauts'; did you mean status?"),
        ("leave --plna", "there is no option --plna; did you mean --plan?"),
        ("wait setled", "'setled' is not valid for <settled|ready>; did you mean settled?"),
        ("wait ready 5m", "'5m' is not valid for [SECONDS]; usage: pbcache ring wait settled|ready [SECONDS]"),
        ("weight", "an argument is missing; usage: pbcache ring weight [ID] N"),
        ("leave a b", "'b' is one argument too many; usage: pbcache ring leave [ID]"),
        ("leave --force=false", "--force takes no value; usage: pbcache ring leave [ID]"),
        ("leave --node", "--node needs a value"),
        ("--plan", "the command is missing; see `pbcache ring --help`"),
    ] {
        assert_eq!(ring(line, 2), format!("pbcache ring: {sentence}\n"));
    }
    assert!(run(&format!("top {node} --onec"), 2).ends_with("did you mean --once?\n"));
}

#[test]
fn a_plan_counts_one_item_in_the_singular() {
    let first = Node::start(&["--cores", "1"]);
    let node = first.address().to_string();
    let second = Node::start(&["--cores", "1", "--join", &node]);
    // The first node may not have heard of the second yet, and would be settled alone.
    run(&format!("ring --node {} wait settled", second.address()), 0);
    first.connect().ask("set k 0 0 1\r\nx\r\n", "STORED\r\n");
    // The plan counts from statistics, which the cores publish a moment later.
    until_ok(Duration::from_secs(30), || {
        let plans = [&first, &second].map(|server| run(&format!("ring --node {} leave --plan", server.address()), 0)).concat();
        if plans.contains("about 1 item moves (") { Ok(()) } else { Err(plans) }
    });
}

#[test]
fn man_page_and_completions_name_every_option_and_order() {
    for line in ["man", "completions bash", "completions zsh", "completions fish"] {
        let text = run(line, 0);
        for name in ROWS.iter().map(|row| row.name).chain(ORDERS).chain(["once", "plan"]) {
            assert!(text.contains(name), "{line} lacks {name}");
        }
    }
    assert!(!run("completions zsh", 0).contains("[:PORT]"), "a colon separates zsh's fields");
    assert!(run("completions fish", 0).contains("ring top import export man completions\" -l io"), "values are offered");
    assert!(run("completions csh", 2).contains("bash|zsh|fish"));
}

#[test]
fn bash_completes_options_values_and_orders() {
    let script = r#"source <("$0" completions bash); COMP_WORDS=(pbcache "$@"); COMP_CWORD=$#
        _pbcache pbcache "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#;
    for (typed, offered) in [
        ("--mem", "--memory_size --memory_file"),
        ("--io p", "pump"),
        ("ring re", "remove redundancy"),
        ("ring wait s", "settled"),
        ("top --o", "--once"),
    ] {
        let output = Command::new("bash").args(["-c", script, program()]).args(typed.split(' ')).run_to_end();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), offered, "{typed}");
    }
}
