//! The stream commands of Redis 8: random ones, which a node must answer as Redis 8.8 does, and consumers that wait with `CLAIM`.
//!
//! Ids lie in the far future, so `*` chooses the same on both servers and no receipt expires. Only released entries, and those that
//! `XCLAIM` has given a time of their own, are idle enough for `CLAIM`: deliveries within one millisecond have no promised order.
//! The producers of `XIDMPRECORD` have one message each: of too many receipts, a node drops the least id, and Redis the first recorded.
//!
//! Lives here: the commands, the comparison and the story. Not here: the servers (`node/switching/streams`, `cluster/redis/streams`).

use crate::random::Random;
use crate::redis::{Redis, Value};

pub const KEYS: [&str; 3] = ["s0", "s1", "s2"];
const FUTURE_MS: u64 = 9_000_000_000_000;

/// `K` stands for a key, `I` for an id, `G` for a group, `C` for a consumer, `N` for a number, `L` for a length, `T` for a past time,
/// `P` for a policy or none, `M` for a mode, `F` for a text.
const COMMANDS: &str = "XADD K * f F | XADD K * f F | XADD K * f F | XADD K P MAXLEN L * f F | XADD K MINID I P * f F \
    | XADD K IDMP C N * f F | XADD K IDMP C N P MAXLEN L * f F | XADD K IDMPAUTO C * f N g 1 | XADD K IDMPAUTO C * g 1 f N \
    | XIDMPRECORD K N m I | XADD K IDMP N m * f F \
    | XTRIM K MAXLEN L P | XTRIM K P MINID I | XDEL K I | XDELEX K P IDS 2 I I | XDELEX K IDS 1 I P \
    | XACKDEL K G P IDS 3 I I I | XACK K G I I I I | XACK K G I I I I | XNACK K G M IDS 3 I I I | XNACK K G M IDS 2 I I FORCE \
    | XNACK K G M RETRYCOUNT N IDS 1 I | XREADGROUP GROUP G C COUNT N STREAMS K > | XREADGROUP GROUP G C COUNT N STREAMS K 0 \
    | XREADGROUP GROUP G C COUNT N CLAIM 3600000 STREAMS K > | XREADGROUP GROUP G C CLAIM 3600000 NOACK STREAMS K > \
    | XREADGROUP GROUP G C CLAIM 0 STREAMS K I | XCLAIM K G C 0 I TIME T | XCLAIM K G C 3600000 I I | XPENDING K G \
    | XAUTOCLAIM K G C 3600000 I COUNT N | XPENDING K G IDLE 3600000 - + 9 | XINFO GROUPS K";
const RARE_COMMANDS: &str = "XGROUP CREATE K G I ENTRIESREAD 99999 | XGROUP CREATE K G I | XGROUP CREATE K G $ | XGROUP DESTROY K G \
    | XGROUP SETID K G I ENTRIESREAD L | XGROUP DELCONSUMER K G C | XCFGSET K IDMP-MAXSIZE N | XCFGSET K IDMP-DURATION L IDMP-MAXSIZE 4";
/// A command now and then has one of these in place of a word behind its key.
const WRONG_WORDS: [&str; 9] = ["", "x", "-1", "0", "99", "IDS", "ACKED", "FORCE", "RETRYCOUNT"];

/// Makes random commands whose ids meet the newest entries.
pub struct Commands {
    random: Random,
    count: u64,
    /// The sequence number of each key's last id.
    lasts: [u64; KEYS.len()],
    key: usize,
}

impl Commands {
    pub fn new(seed: u64) -> Self {
        Self { random: Random(seed), count: 0, lasts: [0; KEYS.len()], key: 0 }
    }

    /// Makes the streams, with two groups each.
    pub fn prepare(client: &mut Redis) {
        for key in KEYS {
            client.ask(&format!("DEL {key}; XADD {key} {FUTURE_MS} f v; XGROUP CREATE {key} g 0; XGROUP CREATE {key} h 0"));
        }
    }

