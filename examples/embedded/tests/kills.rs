//! Three processes of the example are killed and restarted one by one under load, and no read shows an older user.
//!
//! A read is stale if it shows fewer visits than the last write that was acknowledged before the read began. `EMBEDDED_READS` (6,000) is
//! the least number of reads; the kills go round until it is reached.
//!
//! Two copies outlast one fault. A process that stands still while another one is dead is a second fault, which an overloaded machine
//! adds by itself. So each stale read gets its own verdict, from the times at which the processes were out:
//!
//! ```text
//!   process 0          |------ killed, until it is ready ------|
//!   process 1                     |- stands still -|
//!   one user       write ............... read          write ...... read
//!                  two out in between: may be stale    must be fresh
//! ```
//!
//! Lives here: the processes, the load, the verdict. Not here: partitions and pauses (the simulator).
#![allow(clippy::disallowed_methods)] // a test may wait, read and connect

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::Range;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use support::ports::{self, is_free};
use support::process::Process;
use support::wait::{until, within};

const PROCESSES_COUNT: u16 = 3;
const USERS_COUNT: usize = 16;
const PATIENCE: Duration = Duration::from_secs(120);
/// Half of the silence after which a node counts as down.
const STANDSTILL: Duration = Duration::from_millis(250);

/// Returns when it serves; dropping it is a crash. Process `index` has the ports `base + index` and `base + 3 + index`.
fn start_process(base: u16, index: u16, others: impl Iterator<Item = u16>) -> Process {
    // The kernel closes the sockets of a killed node some time after its end.
    until(|| is_free(([127, 0, 0, 1], base + PROCESSES_COUNT + index)));
    let nodes = [index].into_iter().chain(others).map(|index| base + PROCESSES_COUNT + index);
    let addresses = [base + index].into_iter().chain(nodes).map(|port| format!("127.0.0.1:{port}"));
    let mut process = Process::spawn(Command::new(env!("CARGO_BIN_EXE_embedded")).args(addresses).stdout(Stdio::piped()));
    assert!(process.first_line().starts_with("serving"), "process {index} has not started");
    process
}

/// A client of one process, which connects again after a failure.
struct Browser {
    port: u16,
    stream: Option<BufReader<TcpStream>>,
}

impl Browser {
    /// The last number of the answer; 0 for an absent user or an empty answer, `None` after a failure.
    fn ask(&mut self, request: &str) -> Option<u64> {
        let answer = self.exchange(request);
        if answer.is_none() {
            self.stream = None;
            std::thread::sleep(Duration::from_millis(10));
        }
        answer
    }

    fn exchange(&mut self, request: &str) -> Option<u64> {
        if self.stream.is_none() {
            self.stream = Some(BufReader::new(TcpStream::connect(("127.0.0.1", self.port)).ok()?));
        }
        let stream = self.stream.as_mut()?;
        stream.get_mut().write_all(format!("{request} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).ok()?;
        let head: Vec<_> = stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let mut body = vec![0; head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())?];
        stream.read_exact(&mut body).ok()?;
        match head[0].split(' ').nth(1)? {
            "200" if body.is_empty() => Some(0),
            "200" => Some(str::from_utf8(&body).unwrap().rsplit(':').next()?.trim_end_matches('}').parse().unwrap()),
            "404" => Some(0),
            _ => None,
        }
    }
}

#[derive(Default)]
struct User {
    /// One write at a time, so that the last one is known. The greatest count would not do: after two faults a count may begin anew.
    writer: Mutex<()>,
    /// The visits that the last write was answered with, and when it began.
    acknowledged: Mutex<Option<(u64, Instant)>>,
}

struct StaleRead {
    sentence: String,
    /// From the beginning of the write that it has missed to its own end.
    span: Range<Instant>,
}

/// A time in which a process was dead, not ready, or stood still.
struct Outage {
    port: u16,
    span: Range<Instant>,
}

/// Whether two processes were out at the same moment of a span.
fn has_two_faults(outages: &[Outage], span: &Range<Instant>) -> bool {
    let are_two = |one: &Outage, other: &Outage| {
        let start = span.start.max(one.span.start).max(other.span.start);
        one.port != other.port && start < span.end.min(one.span.end).min(other.span.end)
    };
    outages.iter().any(|one| outages.iter().any(|other| are_two(one, other)))
}

#[derive(Default)]
struct Tally {
    users: [User; USERS_COUNT],
    /// The user that is being written, or was last.
    hot_user: AtomicUsize,
    reads: AtomicU64,
    writes: AtomicU64,
    stale_reads: Mutex<Vec<StaleRead>>,
    outages: Mutex<Vec<Outage>>,
    is_over: AtomicBool,
}

impl Tally {
    /// Reads from one process, and writes now and then.
    fn browse(&self, port: u16) {
        let mut browser = Browser { port, stream: None };
        for number in (0..).take_while(|_| !self.is_over.load(SeqCst)) {
            match number % 101 {
                0 => self.write(&mut browser, number % USERS_COUNT),
                // A late forget shows only in the first moments after a write.
                turn if turn % 2 == 0 => self.read(&mut browser, self.hot_user.load(SeqCst)),
                _ => self.read(&mut browser, number % USERS_COUNT),
            }
        }
    }

