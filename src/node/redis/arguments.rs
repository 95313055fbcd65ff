//! The arguments of commands for `COMMAND DOCS`, from which redis-cli makes its hints and its help.
//!
//! ```text
//!   key [NX|XX] (score member)...        a value in lower case, a TOKEN in capitals, [optional], (grouped), one|other, repeated...
//! ```
//!
//! Lives here: the syntax of each built-in command, and its tree. Not here: parsing requests (`types`), the rest of the answer (`commands`).
//! The fields are those of redis.io, *Redis command arguments*.

use super::access::{self, find};
use crate::call::{Answer, Spec};

/// One argument, or a group of them.
pub(super) struct Argument {
    name: &'static str,
    kind: Kind,
    is_optional: bool,
    is_repeated: bool,
}

enum Kind {
    Token,
    Value,
    /// With its index among the key specifications of `COMMAND INFO`.
    Key(usize),
    Block(Vec<Argument>),
    OneOf(Vec<Argument>),
}

impl Argument {
    fn new(name: &'static str, kind: Kind) -> Self {
        Self { name, kind, is_optional: false, is_repeated: false }
    }

    /// A group, named after its first part; of one part, that part.
    fn group(mut parts: Vec<Self>, kind: fn(Vec<Self>) -> Kind) -> Self {
        if parts.len() == 1 { parts.remove(0) } else { Self::new(parts.first().map_or("", |first| first.name), kind(parts)) }
    }

    fn type_name(&self) -> &'static str {
        match self.kind {
            Kind::Token => "pure-token",
            Kind::Key(_) => "key",
            Kind::Block(_) => "block",
            Kind::OneOf(_) => "oneof",
            Kind::Value => find(TYPES, self.name).unwrap_or("string"),
        }
    }

    /// The fewest words that a request has for it.
    #[cfg(test)]
    pub fn words_min(&self) -> usize {
        match &self.kind {
            _ if self.is_optional => 0,
            Kind::Block(parts) => parts.iter().map(Self::words_min).sum(),
            Kind::OneOf(parts) => parts.iter().map(Self::words_min).min().unwrap_or(0),
            _ => 1,
        }
    }
}

/// The arguments of a command; none of one that a program has added.
pub(super) fn of(row: &Spec) -> Vec<Argument> {
    let key_index_max = access::of(row.name, row.keys).len().saturating_sub(1);
    Parser { rest: find(SYNTAX, row.name).unwrap_or_default(), keys_count: 0, key_index_max }.sequence()
}

/// Writes the entry `arguments` of a map.
pub(super) fn put(arguments: &[Argument], answer: &mut Answer<'_>) {
    answer.bulk(b"arguments");
    answer.array(arguments.len());
    for argument in arguments {
        let flags = [argument.is_optional.then_some("optional"), argument.is_repeated.then_some("multiple")];
        let flags: Vec<&str> = flags.into_iter().flatten().collect();
        answer.map(2 + usize::from(!flags.is_empty()) + usize::from(!matches!(argument.kind, Kind::Value)));
        for text in ["name", &argument.name.to_ascii_lowercase(), "type", argument.type_name()] {
            answer.bulk(text.as_bytes());
        }
        if !flags.is_empty() {
            answer.bulk(b"flags");
            answer.set(flags.len());
            flags.iter().for_each(|flag| answer.simple(flag));
        }
        match &argument.kind {
            Kind::Value => {}
            Kind::Token => ["token", argument.name].iter().for_each(|text| answer.bulk(text.as_bytes())),
            Kind::Key(index) => {
                answer.bulk(b"key_spec_index");
                answer.integer(*index as i64);
            }
            Kind::Block(parts) | Kind::OneOf(parts) => put(parts, answer),
        }
    }
}

/// Reads a line of `SYNTAX`.
struct Parser {
    rest: &'static str,
    keys_count: usize,
    key_index_max: usize,
}

impl Parser {
    fn sequence(&mut self) -> Vec<Argument> {
        std::iter::from_fn(|| self.argument()).collect()
    }

    fn argument(&mut self) -> Option<Argument> {
        self.take(" ");
        let is_optional = self.take("[");
        let mut argument = if is_optional || self.take("(") { self.choices() } else { self.word()? };
        argument.is_optional |= is_optional;
        argument.is_repeated |= self.take("...");
        Some(argument)
    }

