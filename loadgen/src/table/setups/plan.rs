//! The rows of `loadgen setups`: which set-up stands beside which peer, under which load.
//!
//! A row of costs takes about 25 s, and all rows together must stay below ten minutes.

use setups::{BARE, CACHE, CLUSTER_MEASURED, LOOK_ASIDE, MIXED, POOL, POOL_8_CORES, REDIS_LOAD, STORE, Setup};

use super::commands::{ANY_ARRAY, Commands, Step};
use crate::options::SetupsOptions;
use crate::work::Work;
use crate::work::keys::{Distribution, KeySpace};
use crate::work::mix::{Kind, Mix, Ttls};
use crate::work::values::{Band, Sizes};

pub struct Row {
    pub setup: Setup,
    pub question: Question,
}

#[allow(clippy::large_enum_variant)] // there are few rows
pub enum Question {
    /// The peer's CPU time per request over ours.
    Cost { load: Load, peer: System },
    /// The rate of `ONE_KEY_MULTI` with many clients over that with one.
    Overlap { round_trip_ms: u64 },
}

#[derive(Clone, Copy)]
pub enum Load {
    /// The default load of loadgen, whose gets all hit.
    GetAndSet,
    LookAside,
    Redis(&'static Commands),
}

/// The servers of one side. A peer takes its nodes, threads, memory, log and replicas from the set-up.
#[derive(Clone, Copy)]
pub enum System {
    Pbcache(Setup),
    Memcached(Setup),
    Valkey(Setup),
}

/// The rows that the options choose, in the order of the page.
pub fn rows(options: &SetupsOptions) -> Result<Vec<Row>, String> {
    let sized = |setup: Setup| Setup { cores: options.cores.map_or(setup.cores, usize::from), ..setup };
    let [bare, cache, store, mixed, pool, cluster] = [BARE, CACHE, STORE, MIXED, POOL, CLUSTER_MEASURED].map(sized);
    let cost = |setup, load, peer| Row { setup, question: Question::Cost { load, peer } };
    let beside_memcached = |setup, load| cost(setup, load, System::Memcached(setup));
    let beside_valkey = |setup, commands| cost(setup, Load::Redis(commands), System::Valkey(setup));

    let mut rows = vec![beside_memcached(bare, Load::GetAndSet), beside_memcached(cache, Load::LookAside)];
    let store_loads = [&SET, &SET_EX, &HSET, &HGETALL, &MULTI, &WATCH, &SCRIPT, &QUEUE, &SET_IN_DATABASE_1];
    rows.extend(store_loads.map(|commands| beside_valkey(store, commands)));
    rows.push(cost(mixed, Load::LookAside, System::Pbcache(Setup { cores: mixed.cores, ..cache })));
    let mixed_loads = [&SET_EX, &MULTI, &WATCH, &SCRIPT, &QUEUE];
    rows.extend(mixed_loads.map(|commands| cost(mixed, Load::Redis(commands), System::Pbcache(store))));
    rows.push(beside_memcached(pool, Load::LookAside));
    rows.extend(options.cores.is_none().then(|| beside_memcached(POOL_8_CORES, Load::LookAside)));
    rows.extend([&GET, &SET].map(|commands| beside_valkey(cluster, commands)));
    let round_trips_ms = cluster.round_trips_ms.iter().filter(|&&round_trip_ms| round_trip_ms > 0);
    rows.extend(round_trips_ms.map(|&round_trip_ms| Row { setup: cluster, question: Question::Overlap { round_trip_ms } }));

    rows.retain(|row| options.names.is_empty() || options.names.iter().any(|name| name == row.setup.name));
    let Some(load) = &options.load else { return Ok(rows) };
    let known = rows.iter().map(Row::load_name).collect::<std::collections::BTreeSet<_>>();
    rows.retain(|row| row.load_name().to_lowercase().contains(&load.to_lowercase()));
    if rows.is_empty() {
        return Err(format!("--load {load} is no part of these loads: {}", Vec::from_iter(known).join(", ")));
    }
    Ok(rows)
}

impl Row {
    pub fn title(&self) -> String {
        title(&self.setup)
    }

    pub fn load_name(&self) -> &'static str {
        match self.question {
            Question::Cost { load: Load::GetAndSet, .. } => "get and set",
            Question::Cost { load: Load::LookAside, .. } => "look-aside",
            Question::Cost { load: Load::Redis(commands), .. } => commands.name,
            Question::Overlap { .. } => ONE_KEY_MULTI.name,
        }
    }

