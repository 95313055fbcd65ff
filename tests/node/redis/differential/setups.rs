//! The comparison with Redis in each set-up. A case is one seeded stream of one group, whose batches go to all nodes in turn.
//!
//! Lives here: the cases. Not here: the verdict (`crate::setups`).

use std::net::SocketAddr;

use support::deployment::Deployment;
use support::redis_server::{RedisServer, Release};
use support::setups::{ALL, Setup};

use super::differ;
use crate::setups::known_failures::Verdict;
use crate::setups::{case_hash, case_name, databases, in_each_setup};

in_each_setup!(
    #[ignore = "needs redis-server"]
    check
);

fn check(setup: Setup) {
    let Some(redis_7) = RedisServer::start(Release::Redis7, &[]) else { return };
    let Some(redis_8) = RedisServer::start(Release::Redis8, &[]) else { return };
    let mut verdict = Verdict::new(&setup, "differential");
    let mut deployment = Deployment::start(setup);
    let setup_index = ALL.iter().position(|other| *other == setup).unwrap();
    for (group_index, group) in groups().into_iter().enumerate() {
        // Like Redis 8 and unlike 7, we check the options of `BITCOUNT` on an absent key.
        let redis = if group == "newer" || group == "bits" { &redis_8 } else { &redis_7 };
        let cases = cases(&setup, &group);
        // The share is one stream of every third group. A stream of `counts` alone would take seconds.
        let is_shared = (setup_index + group_index).is_multiple_of(3) && group != "counts";
        let shared_index = case_hash(&setup, &group) % cases.len();
        for (index, case) in cases.iter().enumerate() {
            let name = case_name(&format!("{group}/resp{}", case.protocol), case.database);
            if verdict.selects(&name, is_shared && index == shared_index) {
                verdict.record(&name, case.run(&mut deployment, redis));
            }
        }
    }
    deployment.verify();
    verdict.finish();
}

fn groups() -> Vec<String> {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/streams")).unwrap();
    let names = files.filter_map(|file| Some(file.unwrap().file_name().to_str()?.strip_suffix(".py")?.to_string()));
    let mut groups: Vec<String> = names.filter(|name| !name.starts_with('_')).collect();
    groups.sort();
    groups
}

fn cases<'g>(setup: &Setup, group: &'g str) -> Vec<Case<'g>> {
    let mut databases = databases(setup);
    match group {
        // An ordered database refuses commands on keys with different hash tags, and this group has none.
        "hash" => databases.extend(setup.ordered_database),
        // This group moves keys to the next database, which an ordered one refuses.
        "newer" => databases.retain(|database| Some(database + 1) != setup.ordered_database),
        _ => {}
    }
    databases.into_iter().flat_map(|database| [2, 3].map(|protocol| Case { group, database, protocol })).collect()
}

struct Case<'g> {
    group: &'g str,
    database: u8,
    protocol: u8,
}

impl Case<'_> {
    /// A busy machine lets time pass between the two servers' replies, so a difference in a time must repeat.
    fn run(&self, deployment: &mut Deployment, redis: &RedisServer) -> Result<(), String> {
        for _ in 0..RETRIES_MAX {
            match self.run_once(deployment, redis) {
                Err(failure) if failure.contains("the times differ") => {}
                result => return result,
            }
        }
        self.run_once(deployment, redis)
    }

    fn run_once(&self, deployment: &mut Deployment, redis: &RedisServer) -> Result<(), String> {
        let Self { group, database, protocol } = *self;
        let nodes: Vec<String> = deployment.addresses().iter().map(SocketAddr::to_string).collect();
        let servers = format!("--ours {} --redis {} --no-flush", nodes.join(","), redis.address());
        let seed = database + protocol;
        let result = differ(&format!("{servers} --only {group} --database {database} --protocol {protocol} --seed {seed}"));
        deployment.reset([database, database + 1]);
        result
    }
}

const RETRIES_MAX: usize = 3;
