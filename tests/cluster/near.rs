//! Near caches of nodes inside this process: alone, as full members and as front nodes.
//!
//! Each check waits until a read is a hit, changes the key, and demands that the very next read is no hit. A node that stands still only
//! ends leases, which cannot make that fail.
//!
//! Lives here: every way in which a key changes, and the figures. Not here: faults and exact times (`simulation::near`).

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use pbcache::upstream::{Change, Failure, Loaded, Written};
use pbcache::{Builder, Doors, Error, Job, JobOptions, JobResult, Near, Node, Ttl, Upstream};
use support::ring::Client;
use support::wait::until;

/// Commands that change the key `@` with the tag `#`, which is `1` before, or absent if they begin with `!`. The last line of each reply begins as told.
const CHANGES: &[(&str, &str)] = &[
    ("set @ 0 0 1\r\n2\r\n", "STORED"),
    ("set @ 0 0 5\r\n23456\r\n", "STORED"),
    ("!add @ 0 0 1\r\n2\r\n", "STORED"),
    ("append @ 0 0 1\r\n2\r\n", "STORED"),
    ("incr @ 1\r\n", "2"),
    ("touch @ 1000\r\n", "TOUCHED"),
    ("gat 1000 @\r\n", "END"),
    ("delete @\r\n", "DELETED"),
    ("ms @ 1\r\n2\r\n", "HD"),
    ("md @ I\r\n", "HD"),
    ("PUT /n:%7B#%7D HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\n\r\n2", "HTTP/1.1 20"),
    ("SET @ 2\r\n", "+OK"),
    ("!SETNX @ 2\r\n", ":1"),
    ("INCRBY @ 2\r\n", ":3"),
    ("SETRANGE @ 0 7\r\n", ":1"),
    ("SETBIT @ 6 1\r\n", ":0"),
    ("PEXPIRE @ 900000\r\n", ":1"),
    ("MSET other 1 @ 2 third 3\r\n", "+OK"),
    ("MSET {#}a 1 @ 2\r\n", "+OK"),
    ("RENAME @ elsewhere\r\n", "+OK"),
    ("MOVE @ 1\r\n", ":1"),
    ("MULTI\r\nINCR @\r\nEXEC\r\n", ":2"),
    ("MULTI\r\nSET other 1\r\nINCRBY @ 4\r\nEXEC\r\n", ":5"),
    ("EVAL \"return redis.call('incrby', KEYS[1], 5)\" 1 @\r\n", ":6"),
    ("EVAL \"return redis.call('incrby', KEYS[2], 6)\" 2 other @\r\n", ":7"),
    ("!RPUSH @ x\r\n", ":1"),
    ("RECORD DEL #\r\n", "+OK"),
    ("FLUSHDB\r\n", "+OK"),
    ("flush_all\r\n", "OK"),
    ("FLUSHDB\r\n", "+OK"),
];

fn builder() -> Builder {
    Node::builder().memory_mb(64).listen("127.0.0.1:0").doors(Doors::All).option("handoff_rate", 0)
}

fn join(builder: Builder, seed: &Node) -> Node {
    let node = builder.join(seed.address()).start().unwrap();
    node.ready().wait().unwrap();
    node
}

/// A read's result if it was a hit.
fn hit(near: &Near<u64>, key: &str) -> Option<Option<u64>> {
    let before = near.figures().hits;
    let value = near.get(key).wait().ok()?;
    (near.figures().hits > before).then(|| value.as_deref().copied())
}

/// Sends a command over a new connection. False if it has failed, as when a node stood still.
fn change(node: &Node, command: &str, last_line: &str) -> bool {
    let mut client = Client::new(TcpStream::connect(node.address().unwrap()).unwrap());
    client.send(command.as_bytes());
    loop {
        let line = client.read_line();
        if line.starts_with(last_line) {
            return true;
        }
        if !["+OK", "+QUEUED", "*1", "*2", "1"].contains(&line.as_str()) && !line.starts_with("VALUE") {
            println!("{command:?}: {line}");
            return false;
        }
    }
}

