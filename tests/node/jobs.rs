//! Jobs on nodes inside this process, from Rust, Redis and HTTP clients.
//!
//! Lives here: their effects, failures and counts, and `home`. Not here: nodes that die under jobs (`tests/simulation/features/jobs.rs`).

use std::net::TcpStream;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pbcache::upstream::{Failure, Loaded, Upstream};
use pbcache::{Builder, Client, Doors, Error, Job, JobOptions, JobResult, JobValue, Node, Pending, Reply, Ttl};
use support::node;
use support::wait::until;

use crate::disk::folder::{PATIENCE, Site};

/// Adds its argument to a counter.
fn add(job: &mut Job<'_>) -> JobResult {
    let sum = job.call(&[b"GET", job.key()])?.as_integer().unwrap_or(0) + job.argument(0)?.parse::<i64>()?;
    job.put(job.key(), sum.to_string())?;
    job.answer(sum);
    Ok(())
}

/// Runs each argument as a command, and answers as the last one.
fn steps(job: &mut Job<'_>) -> JobResult {
    for step in job.arguments() {
        match *step {
            b"fail" => return Err("as\r\ntold".into()),
            b"panic" => panic!("as told"),
            b"sleep" => std::thread::sleep(Duration::from_millis(2)),
            b"huge" => job.put(job.keys()[1], vec![0; 2 << 20])?,
            _ => job.call(&step.split(|byte| *byte == b' ').collect::<Vec<_>>()).map(|answer| job.answer(answer))?,
        }
    }
    Ok(())
}

/// Moves a field of a hash to a string that ends in an hour.
fn take_out(job: &mut Job<'_>) -> JobResult {
    let (&[hash, target], name) = (job.keys(), job.argument(0)?) else { return Err("two keys are wanted".into()) };
    let value = job.field(hash, name)?.ok_or("no such field")?;
    job.remove_field(hash, name)?;
    job.put_field(hash, "last", name)?;
    job.remove(target)?;
    job.put(target, value)?;
    job.expire(target, Duration::from_secs(3600))?;
    let mut fields = job.fields(hash)?;
    fields.insert("taken".into(), job.get(target)?.unwrap_or_default());
    job.answer(JobValue::Map(fields.into_iter().map(|(name, value)| (name, value.into())).collect()));
    Ok(())
}

fn with_jobs(builder: Builder) -> Builder {
    builder.job("add", add).job("steps", steps).job("take_out", take_out)
}

fn listening() -> Builder {
    Node::builder().listen("127.0.0.1:0").doors(Doors::All)
}

fn connect(node: &Node) -> node::Client {
    let client = node::Client::new(TcpStream::connect(node.address().unwrap()).unwrap());
    client.stream.set_read_timeout(Some(PATIENCE)).unwrap();
    client
}

fn call(cache: &Client, command: &str) -> Reply {
    cache.call(command.split(' ')).wait().unwrap_or_else(|error| panic!("{command}: {error}"))
}

/// Runs `steps` on the keys `r` and `{r}:b`.
fn run(cache: &Client, steps: &[&str]) -> Result<Reply, Error> {
    cache.job_on("steps", ["r", "{r}:b"], &steps.iter().map(|step| step.as_bytes()).collect::<Vec<_>>()).wait()
}

fn refusal(result: Result<Reply, Error>) -> String {
    match result {
        Err(Error::Refused(line)) => line,
        other => panic!("no refusal: {other:?}"),
    }
}

/// Repeats a command while a link counts as down, which a process that stands still can bring about.
fn patiently<T>(mut send: impl FnMut() -> Pending<T>) -> T {
    let mut result = None;
    until(|| {
        result = send().wait().ok();
        result.is_some()
    });
    result.unwrap()
}

