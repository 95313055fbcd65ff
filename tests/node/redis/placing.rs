//! Scripts on a lone node, wherever their keys lie.
//!
//! Lives here: nodes for the stories, and what only a lone node has. Not here: rings (`cluster/scripts`), the interpreter.

use support::node::Node;
use support::stories::scripts::{BUILT_TRANSFER, Stage, eval};
use support::wait::until;

use crate::disk::folder::{Site, array};

#[test]
#[ignore = "slow"]
fn scripts_are_atomic_on_one_core_on_four_and_in_a_database_that_is_together() {
    for (cores, database) in [("1", 0), ("4", 0), ("4", 1)] {
        println!("--cores {cores}, database {database}");
        let server = Node::start(&["--cores", cores, "--database", "1=together"]);
        Stage { nodes: &[server.address().to_string()], database }.tell_all();
    }
}

/// Symptom: a script with the flag `no-writes` waited for the end of `CLIENT PAUSE WRITE`. Cause: only the command's name was looked at.
/// Cure: the first line of its text is too.
#[test]
fn a_script_with_the_flag_no_writes_passes_a_pause_of_writes() {
    let server = Node::start(&["--cores", "2"]);
    let [mut admin, mut reader, mut writer] = [(); 3].map(|()| server.redis());
    let script = "#!lua flags=no-writes\nreturn redis.call('exists', KEYS[1])";
    let sha = admin.call(&["SCRIPT", "LOAD", script]);
    assert_eq!(admin.ask("CLIENT PAUSE 600000 WRITE"), "OK");
    writer.send_words(&["EVAL", "#!lua\nreturn redis.call('incr', KEYS[1])", "1", "k"]);
    until(|| admin.ask("INFO clients").contains("blocked_clients:1"));
    assert_eq!(eval(&mut reader, script, &["k"], &[]), "0");
    assert_eq!(reader.ask(&format!("EVALSHA {sha} 1 k; MULTI; EVALSHA {sha} 1 k; EXEC")), "0; OK; QUEUED; 0");
    assert_eq!(admin.ask("CLIENT UNPAUSE"), "OK");
    assert_eq!(writer.answer(), "1");
}

/// Runs until it is killed, with a list of its own that it has not named.
const ENDLESS: &str = "redis.call('llen', ARGV[1] .. 'jobs') redis.call('pubsub', 'numpat') while true do end";

/// A long list is away from its core while a script has it. An open script in place must not find it empty.
#[test]
fn a_script_that_is_killed_gives_its_keys_back_and_holds_up_no_other_key() {
    let server = Node::start(&["--cores", "1"]);
    let [mut endless, mut reader, mut other] = [(); 3].map(|()| server.redis());
    assert_eq!(other.ask(&format!("RPUSH q:jobs{}", " job".repeat(5000))), "5000");
    endless.send_words(&["EVAL", ENDLESS, "0", "q:"]);
    let running = server.cpu_time() + std::time::Duration::from_millis(50);
    until(|| server.cpu_time() > running);
    reader.send_words(&["EVAL", "return redis.call('llen', ARGV[1] .. 'jobs')", "0", "q:"]);
    assert_eq!(eval(&mut other, "return redis.call('incr', KEYS[1])", &["free"], &[]), "1");
    until(|| other.ask("SCRIPT KILL") == "OK");
    assert!(endless.answer().contains("killed"));
    assert_eq!(reader.answer(), "5000");
}

#[test]
fn a_full_node_refuses_a_script_before_its_first_write_and_lets_a_queue_shrink() {
    let server = Node::start(&["--cores", "2", "--memory_size", "16", "--database", "0=keep"]);
    let mut client = server.redis();
    assert_eq!(client.ask(&format!("RPUSH q:wait{}", " job".repeat(5000))), "5000");
    let add = "return redis.call('set', ARGV[1] .. ARGV[2], string.rep('x', 20000))";
    assert!((0..2000).any(|key| eval(&mut client, add, &[], &["q:", &key.to_string()]).starts_with("OOM")), "never full");
    let take =
        "redis.call('set', ARGV[1] .. 'taken', redis.call('lpop', ARGV[1] .. 'wait') .. string.rep('x', 30000)) return 1";
    assert_eq!(eval(&mut client, take, &[], &["q:"]), "1");
    assert_eq!(client.ask("LLEN q:wait; STRLEN q:taken"), "4999; 30003");
    let greedy = "redis.call('lpop', ARGV[1]) while true do redis.call('rpush', ARGV[1], string.rep('x', 10000)) end";
    let answer = eval(&mut client, greedy, &[], &["q:wait"]);
    assert!(answer.starts_with("OOM") || answer.contains("exceeds"), "{answer}");
    assert_eq!(client.ask("DEL q:wait"), "1");
}

#[test]
fn a_script_may_not_copy_the_whole_node() {
    // On the engines of sleeping cores it would need no copies.
    let server = Node::start(&["--cores", "2", "--memory_size", "200", "--crossing", "read"]);
    let mut client = server.redis();
    (0..80).for_each(|key| assert_eq!(client.ask(&format!("SETRANGE big{key} 999999 x")), "1000000"));
    let answer = eval(&mut client, "for key = 0, 79 do redis.call('strlen', 'big' .. key) end", &[], &[]);
    assert!(answer.contains("more than 64 MiB"), "{answer}");
    assert_eq!(client.ask("STRLEN big0; STRLEN big79"), "1000000; 1000000");
}

#[test]
fn a_client_hears_of_the_keys_that_its_script_has_read() {
    for cores in ["1", "2"] {
        let server = Node::start(&["--cores", cores]);
        let mut client = server.connect();
        client.send("HELLO 3\r\nCLIENT TRACKING ON\r\n");
        client.lines_until("+OK");
        client.ask(array("EVAL return(redis.call('strlen','q:'..ARGV[1])) 0 meta"), ":0\r\n");
        assert_eq!(server.redis().ask("SET q:meta x"), "OK");
        client.expect(">2\r\n$10\r\ninvalidate\r\n*1\r\n$6\r\nq:meta\r\n");
    }
}

#[test]
fn a_pause_of_writes_holds_back_a_script_but_not_one_that_only_reads() {
    let server = Node::start(&["--cores", "2"]);
    let (mut writer, mut other) = (server.redis(), server.redis());
    assert_eq!(other.ask("CLIENT PAUSE 60000 WRITE"), "OK");
    writer.send_words(&["EVAL", BUILT_TRANSFER, "0", "n", "1", "2"]);
    (0..20).for_each(|_| assert_eq!(other.call(&["EVAL_RO", "return redis.call('get', 'n' .. 2)", "0"]), "nil"));
    assert_eq!(other.ask("CLIENT UNPAUSE"), "OK");
    assert_eq!([writer.answer(), other.ask("GET n2")], ["1", "1"]);
}

#[test]
fn what_a_script_has_acknowledged_outlives_a_crash() {
    let (site, options) = (Site::new(), "--durability always --database 1=together");
    let push = "redis.call('rpush', ARGV[1] .. 'jobs', string.rep('x', 2000)) return redis.call('incr', ARGV[1] .. 'id')";
    for life in 0..2 {
        let run = site.start(options);
        let mut client = run.server.redis();
        until(|| client.ask("GET none") == "nil");
        for database in 0..2 {
            let expected = format!("OK; {0}; {0}", 30 * life);
            assert_eq!(client.ask(&format!("SELECT {database}; LLEN q:jobs; INCRBY q:id 0")), expected);
            (1..=30).for_each(|id| assert_eq!(eval(&mut client, push, &[], &["q:"]), (30 * life + id).to_string()));
        }
    }
}
