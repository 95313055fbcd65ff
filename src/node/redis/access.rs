//! Where the keys of each command stand, and what becomes of them, as clients are told.
//!
//! ```text
//!   "1 RW access delete; 2 RW insert"     BLMOVE source target ..      the first word loses an element, the second gets one
//!   "1..-1/2 OW update"                   MSET k v k v ..              from the first to the last word, every second
//!   "#2 RW access delete"                 BLMPOP timeout 2 a b         the second word tells how many keys follow
//! ```
//!
//! Clients of a cluster find the keys of a request by this; routing here has the rows of the registry, which say the same in less.
//!
//! Lives here: these facts, and tips for clients of a cluster. Not here: the answers that they stand in (`commands`).
//! Both are facts of Redis 7.0 (`src/commands/*.json`).

use crate::call::{KeyWords, parse_integer};

/// Some keys of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The word of the first one, or of their number.
    pub at: i64,
    /// How far behind it the last one stands (negative: from the end), and every how many; `None` where a number tells.
    pub range: Option<(i64, i64)>,
    /// What becomes of them.
    pub flags: Vec<&'static str>,
}

/// Where the keys of a command stand.
pub fn of(name: &str, keys: KeyWords) -> Vec<Access> {
    match find(ACCESS, name) {
        Some(text) => text.split("; ").map(read).collect(),
        None => told_by(keys),
    }
}

/// Tips for clients that speak with a cluster.
pub fn tips(name: &str) -> impl Iterator<Item = &'static str> + Clone {
    find(TIPS, name).unwrap_or_default().split_whitespace()
}

