//! Tests the threads of upstreams against misbehaving sources, and the parsing of rules and URLs.
//!
//! Lives here: the invariants of one node's `Upstreams`. Not here: HTTP, folders and S3 (`tests/node/upstream/sources`).

use std::sync::mpsc::{Receiver, channel};

use super::change::Lease;
use super::*;
use crate::upstream::{Accepts, Change, OwnedChange, Task, Upstream, from_async, from_async_with_writes};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A source that injects the fault that each key names. A call with a key `wait...` blocks until `gate` gets a token, or its
/// sender is dropped.
struct Planted {
    batch_max: usize,
    calls: Mutex<Vec<usize>>,
    gate: crossbeam_channel::Receiver<()>,
}

impl Planted {
    fn enter<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) {
        let keys: Vec<_> = keys.collect();
        lock(&self.calls).push(keys.len());
        if keys.iter().any(|key| key.starts_with(b"wait")) {
            _ = self.gate.recv();
        }
    }
}

impl Upstream for Planted {
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        self.enter(keys.iter().copied());
        for (index, key) in keys.iter().enumerate() {
            match *key {
                b"panic" => panic!("planted"),
                [b'f', b'a', b'i', b'l', ..] => return Err(Failure::away("two\r\nlines")),
                b"busy" => return Err(Failure::Busy { wait_ms: u32::MAX }),
                b"silent" => found(usize::MAX, Loaded::Absent),
                b"large" => found(index, Loaded::value([0; 101])),
                b"twice" => ["first", "second"].into_iter().for_each(|value| found(index, Loaded::value(value))),
                _ => found(index, Loaded::value(*key)),
            }
        }
        Ok(())
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        self.enter(changes.iter().map(|change| change.key));
        if changes.iter().any(|change| change.key.starts_with(b"fail")) {
            return Err(Failure::away("planted"));
        }
        for (index, change) in changes.iter().enumerate() {
            written(index, if change.key == b"bad" { Written::Refused("no".into()) } else { Written::Done });
        }
        Ok(())
    }

    fn batch_max(&self) -> usize {
        self.batch_max
    }
}

fn start(rule: &str, upstream: Arc<dyn Upstream>) -> Upstreams {
    let (upstreams, all) = (Upstreams::default(), [(Rule::parse(rule).unwrap(), Source::Program(upstream))]);
    upstreams.start(Prepared::open(&all, &Access::default(), 100).unwrap()).unwrap();
    upstreams
}

fn planted(rule: &str, batch_max: usize) -> (Upstreams, Arc<Planted>, crossbeam_channel::Sender<()>) {
    let (opener, gate) = crossbeam_channel::unbounded();
    let source = Arc::new(Planted { batch_max, calls: Mutex::default(), gate });
    (start(rule, source.clone()), source, opener)
}

fn load(upstreams: &Upstreams, key: &str) -> Result<Receiver<Result<Loaded, Failure>>, Refusal> {
    let (sender, receiver) = channel();
    upstreams.load(0, Load { key: key.into(), stale: None }, move |result| _ = sender.send(result)).map(|()| receiver)
}

fn write(upstreams: &Upstreams, keys: &[&str]) -> Result<Receiver<Vec<Result<Written, Failure>>>, Refusal> {
    let (sender, receiver) = channel();
    let changes = keys.iter().map(|key| OwnedChange { key: key.as_bytes().into(), ..OwnedChange::default() });
    let changes = changes.map(|change| QueuedChange { change, lease: Lease::default() });
    upstreams.write(0, changes.collect(), move |results| _ = sender.send(results)).map(|()| receiver)
}

fn answer<T>(receiver: Result<Receiver<T>, Refusal>) -> T {
    receiver.unwrap().recv_timeout(TIMEOUT).unwrap()
}

