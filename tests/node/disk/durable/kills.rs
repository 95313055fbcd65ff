//! Rounds of `kill -9` under load, with other cores, memory and I/O from round to round.
//!
//! Each writer takes numbered steps, and each step is a transaction on one core. The law: a restart finds exactly the state after some step,
//! not before the last one that was promised, and not behind the last one that was sent. `DURABLE_ROUNDS` and `DURABLE_SEED` ask for more.
//!
//! Lives here: the load and its check. Not here: disks in trouble (`disks`).

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

use support::node::Node;
use support::ports::free_port;
use support::random::Random;
use support::wait::until;

use super::{IOS, PATIENCE, Redis, Site};

/// Elements that a writer's list keeps: enough for a structure of several pages.
const LIST_LENGTH: u64 = 200;

#[test]
#[ignore = "slow"]
fn always_loses_nothing_that_was_answered_or_read() {
    kill_under_load("always");
}

#[test]
#[ignore = "slow"]
fn everysec_loses_only_its_last_steps() {
    kill_under_load("everysec");
}

fn kill_under_load(mode: &str) {
    let (site, mut random) = (Site::new(), Random(setting("DURABLE_SEED", 26)));
    let writers = [0, 1, 2, 3].map(|number| Writer { number, ..Writer::default() });
    for round in 0..=setting("DURABLE_ROUNDS", 6) as usize {
        let (cores, memory, io) = ([2, 2, 4, 1, 1][round % 5], random.pick(&[64, 96]), IOS[round % 3 / 2]);
        let server = site.start(&format!("--durability {mode} --cores {cores} -m {memory} --io {io}"));
        let mut reader = Redis::connect(&server);
        writers.iter().for_each(|writer| writer.check(&mut reader));
        let goals = writers.each_ref().map(|writer| writer.promised.load(SeqCst) + 15 + random.below(40));
        std::thread::scope(|scope| {
            let server = server;
            for writer in &writers {
                let (client, random) = (Redis::connect(&server), Random(random.next()));
                scope.spawn(move || writer.write(client, mode == "always", random));
            }
            if mode == "always" {
                scope.spawn(|| writers.iter().cycle().try_for_each(|writer| writer.read(&mut reader)));
            }
            until(|| writers.iter().zip(goals).all(|(writer, goal)| writer.promised.load(SeqCst) >= goal));
        });
    }
}

#[derive(Default)]
struct Writer {
    number: u64,
    sent: AtomicU64,
    promised: AtomicU64,
}

impl Writer {
    /// Takes steps until the node is gone. In `everysec` only `WAITAOF` is a promise.
    fn write(&self, mut client: Redis, is_always: bool, mut random: Random) -> Option<()> {
        loop {
            let count = 1 + random.below(1 + 3 * self.number);
            let last = self.sent.fetch_add(count, SeqCst) + count;
            let steps: Vec<String> = (last + 1 - count..=last).map(|step| self.step(step)).collect();
            let answers = client.try_ask(&steps.join("; "))?;
            assert!(answers.ends_with(&format!(" {last}")), "{answers}");
            if is_always || (random.one_in(8) && client.try_ask("WAITAOF 1 0 0")? == "1 0") {
                self.promised.fetch_max(last, SeqCst);
            }
        }
    }

    fn read(&self, client: &mut Redis) -> Option<()> {
        self.promised.fetch_max(client.try_ask(&self.own("GET #step"))?.parse().unwrap_or(0), SeqCst);
        Some(())
    }

    fn step(&self, step: u64) -> String {
        // A watched key takes the transaction through the thread of commands on several cores.
        let (watch, before) = (if self.number == 1 { "WATCH #step; " } else { "" }, step - 1);
        self.own(&format!(
            "{watch}MULTI; SET #{step} {} EX 100000; DEL #{before}; RPUSH #list {step:0100}; LTRIM #list -{LIST_LENGTH} -1; \
             HSET #hash f {step}; ZADD #zset {step} m; SADD #set {step}; SREM #set {before}; INCR #step; EXEC",
            value(step)
        ))
    }

    fn check(&self, client: &mut Redis) {
        let step: u64 = client.ask(&self.own("GET #step")).parse().unwrap_or(0);
        let allowed = self.promised.swap(step, SeqCst)..=self.sent.swap(step, SeqCst);
        assert!(allowed.contains(&step), "writer {} is at step {step}, outside {allowed:?}", self.number);
        if step == 0 {
            return;
        }
        let found = client.ask(&self.own("KEYS #[0-9]*; HGET #hash f; ZSCORE #zset m; SMEMBERS #set"));
        assert_eq!(found, self.own(&format!("#{step}; {step}; {step}; {step}")));
        assert!(client.ask(&self.own(&format!("GET #{step}"))) == value(step), "the value of step {step}");
        assert!(client.ask(&self.own(&format!("TTL #{step}"))).parse::<i64>().unwrap() > 0);
        let list: Vec<u64> = client.ask(&self.own("LRANGE #list 0 -1")).split(' ').map(|step| step.parse().unwrap()).collect();
        assert_eq!(list, (step.saturating_sub(LIST_LENGTH) + 1..=step).collect::<Vec<_>>());
    }

    fn own(&self, text: &str) -> String {
        text.replace('#', &format!("{{w{}}}", self.number))
    }
}