#[test]
fn jobs_of_many_threads_run_one_at_a_time_and_keep_the_expiry() {
    let node = with_jobs(Node::builder().cores(2)).start().unwrap();
    let cache = node.client();
    cache.set("n", "0", Ttl::secs(1000)).wait().unwrap();
    std::thread::scope(|scope| {
        (0..4).for_each(|_| _ = scope.spawn(|| (0..100).for_each(|_| _ = cache.job("add", "n", &[b"2"]).wait().unwrap())));
    });
    assert_eq!(cache.job("add", "n", &[b"1"]).wait(), Ok(Reply::Integer(801)));
    assert!(call(&cache, "TTL n").as_integer().unwrap() > 0);
    let home = cache.home("n").wait().unwrap();
    assert_eq!((&*home.address, home.note), ("", None));
}

#[test]
fn a_job_that_fails_or_panics_writes_nothing_and_is_counted() {
    let node = with_jobs(listening()).start().unwrap();
    let cache = node.client();
    // Long enough to be a structure, which commands change in place.
    cache.call(["HSET".into(), "r".into()].into_iter().chain((0..4000).map(|number| format!("f{number}")))).wait().unwrap();
    call(&cache, "SET {r}:b old");
    for (last, why) in [
        ("fail", "failed and wrote nothing: as  told"),
        ("panic", "panicked and wrote nothing: as told"),
        ("LPUSH r x", "WRONGTYPE"),
        ("GET {r}:c", "does not name the key '{r}:c'"),
        ("HGET r", "wrong number of arguments"),
        ("FLUSHDB", "cannot call 'flushdb'"),
        ("EVAL x 1 r", "cannot call 'eval'"),
        ("JOB RUN add r 1", "cannot call 'job|run'"),
        ("SORT r BY *", "cannot call 'sort'"),
    ] {
        let line = refusal(run(&cache, &["HDEL r f0", "HSET r f2 new", "DEL {r}:b", last]));
        assert!(line.starts_with("JOBFAILED the job steps ") && line.contains(why), "{line}");
    }
    assert!(run(&cache, &["HDEL r f0", "huge"]).is_err());
    assert!(refusal(cache.call(["JOB", "READ", "steps", "r", "DEL r"]).wait()).ends_with("JOB READ cannot write; use JOB RUN"));
    let unchanged = [call(&cache, "HGET r f0"), call(&cache, "HGET r f2"), call(&cache, "GET {r}:b")];
    assert_eq!(unchanged.each_ref().map(Reply::as_str), ["f1", "f3", "old"].map(Some));
    assert_eq!(run(&cache, &["sleep", "HDEL r f0", "RENAME r {r}:b", "HLEN {r}:b"]), Ok(Reply::Integer(1999)));
    assert_eq!([call(&cache, "EXISTS r"), call(&cache, "HLEN {r}:b")], [Reply::Integer(0), Reply::Integer(1999)]);
    let mut client = connect(&node);
    assert_eq!(["runs", "failures", "panics"].map(|name| client.stat("jobs", &format!("steps:{name}"))), ["12", "9", "1"]);
    assert_ne!(client.stat("jobs", "steps:slow_runs"), "0");
}

#[test]
fn wrong_names_and_keys_are_refused() {
    let node = with_jobs(Node::builder().cores(2)).start().unwrap();
    let cache = node.client();
    assert!(refusal(cache.job("other\r\n", "k", &[]).wait()).starts_with("NOJOB "));
    for other in ["b", "c", "d", "e"] {
        assert!(refusal(cache.job_on("steps", ["a", other], &[]).wait()).starts_with("CROSSSLOT "));
    }
    assert!(refusal(cache.call("JOB RUNKEYS steps 3 a".split(' ')).wait()).starts_with("ERR "));
    assert!(refusal(cache.job_on("steps", ["a"; 257], &[]).wait()).contains("256 keys"));
    let wrong = [Node::builder().job("a b", add), Node::builder().job("a", add).job("a", steps)];
    let options = [("conflicts", "merge"), ("conflicts", "16=reload"), ("note", "two\nlines")];
    for builder in wrong.into_iter().chain(options.map(|(name, value)| Node::builder().option(name, value))) {
        assert!(matches!(builder.start(), Err(Error::Start(_))));
    }
}