#[track_caller]
fn until(mut is_so: impl FnMut() -> bool) {
    let start = Instant::now();
    while !is_so() {
        assert!(start.elapsed() < TIMEOUT);
        thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn each_key_gets_one_result_whatever_the_source_does() {
    let (upstreams, ..) = planted("/call_ms=600000", 1);
    assert_eq!(upstreams.reports()[0].threads_count, 0, "threads start on need");
    for (key, expected) in [
        ("panic", Err(Failure::away("the upstream panicked"))),
        ("twice", Ok(Loaded::value("first"))),
        ("silent", Err(Failure::Unusable("the upstream gave no answer for a key".into()))),
        ("large", Err(sources::too_large(100))),
        ("fail", Err(Failure::away("two  lines"))),
        ("plain", Ok(Loaded::value("plain"))),
    ] {
        assert_eq!(answer(load(&upstreams, key)), expected);
    }
    let counters = upstreams.reports()[0].counters;
    assert_eq!((counters.calls, counters.loads_found, counters.loads_failed), (6, 2, 4));
}

#[test]
fn waiting_keys_form_batches_and_a_full_queue_refuses() {
    let (upstreams, source, opener) = planted("/call_ms=600000/threads=1/queue=5", 3);
    let first = load(&upstreams, "wait");
    until(|| lock(&source.calls).len() == 1);
    let [a, b, c, fail, e] = ["a", "b", "c", "fail", "e"].map(|key| load(&upstreams, key));
    assert_eq!(load(&upstreams, "f").err(), Some(Refusal::Full));
    drop(opener);
    assert_eq!([first, a, b, c].map(answer), ["wait", "a", "b", "c"].map(|key| Ok(Loaded::value(key))));
    assert!(answer(fail).is_err() && answer(e).is_err());
    assert_eq!(*lock(&source.calls), [1, 3, 2]);
}

#[test]
fn writes_come_back_in_order_and_leave_a_thread_to_loads() {
    let (upstreams, source, opener) = planted("/call_ms=600000/threads=3", 1);
    let written = write(&upstreams, &["wait", "wait", "wait", "bad"]);
    until(|| lock(&source.calls).len() == 2);
    assert!(answer(load(&upstreams, "a")).is_ok());
    drop(opener);
    assert_eq!(answer(written), [Written::Done, Written::Done, Written::Done, Written::Refused("no".into())].map(Ok));
}

#[test]
fn bad_keys_do_not_make_a_source_away_but_failures_do_until_a_probe_succeeds() {
    let (upstreams, ..) = planted("/call_ms=600000", 1);
    (0..20).for_each(|_| assert!(answer(load(&upstreams, "large")).is_err()));
    assert!(!upstreams.is_away(0));
    (0..5).for_each(|number| assert!(answer(load(&upstreams, &format!("fail{number}"))).is_err()));
    assert!(upstreams.is_away(0));
    until(|| load(&upstreams, "probe").is_ok());
    until(|| !upstreams.is_away(0));
    assert!(answer(load(&upstreams, "busy")).is_err());
    assert!(matches!(load(&upstreams, "a"), Err(Refusal::Away { wait_ms: ..=30_001 })));
    assert_eq!(upstreams.reports()[0].counters.outages, 2);
}

/// Symptom: one key that always failed, read or written, made all others fail. Cause: one breaker counted calls. Cure: one for loads and
/// one for writes, and each counts keys.
#[test]
fn failures_of_one_key_or_of_writes_leave_other_loads_alone() {
    let (upstreams, ..) = planted("/call_ms=600000", 1);
    for _ in 0..10 {
        load(&upstreams, "fail").into_iter().for_each(|results| assert!(answer(Ok(results)).is_err()));
        write(&upstreams, &["fail"]).into_iter().for_each(|results| assert!(answer(Ok(results))[0].is_err()));
    }
    assert!(!upstreams.is_away(0));
    assert_eq!(answer(write(&upstreams, &["fail", "good"]))[1], Ok(Written::Done));
    (0..5).for_each(|number| assert!(answer(write(&upstreams, &[&format!("fail{number}")]))[0].is_err()));
    assert!(upstreams.is_away(0) && answer(load(&upstreams, "good")).is_ok());
}

/// Symptom: a write was never saved beside a bad one. Cause: the source failed their batch each time. Cure: the batch is split.
#[test]
fn a_batch_that_fails_twice_is_split() {
    let (upstreams, ..) = planted("/call_ms=600000", 10);
    let good = [(); 3].map(|()| answer(write(&upstreams, &["a", "fail", "b"])).iter().filter(|result| result.is_ok()).count());
    assert_eq!(good, [0, 0, 2]);
}

/// Symptom: after a stall, a node overwrote a newer value at the source. Cause: its queue outlived its ownership of the keys.
/// Cure: a lease.
#[test]
fn a_write_whose_lease_has_lapsed_does_not_reach_the_source() {
    let (upstreams, source, _) = planted("/call_ms=600000", 10);
    let changes =
        [Lease::default(), Lease::until(Instant::now())].map(|lease| QueuedChange { lease, ..QueuedChange::default() });
    let (sender, receiver) = channel();
    let results = answer(upstreams.write(0, changes.into(), move |results| _ = sender.send(results)).map(|()| receiver));
    assert!(matches!(results[..], [Ok(Written::Done), Err(Failure::Unusable(_))]), "{results:?}");
    assert_eq!(*lock(&source.calls), [1]);
}

#[test]
fn a_call_that_hangs_fails_and_keeps_back_newer_writes_of_its_key_alone() {
    let (upstreams, _, opener) = planted("/timeout_ms=50/call_ms=50", 1);
    // A job may also expire in the queue.
    until(|| answer(write(&upstreams, &["wait"]))[0].is_err() && upstreams.reports()[0].running_count == 1);
    assert_eq!(write(&upstreams, &["wait"]).err(), Some(Refusal::Full));
    until(|| write(&upstreams, &["other"]).is_ok_and(|results| answer(Ok(results))[0].is_ok()));
    drop(opener);
    until(|| upstreams.reports()[0].running_count == 0);
    assert_eq!(upstreams.reports()[0].counters.writes_done, 1);
    assert!(write(&upstreams, &["wait"]).is_ok());
}

#[test]
fn a_source_that_holds_all_threads_goes_away() {
    let (upstreams, _, _opener) = planted("/timeout_ms=1/call_ms=1/threads=1", 1);
    let mut number = 0;
    until(|| {
        number += 1;
        _ = load(&upstreams, &format!("wait{number}"));
        upstreams.is_away(0)
    });
}

#[test]
fn a_stop_fails_all_jobs_and_does_not_wait_for_a_source_that_hangs() {
    let (upstreams, source, opener) = planted("/call_ms=600000/threads=1", 1);
    let jobs = ["wait", "queued"].map(|key| load(&upstreams, key));
    until(|| lock(&source.calls).len() == 1);
    upstreams.stop();
    assert_eq!(jobs.map(answer), [(); 2].map(|()| Err(Failure::away("the node stops"))));
    assert!(load(&upstreams, "late").is_err());
    drop((upstreams, opener));
    until(|| Arc::strong_count(&source) == 1);
}

#[test]
fn no_thread_outlives_a_drop() {
    let (upstreams, source, _) = planted("/call_ms=600000", 1);
    assert!(answer(load(&upstreams, "a")).is_ok());
    drop(upstreams);
    assert_eq!(Arc::strong_count(&source), 1);
}

#[test]
fn an_async_function_may_panic_miscount_or_never_end() {
    let spawn = |task: Task| drop(thread::spawn(|| futures_lite::future::block_on(task)));
    let (began, has_begun) = channel();
    let function = from_async(spawn, 10, move |keys| {
        let began = began.clone();
        async move {
            match &keys[0][..] {
                b"panic" => panic!("planted"),
                b"none" => Ok(Vec::new()),
                b"never" => {
                    began.send(()).unwrap();
                    std::future::pending().await
                }
                _ => Ok(keys.into_iter().map(Loaded::value).collect()),
            }
        }
    });
    let upstreams = start("/call_ms=600000", Arc::new(function));
    assert_eq!(answer(load(&upstreams, "a")), Ok(Loaded::value("a")));
    assert_eq!(answer(load(&upstreams, "panic")), Err(Failure::away("the task panicked, or its runtime has ended")));
    assert_eq!(answer(load(&upstreams, "none")), Err(Failure::away("the function gave 0 answers for 1 keys")));
    assert_eq!(answer(write(&upstreams, &["a"])), [Err(Failure::ReadOnly)]);
    load(&upstreams, "never").unwrap();
    has_begun.recv_timeout(TIMEOUT).unwrap();
    upstreams.stop();
    until(|| upstreams.reports()[0].threads_count == 0);
}

#[test]
fn an_async_write_counts_only_with_one_answer_for_each_change() {
    let spawn = |task: Task| drop(thread::spawn(|| futures_lite::future::block_on(task)));
    let (began, has_begun) = channel();
    let function = from_async_with_writes(
        spawn,
        10,
        |_| async { Ok(Vec::new()) },
        Accepts::ALL,
        move |changes| {
            let began = began.clone();
            async move {
                match &changes[0].key[..] {
                    b"panic" => panic!("planted"),
                    b"never" => {
                        began.send(()).unwrap();
                        std::future::pending().await
                    }
                    _ => Ok(vec![Written::Done, Written::Refused("no".into())]),
                }
            }
        },
    );
    let upstreams = start("/call_ms=600000/write=behind", Arc::new(function));
    assert_eq!(answer(write(&upstreams, &["a", "b"])), [Ok(Written::Done), Ok(Written::Refused("no".into()))]);
    assert_eq!(answer(write(&upstreams, &["a"])), [Err(Failure::away("the function gave 2 answers for 1 keys"))]);
    assert_eq!(answer(write(&upstreams, &["panic"])), [Err(Failure::away("the task panicked, or its runtime has ended"))]);
    write(&upstreams, &["never"]).unwrap();
    has_begun.recv_timeout(TIMEOUT).unwrap();
    upstreams.stop();
    until(|| upstreams.reports()[0].threads_count == 0);
}

#[test]
fn a_rule_reads_what_it_prints_and_the_longest_prefix_wins() {
    let rules = [
        "",
        "img/",
        "img/a%3D/ttl=7/write=behind/away=error",
        "img/b//cache_control=ignore/stale=1/empty_steps=send/stores=values/probe=a%2Fb%20%25",
    ];
    let rules = Rules::new(rules.map(|text| Rule::parse(text).unwrap()).into());
    rules.iter().for_each(|rule| assert_eq!(Rule::parse(&rule.to_string()).as_ref(), Ok(rule)));
    for (key, prefix) in [("img", ""), ("img/b", "img/"), ("img/a=1", "img/a="), ("img/b/c", "img/b/")] {
        assert_eq!(rules[rules.find(key.as_bytes()).unwrap()].prefix, prefix.as_bytes());
    }
}

#[test]
fn a_failed_load_is_an_error_where_clients_write_and_a_backlog_unless_misses_are_asked_for() {
    let rules = ["k", "k/write=through", "k/write=behind", "k/away=miss/write=behind"].map(|text| Rule::parse(text).unwrap());
    assert_eq!(rules.each_ref().map(|rule| rule.gives_error(false)), [false, true, true, false]);
    assert_eq!(rules.each_ref().map(|rule| rule.gives_error(true)), [true, true, true, false]);
}

#[test]
fn only_the_slashes_of_a_key_in_the_path_make_empty_steps() {
    for (url, empty) in [
        ("http://h/{key}", [false, true, true, true]),
        ("http://h/{key}?v=1", [false, true, true, true]),
        ("http://h/x{key}.json", [false, true, false, false]),
        ("http://h/?key={key}", [false; 4]),
    ] {
        let address = Address::parse(url).unwrap();
        assert_eq!(["a/b", "a//b", "/a", "a/"].map(|name| address.has_empty_step(name.as_bytes())), empty, "{url}");
    }
}

#[test]
#[ignore = "slow"]
fn any_text_is_a_rule_and_a_url_or_a_sentence() {
    let pieces =
        ["http://", "s3://", "file://", "/", "=", "?", "@", ":", "{key}", "{rest}", "%", "h", "ttl", "9", "é", "[", " "];
    for number in 0..pieces.len().pow(4) {
        let text: String = (0..4).map(|place| pieces[number / pieces.len().pow(place) % pieces.len()]).collect();
        if let Ok(rule) = Rule::parse(&text) {
            assert_eq!(Rule::parse(&rule.to_string()), Ok(rule));
        }
        if let Ok(address) = Address::parse(&text) {
            assert!(address.before.starts_with('/') && !address.to_string().contains(['?', ' ']), "{text}");
        }
    }
}