fn value(step: u64) -> String {
    format!("{step:09},").repeat(if step.is_multiple_of(37) { 20_000 } else { 1 + step as usize % 300 })
}

/// A job is in exactly one list, and in `taken` once a worker has been given it.
#[test]
#[ignore = "slow"]
fn a_queue_has_every_job() {
    let (site, mut random) = (Site::new(), Random(setting("DURABLE_SEED", 27)));
    let (pushed, mut given) = (AtomicU64::new(0), BTreeSet::new());
    for round in 0..=setting("DURABLE_ROUNDS", 6) as usize / 2 {
        let (cores, io) = ([2, 2, 3][round % 3], IOS[round % 2]);
        let server = site.start(&format!("--durability always --cores {cores} --io {io} --database 1=together,keep"));
        let [mut producer, workers @ ..] = [(); 3].map(|()| Redis::connect(&server)).map(|mut client| {
            client.ask("SELECT 1");
            client
        });
        let [taken, waiting] = ["taken", "jobs"].map(|list| {
            let jobs = producer.ask(&format!("LRANGE {list} 0 -1"));
            jobs.split_whitespace().map(|job| job.parse().unwrap()).collect::<Vec<u64>>()
        });
        let count = (taken.len() + waiting.len()) as u64;
        assert!(taken.iter().chain(&waiting).copied().eq(0..count), "{taken:?} {waiting:?}");
        assert!(count >= pushed.swap(count, SeqCst) && given.last() <= taken.last(), "{given:?} {taken:?} {waiting:?}");
        let goal = count + 30 + random.below(50);
        std::thread::scope(|scope| {
            let server = server;
            let workers = workers.map(|mut worker| {
                scope.spawn(move || std::iter::from_fn(|| worker.try_ask("BLMOVE jobs taken LEFT RIGHT 0")).collect::<Vec<_>>())
            });
            scope.spawn(|| {
                while producer.try_ask(&format!("RPUSH jobs {:0200}", pushed.load(SeqCst))).is_some() {
                    pushed.fetch_add(1, SeqCst);
                }
            });
            until(|| pushed.load(SeqCst) >= goal);
            drop(server);
            for job in workers.into_iter().flat_map(|worker| worker.join().unwrap()).filter(|job| !job.starts_with("MISCONF")) {
                assert!(given.insert(job.parse::<u64>().unwrap()), "job {job} was given twice");
            }
        });
    }
}

/// The two names lie in the logs of different cores, and a member of a ring keeps only a prefix of each log.
#[test]
#[ignore = "slow"]
fn a_key_that_is_renamed_or_moved_has_a_name_after_a_crash() {
    const KEYS_COUNT: usize = 8;
    for is_member in [false, true, true, true] {
        let (site, port, moves_count) = (Site::new(), free_port(), AtomicU64::new(0));
        let ring = if is_member { format!(" --ringnode 127.0.0.1:{port}/id=durable") } else { String::new() };
        let start = || Node::spawn(site.command(port, &format!("--durability everysec --cores 4{ring}")), port);
        std::thread::scope(|scope| {
            let server = start();
            let mut client = Redis::connect(&server);
            (0..KEYS_COUNT).for_each(|key| until(|| client.ask(&format!("SET k{key}:0 v; WAITAOF 1 0 0")) == "OK; 1 0"));
            for key in 0..KEYS_COUNT {
                let (mut client, moves_count) = (Redis::connect(&server), &moves_count);
                scope.spawn(move || {
                    (1..).try_for_each(|step| {
                        let (old, new, database) = (format!("k{key}:{}", step - 1), format!("k{key}:{step}"), step % 2);
                        let answers =
                            client.try_ask(&format!("RENAME {old} {new}; MOVE {new} {database}; SELECT {database}"))?;
                        assert_eq!(answers, "OK; 1; OK");
                        moves_count.fetch_add(1, SeqCst);
                        Some(())
                    })
                });
            }
            until(|| moves_count.load(SeqCst) > 60);
        });
        let server = start();
        let mut client = Redis::connect(&server);
        until(|| client.ask("EXISTS none") == "0");
        let names = client.ask("KEYS *; SELECT 1; KEYS *");
        assert!((0..KEYS_COUNT).all(|key| names.contains(&format!("k{key}:"))), "{names}");
    }
}

#[test]
fn everysec_writes_without_further_requests_and_at_a_stop() {
    for io in IOS {
        let (site, options) = (Site::new(), format!("--durability everysec --cores 1 --io {io}"));
        let mut server = site.start(&options);
        let mut client = Redis::connect(&server);
        client.ask("SET first needle");
        until(|| {
            let mut files = std::fs::read_dir(site.folder.join("data/log")).unwrap().flatten();
            files.any(|file| memchr::memmem::find(&std::fs::read(file.path()).unwrap_or_default(), b"needle").is_some())
        });
        site.switch("hang", true);
        client.ask("SET last 2");
        server.signal(libc::SIGTERM);
        assert_eq!(client.answer(), None);
        site.switch("hang", false);
        assert_eq!(server.wait(PATIENCE), Some(0));
        assert_eq!(Redis::connect(&site.start(&options)).ask("MGET first last"), "needle 2");
    }
}

fn setting(name: &str, default: u64) -> u64 {
    let value = std::env::var(name).map_or(default, |value| value.parse().unwrap());
    println!("{name}={value}");
    value
}