    /// Reads up to and with the closing bracket.
    fn choices(&mut self) -> Argument {
        let mut choices = Vec::new();
        while choices.is_empty() || self.take("|") {
            choices.push(Argument::group(self.sequence(), Kind::Block));
        }
        self.rest = self.rest.strip_prefix([']', ')']).unwrap_or(self.rest);
        Argument::group(choices, Kind::OneOf)
    }

    fn word(&mut self) -> Option<Argument> {
        let name = self.rest.split([' ', '.', '|', ']', ')']).next().filter(|name| !name.is_empty())?;
        self.take(name);
        let kind = match name {
            "key" | "key1" | "key2" | "source" | "destination" => Kind::Key(self.keys_count.min(self.key_index_max)),
            _ if name.starts_with(char::is_uppercase) => Kind::Token,
            _ => Kind::Value,
        };
        self.keys_count += usize::from(matches!(kind, Kind::Key(_)));
        Some(Argument::new(name, kind))
    }

    fn take(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).map(|rest| self.rest = rest).is_some()
    }
}

/// Types of values other than strings, and the names of the values that have them.
const TYPES: &[(&str, &str)] = &[
    ("integer", "bit count cursor db decrement end id increment index length limit milliseconds numkeys numlocal"),
    ("integer", "numreplicas offset other-db protover rank seconds start stop"),
    ("double", "amount score timeout weight"),
    ("unix-time", "unix-time-seconds unix-time-milliseconds"),
    ("pattern", "pattern"),
];