    fn write(&self, browser: &mut Browser, user: usize) {
        let (Ok(_writer), start) = (self.users[user].writer.try_lock(), Instant::now()) else { return };
        self.hot_user.store(user, SeqCst);
        let Some(visits) = browser.ask(&format!("POST /users/u{user}/visits")) else { return };
        *self.users[user].acknowledged.lock().unwrap() = Some((visits, start));
        self.writes.fetch_add(1, SeqCst);
    }

    fn read(&self, browser: &mut Browser, user: usize) {
        let acknowledged = *self.users[user].acknowledged.lock().unwrap();
        let Some(visits) = browser.ask(&format!("GET /users/u{user}")) else { return };
        self.reads.fetch_add(1, SeqCst);
        if let Some((least, start)) = acknowledged.filter(|&(least, _)| visits < least) {
            let sentence = format!("port {} shows {visits} visits of u{user} after {least} were acknowledged", browser.port);
            let span = start..Instant::now();
            self.stale_reads.lock().unwrap().push(StaleRead { sentence, span });
        }
    }

    /// Notes the times at which one process, or this one, stands still. A dead one refuses at once.
    fn watch(&self, port: u16) {
        let (mut browser, mut last) = (Browser { port, stream: None }, Instant::now());
        while !self.is_over.load(SeqCst) {
            browser.ask("GET /health");
            std::thread::sleep(Duration::from_millis(20));
            let start = std::mem::replace(&mut last, Instant::now());
            if last - start > STANDSTILL {
                self.note_outage(port, start);
            }
        }
    }

    fn note_outage(&self, port: u16, start: Instant) {
        let span = start..Instant::now();
        self.outages.lock().unwrap().push(Outage { port, span });
    }

    fn await_reads(&self, count: u64) {
        let goal = self.reads.load(SeqCst) + count;
        assert!(within(PATIENCE, || self.reads.load(SeqCst) >= goal), "the processes answer no reads");
    }
}

/// Ends the load, also when the test fails.
struct Load<'a>(&'a Tally);

impl Drop for Load<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, SeqCst);
    }
}

#[test]
fn no_read_is_stale_while_the_processes_are_killed_one_by_one() {
    let reads_min: u64 = std::env::var("EMBEDDED_READS").map_or(6000, |count| count.parse().unwrap());
    let (base, tally) = (ports::free_ports(2 * PROCESSES_COUNT), &Tally::default());
    let (mut kills_count, mut hits_count, phase_reads) = (0, 0, (reads_min / 6).min(100_000));
    std::thread::scope(|scope| {
        let mut processes: Vec<_> = (0..PROCESSES_COUNT).map(|index| Some(start_process(base, index, 0..index))).collect();
        let _load = Load(tally);
        (0..2 * PROCESSES_COUNT).for_each(|index| _ = scope.spawn(move || tally.browse(base + index % PROCESSES_COUNT)));
        (0..PROCESSES_COUNT).for_each(|index| _ = scope.spawn(move || tally.watch(base + index)));
        while kills_count < PROCESSES_COUNT || tally.reads.load(SeqCst) < reads_min {
            let victim = kills_count % PROCESSES_COUNT;
            tally.await_reads(phase_reads);
            hits_count += Browser { port: base + victim, stream: None }.ask("GET /hits").unwrap();
            let killed_at = Instant::now();
            processes[usize::from(victim)] = None;
            tally.await_reads(phase_reads);
            let others = (0..PROCESSES_COUNT).filter(|index| *index != victim);
            processes[usize::from(victim)] = Some(start_process(base, victim, others));
            tally.note_outage(base + victim, killed_at);
            kills_count += 1;
        }
    });
    let (reads, writes) = (tally.reads.load(SeqCst), tally.writes.load(SeqCst));
    let (stale_reads, outages) = (tally.stale_reads.lock().unwrap(), tally.outages.lock().unwrap());
    let wrong: Vec<_> = stale_reads.iter().filter(|read| !has_two_faults(&outages, &read.span)).collect();
    println!("{reads} reads, at least {hits_count} of them near hits, {writes} writes");
    println!("{kills_count} kills, {} standstills", outages.len() - usize::from(kills_count));
    println!("{} stale reads, {} of them after two faults at once", stale_reads.len(), stale_reads.len() - wrong.len());
    assert!(wrong.is_empty(), "stale with at most one process out; the first: {}", wrong[0].sentence);
    assert!(hits_count > 0 && writes > 0, "the near caches were not put to the test");
}

#[test]
fn only_two_faults_at_once_between_write_and_read_excuse_a_stale_read() {
    let zero = Instant::now();
    let span = |start, end| zero + Duration::from_secs(start)..zero + Duration::from_secs(end);
    let outages = [(0, 10, 20), (0, 11, 13), (1, 15, 17), (2, 20, 25)];
    let outages = outages.map(|(port, start, end)| Outage { port, span: span(start, end) });
    assert!(has_two_faults(&outages, &span(0, 16)) && has_two_faults(&outages, &span(16, 30)));
    assert!(!has_two_faults(&outages, &span(0, 15)), "two outages of one process are one fault");
    assert!(!has_two_faults(&outages, &span(17, 30)), "the second fault was before the write");
}