fn every_change_is_seen(writers: &[&Node], readers: &[&Node]) {
    let nears: Vec<Near<u64>> = readers.iter().map(|node| node.client().near("n:").build()).collect();
    let (cache, mut tries) = (writers[0].client(), 0);
    for (index, (command, last_line)) in CHANGES.iter().enumerate() {
        until(|| {
            tries += 1;
            let (key, before) = (format!("n:{{{tries}}}"), (!command.starts_with('!')).then_some(1));
            if before.is_some() && cache.set(&key, "1", Ttl::FOREVER).wait().is_err() {
                return false;
            }
            until(|| nears.iter().filter(|near| hit(near, &key).is_some()).count() == nears.len());
            let is_changed = change(
                writers[index % writers.len()],
                &command.trim_start_matches('!').replace('@', &key).replace('#', &tries.to_string()),
                last_line,
            );
            for (reader, near) in nears.iter().enumerate().filter(|_| is_changed) {
                assert_eq!(hit(near, &key), None, "reader {reader} after {command:?}");
            }
            is_changed
        });
    }
}

#[test]
fn a_lone_node_forgets_whatever_changes_a_key() {
    for cores in [1, 3] {
        let node = builder().cores(cores).start().unwrap();
        every_change_is_seen(&[&node], &[&node]);
    }
}

#[test]
#[ignore = "slow"]
fn members_and_front_nodes_forget_whatever_changes_a_key() {
    for copies in [1, 2] {
        let first = builder().redundancy(copies).cores(2).start().unwrap();
        // A copy from the time alone must not outlive the change to a ring.
        let early = first.client().near::<u64>("n:").build();
        until(|| hit(&early, "n:early").is_some());
        let second = join(builder().redundancy(copies), &first);
        let front = join(builder().redundancy(copies).front(), &first);
        assert_eq!(hit(&early, "n:early"), None);
        every_change_is_seen(&[&first, &second, &front], &[&first, &second, &front]);
    }
}

/// With one owner nobody can stand in for it, so values are judged too.
#[test]
fn readers_beside_a_writer_never_get_a_value_from_before_its_last_write() {
    let owner = builder().cores(2).start().unwrap();
    let front = join(builder().front(), &owner);
    let (acknowledged, end) = (AtomicU64::new(0), Instant::now() + Duration::from_secs(240));
    std::thread::scope(|scope| {
        for node in [&owner, &front] {
            let (near, acknowledged) = (node.client().near::<u64>("").build(), &acknowledged);
            scope.spawn(move || {
                while let least @ ..300 = acknowledged.load(SeqCst) {
                    assert!(Instant::now() < end, "the writer has not come beyond {least}");
                    if let Ok(value) = near.get("count").wait() {
                        assert!(value.as_deref().copied().unwrap_or(0) >= least, "{value:?} after {least}");
                    }
                    std::thread::yield_now();
                }
            });
        }
        let cache = owner.client();
        while acknowledged.load(SeqCst) < 300 && Instant::now() < end {
            if let Ok(count) = cache.incr("count", 1, Ttl::FOREVER).wait() {
                acknowledged.store(count, SeqCst);
            }
        }
    });
}

#[test]
fn an_object_ends_with_its_item_by_expiry_and_by_eviction() {
    let owner = builder().memory_mb(32).start().unwrap();
    let front = join(builder().front(), &owner);
    let (cache, near) = (owner.client(), front.client().near::<u64>("n:").build());
    until(|| {
        cache.set("n:short", "1", Ttl::secs(3)).wait().unwrap();
        (0..10).any(|_| hit(&near, "n:short") == Some(Some(1)))
    });
    until(|| cache.get("n:short").wait().unwrap().is_none());
    assert_ne!(hit(&near, "n:short"), Some(Some(1)));

    cache.set("n:cold", "1", Ttl::FOREVER).wait().unwrap();
    until(|| hit(&near, "n:cold") == Some(Some(1)));
    let (filling, mut number) = (vec![b'x'; 4000], 0);
    until(|| {
        let keys: Vec<String> = (number..number + 500).map(|number| format!("fill{number}")).collect();
        number += keys.len();
        keys.iter().for_each(|key| drop(cache.set(key, &filling, Ttl::FOREVER)));
        // Items that nobody reads would only push out each other.
        (0..2).for_each(|_| _ = cache.get_many(&keys).wait());
        // `me` is no use of the item.
        Client::new(TcpStream::connect(owner.address().unwrap()).unwrap()).line("me n:cold\r\n") == "EN"
    });
    assert_eq!(cache.delete("n:cold").wait(), Ok(false));
    assert_ne!(hit(&near, "n:cold"), Some(Some(1)));
}