/// Arguments, and the commands that take them.
#[rustfmt::skip]
const SYNTAX: &[(&str, &str)] = &[
    ("key", "decr dump expiretime get getdel hgetall hkeys hlen hvals incr llen persist pexpiretime pttl scard smembers strlen ttl type zcard"),
    ("key", "object|encoding object|freq object|idletime object|refcount"),
    ("key...", "del exists mget pfcount sdiff sinter sunion touch unlink watch"),
    ("key value", "append getset setnx"),
    ("key value [NX|XX] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]", "set"),
    ("key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|PERSIST]", "getex"),
    ("key seconds value", "setex"),
    ("key milliseconds value", "psetex"),
    ("(key value)...", "mset msetnx"),
    ("key increment", "incrby"),
    ("key decrement", "decrby"),
    ("key amount", "incrbyfloat"),
    ("key start end", "getrange substr"),
    ("key offset value", "setbit setrange"),
    ("key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]", "lcs"),
    ("key offset", "getbit"),
    ("key [start end [BYTE|BIT]]", "bitcount"),
    ("key bit [start [end [BYTE|BIT]]]", "bitpos"),
    ("(AND|OR|XOR|NOT) destination key...", "bitop"),
    ("key [GET encoding offset|OVERFLOW (WRAP|SAT|FAIL)|SET encoding offset value|INCRBY encoding offset increment]...", "bitfield"),
    ("key [GET encoding offset]...", "bitfield_ro"),
    ("key [element]...", "pfadd"),
    ("destination [source]...", "pfmerge"),
    ("key field", "hexists hget hstrlen"),
    ("key field...", "hdel hmget"),
    ("key field value", "hsetnx"),
    ("key (field value)...", "hmset hset"),
    ("key field increment", "hincrby"),
    ("key field amount", "hincrbyfloat"),
    ("key [count [WITHVALUES]]", "hrandfield"),
    ("key cursor [MATCH pattern] [COUNT count]", "hscan sscan zscan"),
    ("key element...", "lpush lpushx rpush rpushx"),
    ("key [count]", "lpop rpop spop srandmember zpopmax zpopmin"),
    ("key index", "lindex"),
    ("key index element", "lset"),
    ("key count element", "lrem"),
    ("key start stop", "lrange ltrim zremrangebyrank"),
    ("key (BEFORE|AFTER) pivot element", "linsert"),
    ("key element [RANK rank] [COUNT count] [MAXLEN length]", "lpos"),
    ("source destination", "rename renamenx rpoplpush"),
    ("source destination timeout", "brpoplpush"),
    ("source destination (LEFT|RIGHT) (LEFT|RIGHT)", "lmove"),
    ("source destination (LEFT|RIGHT) (LEFT|RIGHT) timeout", "blmove"),
    ("key... timeout", "blpop brpop bzpopmax bzpopmin"),
    ("numkeys key... (LEFT|RIGHT) [COUNT count]", "lmpop"),
    ("timeout numkeys key... (LEFT|RIGHT) [COUNT count]", "blmpop"),
    ("key member", "sismember zscore"),
    ("key member...", "sadd smismember srem zmscore zrem"),
    ("source destination member", "smove"),
    ("destination key...", "sdiffstore sinterstore sunionstore"),
    ("numkeys key... [LIMIT limit]", "sintercard zintercard"),
    ("key [NX|XX] [GT|LT] [CH] [INCR] (score member)...", "zadd"),
    ("key amount member", "zincrby"),
    ("key member [WITHSCORE]", "zrank zrevrank"),
    ("key min max", "zcount zlexcount zremrangebylex zremrangebyscore"),
    ("key [count [WITHSCORES]]", "zrandmember"),
    ("key min max [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", "zrange"),
    ("destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]", "zrangestore"),
    ("key start stop [WITHSCORES]", "zrevrange"),
    ("key min max [LIMIT offset count]", "zrangebylex"),
    ("key max min [LIMIT offset count]", "zrevrangebylex"),
    ("key min max [WITHSCORES] [LIMIT offset count]", "zrangebyscore"),
    ("key max min [WITHSCORES] [LIMIT offset count]", "zrevrangebyscore"),
    ("numkeys key... [WITHSCORES]", "zdiff"),
    ("destination numkeys key...", "zdiffstore"),
    ("numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]", "zinter zunion"),
    ("destination numkeys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)]", "zinterstore zunionstore"),
    ("numkeys key... (MIN|MAX) [COUNT count]", "zmpop"),
    ("timeout numkeys key... (MIN|MAX) [COUNT count]", "bzmpop"),
    ("key seconds [NX|XX|GT|LT]", "expire"),
    ("key milliseconds [NX|XX|GT|LT]", "pexpire"),
    ("key unix-time-seconds [NX|XX|GT|LT]", "expireat"),
    ("key unix-time-milliseconds [NX|XX|GT|LT]", "pexpireat"),
    ("source destination [DB db] [REPLACE]", "copy"),
    ("key db", "move"),
    ("key milliseconds serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ count]", "restore"),
    ("key [SAMPLES count]", "memory|usage"),
    ("pattern", "keys"),
    ("cursor [MATCH pattern] [COUNT count] [TYPE type]", "scan"),
    ("numreplicas milliseconds", "wait"),
    ("numlocal numreplicas milliseconds", "waitaof"),
    ("channel message", "publish spublish"),
    ("channel...", "ssubscribe subscribe"),
    ("[channel]...", "pubsub|numsub pubsub|shardnumsub sunsubscribe unsubscribe"),
    ("pattern...", "config|get psubscribe"),
    ("[pattern]...", "punsubscribe"),
    ("[pattern]", "pubsub|channels pubsub|shardchannels"),
    ("[username] password", "auth"),
    ("[protover [AUTH username password] [SETNAME name]]", "hello"),
    ("message", "echo"),
    ("[message]", "ping"),
    ("db", "select"),
    ("db other-db", "swapdb"),
    ("(YES|NO)", "client|caching"),
    ("(ON|OFF)", "client|no-evict client|no-touch"),
    ("(ON|OFF|SKIP)", "client|reply"),
    ("(address|(ID id|TYPE type|USER username|ADDR address|LADDR address|SKIPME (YES|NO))...)", "client|kill"),
    ("[TYPE type|ID id...]", "client|list"),
    ("milliseconds [WRITE|ALL]", "client|pause"),
    ("(LIB-NAME name|LIB-VER version)", "client|setinfo"),
    ("name", "client|setname"),
    ("(ON|OFF) [REDIRECT id] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]", "client|tracking"),
    ("id [TIMEOUT|ERROR]", "client|unblock"),
    ("[command]...", "command|docs command|info latency|histogram"),
    ("command argument...", "command|getkeys command|getkeysandflags"),
    ("[FILTERBY (MODULE name|ACLCAT category|PATTERN pattern)]", "command|list"),
    ("(parameter value)...", "config|set"),
    ("subcommand [argument]...", "debug"),
    ("[ASYNC|SYNC]", "flushall flushdb function|flush"),
    ("[LIBRARYNAME pattern] [WITHCODE]", "function|list"),
    ("[section]...", "info"),
    ("event", "latency|graph latency|history"),
    ("[event]...", "latency|reset"),
    ("[count]", "slowlog|get"),
];