/// The first column of the row whose second column lists a name.
pub(super) fn find(table: &[(&'static str, &str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(_, names)| names.split(' ').any(|other| other == name)).map(|(text, _)| *text)
}

fn read(text: &'static str) -> Access {
    let mut words = text.split(' ');
    let place = words.next().unwrap_or_default();
    let flags = words.collect();
    let number = |text: &str| parse_integer(text.as_bytes()).unwrap_or_default();
    if let Some(at) = place.strip_prefix('#') {
        return Access { at: number(at), range: None, flags };
    }
    let (place, step) = place.split_once('/').unwrap_or((place, "1"));
    let (at, last) = place.split_once("..").unwrap_or((place, "0"));
    Access { at: number(at), range: Some((number(last), number(step))), flags }
}

/// What the row of a command tells that the table does not know: one of a program of its own.
fn told_by(keys: KeyWords) -> Vec<Access> {
    let flags = vec!["RW", "update"];
    match keys {
        KeyWords::None => Vec::new(),
        KeyWords::Range { first, last, step } => {
            let last = if last < 0 { last.into() } else { i64::from(last) - i64::from(first) };
            vec![Access { at: first.into(), range: Some((last, step.into())), flags }]
        }
        KeyWords::Counted { at, target } => {
            let target = (target > 0).then(|| Access { at: target.into(), range: Some((0, 1)), flags: flags.clone() });
            target.into_iter().chain([Access { at: at.into(), range: None, flags }]).collect()
        }
    }
}

impl Access {
    /// Whether they are keys, and not channels that have a place as keys do.
    pub fn is_of_keys(&self) -> bool {
        self.flags != ["not_key"]
    }

    /// Their places in a request. `None` where the number of keys is none, or larger than the words that are left.
    pub fn places(&self, words: &[&[u8]]) -> Option<Vec<usize>> {
        let (at, count) = (usize::try_from(self.at).ok()?, words.len());
        let Some((last, step)) = self.range else {
            let keys = usize::try_from(parse_integer(words.get(at)?)?).ok().filter(|keys| *keys > 0)?;
            return (keys < count - at).then(|| (at + 1..=at + keys).collect());
        };
        let last = if last < 0 { count as i64 + last } else { self.at + last };
        Some((self.at..=last.min(count as i64 - 1)).step_by(step.max(1) as usize).map(|place| place as usize).collect())
    }
}

#[rustfmt::skip]
const ACCESS: &[(&str, &str)] = &[
    ("#1 RO access", "sintercard zdiff zinter zintercard zunion"),
    ("#1 RW access delete", "lmpop zmpop"),
    ("#2 RW access delete", "blmpop bzmpop"),
    ("1 OW insert", "setnx"),
    ("1 OW update", "psetex restore setex"),
    ("1 OW update; #2 RO access", "zdiffstore zinterstore zunionstore"),
    ("1 OW update; 2 RO access", "zrangestore"),
    ("1 OW update; 2..-1 RO access", "sdiffstore sunionstore"),
    ("1 RO", "hexists hlen hstrlen llen scard sismember strlen type zcard"),
    ("1 RO access", "bitcount bitfield_ro bitpos dump expiretime get getbit getrange hget hgetall hkeys hmget hrandfield hscan hvals lindex lpos lrange pexpiretime pttl smembers smismember srandmember sscan substr ttl zcount zlexcount zmscore zrandmember zrange zrangebylex zrangebyscore zrank zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore"),
    ("1 RO access; 2 OW update", "copy"),
    ("1 RW access delete", "getdel lpop rpop spop zpopmax zpopmin"),
    ("1 RW access delete; 2 OW insert", "renamenx"),
    ("1 RW access delete; 2 OW update", "rename"),
    ("1 RW access delete; 2 RW insert", "blmove brpoplpush lmove rpoplpush smove"),
    ("1 RW access insert; 2..-1 RO access", "pfmerge"),
    ("1 RW access update", "decr decrby getex getset hincrby hincrbyfloat incr incrby incrbyfloat move setbit zincrby"),
    ("1 RW access update variable_flags", "bitfield set"),
    ("1 RW delete", "hdel lrem ltrim srem zrem zremrangebylex zremrangebyrank zremrangebyscore"),
    ("1 RW insert", "append hsetnx linsert lpush lpushx pfadd rpush rpushx sadd"),
    ("1 RW update", "expire expireat hmset hset lset persist pexpire pexpireat setrange zadd"),
    ("1 RW update; 2..-1 RO access", "sinterstore"),
    ("1 not_key", "spublish"),
    ("1..-1 RM delete", "del unlink"),
    ("1..-1 RO", "exists touch watch"),
    ("1..-1 RO access", "mget sdiff sinter sunion"),
    ("1..-1 RW access", "pfcount"),
    ("1..-1 not_key", "ssubscribe sunsubscribe"),
    ("1..-1/2 OW insert", "msetnx"),
    ("1..-1/2 OW update", "mset"),
    ("1..-2 RW access delete", "blpop brpop bzpopmax bzpopmin"),
    ("1..1 RO access", "lcs"),
    ("2 OW update; 3..-1 RO access", "bitop"),
    ("2 RO", "memory|usage object|encoding object|freq object|idletime object|refcount"),
];

#[rustfmt::skip]
const TIPS: &[(&str, &str)] = &[
    ("nondeterministic_output", "client|info client|list dump hrandfield hscan object|encoding object|freq object|idletime object|refcount pttl spop srandmember sscan time ttl zrandmember zscan"),
    ("nondeterministic_output request_policy:all_nodes response_policy:special", "latency|doctor latency|graph latency|histogram latency|history latency|latest"),
    ("nondeterministic_output request_policy:all_shards response_policy:special", "info memory|doctor memory|malloc-stats memory|stats"),
    ("nondeterministic_output request_policy:special", "scan"),
    ("nondeterministic_output_order", "command command|docs command|info command|list hgetall hkeys hvals sdiff sinter smembers sunion"),
    ("request_policy:all_nodes nondeterministic_output", "slowlog|get"),
    ("request_policy:all_nodes response_policy:agg_sum nondeterministic_output", "slowlog|len"),
    ("request_policy:all_nodes response_policy:all_succeeded", "config|set latency|reset slowlog|reset"),
    ("request_policy:all_shards nondeterministic_output", "randomkey"),
    ("request_policy:all_shards nondeterministic_output_order", "keys"),
    ("request_policy:all_shards response_policy:agg_min", "wait waitaof"),
    ("request_policy:all_shards response_policy:agg_sum", "dbsize"),
    ("request_policy:all_shards response_policy:all_succeeded", "flushall flushdb memory|purge ping"),
    ("request_policy:multi_shard", "mget"),
    ("request_policy:multi_shard response_policy:agg_min", "msetnx"),
    ("request_policy:multi_shard response_policy:agg_sum", "del exists touch unlink"),
    ("request_policy:multi_shard response_policy:all_succeeded", "mset"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_and_the_registry_agree_on_where_keys_stand() {
        for spec in crate::types::built_in().specs() {
            let words: Vec<&[u8]> = vec![&b"1"[..]; 9];
            let mut told = Vec::new();
            let counted = spec.keys.each(words.len(), |at| words[at], |at| told.push(at));
            let places: Vec<usize> = of(spec.name, spec.keys)
                .iter()
                .filter(|access| access.is_of_keys())
                .filter_map(|access| access.places(&words))
                .flatten()
                .collect();
            assert_eq!((counted, places), (Ok(()), told), "{}", spec.name);
        }
    }
}