    pub fn peer(&self) -> Option<System> {
        match self.question {
            Question::Cost { peer, .. } => Some(peer),
            Question::Overlap { .. } => None,
        }
    }
}

impl System {
    pub fn setup(&self) -> &Setup {
        let (Self::Pbcache(setup) | Self::Memcached(setup) | Self::Valkey(setup)) = self;
        setup
    }

    pub fn title(&self) -> String {
        match self {
            Self::Pbcache(setup) => format!("pbcache as {}", title(setup)),
            Self::Memcached(setup) if setup.is_ring() => format!("{} × `memcached -t {}`", setup.nodes_count, setup.cores),
            Self::Memcached(setup) => format!("`memcached -t {}`", setup.cores),
            Self::Valkey(setup) if setup.is_ring() => "Valkey Cluster".into(),
            Self::Valkey(_) => "Valkey".into(),
        }
    }
}

fn title(setup: &Setup) -> String {
    format!("`{}`, {} {}", setup.name, setup.cores, if setup.cores == 1 { "core" } else { "cores" })
}

pub fn get_and_set(options: &SetupsOptions) -> Work {
    Work {
        keys: KeySpace { count: 100_000 / options.shrink, size: 16 },
        distribution: Distribution::Uniform,
        sizes: Sizes::Fixed(100),
        mix: Mix::new(&[(Kind::Get, 9.0), (Kind::Set, 1.0)]),
        multi_get: 1,
        ttls: Ttls::default(),
        fill_misses: false,
        seed: 1,
        trace: None,
    }
}

pub fn look_aside() -> Work {
    let bands = LOOK_ASIDE.value_sizes.iter().map(|sizes| Band {
        low: *sizes.bytes.start() as u32,
        high: *sizes.bytes.end() as u32,
        weight: sizes.percent.into(),
    });
    Work {
        keys: KeySpace { count: LOOK_ASIDE.keys_count as u32, size: LOOK_ASIDE.key_bytes as u8 },
        distribution: Distribution::Zipf { alpha: LOOK_ASIDE.zipf_exponent },
        sizes: Sizes::Bands(bands.collect()),
        mix: Mix::new(&[(Kind::Get, f64::from(LOOK_ASIDE.requests_per_update - 1)), (Kind::Set, 1.0)]),
        multi_get: 1,
        ttls: Ttls::between(LOOK_ASIDE.ttl_seconds),
        fill_misses: true,
        seed: 1,
        trace: None,
    }
}

pub fn redis_keys_count(options: &SetupsOptions) -> u32 {
    REDIS_LOAD.keys_count as u32 / options.shrink
}

const SET_KEY: Step = Step { command: "SET key:# VALUE", reply: "+OK" };
const SET_FIELD: Step = Step { command: "HSET hash:# field VALUE", reply: ":" };
const INCR: Step = Step { command: "INCR counter:#", reply: ":" };
const BEGIN: Step = Step { command: "MULTI", reply: "+OK" };

const fn queued(command: &'static str) -> Step {
    Step { command, reply: "+QUEUED" }
}

pub const SET: Commands = Commands { name: "SET", database: 0, script: None, stored: &[SET_KEY], connections: &[&[SET_KEY]] };
const SET_IN_DATABASE_1: Commands = Commands { name: "SET in database 1", database: 1, ..SET };
const SET_EX: Commands =
    Commands { name: "SET EX", connections: &[&[Step { command: "SET key:# VALUE EX 600", reply: "+OK" }]], ..SET };
const GET: Commands = Commands { name: "GET", connections: &[&[Step { command: "GET key:#", reply: "$" }]], ..SET };
const HSET: Commands = Commands { name: "HSET", stored: &[SET_FIELD], connections: &[&[SET_FIELD]], ..SET };
const HGETALL: Commands =
    Commands { name: "HGETALL", connections: &[&[Step { command: "HGETALL hash:#", reply: "*2\r\n" }]], ..HSET };