    /// The words of the next command.
    pub fn draw(&mut self) -> Vec<String> {
        let lines: Vec<&str> = if self.random.one_in(20) { RARE_COMMANDS } else { COMMANDS }.split(" | ").collect();
        let line = self.random.pick(&lines);
        (self.count, self.key) = (self.count + 1, self.random.below(KEYS.len() as u64) as usize);
        let mut words: Vec<String> = line.split(' ').filter_map(|word| self.spelled(word)).collect();
        let first = 1 + words.iter().position(|word| word == KEYS[self.key]).unwrap();
        if self.random.one_in(12) && first < words.len() {
            let at = first + self.random.below((words.len() - first) as u64) as usize;
            // A number might be a short idle time, or a producer's own id, which only a node takes from a client.
            let is_delicate = ["CLAIM", "IDLE", "IDMP"].iter().any(|word| line.contains(word));
            words[at] = self.random.pick(if is_delicate { &WRONG_WORDS[..2] } else { &WRONG_WORDS }).into();
        }
        words
    }

    /// Learns the newest id from a reply to the last command.
    pub fn note(&mut self, reply: &Value) {
        let Value::Text(text) = reply else { return };
        let sequence = str::from_utf8(text).unwrap().split_once('-').map_or(0, |(_, sequence)| sequence.parse().unwrap());
        self.lasts[self.key] = self.lasts[self.key].max(sequence);
    }

    fn spelled(&mut self, word: &str) -> Option<String> {
        let random = &mut self.random;
        Some(match word {
            "K" => KEYS[self.key].into(),
            "I" => format!("{FUTURE_MS}-{}", (self.lasts[self.key] + 1).saturating_sub(random.below(12))),
            "G" => random.pick(&["g", "g", "g", "h", "h", "i"]).into(),
            "C" => random.pick(&["ann", "bob", "cy"]).into(),
            "N" => (1 + random.below(6)).to_string(),
            "L" => (3 + random.below(20)).to_string(),
            "T" => (1 + self.count * 7919 % 100_003).to_string(),
            "P" => random.pick(&[None, Some("keepref"), Some("DELREF"), Some("ACKED"), Some("ACKED")])?.into(),
            "M" => random.pick(&["SILENT", "FAIL", "fatal"]).into(),
            "F" => "v".repeat(random.pick(&[1, 1, 9, 900])),
            word => word.into(),
        })
    }
}

/// The reply to a command of words.
pub fn call(client: &mut Redis, words: &[impl AsRef<str>]) -> Value {
    client.value(&words.iter().map(|word| word.as_ref().as_bytes()).collect::<Vec<_>>())
}

/// Sends random commands to both, some in a transaction or a script, and compares the replies and the streams.
pub fn compare(redis: &mut Redis, node: &mut Redis, seed: u64, count: usize) {
    keep_in_one_node(redis);
    let mut commands = Commands::new(seed);
    [&mut *redis, &mut *node].into_iter().for_each(Commands::prepare);
    for step in 0..count {
        let words = commands.draw();
        let way = commands.random.below(8);
        let [expected, found] =
            [&mut *redis, &mut *node].map(|client| without_idle_times(&words[0], send(client, &words, way)));
        assert_eq!(found, expected, "seed {seed}, step {step}: {words:?}");
        commands.note(&expected);
        if step % 10 == 0 || step + 1 == count {
            assert_eq!(state(node), state(redis), "seed {seed}, step {step}: {words:?}");
        }
    }
}

/// Redis ends a trim with `ACKED` at the end of one of its nodes, although later ones have entries that could go.
pub fn keep_in_one_node(redis: &mut Redis) {
    assert_eq!(redis.ask("CONFIG SET stream-node-max-bytes 0 stream-node-max-entries 10000"), "OK");
}