#[test]
fn redis_and_http_clients_run_jobs_with_their_rights() {
    let site = Site::new();
    let users = site.root.join("users");
    let rules = "user default on nopass ~* +@all\nuser guest on nopass ~n* +job|read +auth\n";
    std::fs::write(&users, rules).unwrap();
    std::fs::set_permissions(&users, std::os::unix::fs::PermissionsExt::from_mode(0o600)).unwrap();
    let builder = listening().cores(2).option("note", "http://app").option("conflicts", "4=reload");
    let node = with_jobs(builder.option("users_file", users.display())).start().unwrap();
    let mut redis = connect(&node);
    redis.ask("*2\r\n$3\r\nJOB\r\n$5\r\nNAMES\r\n", "*3\r\n$3\r\nadd\r\n$5\r\nsteps\r\n$8\r\ntake_out\r\n");
    redis.ask(
        "HSET r a 1 b 2\r\nJOB RUNKEYS take_out 2 r {r}:a a\r\n",
        ":2\r\n*6\r\n$1\r\nb\r\n$1\r\n2\r\n$4\r\nlast\r\n$1\r\na\r\n$5\r\ntaken\r\n$1\r\n1\r\n",
    );
    redis.ask("MULTI\r\n", "+OK\r\n");
    (0..4).for_each(|number| redis.ask(format!("JOB RUN add n{number} {number}\r\n"), "+QUEUED\r\n"));
    redis.ask("EXEC\r\n", "*4\r\n:0\r\n:1\r\n:2\r\n:3\r\n");
    redis.ask("AUTH guest x\r\nJOB READ steps n3 \"GET n3\"\r\n", "+OK\r\n$1\r\n3\r\n");
    for denied in ["JOB RUN add n3 1\r\n", "JOB READ steps r\r\n"] {
        redis.send(denied);
        assert!(redis.line().starts_with("-NOPERM "));
    }
    for (request, body, status, part) in [
        ("POST /_/job/add/n3", "4", "200", "\r\n\r\n7"),
        ("POST /_/job/other/n3", "", "404", "no job 'other'"),
        ("POST /_/job/steps/n3", "fail", "500", "wrote nothing"),
        ("GET /_/where/n3", "", "200", r#""note":"http://app""#),
    ] {
        let mut http = connect(&node);
        http.send(format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        ));
        let answer = String::from_utf8(http.read_to_end()).unwrap();
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(part), "{request}: {answer}");
    }
    let mut memcached = connect(&node);
    assert_eq!(["pbcache_conflicts", "pbcache_note"].map(|name| memcached.stat("settings", name)), ["4=reload", "http://app"]);
    assert_eq!(memcached.stat("conflicts", "conflicts_found"), "0");
}

#[test]
fn a_front_node_routes_jobs_that_it_lacks_and_their_writes_outlive_their_node() {
    let member = |note: &'static str| {
        let here = move |job: &mut Job<'_>| {
            job.answer(note);
            Ok(())
        };
        with_jobs(listening()).redundancy(2).option("note", note).job("here", here)
    };
    let first = member("first").start().unwrap();
    let second = member("second").join(first.address()).start().unwrap();
    let front = listening().redundancy(2).front().join(first.address()).start().unwrap();
    [&first, &second, &front].iter().for_each(|node| node.ready().wait().unwrap());
    let cache = front.client();
    let records: Vec<String> = (0..24).map(|number| format!("r{number}")).collect();
    let mut homes = std::collections::BTreeSet::new();
    for record in &records {
        let (tagged, address) = (format!("{{{record}}}:b"), second.address().unwrap().to_string());
        let steps = [format!("HSET {record} f 1"), format!("SET {tagged} 2")];
        patiently(|| cache.job_on("steps", [record, &tagged], &steps.each_ref().map(String::as_bytes)));
        until(|| {
            let (ran_on, home) = (patiently(|| cache.job("here", record, &[])), patiently(|| cache.home(record)));
            let note = if home.address == address { "second" } else { "first" };
            homes.insert(note);
            (ran_on.as_str(), home.note.as_deref()) == (Some(note), Some(note))
        });
    }
    assert_eq!(homes.len(), 2);
    until(|| connect(&first).stat("handoff wait 1", "settled") == "yes");
    drop(second);
    for record in &records {
        assert_eq!(patiently(|| cache.call(["HGET", record, "f"])).as_str(), Some("1"));
        assert_eq!(patiently(|| cache.get(format!("{{{record}}}:b"))).unwrap().value, b"2");
    }
}

