//! A seeded load of all writing commands on few keys, many of which expire within milliseconds.
//!
//! Blocking commands reach a replica as their plain relatives, at once or behind the write that wakes them.
//! A command that the server lacks or refuses changes nothing, so one list serves all releases.
//!
//! Lives here: the commands. Not here: the servers.

use support::random::Random;
use support::redis::Redis;

pub struct Load(pub Random);

impl Load {
    /// Sends so many commands, transactions and scripts, and awaits their replies.
    pub fn run(&mut self, client: &mut Redis, count: usize, rare: &[&str]) {
        let templates: Vec<&str> = COMMANDS.split([';', '\n']).map(str::trim).filter(|text| !text.is_empty()).collect();
        let mut commands = Vec::new();
        for left_count in (0..count).rev() {
            let mut one = || self.0.pick(&templates);
            let three = [one(), one(), one()];
            let text = match self.0.below(400) {
                0 if !rare.is_empty() => self.0.pick(rare).to_string(),
                0..20 => format!("MULTI; {}; SELECT $db; {}; {}; EXEC", three[0], three[1], three[2]),
                20..40 => format!("EVAL redis.pcall('incr',KEYS[1])redis.pcall(unpack(ARGV)) 1 $s {}", three[0]),
                40..44 => "SELECT $db".into(),
                _ => three[0].into(),
            };
            commands.extend(text.split("; ").map(|command| self.fill(command)));
            // After a timeout, Valkey 9.1 may leave the rest of a long pipeline in its buffer, and never answer.
            if text.contains("$wait") || left_count == 0 {
                client.ask(&std::mem::take(&mut commands).join("; "));
            }
        }
    }

    /// Lets a client block on a key that no other command uses, and wakes it.
    pub fn wake_a_waiter(&mut self, address: &str) {
        let (wait, wake) = self.0.pick(&WAITS);
        let mut writer = Redis::connect(address);
        writer.ask("DEL awaited; XGROUP CREATE awaited-stream group $ MKSTREAM");
        let mut waiter = Redis::waiting(address, &self.fill(wait));
        writer.ask(&self.fill(wake));
        assert_ne!(waiter.answer(), "nil");
    }

    fn fill(&mut self, command: &str) -> String {
        command.split(' ').map(|word| self.word(word)).collect::<Vec<_>>().join(" ")
    }

    fn word(&mut self, word: &str) -> String {
        let random = &mut self.0;
        match word {
            "$s" | "$h" | "$l" | "$e" | "$z" | "$x" | "$p" | "$g" | "$b" | "$r" => format!("{}{}", &word[1..], random.below(5)),
            "$key" => format!("{}{}", random.pick(&["s", "h", "l", "e", "z", "x"]), random.below(5)),
            "$any" => format!("any{}", random.below(5)),
            "$db" => random.pick(&["0", "0", "1", "2"]).into(),
            "$m" => format!("m{}", random.below(8)),
            "$n" => random.below(10).to_string(),
            "$f" => format!("{}.25", random.below(10)),
            "$side" => random.pick(&["LEFT", "RIGHT"]).into(),
            "$if" => random.pick(&["NX", "XX", "GT", "LT"]).into(),
            "$ref" => random.pick(&["KEEPREF", "DELREF", "ACKED"]).into(),
            "$id" => format!("1-{}", random.below(12)),
            "$ms" if random.one_in(2) => (1 + random.below(SHORT_MS)).to_string(),
            "$ms" => (10_000_000 + random.below(10_000_000)).to_string(),
            "$wait" => "0.002".into(),
            "$sec" => (10_000 + random.below(10_000)).to_string(),
            "$at" => random.pick(&["5", "2500000000", "4102444800"]).into(),
            _ => word.into(),
        }
    }
}

/// The longest of the short expiries.
pub const SHORT_MS: u64 = 60;

/// Commands that block, each with one that wakes it.
const WAITS: [(&str, &str); 8] = [
    ("BLPOP awaited 0", "RPUSH awaited $m $n"),
    ("BRPOP awaited 0", "RPUSH awaited $m $n"),
    ("BLMOVE awaited $l $side $side 0", "RPUSH awaited $m $n"),
    ("BLMPOP 0 1 awaited $side COUNT 2", "RPUSH awaited $m $m $n"),
    ("BZPOPMIN awaited 0", "ZADD awaited $n $m $n $n"),
    ("BZPOPMAX awaited 0", "ZADD awaited $n $m $n $n"),
    ("BZMPOP 0 1 awaited MAX COUNT 2", "ZADD awaited $n $m $n $n"),
    ("XREADGROUP GROUP group $m BLOCK 0 STREAMS awaited-stream >", "XADD awaited-stream * $m $n"),
];