fn send(client: &mut Redis, words: &[String], way: u64) -> Value {
    match way {
        0 => {
            client.ask("MULTI");
            call(client, words);
            call(client, &["EXEC"]).into_list().remove(0)
        }
        // Lua's numbers cannot hold the greatest count of deliveries, which the reads show.
        1 if !["XREADGROUP", "XPENDING"].contains(&&*words[0]) => {
            let key = words.iter().find(|word| KEYS.contains(&word.as_str())).unwrap();
            let script = ["EVAL", "return redis.pcall(unpack(ARGV))", "1", key].map(String::from);
            call(client, &[&script, words].concat())
        }
        _ => call(client, words),
    }
}

/// Rounds the idle time of each row of four to 0, or to 1 beyond an hour. -1 stays.
fn without_idle_times(command: &str, reply: Value) -> Value {
    let Value::List(mut values) = reply else { return reply };
    if let ("XREADGROUP" | "XPENDING", [Value::Text(_), _, Value::Number(idle_ms @ 0..), Value::Number(_)]) =
        (command, &mut values[..])
    {
        *idle_ms = (*idle_ms > 3_600_000).into();
    }
    Value::List(values.into_iter().map(|value| without_idle_times(command, value)).collect())
}

/// The entries, groups, pending entries and producers of all streams, without what depends on the clock.
pub fn state(client: &mut Redis) -> Vec<Value> {
    let mut state = Vec::new();
    for key in KEYS {
        state.extend([call(client, &["XRANGE", key, "-", "+"]), call(client, &["XINFO", "GROUPS", key])]);
        for group in ["g", "h", "i"] {
            state.push(without_idle_times("XPENDING", call(client, &["XPENDING", key, group, "-", "+", "9999"])));
        }
        let fields = call(client, &["XINFO", "STREAM", key]).into_list();
        let field = |name: &str| fields.chunks(2).find(|pair| pair[0].bytes() == name.as_bytes()).map(|pair| pair[1].clone());
        state.extend(["last-generated-id", "max-deleted-entry-id", "entries-added"].map(|name| field(name).unwrap()));
        // A node shows these only for a stream that has had a producer.
        state.extend(["idmp-duration", "idmp-maxsize"].map(|name| field(name).unwrap_or(Value::Number(100))));
        let counts = ["pids-tracked", "iids-tracked", "iids-added", "iids-duplicates"];
        state.extend(counts.map(|name| field(name).unwrap_or(Value::Number(0))));
    }
    state
}

/// Consumers wait at one node with `CLAIM`, and get the entries that are released at another, or that become idle.
pub fn claimers_wait(node: &str, other: &str, database: u8) {
    let mut writer = Redis::connect(other);
    writer.ask(&format!("SELECT {database}"));
    let wait = |options: &str| {
        let mut client =
            Redis::waiting(node, &format!("SELECT {database}; XREADGROUP GROUP g {options} BLOCK 0 STREAMS jobs >"));
        assert_eq!(client.answer(), "OK");
        client
    };
    writer.ask("DEL jobs; XADD jobs 1 f v; XGROUP CREATE jobs g 0; XREADGROUP GROUP g first STREAMS jobs >");
    // Those that find nothing stand in front, and must not hide the others.
    let [mut plain, mut patient] = ["plain", "patient CLAIM 3600000"].map(wait);
    assert_eq!(writer.ask("XNACK jobs g FAIL IDS 1 1"), "1");
    let answer = patient.answer();
    assert!(answer.starts_with("jobs 1-0 f v ") && answer.ends_with(" 1"), "{answer}");
    let mut late = wait("late CLAIM 3600000");
    assert_eq!(writer.ask("XCLAIM jobs g first 0 1 IDLE 3599700 JUSTID"), "1-0");
    let answer = late.answer();
    assert!(answer.starts_with("jobs 1-0 f v 36") && answer.ends_with(" 2"), "{answer}");
    assert_eq!(writer.ask("XADD jobs 2 f w"), "2-0");
    assert_eq!(plain.answer(), "jobs 2-0 f w");
    assert_eq!(writer.ask("XPENDING jobs g"), "2 1-0 2-0 late 1 plain 1");
}
