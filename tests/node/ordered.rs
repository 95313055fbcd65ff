//! The commands of an ordered database on a lone node, and every other way to its keys.
//!
//! Lives here: the nodes for the stories, prefixes, refusals and full memory. Not here: rings (`cluster/ordered`), faults (`simulation`).

use pbcache::{Node, Ttl};
use serde_json::json;
use support::node::Node as NodeProcess;
use support::redis::Redis;
use support::stories::mix;
use support::stories::ordered::{self, connect, is_refused};
use support::wait::until;

const ORDERED: [&str; 8] = ["--cores", "2", "--database", "2=ordered", "--database", "3=ordered", "--ordered_prefix", "lock:"];

/// A node and its address.
fn start(options: &[&str]) -> (NodeProcess, String) {
    let server = NodeProcess::start(&[&ORDERED, options].concat());
    let node = server.address().to_string();
    (server, node)
}

#[test]
fn random_commands_are_answered_as_in_a_plain_database() {
    let (_server, node) = start(&[]);
    let (mut ordered, mut plain) = (connect(&node), Redis::connect(&node));
    mix::compare(&mut ordered, &mut plain, 1, 60);
    assert_eq!(mix::contents(&mut ordered), mix::contents(&mut plain));
}

#[test]
fn commands_transactions_and_scripts_keep_to_one_tag() {
    let (_server, node) = start(&[]);
    ordered::keys_of_one_tag_are_used_together(&node);
    ordered::a_transaction_fails_if_a_watched_key_was_written(&node, &node);
    ordered::a_script_runs_at_any_leader_and_publishes(&node, &node);
    ordered::a_script_that_takes_too_long_leaves_nothing(&node);
    ordered::walks_see_all_groups(&node, &node);
}

#[test]
fn clients_wait_for_ordered_keys() {
    let (_server, node) = start(&["--io", "epoll", "--conn_limit", "4000"]);
    ordered::waiters_are_served_in_their_order(&node, &node);
    ordered::readers_of_streams_are_woken(&node, &node);
    ordered::an_element_is_sent_or_stays(&node, &node);
    ordered::a_crowd_waits(&node, &node, std::env::var("ORDERED_WAITERS").map_or(150, |count| count.parse().unwrap()));
}