/// Lets jobs wait, and counts them.
#[derive(Default)]
struct Gate {
    lock: Mutex<()>,
    arrived: AtomicU32,
}

/// Adds the jobs `long` and `again`: `add` behind a gate, on a thread.
fn with_long_jobs(builder: Builder, gate: &Arc<Gate>) -> Builder {
    let gated = |gate: Arc<Gate>| {
        move |job: &mut Job<'_>| {
            assert_eq!(std::thread::current().name(), Some("pbcache-job"));
            gate.arrived.fetch_add(1, SeqCst);
            drop(gate.lock.lock());
            add(job)
        }
    };
    let apart = JobOptions::new().apart();
    builder.job_with("long", apart, gated(gate.clone())).job_with("again", apart.repeatable(), gated(gate.clone()))
}

#[test]
fn a_long_job_leaves_its_core_free_and_never_overwrites_a_later_write() {
    let gate = Arc::<Gate>::default();
    let node = with_long_jobs(listening().cores(2), &gate).start().unwrap();
    let (cache, mut other) = (node.client(), connect(&node));
    for (job, result) in [("long", Err(Error::Busy)), ("again", Ok(Reply::Integer(11)))] {
        let (closed, arrived) = (gate.lock.lock().unwrap(), gate.arrived.load(SeqCst));
        let pending = cache.job(job, job, &[b"1"]);
        until(|| gate.arrived.load(SeqCst) > arrived);
        other.ask(format!("set {job} 0 0 2\r\n10\r\n"), "STORED\r\n");
        drop(closed);
        assert_eq!(pending.wait(), result);
    }
    assert_eq!(call(&cache, "GET long").as_str(), Some("10"));
    assert_eq!([other.stat("jobs", "long:overtaken_runs"), other.stat("jobs", "again:runs")], ["1", "2"]);
    let mut clients: Vec<_> = (0..4).map(|_| connect(&node)).collect();
    clients
        .iter_mut()
        .for_each(|client| client.send("*5\r\n$3\r\nJOB\r\n$3\r\nRUN\r\n$4\r\nlong\r\n$1\r\nn\r\n$1\r\n1\r\n".repeat(2)));
    let mut sums: Vec<String> = clients.iter_mut().flat_map(|client| [client.line(), client.line()]).collect();
    sums.sort();
    assert_eq!(sums, [":1", ":2", ":3", ":4", ":5", ":6", ":7", ":8"]);
}

/// Symptom: the request hung for ever. Cause: the job and the command that it had sent waited for each other. Cure: a timeout.
#[test]
fn a_long_job_that_waits_for_its_own_key_ends_in_an_error() {
    let cache = Arc::new(Mutex::new(None::<Client>));
    let (inner, has_returned) = (cache.clone(), Arc::new(AtomicU32::new(0)));
    let returns = has_returned.clone();
    let circle = move |job: &mut Job<'_>| {
        let cache = inner.lock().unwrap().clone().ok_or("no client")?;
        let answer = cache.job("circle", job.key(), &[]).wait();
        returns.fetch_add(answer.is_err().into(), SeqCst);
        Ok(job.put(job.key(), "late")?)
    };
    let options = JobOptions::new().apart().timeout(Duration::from_millis(100));
    let node = listening().job_with("circle", options, circle).start().unwrap();
    *cache.lock().unwrap() = Some(node.client());
    assert!(refusal(node.client().job("circle", "k", &[]).wait()).contains("outlasted its timeout"));
    until(|| has_returned.load(SeqCst) == 1);
    assert_eq!(call(&node.client(), "EXISTS k"), Reply::Integer(0));
    cache.lock().unwrap().take();
}

