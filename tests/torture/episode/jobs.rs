//! Redis clients that work beside the others during an episode, and their laws.
//!
//! ```text
//!   producer --RPUSH--> jobs --BLMOVE, two workers--> done          once with keys of any owners, once with a common tag
//!   a client waits in BLPOP and goes away; then an element is pushed, and must stay unless that client's node dies
//!   LRANGE of 1.2 MB between two short commands in one pipeline
//! ```
//!
//! Lives here: these clients, and the laws `never-lost`, `each-once`, `in-order`, `vanished` and `long-answers`. Not here: faults (`episode`).

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{Scope, sleep};
use std::time::Duration;

use support::random::Random;

use super::about_ring;
use crate::clients::{PATIENCE_US, Stage};
use crate::history::ms;
use crate::judge::Violation;

/// One round of a client.
type Work<'s> = Box<dyn Fn(&mut Random) -> Option<()> + Send + 's>;

/// In front of the keys of each queue.
const PREFIXES: [&str; 2] = ["apart:", "{together}"];
/// The long list has so many elements of so many bytes: more than `--max_item_size` together.
const LONG: (usize, usize) = (60, 20_000);

/// The observations of these clients.
#[derive(Default)]
pub struct Jobs {
    queues: [Queue; 2],
    serial: AtomicUsize,
    violations: Mutex<Vec<Violation>>,
}

#[derive(Default)]
struct Queue {
    /// Acknowledged, in order.
    pushed: Mutex<Vec<String>>,
    /// Given to a worker.
    moved: Mutex<Vec<String>>,
    /// Moves that got an error, or no answer.
    doubts: AtomicUsize,
}

impl Jobs {
    /// Starts the clients, before the first fault. They end with the stage.
    pub fn start<'s>(&'s self, scope: &'s Scope<'s, '_>, stage: &'s Stage, seed: u64) {
        let mut seeds = Random(seed | 1 << 40);
        let mut repeat = |pause_ms: u64, work: Work<'s>| {
            let mut random = Random(seeds.next());
            scope.spawn(move || {
                while !stage.over.load(Ordering::Relaxed) {
                    if !stage.quiet.load(Ordering::Relaxed) {
                        work(&mut random);
                    }
                    sleep(Duration::from_millis(1 + random.below(pause_ms)));
                }
            });
        };
        for (queue, prefix) in self.queues.iter().zip(PREFIXES) {
            repeat(30, Box::new(move |random| self.produce(&mut Visit::any(stage, random)?, queue, prefix)));
            (0..2).for_each(|_| repeat(30, Box::new(move |random| work(&mut Visit::any(stage, random)?, queue, prefix))));
        }
        repeat(200, Box::new(move |random| self.vanish(stage, random)));
        let fill = |mut visit: Visit<'_>| long_list().all(|element| visit.ask(&format!("RPUSH long {element}")).is_some());
        if Visit::at(stage, 0).is_some_and(fill) {
            repeat(600, Box::new(move |random| self.read_long(&mut Visit::any(stage, random)?)));
        }
    }

    fn produce(&self, visit: &mut Visit<'_>, queue: &Queue, prefix: &str) -> Option<()> {
        let job = format!("job-{:030}", self.serial.fetch_add(1, Ordering::Relaxed));
        visit.ask(&format!("RPUSH {prefix}jobs {job}"))?;
        queue.pushed.lock().unwrap().push(job);
        Some(())
    }

    fn vanish(&self, stage: &Stage, random: &mut Random) -> Option<()> {
        let key = format!("left:{}", self.serial.fetch_add(1, Ordering::Relaxed));
        let node = random.below(stage.addresses.len() as u64) as usize;
        let begun = stage.now();
        let mut waiter = Visit::at(stage, node)?;
        waiter.send(&format!("BLPOP {key} 0"))?;
        sleep(Duration::from_millis(30));
        waiter.stream.get_ref().shutdown(Shutdown::Write).ok()?;
        // The node closes its side when it has noticed.
        _ = waiter.stream.read_to_end(&mut Vec::new());
        drop(waiter);
        let mut visit = Visit::any(stage, random)?;
        visit.ask(&format!("RPUSH {key} job"))?;
        sleep(Duration::from_millis(60));
        // A pop that was under way when its client left is undone, which takes a moment.
        let is_there = visit.ask(&format!("BLPOP {key} 6"))? == [&key, "job"];
        self.check("vanished", is_there, format!("{key} went to a client that came to n{node} at {}, and left", ms(begun)));
        Some(())
    }

    fn read_long(&self, visit: &mut Visit<'_>) -> Option<()> {
        ["LLEN long", "LRANGE long 0 -1", "ECHO behind"].into_iter().try_for_each(|command| visit.send(command))?;
        let (count, all, behind) = (visit.read()?, visit.read()?, visit.read()?);
        let text = format!("{count:?}, {} elements, {behind:?}", all.len());
        self.check("long-answers", count == [LONG.0.to_string()] && long_list().eq(all) && behind == ["behind"], text);
        Some(())
    }

    fn check(&self, law: &'static str, holds: bool, text: String) {
        self.violations.lock().unwrap().extend((!holds).then(|| about_ring(law, text)));
    }

    /// Reads the queues of a ring that has settled.
    pub fn judge(self, stage: &Stage) -> Vec<Violation> {
        for (queue, prefix) in self.queues.iter().zip(PREFIXES) {
            let read = |name| Visit::at(stage, 0)?.ask(&format!("LRANGE {prefix}{name} 0 -1"));
            // In the direction of the moves, in case one is still under way.
            let [jobs, done] = ["jobs", "done"].map(|name| read(name).unwrap_or_default());
            let (pushed, moved, mut seen) = (queue.pushed.lock().unwrap(), queue.moved.lock().unwrap(), BTreeSet::new());
            let (first, twice): (Vec<_>, Vec<_>) = done.iter().chain(&jobs).partition(|job| seen.insert(*job));
            let lost = pushed.iter().filter(|job| !seen.contains(job)).chain(moved.iter().filter(|job| !done.contains(job)));
            let (lost, doubts) = (lost.collect::<Vec<_>>(), queue.doubts.load(Ordering::Relaxed));
            self.check("never-lost", lost.is_empty(), format!("{prefix}: {lost:?}"));
            self.check("each-once", twice.len() <= doubts, format!("{prefix}: {twice:?} after {doubts} failed moves"));
            let is_sorted = first.iter().filter(|job| pushed.binary_search(job).is_ok()).is_sorted();
            self.check("in-order", is_sorted, format!("{prefix}: {first:?}"));
            println!("    {prefix} {} jobs, {} moves, {doubts} failed, {} twice", pushed.len(), moved.len(), twice.len());
        }
        self.violations.into_inner().unwrap()
    }
}