#[test]
fn a_name_with_the_prefix_is_one_key_through_all_doors() {
    let (server, node) = start(&[]);
    let (mut text, mut cache, mut ordered) = (server.connect(), Redis::connect(&node), connect(&node));
    text.ask("set lock:a 0 0 1\r\n1\r\nset plain 0 0 1\r\np\r\n", "STORED\r\nSTORED\r\n");
    text.ask("mg bG9jazph b k v\r\n", "VA 1 kbG9jazph b\r\n1\r\n");
    assert_eq!(cache.ask("INCR lock:a; MGET plain lock:a; MSET lock:b 3 {lock:b}c 4; HSET lock:h f v"), "2; p 2; OK; 1");
    assert_eq!(
        cache.ask("WATCH lock:b; MULTI; INCR lock:b; RPUSH {lock:b}l e; EXEC; BLPOP {lock:b}l 0"),
        "OK; OK; QUEUED; QUEUED; 4 1; {lock:b}l e"
    );
    assert_eq!(cache.call(&["EVAL", "return redis.call('incr', '{' .. KEYS[1] .. '}c')", "1", "lock:b"]), "5");
    let mut http = server.connect();
    http.send("GET /_/record/lock:h/f HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    assert!(http.read_to_end().ends_with(b"\r\n\r\nv"));
    assert_eq!(cache.ask("KEYS *; FLUSHALL; FLUSHDB"), "plain; OK; OK");
    text.ask("flush_all\r\nget lock:a plain\r\n", "OK\r\nVALUE lock:a 0 1\r\n2\r\nEND\r\n");
    assert_eq!(ordered.ask("KEYS *; MGET lock:b {lock:b}c"), "lock:a lock:b lock:h {lock:b}c; 4 5");
}

#[test]
fn no_other_way_leads_an_ordered_key_into_the_cache() {
    let (server, admin, _token) = crate::admin::api::start_with_token(&[&ORDERED[2..], &["--admin_keys"]].concat());
    let node = server.address().to_string();
    let (mut cache, mut ordered) = (Redis::connect(&node), connect(&node));
    assert_eq!(cache.ask("RPUSH list a; SELECT 1; SET lock:a v; SELECT 0; SET lock:{t} v"), "1; OK; OK; OK; OK");
    let mixed = [
        "RENAME list lock:a",
        "MSET lock:a 1 b 2",
        "SORT list STORE lock:a",
        "SORT list BY lock:*",
        "SORT list GET *",
        "WATCH list lock:a",
    ];
    // Many times, for a command that is a sample of the top keys does not take the way of plain requests.
    let later_key = ["MSET list 1 lock:a 2"; 50];
    for command in
        mixed.into_iter().chain(["UNWATCH; MULTI; SET b 1; SET lock:a 1; EXEC", "BLPOP list lock:a 0"]).chain(later_key)
    {
        is_refused(&mut cache, command, "CROSSSLOT");
    }
    assert_eq!(cache.ask("TYPE list"), "list");
    for command in ["MOVE list 2", "MOVE lock:{t} 1", "COPY list l DB 2", "SWAPDB 1 2", "SELECT 1; MOVE lock:a 0"] {
        is_refused(&mut cache, command, "ERR MOVE, COPY with DB and SWAPDB");
    }
    assert_eq!(cache.ask("FLUSHDB; SELECT 0"), "OK; OK");
    let set = "return redis.call('set', ARGV[1], 1)";
    let scripts = [
        [set, "list", "lock:a"],
        [set, "lock:{t}", "{t}"],
        ["redis.call('select', 2) return redis.call('set', KEYS[1], 1)", "list", ""],
    ];
    for [script, key, argument] in scripts {
        assert!(cache.call(&["EVAL", script, "1", key, argument]).starts_with("CROSSSLOT"), "{script} {key}");
    }
    for (command, start) in [
        ("JOB RUN j a", "ERR jobs"),
        ("JOB HOME a", "ERR jobs"),
        ("FLUSHALL", "ERR FLUSHALL leaves"),
        ("MULTI; FLUSHALL; EXEC", "ERR FLUSHALL leaves"),
        ("MULTI; FLUSHDB; EXEC", "ERR in strict order"),
        ("COPY a {a}b DB 0", "ERR COPY to another database"),
        ("SRANDMEMBER a -100000000", "ERR this count"),
        ("WAITAOF 0 1 0", "ERR WAITAOF"),
        ("CLIENT TRACKING ON; GET a", "ERR CLIENT TRACKING"),
        ("CLIENT TRACKING OFF; CLIENT TRACKING ON BCAST; GET a", "ERR CLIENT TRACKING"),
    ] {
        is_refused(&mut ordered, command, start);
    }
    assert_eq!(crate::admin::asking::get(admin, "/api/v1/key?key=lock:a").status, 400);
    let stored = crate::admin::api::post(admin, "actions/set", &json!({ "key": "lock:a", "value": "v" }));
    assert!(stored.status == 400 && stored.body.contains("ordered"), "{}", stored.body);
    assert_eq!((server.connect().stat("", "curr_items"), connect(&node).ask("KEYS *")), ("1".into(), "lock:{t}".into()));
}

#[test]
fn a_program_and_its_near_caches_see_the_ordered_key() {
    let node = Node::builder().option("database", "2=ordered").option("ordered_prefix", "lock:").start().unwrap();
    let (cache, near) = (node.client(), node.client().near::<u32>("lock:").build());
    for number in 1..4 {
        cache.set("lock:a", number.to_string(), Ttl::FOREVER).wait().unwrap();
        assert_eq!(cache.get("lock:a").wait().unwrap().map(|item| item.value), Some(number.to_string().into()));
        assert_eq!(near.get("lock:a").wait().unwrap().as_deref(), Some(&number));
    }
    assert_eq!(cache.call(["DBSIZE"]).wait().unwrap(), pbcache::Reply::Integer(0));
}

#[test]
fn rights_and_options_hold_for_ordered_keys() {
    let (_server, node) = start(&["-F", "-X"]);
    let mut client = connect(&node);
    is_refused(&mut client, "FLUSHDB", "ERR flushing is disabled");
    is_refused(&mut client, "SCAN 0", "ERR telling names");
    client.send("CLIENT REPLY OFF; DBSIZE; BLPOP q 0.001; SET a 1");
    assert_eq!(
        client.ask("CLIENT REPLY ON; WAIT 1 0; ACL SETUSER u on nopass ~a +@all -del; AUTH u any; GET a"),
        "OK; 0; OK; OK; 1"
    );
    for command in ["GET b", "MGET a {a}b", "BLPOP b 0", "WATCH b", "DEL a"] {
        is_refused(&mut client, command, "NOPERM");
    }
    assert!(client.call(&["EVAL", "return redis.call('del', KEYS[1])", "1", "a"]).contains("permission"));
}

/// Symptom: a node stayed full when its keys had ended. Cause: they shared their segments with living ones. Cure: each group is crawled.
#[test]
#[ignore = "slow"]
fn a_full_node_refuses_what_adds_and_takes_what_frees() {
    let (server, node) = start(&["--ordered_memory", "16"]);
    let (mut client, value) = (connect(&node), "v".repeat(4000));
    assert_eq!(client.ask("RPUSH q a b; HSET lock me 1"), "2; 1");
    // With an expiry, so that a nearer one leaves the item where it lies.
    let sets =
        |round| (0..50).map(|number| format!("SET {{{round}}}{number} {value} PX 99999999")).collect::<Vec<_>>().join("; ");
    let rounds = (0..200).take_while(|round| !client.ask(&sets(*round)).contains("OOM")).count();
    assert!((55..200).contains(&rounds), "{rounds}");
    for command in ["RPUSH q c", "INCR n", "MULTI; DEL {n}; SET n 1; EXEC", "EVAL return(redis.call('set',KEYS[1],1)) 1 n"] {
        is_refused(&mut client, command, "OOM");
    }
    server.connect().ask("set lock:a 0 0 1\r\n1\r\n", "SERVER_ERROR out of memory storing object\r\n");
    let unlock = "if redis.call('hincrby', KEYS[1], 'me', -1) == 0 then return redis.call('del', KEYS[1]) end";
    assert_eq!(client.call(&["EVAL", unlock, "1", "lock"]), "1");
    assert_eq!(client.ask("LPOP q; BLPOP q 0; DEL {0}1"), "a; q b; 1");
    for round in 0..rounds {
        client.ask(&(0..50).step_by(2).map(|number| format!("PEXPIRE {{{round}}}{number} 50")).collect::<Vec<_>>().join("; "));
    }
    until(|| (rounds + 1..=rounds + 10).all(|round| !client.ask(&sets(round)).contains("OOM")));
}
