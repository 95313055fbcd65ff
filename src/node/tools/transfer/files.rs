//! Files as the source of an import: snapshots, append-only files and folders, and pipes.
//!
//! ```text
//!   a regular file    survey: damage, data that cannot be carried, `overlap`  -->  a log into a used database: DEL its keys  -->  write
//!   a pipe            write
//! ```
//!
//! A log builds on the keys that it finds. So that two imports equal one, its keys are deleted first; where that cannot be known in
//! advance, its databases must be empty.
//!
//! Lives here: the manifest, and the passes. Not here: the formats (`rdb`, `commands`), the writes (`target`).

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use super::arguments::Import;
use super::commands::{self, Command, Effect};
use super::counts::Counts;
use super::overlap::Overlap;
use super::progress::{Progress, Total};
use super::rdb::{self, Key, Sink, Value};
use super::survey::Survey;
use super::target::{Hold, Purpose, Replay, Target};
use super::{Stop, say};
use crate::node::options::split_as_redis;
use crate::runtime::os::text_file::{Kinds, TextFile};

pub(super) fn run(import: &Import, paths: &[PathBuf]) -> Result<(), String> {
    let sources = paths.iter().map(|path| Source::open(path)).collect::<Result<Vec<_>, _>>()?;
    let progress = Progress::start();
    let Some(node) = &import.node else {
        let mut survey = Survey::new(import);
        let read = sources.iter().try_for_each(|source| source.read("checking", &mut survey, &progress));
        progress.end();
        read?;
        return survey.report(import.may_skip);
    };
    let mut target = Target::connect(node, import)?;
    let written = write(import, &sources, &mut target, &progress);
    if written.is_err() {
        // The first error is the one to tell.
        _ = target.abandon(&progress);
    }
    progress.end();
    written.map(|()| say(&target.pipeline.counts.text()))
}

fn write(import: &Import, sources: &[Source], target: &mut Target, progress: &Progress) -> Result<(), String> {
    let (mut surveys, mut overlap) = (Vec::new(), (sources.len() > 1).then(|| Overlap::new(&import.databases)).transpose()?);
    for source in sources {
        let mut survey = source.size().map(|_| Survey::new(import));
        if let Some(survey) = &mut survey {
            overlap.iter_mut().for_each(|overlap| overlap.begin(&source.name));
            source.read("checking", &mut Checker { pass: survey, overlap: overlap.as_mut() }, progress)?;
            if !import.may_skip {
                survey.check_node(&target.members.facts)?;
            }
        }
        surveys.push(survey);
    }
    overlap.map(|overlap| overlap.check(&mut target.pipeline.counts)).transpose()?;
    // A pipe shows its keys only while they are written.
    let has_pipe = sources.len() > 1 && surveys.iter().any(Option::is_none);
    let mut overlap = has_pipe.then(|| Overlap::new(&import.databases)).transpose()?;
    for (source, survey) in sources.iter().zip(surveys) {
        overlap.iter_mut().for_each(|overlap| overlap.begin(&source.name));
        if let Some(survey) = &survey {
            prepare(source, survey, target, progress)?;
        }
        let mut writer = Writer { target, is_surveyed: survey.is_some() };
        source.read("importing", &mut Checker { pass: &mut writer, overlap: overlap.as_mut() }, progress)?;
        target.end_source(progress)?;
    }
    overlap.map(|overlap| overlap.check(&mut target.pipeline.counts)).transpose()?;
    Ok(target.finish(progress)?)
}

/// Claims the source's databases, and clears the way for its commands.
fn prepare(source: &Source, survey: &Survey, target: &mut Target, progress: &Progress) -> Result<(), Stop> {
    target.needs_empty = survey.has_flushes;
    survey.databases.iter().try_for_each(|database| target.database(*database).map(drop))?;
    if survey.counts.replayed == 0 {
        return Ok(());
    }
    target.hold_deadlines(Hold::starting_now())?;
    for database in target.used_databases().into_iter().chain(target.members.facts.prefix_database) {
        if !target.is_empty(database)? {
            source.read("deleting the keys of", &mut Eraser { target, counts: Counts::new(true) }, progress)?;
            return target.clear_window(progress);
        }
    }
    Ok(())
}

/// One SOURCE of the command line: a file, or the files of a manifest in their order.
struct Source {
    name: String,
    parts: Vec<Part>,
}

/// A file stays open, and ends where it first did, so that all passes see the same bytes while a server appends or rewrites.
struct Part {
    name: String,
    file: File,
    /// `None` for a pipe.
    size: Option<u64>,
}

/// Receives all of a source.
trait Pass: Sink {
    /// `replay` begins anew with each file.
    fn command(&mut self, command: &Command, replay: &mut Replay) -> Result<(), Stop>;
}