/// The keys of a type begin with one letter: `e` for sets, `x` for streams, `p` for HyperLogLogs, `g` for places, `b` for bits.
/// Consumers that read begin with `r`.
const COMMANDS: &str = "
    SET $s $n; SET $s $n PX $ms; SET $s $n NX PX $ms; SET $s $n XX GET; SET $s $n KEEPTTL; SET $s $n EXAT $at; SETNX $s $n
    SETEX $s $sec $n; PSETEX $s $ms $n; GETSET $s $n; GETDEL $s; GETEX $s PX $ms; GETEX $s PERSIST; APPEND $s $n; SETRANGE $s 1 $n
    INCR $s; DECR $s; INCRBY $s $n; DECRBY $s $n; INCRBYFLOAT $s $f; MSET $s $n $s $n; MSETNX $s $n $s $n
    SET $s $n IFEQ $n; SET $s $n IFNE $n PX $ms; DELEX $s IFNE $n; DELIFEQ $s $n; MSETEX 2 $s $n $s $n PX $ms
    MSETEX 2 $s $n $s $n XX KEEPTTL; MSETEX 1 $s $n EXAT $at; INCREX $s BYINT $n PX $ms
    SETBIT $b $n 1; BITFIELD $b INCRBY u8 $n 77; BITOP XOR $b $b $s; BITOP NOT $b $s; BITOP DIFF $b $b $s
    PFADD $p $m $n; PFMERGE $p $p; PFCOUNT $p
    HSET $h $m $n $m $n; HSET $h $m $n $m $n; HMSET $h $m $n; HSETNX $h $m $n; HDEL $h $m; HINCRBY $h $m $n; HINCRBYFLOAT $h $m $f
    HPEXPIRE $h $ms FIELDS 2 $m $m; HPEXPIRE $h $ms $if FIELDS 2 $m $m; HEXPIRE $h $sec FIELDS 1 $m; HEXPIREAT $h $at FIELDS 1 $m
    HPERSIST $h FIELDS 1 $m; HGETEX $h PX $ms FIELDS 1 $m; HGETEX $h PERSIST FIELDS 1 $m; HGETDEL $h FIELDS 1 $m
    HSETEX $h PX $ms FIELDS 2 $m $n PX $n; HSETEX $h FNX EX $sec FIELDS 1 $m $n; HSETEX $h FXX KEEPTTL FIELDS 1 $m $n
    HSETEX $h FIELDS 1 $m $n PX $ms
    LPUSH $l $m $m; RPUSH $l $m $m $n; LPUSHX $l $m; RPUSHX $l $m; LPOP $l; RPOP $l 2; LSET $l 1 $m; LINSERT $l BEFORE $m $n
    LREM $l 1 $m; LTRIM $l 1 -1; LMOVE $l $l $side $side; RPOPLPUSH $l $l; LMPOP 2 $l $l $side COUNT 2
    BLPOP $l $l $wait; BRPOP $l $l $wait; BLMOVE $l $l $side $side $wait; BRPOPLPUSH $l $l $wait; BLMPOP $wait 2 $l $l $side COUNT 2
    BZPOPMIN $z $z $wait; BZPOPMAX $z $z $wait; BZMPOP $wait 2 $z $z MAX COUNT 2
    SORT $l ALPHA STORE $l; SORT $e ALPHA DESC LIMIT 0 3 STORE $l
    SADD $e $m $m $n; SADD $e $n $n; SREM $e $m; SPOP $e; SPOP $e 2; SMOVE $e $e $m; SUNIONSTORE $e $e $e; SINTERSTORE $e $e $e
    SDIFFSTORE $e $e $e
    ZADD $z $f $m $n $m; ZADD $z GT CH $n $m; ZADD $z INCR 0.1 $m; ZINCRBY $z $f $m; ZREM $z $m; ZPOPMIN $z; ZPOPMAX $z 2
    ZMPOP 2 $z $z MIN; ZREMRANGEBYRANK $z 0 0; ZREMRANGEBYSCORE $z 1 2; ZUNIONSTORE $z 2 $z $e; ZINTERSTORE $z 2 $z $z AGGREGATE MAX
    ZDIFFSTORE $z 2 $z $z; ZRANGESTORE $z $z 0 2
    GEOADD $g $f $f $m; GEOSEARCHSTORE $g $g FROMLONLAT 5 5 BYRADIUS 500 km; GEORADIUS $g 5 5 400 km STORE $g
    XADD $x 1-* $m $n; XADD $x 1-* $m $n; XADD $x MAXLEN 6 1-* $m $n; XADD $x MAXLEN ~ 3 1-* $m $n; XADD $x $ref MAXLEN 4 1-* $m $n
    XTRIM $x MINID $id; XDEL $x $id; XGROUP CREATE $x group 0 MKSTREAM; XGROUP CREATE $x group 0; XGROUP SETID $x group $id
    XGROUP CREATECONSUMER $x group $m; XGROUP DELCONSUMER $x group $m; XREADGROUP GROUP group $r COUNT 2 STREAMS $x >
    XGROUP DELCONSUMER $x group $r
    XACK $x group $id; XDELEX $x $ref IDS 1 $id; XACKDEL $x group $ref IDS 1 $id
    DEL $key; UNLINK $key $any; PEXPIRE $key $ms; PEXPIRE $key $ms; PEXPIRE $key $ms $if; PEXPIRE $any $ms; EXPIRE $key $sec
    EXPIREAT $key $at; PERSIST $key; PERSIST $key; RENAME $key $any; RENAMENX $key $any; RENAME $h $h; COPY $key $any REPLACE
    COPY $key $any DB $db; MOVE $key $db; PUBLISH news $m
";
