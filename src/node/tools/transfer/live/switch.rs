//! The switch: true deadlines on the node, and the proof that both sides are equal, with a short pause of the source's writers.
//!
//! ```text
//!   writers run     | all keys ........................ | keys written meanwhile ..... | again .. |
//!   writers paused                                                                                | the rest | verdict
//! ```
//!
//! A round gives each of its keys the true deadline and compares it, while commands keep coming. A key that a command names, or that
//! differs, goes into the next round. So the pause depends on the rate of writes, and not on the number of keys, as in the pre-copy
//! migration of virtual machines (Clark et al., NSDI 2005).
//!
//! A key with its true deadline may expire on the node just before a command prolongs it. That command lists the key, and in the pause
//! a key that differs is copied again, which is sound because no command is under way. A key that only the node has is never deleted.
//!
//! Lives here: the rounds, the pause and the verdict. Not here: reading values (`fingerprint`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::fingerprint;
use super::follow::{Failure, time};
use super::key_list::{KeyList, Listed};
use super::scan::{self, BATCH_KEYS_MAX, BatchSize};
use super::source::Source;
use super::stream::Streams;
use crate::limits::RESP_KEY_BYTES_MAX;
use crate::node::control::units::counted;
use crate::node::tools::transfer::arguments::Import;
use crate::node::tools::transfer::connection::Reply;
use crate::node::tools::transfer::counts::{Counts, key_name};
use crate::node::tools::transfer::cursor::Cursor;
use crate::node::tools::transfer::progress::Total;
use crate::node::tools::transfer::target::{Purpose, following};
use crate::node::tools::transfer::{Stop, requests};
use crate::runtime::os::clock::unix_ms;

/// Returns the report. After a failure the source is not paused.
pub(super) fn run(mut streams: Streams<'_>, import: &Import) -> Result<String, Failure> {
    if obstacle(streams.source, import)?.is_none() {
        await_sentinels(&mut streams)?;
    }
    streams.progress.begin("catching up", Total::None);
    streams.catch_up()?;
    streams.written = Some(KeyList::default());
    // A key may now expire on the node before its last command comes. The comparison mends that.
    streams.target.pipeline.ignores_refusals = true;
    let mut switch = Switch {
        streams,
        import,
        has_left_out: false,
        size: BatchSize::new(),
        stage: Stage::Running,
        suspects: KeyList::default(),
        copied: Tally::default(),
        different: Tally::default(),
    };
    let report = switch.converge().and_then(|()| switch.conclude());
    if report.is_err() && matches!(switch.stage, Stage::Paused { .. }) {
        unpause(switch.streams.source);
    }
    report
}

/// The reason why the tool must not pause the source.
fn obstacle(source: &mut Source, import: &Import) -> Result<Option<String>, Stop> {
    let unreachable = source.find_master()?;
    let is_shared = source.keys_left_out(&import.databases)? > 0;
    Ok(unreachable.or_else(|| is_shared.then(|| format!("{} has other databases in use", source.name))))
}

/// A Sentinel's PING waits behind its paused PUBLISH. So it would promote a replica, whose writes never reach the node.
fn await_sentinels(streams: &mut Streams<'_>) -> Result<(), Failure> {
    if !streams.source.has_sentinels()? {
        return Ok(());
    }
    streams.progress.tell(
        "Sentinel watches the source, and would take the pause for a failure. Stop all sentinels, and the switch goes on.\n\
         Or run `SENTINEL SET NAME down-after-milliseconds 3600000` at each, and ask for the switch again.",
    );
    streams.progress.begin("waiting for the sentinels to stop", Total::None);
    let mut asked = Instant::now();
    while !requests::take_switch() {
        streams.follow()?;
        if asked.elapsed() >= SENTINELS_PERIOD {
            asked = Instant::now();
            if !streams.source.has_sentinels()? {
                break;
            }
        }
    }
    Ok(())
}