impl Source {
    fn open(path: &Path) -> Result<Self, String> {
        if path == Path::new("-") {
            let name = "standard input".to_string();
            let file = io::stdin().as_fd().try_clone_to_owned().map_err(|error| format!("{name} cannot be read: {error}"))?;
            return Ok(Self { parts: vec![Part::of(name.clone(), file.into())], name });
        }
        let paths = match () {
            () if path.is_dir() => listed_files(&find_manifest(path)?)?,
            () if is_manifest(path) => listed_files(path)?,
            () => vec![path.into()],
        };
        let open = |path: &PathBuf| match File::open(path) {
            Ok(file) => Ok(Part::of(path.display().to_string(), file)),
            Err(error) => Err(format!("{} cannot be read: {error}; check the path and its permissions", path.display())),
        };
        Ok(Self { name: path.display().to_string(), parts: paths.iter().map(open).collect::<Result<_, _>>()? })
    }

    /// `None` if it can be read only once.
    fn size(&self) -> Option<u64> {
        self.parts.iter().map(|part| part.size).sum()
    }

    fn read(&self, verb: &str, pass: &mut impl Pass, progress: &Progress) -> Result<(), Stop> {
        progress.begin(&format!("{verb} {}", self.name), Total::Bytes(self.size()));
        for (index, part) in self.parts.iter().enumerate() {
            let mut file = &part.file;
            let unreadable = |error| Stop::Source(format!("{} cannot be read: {error}; check the file", part.name));
            part.size.map_or(Ok(()), |_| file.rewind()).map_err(unreadable)?;
            let mut input = BufReader::with_capacity(BUFFER_BYTES, progress.counted(file.take(part.size.unwrap_or(u64::MAX))));
            let mut offset = 0;
            match input.fill_buf().map_err(unreadable)? {
                [] if self.name == part.name => return Err(Stop::Source(format!("{} is empty; check its origin", part.name))),
                [] | [b'*' | b'#', ..] => pass.expect_commands()?,
                first if rdb::begins(first) => offset = rdb::read(&mut input, &part.name, pass)?.size,
                _ => {
                    let remedy = "give an RDB file or an append-only file, and unpack a compressed one";
                    return Err(Stop::Source(format!("{} has no header of Redis or Valkey at byte 0; {remedy}", part.name)));
                }
            }
            read_commands(input, &part.name, offset, index + 1 == self.parts.len(), pass)?;
        }
        Ok(())
    }
}

impl Part {
    fn of(name: String, mut file: File) -> Self {
        let is_at_start = file.stream_position().is_ok_and(|position| position == 0);
        Self { size: file.metadata().ok().filter(|facts| facts.is_file() && is_at_start).map(|facts| facts.len()), name, file }
    }
}

/// Reads the rest of a file, from `offset` on.
fn read_commands(mut input: impl BufRead, name: &str, offset: u64, is_last: bool, pass: &mut impl Pass) -> Result<(), Stop> {
    let damaged =
        |offset| Stop::Source(format!("{name} is cut or damaged behind byte {offset}; get a new copy from the server"));
    if offset > 0 && input.fill_buf().is_ok_and(|rest| rest.first().is_some_and(u8::is_ascii_hexdigit)) {
        // `redis-cli --rdb -` leaves the mark of a transfer behind the checksum.
        let mut mark = Vec::new();
        let is_mark = input.take(MARK_BYTES + 1).read_to_end(&mut mark).is_ok_and(|count| count as u64 == MARK_BYTES);
        return if is_mark && mark.iter().all(u8::is_ascii_hexdigit) { Ok(()) } else { Err(damaged(offset)) };
    }
    let (mut reader, mut replay) = (commands::Reader::new(input, name, offset), Replay::default());
    let with_remedy = |stop| match stop {
        Stop::Source(sentence) => Stop::Source(format!("{sentence}; mend a copy of it with redis-check-aof --fix")),
        other => other,
    };
    while let Some(command) = reader.next().map_err(with_remedy)? {
        pass.command(command, &mut replay)?;
    }
    match reader.is_torn() {
        true if is_last => {
            let offset = reader.offset();
            pass.counts()
                .warn(&format!("{name} ends within a command or a transaction; its bytes from {offset} on are dropped"));
            Ok(())
        }
        true => Err(damaged(reader.offset())),
        false => Ok(()),
    }
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "manifest")
}

fn find_manifest(folder: &Path) -> Result<PathBuf, String> {
    let name = folder.display();
    let entries = fs::read_dir(folder).map_err(|error| format!("{name} cannot be read: {error}; check its permissions"))?;
    // A server writes a new manifest under a name with this prefix.
    let entries = entries.flatten().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"temp-"));
    let mut manifests = entries.map(|entry| entry.path()).filter(|path| is_manifest(path));
    match (manifests.next(), manifests.next()) {
        (Some(manifest), None) => Ok(manifest),
        (Some(_), Some(_)) => Err(format!("{name} has several manifests; name one of them")),
        (None, _) => Err(format!("{name} is a folder without a manifest; name Redis' appendonlydir or its dump.rdb")),
    }
}

