//! Stories of scripts that hold wherever their keys lie: on one core, on several, or in a ring.
//!
//! Each story gets the addresses of all nodes, and the number of a database.
//!
//! Lives here: the stories. Not here: the nodes (`node/placing`, `cluster/scripts`), what a script may say (`node/scripts`).

use crate::redis::Redis;
use crate::wait::until;

/// Where a story is told.
#[derive(Clone, Copy)]
pub struct Stage<'a> {
    pub nodes: &'a [String],
    pub database: u8,
}

impl Stage<'_> {
    /// A client of one node after the other.
    pub fn client(&self, number: usize) -> Redis {
        let mut client = Redis::connect(&self.nodes[number % self.nodes.len()]);
        assert_eq!(client.ask(&format!("SELECT {}", self.database)), "OK");
        client
    }

    /// All stories, each on an empty database.
    pub fn tell_all(self) {
        let stories = [transfers_stay_exact, long_collections_stay_where_they_are, walks_see_the_script, transactions_hold];
        for story in
            stories.into_iter().chain([others_hear_of_a_script, sort_reads_by_patterns].map(|story| story as fn(Stage)))
        {
            story(self);
            assert_eq!(self.client(0).ask("FLUSHDB"), "OK");
        }
    }
}

pub fn eval(client: &mut Redis, script: &str, keys: &[&str], arguments: &[&str]) -> String {
    client.call(&[&["EVAL", script, &keys.len().to_string()], keys, arguments].concat())
}

/// Moves one unit between two accounts by reading and writing, so that any command in between would be lost.
pub const NAMED_TRANSFER: &str = "local from, to = redis.call('get', KEYS[1]) or 0, redis.call('get', KEYS[2]) or 0
    redis.call('set', KEYS[2], to + 1) redis.call('set', KEYS[1], from - 1) return 1";
pub const BUILT_TRANSFER: &str = "local a, b = ARGV[1] .. ARGV[2], ARGV[1] .. ARGV[3]
    local from, to = redis.call('get', a) or 0, redis.call('get', b) or 0
    redis.call('set', b, to + 1) redis.call('set', a, from - 1) return 1";
const AUDIT: &str = "local sum = 0 for i = 3, 0, -1 do sum = sum + (redis.call('get', ARGV[1] .. i) or 0) end return sum";
const COUNT: &str = "return redis.call('set', KEYS[1], (redis.call('get', KEYS[1]) or 0) + 1)";

/// Clients of all nodes move units by closed scripts, open scripts and transactions. Nobody sees half a move, and none is lost.
fn transfers_stay_exact(stage: Stage) {
    const ROUNDS: usize = 18;
    let work = |number: usize, prefix: &str| {
        let (mut client, mut moved) = (stage.client(number), [0; 4]);
        for round in 0..ROUNDS {
            let (from, to) = ((number + round) % 4, (number + round + 1 + round % 3) % 4);
            let (source, target) = (format!("{prefix}{from}"), format!("{prefix}{to}"));
            match round % 3 {
                0 => assert_eq!(eval(&mut client, NAMED_TRANSFER, &[&source, &target], &[]), "1"),
                1 => assert_eq!(eval(&mut client, BUILT_TRANSFER, &[], &[prefix, &from.to_string(), &to.to_string()]), "1"),
                _ => {
                    let answer = client.ask(&format!("MULTI; DECR {source}; INCR {target}; EXEC"));
                    assert!(!answer.contains(char::is_lowercase), "{answer}");
                }
            }
            (moved[from], moved[to]) = (moved[from] - 1, moved[to] + 1);
            assert_eq!(eval(&mut client, AUDIT, &[], &[prefix]), "0");
            assert_eq!(eval(&mut client, COUNT, &[&format!("{prefix}count")], &[]), "OK");
            assert!(client.ask(&format!("INCR {prefix}count")).parse::<usize>().is_ok());
        }
        moved
    };
    for prefix in ["account:", "{bank}"] {
        let moved: Vec<[i64; 4]> = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..5).map(|number| scope.spawn(move || work(number, prefix))).collect();
            clients.into_iter().map(|client| client.join().unwrap()).collect()
        });
        let mut client = stage.client(0);
        for account in 0..4 {
            let expected: i64 = moved.iter().map(|moved| moved[account]).sum();
            assert_eq!(client.ask(&format!("GET {prefix}{account}")), expected.to_string(), "{prefix}{account}");
        }
        assert_eq!(client.ask(&format!("GET {prefix}count")), (2 * 5 * ROUNDS).to_string());
    }
}

/// A list above `--max_item_size` cannot be copied between nodes, so no script may need a copy of it.
fn long_collections_stay_where_they_are(stage: Stage) {
    let (mut client, padding) = (stage.client(0), "x".repeat(50_000));
    (0..30).for_each(|job| assert_eq!(client.ask(&format!("LPUSH q:wait {job:02}{padding}")), (job + 1).to_string()));
    let take = "local job = string.sub(redis.call('rpoplpush', ARGV[1] .. 'wait', ARGV[1] .. 'active'), 1, 2)
        redis.call('hset', ARGV[1] .. job, 'state', 'active') return job";
    for job in 0..4 {
        assert_eq!(eval(&mut stage.client(job), take, &[], &["q:"]), format!("{job:02}"));
    }
    let reserve = "redis.call('rpush', KEYS[2], redis.call('rpop', KEYS[1])) return #redis.call('lrange', KEYS[1], 0, -1)";
    assert_eq!(eval(&mut client, reserve, &["q:wait", "q:reserved"], &[]), "25");
    assert_eq!(client.ask("LLEN q:wait; LLEN q:active; LLEN q:reserved; HGET q:03 state"), "25; 4; 1; active");
    let clear = "return {redis.call('exists', ARGV[1], ARGV[1], 'none'), redis.call('del', ARGV[1], 'q:active', ARGV[1])}";
    assert_eq!(eval(&mut client, clear, &[], &["q:wait"]), "2 2");
    assert_eq!(client.ask("EXISTS q:wait q:active"), "0");
}