/// On a lone node without a log, memcached's `touch` gives the key no new version.
#[test]
fn a_long_job_does_not_undo_a_touch() {
    let gate = Arc::<Gate>::default();
    let node = with_long_jobs(listening(), &gate).start().unwrap();
    let (cache, mut other) = (node.client(), connect(&node));
    for (job, result) in [("long", Err(Error::Busy)), ("again", Ok(Reply::Integer(11)))] {
        cache.set(job, "10", Ttl::secs(1000)).wait().unwrap();
        let (closed, arrived) = (gate.lock.lock().unwrap(), gate.arrived.load(SeqCst));
        let pending = cache.job(job, job, &[b"1"]);
        until(|| gate.arrived.load(SeqCst) > arrived);
        other.ask(format!("touch {job} 0\r\n"), "TOUCHED\r\n");
        drop(closed);
        assert_eq!((pending.wait(), cache.get(job).wait().unwrap().unwrap().ttl), (result, Ttl::FOREVER));
    }
}

#[test]
fn the_words_of_a_failed_job_do_not_make_its_end_unknown() {
    let node = Node::builder().job("doubt", |_| Err("the payment may have been executed".into())).start().unwrap();
    assert!(refusal(node.client().job("doubt", "k", &[]).wait()).starts_with("JOBFAILED "));
}

#[test]
fn a_long_job_in_a_ring_outlasts_the_lease_of_its_request() {
    let gate = Arc::<Gate>::default();
    let owner = with_long_jobs(listening(), &gate).start().unwrap();
    let front = listening().front().join(owner.address()).start().unwrap();
    front.ready().wait().unwrap();
    let cache = front.client();
    // A process that stands still may bring an error, after which the job has counted or not.
    until(|| {
        patiently(|| cache.set("n", "5", Ttl::FOREVER));
        let closed = gate.lock.lock().unwrap();
        let pending = cache.job("long", "n", &[b"1"]);
        patiently(|| cache.set("other", "x", Ttl::FOREVER));
        std::thread::sleep(Duration::from_millis(2 * pbcache::limits::PEER_LEASE_MS));
        drop(closed);
        pending.wait().inspect(|sum| assert_eq!(*sum, Reply::Integer(6))).is_ok()
    });
    assert_eq!(patiently(|| cache.get("n")).unwrap().value, b"6");
}

/// Has 40 under every key.
struct Forty;

impl Upstream for Forty {
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        (0..keys.len()).for_each(|index| found(index, Loaded::value("40")));
        Ok(())
    }
}

#[test]
fn an_absent_key_is_loaded_before_its_job_runs() {
    let start = |builder: Builder| {
        let builder = with_jobs(builder).job_with("long", JobOptions::new().apart(), add);
        builder.upstream("n:/timeout_ms=4000", Forty).start().unwrap()
    };
    let (lone, owner) = (start(Node::builder().cores(2)), start(listening()));
    let front = start(listening().front().join(owner.address()));
    front.ready().wait().unwrap();
    let mut number = 0;
    for (cache, job) in [(lone.client(), "add"), (lone.client(), "long"), (front.client(), "add"), (front.client(), "long")] {
        let sum = patiently(|| {
            number += 1;
            cache.job(job, format!("n:{number}"), &[b"2"])
        });
        assert_eq!(sum, Reply::Integer(42), "{job}");
    }
}

/// Fails every load.
struct Down;

impl Upstream for Down {
    fn load(&self, _: &[&[u8]], _: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        Err(Failure::away("planted"))
    }
}

/// Symptom: 400, which no client retries. Cause: the routes of jobs and records took an upstream's error for the client's fault.
/// Cure: 503, as for a plain key.
#[test]
fn a_job_whose_key_cannot_be_loaded_gets_503() {
    let node = with_jobs(listening()).upstream("n:/away=error", Down).start().unwrap();
    for request in ["GET /n:1", "POST /_/job/add/n:2"] {
        let mut http = connect(&node);
        http.send(format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"));
        let answer = String::from_utf8(http.read_to_end()).unwrap();
        assert!(answer.starts_with("HTTP/1.1 503"), "{request}: {answer}");
        assert!(answer.contains("\r\nRetry-After: 1\r\n") && answer.contains("UPSTREAMAWAY"), "{request}: {answer}");
    }
}
