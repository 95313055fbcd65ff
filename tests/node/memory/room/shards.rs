//! The engines of one node without threads or sockets: time is a variable, and a core ticks only when it would be awake.
//!
//! Lives here: driving them. Not here: what is tested.

use std::sync::Arc;

use pbcache::arena::Arena;
use pbcache::call::databases::{Databases, Properties};
use pbcache::command::{Call, Command, Error, Reply, Value, Verb};
use pbcache::engine::{Engine, Options};
use pbcache::key::Key;
use pbcache::time::Timestamp;
use pbcache::types;

/// The behaviour of a full node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Policy {
    Evict,
    /// `--disable_evictions`.
    Refuse,
    /// `--database 0=keep`.
    Keep,
}

pub struct Shards {
    pub arena: Arc<Arena>,
    pub engines: Vec<Engine>,
    pub now: Timestamp,
    /// The core and the database of the next commands.
    pub core: usize,
    pub database: u8,
    /// Ticks that commands have waited for.
    pub waits: u32,
}

impl Shards {
    /// The secret is one that leaves the routing hash of a key as it is.
    pub fn new(memory_mb: usize, cores: u16, policy: Policy) -> Self {
        let arena = Arena::new(memory_mb << 20, memory_mb << 21, cores.into()).unwrap();
        let properties = Properties { is_together: false, is_kept: policy == Policy::Keep };
        let databases: &Databases = Box::leak(Box::new(Databases::with([(0, properties)])));
        let engine = |core| {
            let options = Options {
                item_bytes_max: 1 << 20,
                core,
                cores,
                eviction_disabled: policy == Policy::Refuse,
                replication: None,
            };
            let mut engine = Engine::with_secret(options, arena.clone(), [0, 0]);
            engine.serve(types::built_in());
            engine.number(databases);
            engine
        };
        Self { engines: (0..cores).map(engine).collect(), arena, now: START, core: 0, database: 0, waits: 0 }
    }

    /// The end of a turn: a wish for memory wakes the other cores, and each works until it has no more to do.
    pub fn tick(&mut self) {
        self.now = self.now.plus_ms(1);
        self.engines[self.core].tick(self.now, 64);
        if self.arena.wanted_bytes() > 0 {
            self.rest();
        }
    }

    /// All cores work until they would sleep.
    pub fn rest(&mut self) {
        for engine in &mut self.engines {
            assert!((0..100_000).any(|_| !engine.tick(self.now, 64)), "a core never comes to rest");
        }
    }

    /// The answer to a command, which waits as it would in a connection.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<Vec<u8>, Error> {
        for _ in 0..100 {
            let answer = call(&mut self.engines[self.core], self.database, words, self.now);
            self.tick();
            match answer {
                Some(answer) => return answer,
                None => self.waits += 1,
            }
        }
        panic!("{} waits without end", String::from_utf8_lossy(words[0]));
    }

    /// The same of a line of words, with spaces for line ends.
    pub fn ask(&mut self, line: &str) -> String {
        let answer = self.call(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        answer
            .map_or_else(|error| format!("{error:?}"), |bytes| String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " "))
    }

    /// Adds about so many bytes to a hash, 40 fields of 1,000 bytes at a time.
    pub fn fill_hash(&mut self, name: &str, bytes: usize) -> Result<(), Error> {
        let fields: Vec<String> = (0..bytes / 1000).map(|field| format!("{}:{field}", self.now.unix_ms)).collect();
        fields.chunks(40).try_for_each(|fields| {
            let mut words = vec![&b"hset"[..], name.as_bytes()];
            words.extend(fields.iter().flat_map(|field| [field.as_bytes(), &[b'x'; 1000]]));
            self.call(&words).map(drop)
        })
    }

    pub fn verify(&self) {
        self.engines.iter().for_each(Engine::verify);
    }
}

/// One try of a command. `None` if it must wait.
pub fn call(engine: &mut Engine, database: u8, words: &[&[u8]], now: Timestamp) -> Option<Result<Vec<u8>, Error>> {
    let number = types::built_in().find(std::str::from_utf8(words[0]).unwrap()).unwrap();
    let verb = Verb::Call(Call { number, writes: true, database, ..Call::default() });
    match engine
        .execute(&Command { key: Key::named(words[1], database).unwrap(), verb, value: Value::Bytes(&framed(words)) }, now)
    {
        Reply::Encoded(answer) => Some(Ok(answer.to_vec())),
        Reply::Error(error) => Some(Err(error)),
        Reply::Busy => None,
        reply => panic!("{reply:?}"),
    }
}

/// Words as RESP sends them, without their count.
pub fn framed(words: &[&[u8]]) -> Vec<u8> {
    words.iter().map(|word| [format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat()).collect::<Vec<_>>().concat()
}

pub const START: Timestamp = Timestamp { unix_ms: 1_700_000_000_000 };