const MULTI: Commands = Commands {
    name: "MULTI of five writes",
    stored: &[SET_KEY, SET_FIELD, INCR],
    connections: &[&[
        BEGIN,
        queued(SET_KEY.command),
        queued(SET_FIELD.command),
        queued("EXPIRE hash:# 600"),
        queued(INCR.command),
        queued("EXPIRE counter:# 600"),
        Step { command: "EXEC", reply: "*5\r\n" },
    ]],
    ..SET
};
/// The reply to `EXEC` is a null if another client has written the key meanwhile.
const WATCH: Commands = Commands {
    name: "WATCH with EXEC",
    connections: &[&[
        Step { command: "WATCH key:#", reply: "+OK" },
        Step { command: "GET key:#", reply: "$" },
        BEGIN,
        queued(SET_KEY.command),
        Step { command: "EXEC", reply: ANY_ARRAY },
    ]],
    ..SET
};
/// Adds a job, as the libraries of queues do. The list and the counter are common to all clients. The list is emptied now and then,
/// or it would outgrow a small node.
const SCRIPT: Commands = Commands {
    name: "script on three keys",
    script: Some(
        "redis.call('HSET', KEYS[1], 'field', ARGV[1]) redis.call('LPUSH', KEYS[2], KEYS[1]) \
         local count = redis.call('INCR', KEYS[3]) if count % 200000 == 0 then redis.call('DEL', KEYS[2]) end return count",
    ),
    connections: &[&[Step { command: "EVALSHA DIGEST 3 hash:# jobs jobs_count VALUE", reply: ":" }]],
    ..HSET
};
/// The pop is sent first and on a connection of its own, because a pop behind its push would never block.
const QUEUE: Commands = Commands {
    name: "RPUSH with BLPOP",
    stored: &[],
    connections: &[
        &[Step { command: "BLPOP queue:# 10", reply: "*2\r\n" }],
        &[Step { command: "RPUSH queue:# VALUE", reply: ":" }],
    ],
    ..SET
};
pub const ONE_KEY_MULTI: Commands = Commands {
    name: "MULTI on one key",
    stored: &[],
    connections: &[&[BEGIN, queued(INCR.command), queued("EXPIRE counter:# 600"), Step { command: "EXEC", reply: "*2\r\n" }]],
    ..SET
};

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::options::{Action, Options};

    fn chosen(line: &str) -> Result<Vec<Row>, String> {
        let words = ["loadgen", "setups"].into_iter().chain(line.split_whitespace());
        let Action::Setups(options) = Options::parse_from(words).action else { panic!("another action") };
        rows(&options)
    }

    #[test]
    fn the_bare_node_comes_first_and_every_set_up_follows() {
        let mut names: Vec<&str> = chosen("").unwrap().iter().map(|row| row.setup.name).collect();
        names.dedup();
        assert_eq!(names[0], "bare");
        assert_eq!(names[1..], setups::ALL.map(|setup| setup.name));
    }

    #[test]
    fn options_choose_rows_and_the_cores_of_both_sides() {
        let rows = chosen("pool mixed --load LOOK --cores 3").unwrap();
        let peers: Vec<String> = rows.iter().map(|row| row.peer().unwrap().title()).collect();
        assert_eq!(peers, ["pbcache as `cache`, 3 cores", "3 × `memcached -t 3`"]);
        assert!(rows.iter().all(|row| row.setup.cores == 3));
        assert!(chosen("cache --load HSET").is_err_and(|words| words.ends_with("look-aside")));
    }

    #[test]
    fn the_look_aside_load_has_the_stated_sizes_and_lives() {
        let (work, mut rng) = (look_aside(), fastrand::Rng::with_seed(1));
        assert_eq!("20-200:60,201-1000:35,1001-4000:5".parse(), Ok(work.sizes.clone()));
        assert_eq!(work.sizes.to_string().parse(), Ok(work.sizes.clone()));
        assert_eq!("20m-150m".parse(), Ok(work.ttls.clone()));
        for sizes in LOOK_ASIDE.value_sizes {
            let count = (0..10_000).filter(|&index| sizes.bytes.contains(&(work.value_bytes(index) as usize))).count();
            assert!(count.abs_diff(sizes.percent as usize * 100) < 150, "{count} of {sizes:?}");
        }
        assert!((0..1000).all(|_| LOOK_ASIDE.ttl_seconds.contains(&work.ttls.pick(&mut rng))));
        assert!("9-1:5".parse::<Sizes>().is_err() && "9-1".parse::<Ttls>().is_err());
    }
}
