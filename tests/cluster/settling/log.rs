//! The default log of a member while others join, die, return and go.
//!
//! Lives here: that story. Not here: the log of a fixed list (`strangers`), start and stop (`node/process/log`).

use std::io::{BufRead, BufReader};
use std::sync::mpsc::channel;

use support::ring::{PORT, addresses, operate};

use super::WAIT;
use super::life;

/// Symptom: one killed node gave a warning from each core, its return another one, and a join none. Cause: each core logged its own links.
/// Cure: the node logs each change once.
#[test]
fn each_change_of_a_member_is_one_line() {
    let places = addresses(3);
    let options = ["--cores", "3", "--admin_port", "0", "--disable_tuning_hint"];
    let seed = format!("{}:{PORT}", places[0]);
    let mut first = life::start(&places[0], &[&options[..], &["--redundancy", "2"]].concat());
    let (log, (sender, lines)) = (BufReader::new(first.child.stderr.take().unwrap()), channel());
    std::thread::spawn(move || log.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    // Any line between two expected ones fails the test.
    let expect = |part: &str| {
        let mut lines = std::iter::from_fn(|| lines.recv_timeout(WAIT).ok());
        let line = lines.find(|line| !line.contains("cores share")).unwrap_or_else(|| panic!("no line has '{part}'"));
        assert!(line.contains(" INFO ") && line.contains(part), "'{part}' is not in: {line}");
    };
    let expect_of = |node: usize, change: &str| expect(&format!("member {}:{PORT} {change}", places[node]));
    let join = |node: usize| life::start(&places[node], &[&options[..], &["--join", &seed]].concat());
    let order = |words: &[&str]| {
        let (text, code) = operate(&seed, words);
        assert_eq!(code, 0, "{words:?}: {text}");
    };
    expect("started release");

    let _second = join(1);
    expect_of(1, "has joined the ring");
    let third = join(2);
    expect_of(2, "has joined the ring");
    order(&["wait", "settled", "60"]);

    drop(third);
    expect_of(2, "is unreachable: ");
    let third = join(2);
    expect_of(2, "is reachable again");
    order(&["wait", "settled", "60"]);

    order(&["leave", &format!("{}:{PORT}", places[1])]);
    expect_of(1, "has left the ring");
    order(&["wait", "settled", "60"]);

    drop(third);
    expect_of(2, "is unreachable: ");
    order(&["remove", &format!("{}:{PORT}", places[2]), "--force"]);
    expect_of(2, "was removed from the ring by an operator");
    support::signals::send(&first.child, libc::SIGTERM);
    expect("stopping: received SIGTERM");
}