fn work(visit: &mut Visit<'_>, queue: &Queue, prefix: &str) -> Option<()> {
    let job = visit.ask(&format!("BLMOVE {prefix}jobs {prefix}done LEFT RIGHT 0.05"));
    queue.doubts.fetch_add(job.is_none().into(), Ordering::Relaxed);
    queue.moved.lock().unwrap().extend(job?);
    Some(())
}

fn long_list() -> impl Iterator<Item = String> {
    (0..LONG.0).map(|number| format!("e{number:03}").repeat(LONG.1 / 4))
}

/// A connection to a node that admits clients.
struct Visit<'s> {
    stream: BufReader<TcpStream>,
    present: &'s AtomicUsize,
}

impl<'s> Visit<'s> {
    fn any(stage: &'s Stage, random: &mut Random) -> Option<Self> {
        Self::at(stage, random.below(stage.addresses.len() as u64) as usize)
    }

    fn at(stage: &'s Stage, node: usize) -> Option<Self> {
        let stream = TcpStream::connect_timeout(&stage.addresses[node], Duration::from_secs(2)).ok()?;
        stream.set_nodelay(true).and(stream.set_read_timeout(Some(Duration::from_micros(PATIENCE_US)))).ok()?;
        stage.present[node].fetch_add(1, Ordering::SeqCst);
        let visit = Self { stream: BufReader::new(stream), present: &stage.present[node] };
        stage.admitted[node].load(Ordering::SeqCst).then_some(visit)
    }

    fn ask(&mut self, command: &str) -> Option<Vec<String>> {
        self.send(command)?;
        self.read()
    }

    fn send(&mut self, command: &str) -> Option<()> {
        let words: Vec<String> = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        self.stream.get_mut().write_all(format!("*{}\r\n{}", words.len(), words.concat()).as_bytes()).ok()
    }

    /// The words of the next answer, of which a null has none. `None` for an error, or where no whole answer comes.
    fn read(&mut self) -> Option<Vec<String>> {
        match self.line()?.split_at_checked(1)? {
            ("-", _) => None,
            ("*" | "$", "-1") => Some(Vec::new()),
            ("*", count) => (0..count.parse().ok()?).map(|_: usize| self.read()?.pop()).collect(),
            ("$", _) => Some(vec![self.line()?]),
            (_, text) => Some(vec![text.into()]),
        }
    }

    fn line(&mut self) -> Option<String> {
        let mut line = String::new();
        self.stream.read_line(&mut line).ok()?;
        line.strip_suffix("\r\n").map(String::from)
    }
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        self.present.fetch_sub(1, Ordering::SeqCst);
    }
}