#[test]
fn the_figures_tell_what_was_kept_and_whether_it_pays() {
    let node = Node::builder().start().unwrap();
    let (cache, near) = (node.client(), node.client().near::<u64>("n:").memory_mb(1).build());
    for (key, value) in [("n:good", "7"), ("n:bad", "seven"), ("other", "8")] {
        cache.set(key, value, Ttl::FOREVER).wait().unwrap();
    }
    let [first, second] = [(); 2].map(|()| near.get("n:good").wait().unwrap().unwrap());
    assert!(Arc::ptr_eq(&first, &second));
    assert_eq!([hit(&near, "n:bad"), hit(&near, "n:bad")], [None, Some(None)]);
    assert_eq!([(); 2].map(|()| near.get("other").wait().unwrap()), [Some(Arc::new(8)), Some(Arc::new(8))]);
    cache.set("n:good", "9", Ttl::FOREVER).wait().unwrap();
    assert_eq!(near.get("n:good").wait(), Ok(Some(Arc::new(9))));
    let figures = near.figures();
    assert_eq!((figures.hits, figures.misses, figures.changed, figures.unkept, figures.undecodable), (2, 5, 1, 2, 1));
    assert!(!figures.pays());
    (0..8).for_each(|_| assert_eq!(hit(&near, "n:good"), Some(Some(9))));
    assert!(near.figures().pays());
    assert_eq!(near.get("n:".repeat(2000)).wait(), Err(Error::BadKey));

    let reads: Vec<_> = (0..10_000).map(|number| near.get(format!("n:{number}"))).collect();
    reads.into_iter().for_each(|read| assert_eq!(read.wait(), Ok(None)));
    assert!((1 << 19..=1 << 20).contains(&near.figures().bytes), "{:?}", near.figures());
    until(|| hit(&near, "n:good").is_some());
    drop(node);
    assert_eq!(near.get("n:good").wait(), Err(Error::Stopped));
}

/// An eighth of 32 MB has room for fewer than 105,000 keys.
#[test]
#[ignore = "slow"]
fn a_key_that_the_table_of_readers_drops_is_forgotten() {
    let node = Node::builder().memory_mb(32).start().unwrap();
    let (cache, near) = (node.client(), node.client().near::<u64>("").build());
    let keys: Vec<String> = (0..110_000).map(|number| number.to_string()).collect();
    for keys in keys.chunks(1000) {
        keys.iter().map(|key| near.get(key)).collect::<Vec<_>>().into_iter().for_each(|read| _ = read.wait().unwrap());
    }
    let some = || keys.iter().step_by(100);
    assert!((1..1100).contains(&some().filter(|key| hit(&near, key).is_none()).count()));
    some().for_each(|key| _ = cache.set(key, "1", Ttl::FOREVER).wait().unwrap());
    some().for_each(|key| assert_eq!(near.get(key).wait(), Ok(Some(Arc::new(1)))));
}

/// A source in which every key has one number; none while that is 0.
struct Source(Arc<AtomicU64>);