/// The base and the increments in the lines `file NAME seq 1 type b`. Files of the type `h` are history.
fn listed_files(manifest: &Path) -> Result<Vec<PathBuf>, String> {
    let name = manifest.display();
    let text = TextFile::read(manifest, Kinds::Regular, MANIFEST_BYTES_MAX).and_then(|file| file.text());
    let text = text.map_err(|why| format!("{name} {why}"))?;
    let (mut base, mut increments) = (None, Vec::new());
    for (index, line) in String::from_utf8_lossy(&text).lines().enumerate() {
        let words = if line.starts_with('#') { Some(Vec::new()) } else { split_as_redis(line).ok() };
        let value = |name: &str| words.as_ref()?.chunks(2).find(|pair| pair[0] == name)?.get(1).map(String::as_str);
        match (value("file").filter(|file| !file.contains('/')).map(|file| manifest.with_file_name(file)), value("type")) {
            _ if words.as_ref().is_some_and(Vec::is_empty) => {}
            (Some(file), Some("b")) if base.is_none() => base = Some(file),
            (Some(file), Some("i")) => increments.push(file),
            (Some(_), Some("h")) => {}
            _ => return Err(format!("{name} is damaged in line {}; get a new copy from the server", index + 1)),
        }
    }
    let files: Vec<_> = base.into_iter().chain(increments).collect();
    if files.is_empty() { Err(format!("{name} lists no file; get a new copy from the server")) } else { Ok(files) }
}

impl Pass for Survey {
    fn command(&mut self, command: &Command, replay: &mut Replay) -> Result<(), Stop> {
        Survey::command(self, command, &mut replay.database)
    }
}

/// Notes the keys of a pass.
struct Checker<'a, P> {
    pass: &'a mut P,
    /// `None` where no check is needed.
    overlap: Option<&'a mut Overlap>,
}

impl<P: Pass> Sink for Checker<'_, P> {
    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        self.overlap.iter_mut().try_for_each(|overlap| overlap.add_key(key))?;
        self.pass.key(key, value)
    }

    fn counts(&mut self) -> &mut Counts {
        self.pass.counts()
    }

    fn wants(&self, database: u64) -> bool {
        self.pass.wants(database)
    }

    fn expect_commands(&mut self) -> Result<(), Stop> {
        self.pass.expect_commands()
    }
}

impl<P: Pass> Pass for Checker<'_, P> {
    fn command(&mut self, command: &Command, replay: &mut Replay) -> Result<(), Stop> {
        if let Some(overlap) = &mut self.overlap {
            command.each_name(replay.database, |database, name| overlap.add_named(database, name))?;
        }
        self.pass.command(command, replay)
    }
}

struct Writer<'a> {
    target: &'a mut Target,
    /// The target is prepared for the source's commands, if it has any.
    is_surveyed: bool,
}

impl Sink for Writer<'_> {
    fn key(&mut self, key: &Key<'_>, value: &mut Value<'_, '_>) -> Result<(), Stop> {
        self.target.key(key, value)
    }

    fn counts(&mut self) -> &mut Counts {
        self.target.counts()
    }

    fn expect_commands(&mut self) -> Result<(), Stop> {
        if self.is_surveyed {
            return Ok(());
        }
        self.target.needs_empty = true;
        self.target.hold_deadlines(Hold::starting_now())
    }
}

impl Pass for Writer<'_> {
    fn command(&mut self, command: &Command, replay: &mut Replay) -> Result<(), Stop> {
        if !self.is_surveyed && self.target.hold.is_none() {
            return Err(Stop::Refused("commands follow a snapshot that has not announced them; import it from a file".into()));
        }
        replay.apply(command, self.target)
    }
}

/// Deletes each key that a command names. The keys of the snapshot are replaced anyway.
struct Eraser<'a> {
    target: &'a mut Target,
    counts: Counts,
}

impl Sink for Eraser<'_> {
    fn key(&mut self, _: &Key<'_>, _: &mut Value<'_, '_>) -> Result<(), Stop> {
        Ok(())
    }

    fn counts(&mut self) -> &mut Counts {
        &mut self.counts
    }
}

impl Pass for Eraser<'_> {
    fn command(&mut self, command: &Command, replay: &mut Replay) -> Result<(), Stop> {
        if let Effect::Select(database) = command.effect() {
            replay.database = database;
        }
        command.each_name(replay.database, |database, name| match self.target.database(database)? {
            Some(database) => self.target.pipeline.send(Purpose::Own, database, name, &[b"DEL", name]),
            None => Ok(()),
        })
    }
}

const BUFFER_BYTES: usize = 256 << 10;
const MANIFEST_BYTES_MAX: usize = 1 << 20;
const MARK_BYTES: u64 = 40;
