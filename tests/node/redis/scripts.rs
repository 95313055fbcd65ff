//! Scripts that are endless, greedy or hostile.
//!
//! The law: such a script ends, its client is told, and the next script notices nothing.
//!
//! Lives here: that law, and the table of known scripts. Not here: single answers (`data/transcripts/resp/scripts`), where scripts run (`placing`),
//! random scripts (`differential`).

use support::node::Node;
use support::ports::free_ports;
use support::redis::Redis;
use support::wait::until;

use super::core_of;
use crate::admin::api::{post, start_with_token};
use crate::admin::asking::get;
use crate::admin::{self, sample};

/// Runs each script, expects these words in its answer, and then runs one that uses what they may have spoilt.
fn survives(server: &Node, words: &str, scripts: &[&str]) {
    const HARMLESS: &str = "redis.call('set', KEYS[1], ('%d'):format(#ARGV)) \
        return {redis.call('get', KEYS[1]), cjson.encode({{1}}), string.len('ab'), tostring(rawget(_G, 'x')), math.floor(1.5)}";
    let mut client = server.redis();
    for script in scripts {
        let answer = client.call(&["EVAL", script, "0"]);
        assert!(answer.contains(words), "{script}: {answer:.300}");
        assert_eq!(client.call(&["EVAL", HARMLESS, "1", "k"]), "0 [[1]] 2 nil 1", "after {script}");
    }
}

#[test]
#[ignore = "slow"]
fn an_endless_script_ends_wherever_it_loops() {
    const SCRIPTS: &[&str] = &[
        "while true do pcall(function() while true do end end) end",
        "xpcall(function() while true do end end, function() while true do end end)",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "local function f(n) if n > 0 then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(50)",
        "while true do redis.pcall('get', 'k') end",
        "return ('a'):rep(200):find(('.-'):rep(20) .. 'b')",
        "return ('('):rep(1e6):gsub('%b()', '')",
        "local t, s = {}, ('\\0'):rep(1e6) for i = 1, 1e5 do t[i] = s end table.sort(t)",
        "local t = {} for i = 1, 60 do t = {[t] = table.foreach, [{[t] = table.foreach}] = table.foreach} end table.foreach(t, table.foreach)",
        "while true do loadstring('return ' .. ('a and '):rep(60000) .. 'a') end",
    ];
    // Each takes a second, so they run side by side.
    std::thread::scope(|scope| {
        for scripts in SCRIPTS.chunks(4) {
            let server = Node::start(&["--cores", "1", "--script_seconds", "1"]);
            scope.spawn(move || survives(&server, "longer than --script_seconds", scripts));
        }
    });
}

#[test]
fn a_greedy_script_ends_and_its_memory_is_free_again() {
    let (server, port) = admin::start(&["--cores", "1", "--script_memory", "4"]);
    let greedy = [
        "local s = 'x' while true do s = s .. s end",
        "local t = {} for i = 1, 1e9 do t[i] = {} end",
        "return ('x'):rep(2^31 - 1)",
        "return (('x'):rep(1e4):gsub('.', ('y'):rep(1e4)))",
        "local s = ('x'):rep(1e5) while true do redis.call('publish', 'c', s) end",
    ];
    survives(&server, "more memory than --script_memory", &greedy);
    assert_eq!(sample(&get(port, "/metrics").body, "pbcache_scripts_ended_total", "out_of_memory"), greedy.len() as f64);
    survives(&server, "longer than --script_memory", &["local t = {('x'):rep(999)} for i = 1, 60 do t = {t, t} end return t"]);
    let words = "local t, s = {}, ('x'):rep(5e5) for i = 1, 7000 do t[i] = s end redis.call('rpush', 'l', unpack(t))";
    survives(&server, "exceeds maximum", &[words]);
    let full = "local c, t = coroutine.create(function() end), {} \
        pcall(function() while true do t = {t} end end) coroutine.resume(c, unpack({}, 1, 7000)) error('no memory')";
    survives(&server, "memory", &[full]);
    // Garbage is no greed, even beside much that is kept.
    let wasteful = "local kept = {} for i = 1, 250 do kept[i] = ('k'):rep(1e4) .. i end \
        for i = 1, 1e5 do local waste = {i, i} end return 'done'";
    survives(&server, "done", &[wasteful]);
}

