//! A lone node without sockets and without a control plane, made anew for each input.
//!
//! Lives here: conversations with it, and commands that use a stored value in every way. Not here: inputs (the targets).

use pbcache::buffer::Buffer;
use pbcache::engine::{self, Engine};
use pbcache::runtime::connection::Flow;
use pbcache::runtime::core::Core;
use support::bare;

use super::START;

pub struct Lone {
    pub cores: Vec<Core>,
}

impl Lone {
    /// Runs `work` with a new node, which must be whole afterwards.
    pub fn with<T>(cores: u16, work: impl FnOnce(&mut Self) -> T) -> T {
        let mut node = Self::new(cores);
        let result = work(&mut node);
        node.cores.iter().for_each(|core| core.context.shard.engine.verify());
        result
    }

    fn new(count: u16) -> Self {
        let mut cores = bare::cores(count, 16 << 20);
        for (core, Core { context, .. }) in (0..).zip(&mut cores) {
            let options =
                engine::Options { item_bytes_max: 1 << 20, core, cores: count, eviction_disabled: false, replication: None };
            // The same input must take the same way.
            context.shard.engine = Engine::with_secret(options, context.arena.clone(), [7, 0x9e37_79b9_7f4a_7c15]);
            context.shard.engine.serve(pbcache::types::built_in());
            (context.protocol.registry, context.now) = (pbcache::types::built_in(), START);
            context.commands = pbcache::observe::commands::Commands::new(1000);
        }
        Self { cores }
    }

    /// The replies to some pieces on a new connection, up to the first request that needs the control plane.
    pub fn converse<'a>(&mut self, pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
        let id = self.cores[0].open(None, Vec::new(), None);
        let (mut output, mut replies) = (Buffer::default(), Vec::new());
        for mut piece in pieces {
            let mut flow = Flow::Blocked;
            for _ in 0..TURNS_MAX {
                flow = self.cores[0].receive(id, std::mem::take(&mut piece), &mut output);
                bare::turn(&mut self.cores, id, &mut output);
                self.cores[0].flush(id, &mut output);
                if replies.len() < REPLY_BYTES_MAX {
                    replies.extend(output.flatten());
                }
                output.clear();
                if flow != Flow::Blocked || self.cores[0].connections[id as usize].waits_for_control() {
                    break;
                }
            }
            if flow != Flow::Read {
                break;
            }
        }
        self.cores[0].close(id);
        replies
    }

    /// The reply to one Redis command.
    pub fn call(&mut self, words: &[&[u8]]) -> Vec<u8> {
        self.converse([&request(words)[..]])
    }

    /// Reads and changes a stored value with the commands of its type.
    pub fn exercise(&mut self, key: &[u8]) {
        let kind = self.call(&[b"TYPE", key]);
        let lines =
            USES.iter().filter(|(name, _)| kind[1..].starts_with(name.as_bytes())).flat_map(|(_, lines)| lines.split(';'));
        let with_key = |line: &str| {
            request(&line.split(' ').map(|word| if word == "@" { key } else { word.as_bytes() }).collect::<Vec<_>>())
        };
        let requests: Vec<u8> = lines.chain(["DUMP @"]).flat_map(with_key).collect();
        self.converse([&requests[..]]);
    }
}

fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    request
}

/// By type, the commands of `exercise`; `@` is the key.
const USES: [(&str, &str); 6] = [
    ("string", "GET @;BITCOUNT @;PFCOUNT @;PFADD @ a;INCRBYFLOAT @ 1.5;APPEND @ a"),
    ("list", "LRANGE @ 0 -1;LINDEX @ 1;LINSERT @ AFTER a b;LREM @ 0 a;RPOP @ 2;LPUSH @ a"),
    ("set", "SMEMBERS @;SISMEMBER @ 1;SADD @ 2 a;SSCAN @ 0;SPOP @ 2"),
    ("hash", "HGETALL @;HTTL @ FIELDS 1 a;HINCRBY @ a 1;HSCAN @ 0;HDEL @ a b"),
    ("zset", "ZRANGE @ 0 -1 WITHSCORES;ZRANK @ a;ZINCRBY @ 1 a;ZCOUNT @ -inf 2;ZPOPMAX @ 2;GEOPOS @ a"),
    (
        "stream",
        "XINFO STREAM @ FULL;XINFO GROUPS @;XREVRANGE @ + -;XPENDING @ g;XREADGROUP GROUP g c STREAMS @ >;XAUTOCLAIM @ g d 0 0;\
         XADD @ * a b;XDEL @ 1-1;XTRIM @ MAXLEN 1;XGROUP DELCONSUMER @ g c",
    ),
];
/// Turns for one piece; a client that blocks on a key never goes on.
const TURNS_MAX: usize = 100;
const REPLY_BYTES_MAX: usize = 1 << 20;