struct Switch<'a> {
    streams: Streams<'a>,
    import: &'a Import,
    /// The source has a key that `--skip` has left out.
    has_left_out: bool,
    size: BatchSize,
    stage: Stage,
    /// Keys that only the node had, or that a copy has not mended. The last round judges them.
    suspects: KeyList,
    copied: Tally,
    different: Tally,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Running,
    Paused {
        renewed: Instant,
    },
    /// The source cannot be paused, and the user has stopped its writers.
    Quiet,
}

#[derive(Default)]
struct Tally {
    count: u64,
    first: String,
}

/// Keys of one database of one server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    server: usize,
    database: u64,
}

/// Where a key's name was found.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    /// In a scan of the source, or in its commands. So the key is the import's, and may be replaced or deleted.
    Source,
    Node,
}

struct Difference {
    name: Vec<u8>,
    is_missing_on_node: bool,
    /// The source's deadline, if only that differs and the source's commands have relative times.
    deadline_ms: Option<u64>,
}

impl Switch<'_> {
    /// The rounds before the pause, while they get shorter. The last one is a rehearsal, whose time forecasts the pause.
    fn converge(&mut self) -> Result<(), Failure> {
        self.compare_everything()?;
        let (mut last, mut is_stalled) = (Duration::MAX, false);
        for _ in 0..ROUNDS_MAX {
            self.streams.catch_up()?;
            let (count, start) = (self.written().count(), Instant::now());
            match () {
                () if self.written().is_everything => {}
                () if count == 0 => return Ok(()),
                () if is_stalled || (count <= PAUSE_KEYS && last <= SHORT_ROUND) => break,
                () => {}
            }
            self.compare_written()?;
            (is_stalled, last) = (start.elapsed() >= last - last / 10, start.elapsed());
        }
        if last > SHORT_ROUND {
            self.streams.progress.tell(&format!(
                "The writers will wait for about {}: so long does it take to compare the keys that they keep changing. Ctrl-C calls the switch off.",
                time(last)
            ));
        }
        Ok(())
    }

    fn conclude(&mut self) -> Result<String, Failure> {
        let start = Instant::now();
        self.stop_writers()?;
        loop {
            self.streams.catch_up()?;
            while self.stage == Stage::Quiet && self.streams.last_write.elapsed() < QUIET_TIME {
                self.streams.follow()?;
            }
            let last_write = self.streams.last_write;
            self.compare_written()?;
            self.different = Tally::default();
            let suspects = std::mem::take(&mut self.suspects);
            self.compare_list(suspects, Origin::Node)?;
            following::verify(self.streams.target)?;
            self.streams.source.check_slots()?;
            self.renew_pause(Duration::ZERO, if self.different.count > 0 { LEASE } else { FINAL_PAUSE })?;
            // Writes come if the pause has lapsed, or the writers of a quiet source are back.
            self.streams.catch_up()?;
            if self.streams.last_write == last_write {
                break;
            }
        }
        if let Tally { count: count @ 1.., first } = &self.different {
            let keys = counted(*count, "key");
            return Err(Failure::Final(format!(
                "the two sides differ in {keys} (first: {first}); see that no client writes to the node, and import again"
            )));
        }
        Ok(self.report(start.elapsed()))
    }

    fn report(&self, pause: Duration) -> String {
        let mut report = String::new();
        if let Tally { count: count @ 1.., first } = &self.copied {
            report += &format!("{} differed and had to be copied again (first: {first})\n", counted(*count, "key"));
        }
        let has_skipped = self.has_left_out || self.streams.target.pipeline.counts.has_skipped();
        report += if has_skipped { "Both sides are equal, but for the skipped data." } else { "Both sides are equal." };
        report += " Move the clients to the node now.\n";
        report += &match self.stage {
            Stage::Quiet => "The source is not paused: a later write to it will not reach the node.".into(),
            _ => format!(
                "The source's writers have waited for {}, and will for an hour. Shut it down before then, once this tool has ended; CLIENT UNPAUSE calls the switch off.",
                time(pause)
            ),
        };
        report
    }

    fn stop_writers(&mut self) -> Result<(), Failure> {
        let mut obstacle = obstacle(self.streams.source, self.import)?;
        if obstacle.is_none() {
            self.stage = Stage::Paused { renewed: Instant::now() };
            obstacle = pause(self.streams.source, LEASE)?;
        }
        if let Some(obstacle) = obstacle {
            if self.stage != Stage::Running {
                unpause(self.streams.source);
            }
            self.stage = Stage::Quiet;
            // Silence proves nothing: a writer may be slow, or a replica's link may stall.
            requests::take_switch();
            self.streams.progress.tell(&format!(
                "{obstacle}, so the tool cannot pause the writers. Stop the writers now, wait until {} has all their writes, and ask for the switch again.",
                self.streams.source.name
            ));
            self.streams.progress.begin("waiting for the second `switch`", Total::None);
            while !requests::take_switch() {
                self.streams.follow()?;
            }
            self.streams.progress.begin("waiting for a second without writes", Total::None);
            self.streams.last_write = Instant::now();
        }
        Ok(())
    }

    /// Prolongs a pause that was last renewed at least `age` ago.
    fn renew_pause(&mut self, age: Duration, length: Duration) -> Result<(), Failure> {
        if matches!(self.stage, Stage::Paused { renewed } if renewed.elapsed() >= age) {
            self.stage = Stage::Paused { renewed: Instant::now() };
            if let Some(obstacle) = pause(self.streams.source, length)? {
                return Err(Failure::Final(format!("{obstacle}; check the source, and import again")));
            }
        }
        Ok(())
    }

    fn written(&mut self) -> &mut KeyList {
        self.streams.written.get_or_insert_default()
    }

    fn compare_everything(&mut self) -> Result<(), Failure> {
        self.streams.progress.begin("comparing all keys", Total::Keys(Some(self.streams.source.keys_count()?)));
        for server in 0..self.streams.source.servers.len() {
            let databases = self.streams.source.servers[server].databases()?.into_keys();
            for database in databases.filter(|database| self.import.databases.includes(*database)) {
                let mut cursor = Cursor::default();
                while let Some(names) =
                    scan::next_keys(&mut cursor, &mut self.streams.source.servers[server], database, self.size.keys_count())?
                {
                    self.visit(Place { server, database }, names, Origin::Source)?;
                }
            }
        }
        self.streams.progress.begin("looking for keys that only the node has", Total::Keys(None));
        for (number, database) in following::databases(self.streams.target) {
            let mut cursor = Cursor::default();
            while let Some(names) =
                cursor.next(BATCH_KEYS_MAX, |words| following::ask_ring(self.streams.target, number, words))?
            {
                self.streams.progress.advance(names.len() as u64);
                for (place, names) in self.by_place(names.into_iter().map(|name| Listed { database, name }))? {
                    let missing = self.missing_at_source(place, names)?;
                    self.visit(place, missing, Origin::Node)?;
                }
            }
        }
        Ok(())
    }

    fn compare_written(&mut self) -> Result<(), Failure> {
        let list = std::mem::take(self.written());
        let is_everything = list.is_everything;
        self.streams.progress.begin("comparing the keys that were written meanwhile", Total::Keys(Some(list.count())));
        self.compare_list(list, Origin::Source)?;
        if is_everything { self.compare_everything() } else { Ok(()) }
    }

    fn compare_list(&mut self, list: KeyList, origin: Origin) -> Result<(), Failure> {
        let mut keys = list.into_keys();
        loop {
            let batch = keys.by_ref().take(self.size.keys_count()).collect::<Result<Vec<_>, _>>()?;
            if batch.is_empty() {
                return Ok(());
            }
            self.by_place(batch.into_iter())?.into_iter().try_for_each(|(place, names)| self.visit(place, names, origin))?;
        }
    }

    fn by_place(&mut self, keys: impl Iterator<Item = Listed>) -> Result<BTreeMap<Place, Vec<Vec<u8>>>, Stop> {
        let mut places = BTreeMap::<_, Vec<_>>::new();
        for Listed { database, name } in keys {
            match self.streams.source.owner_of(&name) {
                Some(server) => places.entry(Place { server, database }).or_default().push(name),
                None => self.reject(database, &name)?,
            }
        }
        Ok(places)
    }

    fn missing_at_source(&mut self, place: Place, mut names: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, Stop> {
        self.streams.source.servers[place.server].with(place.database, |connection| {
            names.iter().try_for_each(|name| connection.send(&[b"EXISTS", name])).map_err(Stop::Source)?;
            let replies = names.iter().map(|_| connection.reply()).collect::<Result<Vec<_>, _>>().map_err(Stop::Source)?;
            let mut replies = replies.into_iter();
            names.retain(|_| replies.next() != Some(Reply::Integer(1)));
            Ok(names)
        })
    }

    /// Compares keys. Those that differ go into the next round, or in the last one are mended or rejected.
    fn visit(&mut self, place: Place, mut names: Vec<Vec<u8>>, origin: Origin) -> Result<(), Failure> {
        self.streams.keep_up()?;
        self.renew_pause(LEASE / 10, LEASE)?;
        self.streams.progress.advance(names.len() as u64);
        // Longer names, and databases that the node lacks, were skipped.
        names.retain(|name| name.len() <= RESP_KEY_BYTES_MAX);
        let Some(number) = self.streams.target.database(place.database)? else { return Ok(()) };
        let mut names = self.different_keys(place, number, names)?;
        if self.stage != Stage::Running && !names.is_empty() {
            // A key may have expired while it was read.
            self.streams.catch_up()?;
            names = self.different_keys(place, number, names)?;
        }
        match (origin, self.stage) {
            _ if names.is_empty() => {}
            (Origin::Source, Stage::Running) => names.iter().try_for_each(|name| self.written().add(place.database, name))?,
            (Origin::Source, _) => self.copy_again(place, number, &names)?,
            (Origin::Node, _) => names.iter().try_for_each(|name| self.reject(place.database, name))?,
        }
        Ok(())
    }

    /// Redis 6.2 sends relative times, so the node's deadlines are late by the lag of their commands. Unlike a copy, a new deadline
    /// is sound while commands are under way: they list their keys for the next round.
    fn different_keys(&mut self, place: Place, number: u8, names: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, Stop> {
        let (mut different, mut mended) = (Vec::new(), Vec::new());
        for Difference { name, deadline_ms, .. } in self.compare(place, number, names)? {
            let Some(deadline) = deadline_ms.map(|ms| ms.to_string()) else {
                different.push(name);
                continue;
            };
            self.streams.target.pipeline.send(Purpose::Own, number, &name, &[b"PEXPIREAT", &name, deadline.as_bytes()])?;
            mended.push(name);
        }
        different.extend(self.compare(place, number, mended)?.into_iter().map(|key| key.name));
        Ok(different)
    }

    /// Gives the keys their true deadlines, and returns those that differ. `number` is the node's database.
    fn compare(&mut self, place: Place, number: u8, names: Vec<Vec<u8>>) -> Result<Vec<Difference>, Stop> {
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let (server, target) = (&mut self.streams.source.servers[place.server], &mut *self.streams.target);
        let (commands, horizon_ms) = (server.commands, unix_ms() + HORIZON_MS);
        let (source, node) = std::thread::scope(|scope| {
            let source = scope.spawn(|| {
                server.with(place.database, |source| {
                    fingerprint::read(source, commands, &names, horizon_ms).map_err(Stop::Source)
                })
            });
            let node = following::release_keys(target, number, &names).and_then(|()| {
                fingerprint::read(target.pipeline.idle(number)?, commands, &names, horizon_ms).map_err(Stop::Target)
            });
            (source.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), node)
        });
        let (source, node) = (source?, node?);
        self.size.learn(names.len(), source.bytes);
        let tolerance_ms = if commands.has_pexpiretime { 0 } else { HORIZON_MS };
        let pairs = names.into_iter().zip(source.fingerprints.into_iter().zip(node.fingerprints));
        let different = pairs.filter(|(_, (source, node))| !source.matches(node, tolerance_ms));
        let differences = different.map(|(name, (source, node))| Difference {
            name,
            is_missing_on_node: node.is_missing(),
            deadline_ms: source.deadline_for(&node).filter(|_| !commands.has_pexpiretime),
        });
        Ok(differences.collect())
    }

    /// Replaces keys by the source's, while no write is under way.
    fn copy_again(&mut self, place: Place, number: u8, names: &[Vec<u8>]) -> Result<(), Stop> {
        let target = &mut *self.streams.target;
        names.iter().try_for_each(|name| target.pipeline.send(Purpose::Own, number, name, &[b"DEL", name]))?;
        target.pipeline.drain()?;
        // The report has counted these keys before.
        let counts = std::mem::replace(&mut target.pipeline.counts, Counts::new(self.import.may_skip));
        let copied = scan::copy(&mut self.streams.source.servers[place.server], place.database, names, target);
        let copied = copied.and_then(|_| target.pipeline.drain());
        let has_skipped = std::mem::replace(&mut target.pipeline.counts, counts).has_skipped();
        copied?;
        let mut unmended = BTreeSet::new();
        for Difference { name, is_missing_on_node, .. } in self.compare(place, number, names.to_vec())? {
            if has_skipped && is_missing_on_node {
                self.has_left_out = true;
            } else {
                self.reject(place.database, &name)?;
            }
            unmended.insert(name);
        }
        names.iter().filter(|name| !unmended.contains(*name)).for_each(|name| self.copied.add(place.database, name));
        Ok(())
    }

    /// Notes a key that differs and is not to be copied. Only the tally of the last look at these keys counts.
    fn reject(&mut self, database: u64, name: &[u8]) -> Result<(), Stop> {
        self.different.add(database, name);
        self.suspects.add(database, name)
    }
}