impl Upstream for Source {
    fn load(&self, _: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        found(
            0,
            Some(self.0.load(SeqCst))
                .filter(|number| *number > 0)
                .map_or(Loaded::Absent, |number| Loaded::value(number.to_string())),
        );
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn a_loaded_value_is_kept_for_its_life_and_an_absent_one_not_at_all() {
    for has_front in [false, true] {
        let number = Arc::new(AtomicU64::new(0));
        let owner =
            builder().upstream("n:/ttl=2/stale=3600/absent=3600/timeout_ms=4000", Source(number.clone())).start().unwrap();
        let front = has_front.then(|| join(builder().front(), &owner));
        let near = front.as_ref().unwrap_or(&owner).client().near::<u64>("n:").build();
        (0..5).for_each(|_| assert_eq!(hit(&near, "n:7"), None));
        // A program writes its database, and then deletes the key.
        number.store(1, SeqCst);
        owner.client().delete("n:7").wait().unwrap();
        until(|| hit(&near, "n:7") == Some(Some(1)));
        number.store(2, SeqCst);
        until(|| hit(&near, "n:7") == Some(Some(2)));
    }
}

/// A source that takes writes, except those of the number 13. A key that was never written is 1.
#[derive(Clone, Default)]
struct Table(Arc<Mutex<BTreeMap<Vec<u8>, Loaded>>>);

impl Upstream for Table {
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        found(0, self.0.lock().unwrap().get(keys[0]).cloned().unwrap_or(Loaded::value("1")));
        Ok(())
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        let Change { key, value, .. } = changes[0];
        if value == Some(b"13") {
            written(0, Written::Refused("unlucky".into()));
        } else {
            self.0.lock().unwrap().insert(key.into(), value.map_or(Loaded::Absent, Loaded::value));
            written(0, Written::Done);
        }
        Ok(())
    }
}

/// Gives the last key of the request the argument as its value, or removes it.
fn put(job: &mut Job<'_>) -> JobResult {
    let key = job.keys()[job.keys().len() - 1];
    match job.arguments() {
        [value] => job.put(key, value)?,
        _ => _ = job.remove(key)?,
    }
    Ok(())
}

fn with_jobs() -> Builder {
    builder().cores(2).job("put", put).job_with("long", JobOptions::new().apart(), put)
}

/// Two members and a front node.
fn ring_of(builder: impl Fn() -> Builder) -> Vec<Node> {
    let first = builder().redundancy(2).start().unwrap();
    let (second, front) = (join(builder().redundancy(2), &first), join(builder().redundancy(2).front(), &first));
    vec![first, second, front]
}

/// Changes keys with a prefix by a program's commands and jobs, through one node after the other.
fn changes_of_programs_are_seen(nodes: &[Node], prefix: &str) {
    type Write = fn(&pbcache::Client, &str) -> bool;
    let writes: [(Write, Option<u64>); 7] = [
        (|cache, key| cache.set(key, "2", Ttl::FOREVER).wait().is_ok(), Some(2)),
        (|cache, key| cache.incr(key, 2, Ttl::FOREVER).wait() == Ok(3), Some(3)),
        (|cache, key| cache.job("put", key, &[b"4"]).wait().is_ok(), Some(4)),
        (|cache, key| cache.job("long", key, &[b"5"]).wait().is_ok(), Some(5)),
        (|cache, key| cache.job_on("put", [&format!("{key}:first"), key], &[b"6"]).wait().is_ok(), Some(6)),
        (|cache, key| cache.job("put", key, &[]).wait().is_ok(), None),
        (|cache, key| cache.delete(key).wait().is_ok(), None),
    ];
    let nears: Vec<Near<u64>> = nodes.iter().map(|node| node.client().near(prefix).build()).collect();
    let mut tries = 0;
    for (index, (write, after)) in writes.into_iter().enumerate() {
        until(|| {
            tries += 1;
            let (key, cache) = (format!("{prefix}{{{tries}}}"), nodes[index % nodes.len()].client());
            if cache.set(&key, "1", Ttl::FOREVER).wait().is_err() {
                return false;
            }
            until(|| nears.iter().filter(|near| hit(near, &key).is_some()).count() == nears.len());
            let is_changed = write(&cache, &key);
            for (reader, near) in nears.iter().enumerate().filter(|_| is_changed) {
                assert_eq!(hit(near, &key), None, "reader {reader} after write {index} of {key}");
                until(|| near.get(&key).wait() == Ok(after.map(Arc::new)));
            }
            is_changed
        });
    }
}

#[test]
fn jobs_and_writes_to_an_upstream_are_seen_and_a_refused_write_stays_only_if_it_was_acknowledged() {
    let (table, folder) = (Table::default(), format!("{}/near{}", env!("CARGO_TARGET_TMPDIR"), std::process::id()));
    let saving = || {
        let rule = |prefix: &str| format!("{prefix}:/timeout_ms=4000/write={prefix}");
        with_jobs().upstream(rule("through"), table.clone()).upstream(rule("behind"), table.clone())
    };
    for is_lone in [true, false] {
        let lone = || vec![saving().option("data_dir", &folder).option("durability", "always").start().unwrap()];
        let nodes = if is_lone { lone() } else { ring_of(saving) };
        ["plain:", "through:", "behind:"].iter().for_each(|prefix| changes_of_programs_are_seen(&nodes, prefix));
        let near = nodes[nodes.len() - 1].client().near::<u64>("").build();
        for (key, after) in [("through:refused", 1), ("behind:refused", 13)] {
            until(|| hit(&near, key) == Some(Some(1)));
            until(|| matches!(nodes[0].client().set(key, "13", Ttl::FOREVER).wait(), Ok(_) | Err(Error::Refused(_))));
            until(|| hit(&near, key) == Some(Some(after)));
        }
    }
    std::fs::remove_dir_all(folder).unwrap();
}

#[test]
fn keys_with_the_prefix_of_a_pinned_database_are_forgotten() {
    let pinned = || with_jobs().option("database", "3=pinned,prefix=eu:");
    changes_of_programs_are_seen(&[pinned().start().unwrap()], "eu:");
    changes_of_programs_are_seen(&ring_of(pinned), "eu:");
}