#[test]
fn a_hostile_script_changes_nothing_for_the_next() {
    let server = Node::start(&["--cores", "1"]);
    let writers = [
        "x = 1",
        "string.len = nil",
        "redis.call = nil",
        "rawset(_G, 'x', 1)",
        "rawset(cjson, 'encode', 1)",
        "table.insert(math, 1)",
        "setmetatable(_G, nil)",
        "getmetatable(_G).__index = {}",
        "getmetatable('').__index.format = nil",
        "rawget(_G, 'string').len = nil",
        "loadstring('x = 1')()",
    ];
    survives(&server, "Attempt to modify a readonly table", &writers);
    let absent =
        ["getfenv()", "setfenv(1, {})", "load()", "dofile()", "newproxy()", "io.open()", "debug.sethook()", "require()"];
    survives(&server, "nonexistent global variable", &absent);
    survives(&server, "only texts", &["return select(2, loadstring(string.dump(function() end)))", "\x1bLuaQ"]);
    survives(&server, "too many results", &["return unpack({}, -2^31, 2^31 - 1)"]);
    survives(&server, "out of bounds", &["table.insert({}, -2^31, 1)"]);
    survives(&server, "done", &["cjson.encode_max_depth(1) collectgarbage('stop') return (''):rep(2^31 - 1) .. 'done'"]);
    survives(&server, "changed KEYS", &["local _, t = pairs(KEYS) t[1] = 'other' return redis.call('get', KEYS[1])"]);
}

#[test]
fn a_deep_script_ends_before_the_stack_of_its_thread() {
    let server = Node::start(&["--cores", "1"]);
    let deep = [
        "local function f() return 1 + f() end f()",
        "local function f() return (('a'):gsub('a', f)) end f()",
        "local function f() coroutine.wrap(f)() end f()",
        "local function f() table.sort({1, 2}, f) end f()",
        "local t = {} for i = 1, 999 do t = {t} end local function f() cjson.encode(t) return (('a'):gsub('a', f)) end f()",
    ];
    survives(&server, "stack overflow", &deep);
    survives(&server, "pattern too complex", &["return ('a'):rep(1e5):find(('a?'):rep(1e5))"]);
    survives(&server, "too many syntax levels", &[&format!("return {}1", "(".repeat(100_000))]);
    survives(&server, "reached lua stack limit", &["local t = {} t[1] = t return t"]);
}

/// Starts a script on the key `k` at a node with two cores. Returns its client, and one of the other core.
fn start_script(shard_ports: u16, script: &str) -> [Redis; 2] {
    let core = core_of("k");
    let [mut runner, mut other] = [core, 1 - core].map(|core| Redis::connect(&format!("127.0.0.1:{}", shard_ports + core)));
    assert_eq!(other.ask("CONFIG SET busy-reply-threshold 1; SCRIPT KILL"), "OK; NOTBUSY No scripts in execution right now.");
    runner.send_words(&["EVAL", script, "1", "k"]);
    [runner, other]
}

#[test]
fn a_script_that_has_not_written_is_killed_from_another_core() {
    let ports = free_ports(2);
    let _server = Node::start(&["--cores", "2", "--shard_ports", &ports.to_string()]);
    let [mut runner, mut other] = start_script(ports, "redis.call('get', KEYS[1]) while true do end");
    until(|| other.ask("SCRIPT KILL") == "OK");
    assert!(runner.answer().starts_with("ERR Script killed by user with SCRIPT KILL... script: "));
    assert_eq!(other.ask("GET k"), "nil");
}

/// Symptom: half of the new connections hung, so `redis-cli SCRIPT KILL` worked by luck. Cause: the kernel gave them to the listener of
/// the script's core. Cure: the other cores accept for it.
#[test]
fn every_new_connection_is_answered_during_an_endless_script() {
    for io in ["auto", "epoll"] {
        let ports = free_ports(2);
        let (server, port, _token) = start_with_token(&["--io", io, "--shard_ports", &ports.to_string()]);
        let [mut runner, mut other] = start_script(ports, "redis.call('set', KEYS[1], 'kept') while true do end");
        until(|| other.ask("SCRIPT KILL").starts_with("UNKILLABLE"));
        let mut newcomers = [(); 24].map(|()| server.redis());
        newcomers.iter_mut().for_each(|client| assert!(client.ask("SCRIPT KILL").starts_with("UNKILLABLE")));
        assert_eq!(post(port, "actions/kill_scripts", &serde_json::json!({})).status, 200);
        assert!(runner.answer().contains("executed in part"));
        newcomers.iter_mut().for_each(|client| assert_eq!(client.ask("GET k"), "kept"));
        (0..24).for_each(|_| assert_eq!(server.redis().ask("PING"), "PONG"));
    }
}