impl Tally {
    fn add(&mut self, database: u64, name: &[u8]) {
        if self.count == 0 {
            self.first = key_name(database, name);
        }
        self.count += 1;
    }
}

/// Pauses the writers of all servers. Returns the reason if one refuses.
fn pause(source: &mut Source, length: Duration) -> Result<Option<String>, Stop> {
    for server in source.masters() {
        if let Reply::Error(why) = server.ask(&[b"CLIENT", b"PAUSE", length.as_millis().to_string().as_bytes(), b"WRITE"])? {
            return Ok(Some(format!("{} refuses CLIENT PAUSE ({why})", server.endpoint.address)));
        }
    }
    Ok(None)
}

/// A server that cannot be reached ends its pause with the lease.
fn unpause(source: &mut Source) {
    source.masters().iter_mut().for_each(|server| _ = server.ask(&[b"CLIENT", b"UNPAUSE"]));
}

/// So few keys are compared in the pause without a further round before it.
const PAUSE_KEYS: u64 = 2000;
/// A longer pause is announced. It is half of the second that a pause should take at most.
const SHORT_ROUND: Duration = Duration::from_millis(500);
const ROUNDS_MAX: usize = 20;
/// The pause is renewed while the tool works, so that it ends soon if the tool is killed.
const LEASE: Duration = Duration::from_secs(10);
/// The time in which the user moves the clients.
const FINAL_PAUSE: Duration = Duration::from_secs(3600);
const SENTINELS_PERIOD: Duration = Duration::from_millis(250);
const QUIET_TIME: Duration = Duration::from_secs(1);
/// Keys and fields that expire so soon are not compared. It also covers a small difference between the clocks.
const HORIZON_MS: u64 = 1000;
