//! `ACL` beside redis-server: the same rules give the same verdicts and the same errors.

use std::net::TcpStream;
use std::process::{Command, Stdio};

use support::ports::free_port;
use support::skip;
use support::wait::until;

use super::*;

/// A Redis and a node without users, and a client of each.
fn both() -> Option<[(Node, Client); 2]> {
    let port = free_port();
    let arguments = ["--save", "", "--bind", "127.0.0.1", "--port", &port.to_string()];
    let Ok(child) = Command::new("redis-server").args(arguments).stdout(Stdio::null()).spawn() else {
        skip::because("redis-server is not installed");
        return None;
    };
    let servers = [Node::new(child, port), Node::start(&["--cores", "1"])];
    until(|| TcpStream::connect(servers[0].address()).is_ok());
    Some(servers.map(|server| {
        let client = server.connect();
        (server, client)
    }))
}

#[test]
#[ignore = "needs redis-server"]
fn every_command_has_the_verdicts_of_redis() {
    let Some([(_redis, mut theirs), (_node, mut ours)]) = both() else { return };
    let categories = say(&mut theirs, "ACL CAT");
    assert_eq!(say(&mut ours, "ACL CAT"), categories);
    let by_category = categories.trim_matches(['[', ']']).split(", ").map(|category| format!("~* &* +@{category}"));
    let by_key = ["%R~*", "%W~*", "~1", "~1 %R~2", "~1 %W~2", "~2 %R~1", "~2 %W~1", "~* &1", "~1 (~2 +@all)"];
    let mut differences = Vec::new();
    for rules in by_category.chain(by_key.map(|keys| format!("+@all {keys}"))) {
        let mut ask = |request: String| [say(&mut theirs, &request), say(&mut ours, &request)];
        assert_eq!(ask(format!("ACL SETUSER ann reset {rules}")), ["OK", "OK"]);
        for command in commands().iter().filter(|(name, _)| !DIFFERENT.contains(&name.as_str())) {
            let request = shortest(command);
            // The last argument of the second form is another key, or no key.
            let second = request.strip_suffix(" 1 1").map(|front| format!("{front} 1 2"));
            for request in [Some(request), second].into_iter().flatten() {
                let [expected, verdict] = ask(format!("ACL DRYRUN ann {request}"));
                if !expected.starts_with("-ERR") && (expected == "OK") != (verdict == "OK") {
                    differences.push(format!("{request} with {rules}: {verdict}"));
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

/// Three commands that are always refused and so have no keys here, and one whose lone key Redis 7.0 overlooks.
const DIFFERENT: &[&str] = &["migrate", "pfdebug", "restore-asking", "pfmerge"];

#[test]
#[ignore = "needs redis-server"]
fn wrong_rules_have_the_errors_of_redis() {
    let Some([(_redis, mut theirs), (_node, mut ours)]) = both() else { return };
    let rules =
        "nonsense|+nosuch|+@nosuch|-get,x|+config,nosuch|+get,|%X~a|%RR~a|~* ~a|&* &a|(~a|(on)|(+get +nosuch)|on (~a +get) >x";
    let changes = rules.split('|').map(|rules| format!("ACL SETUSER ann {}", rules.replace(',', "|")));
    let others = [
        "ACL USERS",
        "ACL WHOAMI",
        "ACL GETUSER nobody",
        "ACL DELUSER default",
        "ACL DELUSER ann nobody ann",
        "ACL DRYRUN nobody get a",
        "ACL DRYRUN default nosuch",
        "ACL DRYRUN default get",
        "ACL CAT nosuch",
        "ACL CAT a b",
        "ACL GENPASS 0",
        "ACL GENPASS x",
        "ACL LOG",
        "ACL LOG x",
        "ACL LOG RESET",
        "ACL NOSUCH",
    ];
    for request in changes.chain(others.map(String::from)) {
        assert_eq!(say(&mut ours, &request), say(&mut theirs, &request), "{request}");
    }
    assert_eq!([say(&mut ours, "ACL GENPASS").len(), say(&mut ours, "ACL GENPASS 5").len()], [64, 2]);
}