fn walks_see_the_script(stage: Stage) {
    let mut client = stage.client(0);
    assert_eq!(client.ask("MSET a:1 x a:2 x b:1 x; RPUSH a:list x"), "OK; 1");
    let script = "redis.call('del', 'a:1') redis.call('set', 'a:3', 'x') redis.call('set', 'b:2', 'x') redis.call('get', 'a:2')
        local keys, scanned, cursor = redis.call('keys', 'a:*'), {}, '0'
        repeat
            local step = redis.call('scan', cursor, 'match', 'a:*', 'type', 'string')
            for _, key in ipairs(step[2]) do scanned[#scanned + 1] = key end
            cursor = step[1]
        until cursor == '0'
        table.sort(keys) table.sort(scanned)
        return {keys, '|', scanned, '|', redis.call('dbsize')}";
    assert_eq!(eval(&mut client, script, &[], &[]), "a:2 a:3 a:list | a:2 a:3 | 5");
    assert!(eval(&mut client, "return redis.call('flushdb')", &[], &[]).contains("not allowed from script"));
    assert_eq!(eval(&mut client, "return redis.call('del', unpack(redis.call('keys', 'a:*')))", &[], &[]), "3");
    assert_eq!(client.ask("DBSIZE"), "2");
}

fn transactions_hold(stage: Stage) {
    let (mut client, mut other) = (stage.client(0), stage.client(1));
    for (script, keys, arguments) in [
        (BUILT_TRANSFER, &[][..], &["n", "1", "2"][..]),
        (NAMED_TRANSFER, &["n1", "n2"], &[]),
        (NAMED_TRANSFER, &["{n1}x", "n1"], &[]),
    ] {
        for is_disturbed in [true, false] {
            assert_eq!(client.ask("DEL n1 n2; WATCH seen; MULTI; SET n1 10").split_once("; ").unwrap().1, "OK; OK; QUEUED");
            assert_eq!(eval(&mut client, script, keys, arguments), "QUEUED");
            if is_disturbed {
                other.ask("INCR seen");
            }
            let done = if keys.contains(&"{n1}x") { "QUEUED; OK 1 11; 11" } else { "QUEUED; OK 1 9; 9" };
            assert_eq!(client.ask("GET n1; EXEC; GET n1"), if is_disturbed { "QUEUED; nil; nil" } else { done }, "{keys:?}");
        }
    }
    // An error ends the script, and what it has written stays, as in Redis.
    let failing = "redis.call('set', ARGV[1], 'x') redis.call('lpush', ARGV[1], 'y') redis.call('del', ARGV[1])";
    assert!(eval(&mut client, failing, &[], &["half"]).starts_with("WRONGTYPE"));
    assert_eq!(other.ask("GET half"), "x");
}

/// Waiters are served after the script, and subscribers get its messages and events.
fn others_hear_of_a_script(stage: Stage) {
    let (mut client, mut worker, mut subscriber) = (stage.client(0), stage.client(1), stage.client(1));
    assert_eq!(client.ask("CONFIG SET notify-keyspace-events Ez"), "OK");
    let events = format!("__keyevent@{}__:zadd", stage.database);
    assert_eq!(subscriber.ask("SUBSCRIBE news"), "subscribe news 1");
    assert_eq!(subscriber.ask(&format!("SUBSCRIBE {events}")), format!("subscribe {events} 2"));
    worker.send("BLPOP q:jobs 0");
    until(|| stage.client(1).ask("CLIENT LIST").contains(" flags=b "));
    let script = "redis.call('rpush', ARGV[1] .. 'jobs', 'first', 'second') redis.call('publish', 'news', 'hello')
        redis.call('zadd', ARGV[1] .. 'marker', 0, 0) return redis.call('lpop', ARGV[1] .. 'jobs')";
    assert_eq!(eval(&mut client, script, &[], &["q:"]), "first");
    assert_eq!(worker.answer(), "q:jobs second");
    assert_eq!(subscriber.answer(), "message news hello");
    // In a ring only the key's coordinator has the event.
    if stage.nodes.len() == 1 {
        assert_eq!(subscriber.answer(), format!("message {events} q:marker"));
    }
}

fn sort_reads_by_patterns(stage: Stage) {
    let mut client = stage.client(0);
    for (id, weight) in [("a", 3), ("b", 1), ("c", 4), ("d", 2)] {
        client.ask(&format!("RPUSH ids {id}; SET weight:{id} {weight}; HSET user:{id} name {}", id.to_uppercase()));
    }
    assert_eq!(client.ask("SORT_RO ids BY weight:* LIMIT 1 2 GET user:*->name GET #"), "D d A a");
    assert_eq!(
        client.ask("MULTI; SET weight:c 0; SORT ids BY weight:* STORE ids; LRANGE ids 0 -1; EXEC").rsplit("; ").next(),
        Some("OK 4 c b d a")
    );
    let script = "redis.call('set', 'weight:c', 9) redis.call('sort', KEYS[1], 'by', 'weight:*', 'get', 'user:*->name', 'store', KEYS[2])
        return redis.call('lrange', KEYS[2], 0, -1)";
    assert_eq!(eval(&mut stage.client(1), script, &["ids", "names"], &[]), "B D A C");
    assert_eq!(client.ask("LRANGE names 0 -1"), "B D A C");
}