#[test]
fn a_script_that_has_written_makes_its_core_busy_until_an_operator_ends_it() {
    let ports = free_ports(2);
    let (_server, port, _token) = start_with_token(&["--shard_ports", &ports.to_string()]);
    let [mut runner, mut other] = start_script(ports, "redis.call('set', KEYS[1], 'kept') while true do end");
    until(|| other.ask("SCRIPT KILL").starts_with("UNKILLABLE"));
    for words in [&["GET", "k"][..], &["LLEN", "k"], &["EVAL", "return redis.call('get', 'k')", "0"]] {
        assert!(other.call(words).starts_with("BUSY Redis is busy running a script."), "{words:?}");
    }
    // A command that is refused for one key writes none.
    let free = super::key_of(1 - core_of("k"));
    assert_eq!(other.ask(&format!("MSET {free} 1 {free} 2")), "OK");
    for command in [format!("MSET {free} 3 k 3"), format!("MSET k 3 {free} 3"), format!("DEL {free} k {free}")] {
        assert!(other.ask(&command).starts_with("BUSY"), "{command}");
        let answers = other.ask(&format!("{command}; GET {free}"));
        assert!(answers.starts_with("BUSY") && answers.ends_with("; 2"), "{command}: {answers}");
        other.send(&format!("CLIENT REPLY OFF; {command}; CLIENT REPLY ON; GET {free}"));
        assert_eq!([other.answer(), other.answer()], ["OK", "2"], "{command} without a reply");
    }
    assert_eq!(post(port, "actions/kill_scripts", &serde_json::json!({})).status, 200);
    assert!(runner.answer().contains("executed in part"));
    assert_eq!(runner.ask("GET k"), "kept");
    assert_eq!(other.ask("GET k"), "kept");
    assert_eq!(post(port, "actions/kill_scripts", &serde_json::json!({})).status, 409);
}

#[test]
fn scripts_that_are_loaded_or_in_use_outlast_a_flood_of_others() {
    let server = Node::start(&["--cores", "1"]);
    let mut client = server.redis();
    let loaded = client.call(&["SCRIPT", "LOAD", "return 'loaded'"]);
    let [used, idle] = ["return 'used'", "return 'idle'"].map(|text| {
        client.call(&["EVAL", text, "0"]);
        client.call(&["EVAL", "return redis.sha1hex(ARGV[1])", "0", text])
    });
    for number in 0..1600 {
        assert_eq!(client.call(&["EVAL", &format!("return {number}"), "0"]), number.to_string());
        assert_eq!(client.ask(&format!("EVALSHA {used} 0")), "used");
    }
    assert_eq!(client.ask(&format!("SCRIPT EXISTS {loaded} {used} {idle}")), "1 1 0");
    assert!(client.ask("INFO memory").contains("number_of_cached_scripts:501\r\n"));
    let long = |bytes: usize| format!("return 1{}", " ".repeat(bytes - 8));
    let server = Node::start(&["--cores", "1", "--max_item_size", "2m"]);
    assert_eq!(server.redis().call(&["EVAL", &long(1 << 20), "0"]), "1");
    assert!(server.redis().call(&["EVAL", &long((1 << 20) + 1), "0"]).starts_with("ERR a script may be 1 MiB long"));
}

#[test]
fn a_script_that_fails_keeps_its_writes_and_their_events() {
    let server = Node::start(&["--cores", "1"]);
    let [mut client, mut listener] = [(); 2].map(|()| server.redis());
    assert_eq!(client.ask("CONFIG SET notify-keyspace-events KA"), "OK");
    assert_eq!(listener.ask("PSUBSCRIBE *"), "psubscribe * 1");
    let script = "redis.call('set', KEYS[1], 'v') redis.call('publish', 'news', 'm') redis.call('lpop', KEYS[1])";
    assert!(client.call(&["EVAL", script, "1", "k"]).starts_with("WRONGTYPE"));
    assert_eq!([listener.answer(), listener.answer()], ["pmessage * __keyspace@0__:k set", "pmessage * news m"]);
    assert_eq!(client.ask("GET k"), "v");
}

#[test]
fn a_script_has_the_rights_of_its_user() {
    let server = Node::start(&["--cores", "2"]);
    let mut client = server.redis();
    assert_eq!(client.ask("ACL SETUSER ann on >secret ~own* +@scripting +set; AUTH ann secret"), "OK; OK");
    let mut eval = |script: &str| client.call(&["EVAL", script, "1", "own", "foreign"]);
    assert_eq!(eval("return {redis.call('set', KEYS[1], 1), #ARGV}"), "OK 1");
    assert_eq!(eval("return {redis.acl_check_cmd('set', 'own', 1), redis.acl_check_cmd('set', ARGV[1], 1)}"), "1 nil");
    for script in ["redis.call('set', ARGV[1], 1)", "redis.call('del', KEYS[1])", "redis.call('select', 1)"] {
        assert!(eval(script).starts_with("ERR ACL failure in script: "), "{script}");
    }
    assert_eq!(server.redis().ask("MGET own foreign"), "1 nil");
}

#[test]
fn a_script_waits_for_nothing_and_may_send_thousands_of_words() {
    let server = Node::start(&["--cores", "1"]);
    let waits = "return {redis.call('blpop', 'none', 0), redis.call('wait', 1, 0), redis.call('waitaof', 0, 1, 0)}";
    survives(&server, "nil 0 0 0", &[waits]);
    survives(&server, "7999", &["local t = {} for i = 1, 7999 do t[i] = i end return redis.call('lpush', 'l', unpack(t))"]);
}
