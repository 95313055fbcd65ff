//! Runs the file requests (`Ask`) of logs and snapshots on real files, with blocking system calls.
//!
//! Logs and snapshots are written with direct I/O, so they take no page cache in addition to `--memory_size`. Recovery reads
//! through the page cache, because the kernel then reads ahead while the core loads. It drops the pages of each file that it
//! has finished.
//!
//! Lives here: open files, and the system calls of each action. Not here: the thread that makes them (`core::disk::worker`),
//! the io_uring (`io::event_loop::disk`).
//! Unsafe lives here: foreign calls with plain integers.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use super::sys;
use crate::disk::{Action, Ask, Fault, SnapshotWriter, Source};
use crate::limits::DISK_BLOCK_BYTES;

/// The files that requests have opened, and the one that is being recovered.
#[derive(Default)]
pub(crate) struct Files {
    logs: Table,
    snapshot: Table,
    reading: Option<Reading>,
}

/// `None` for a file that a job is opening or closing.
type Table = HashMap<Arc<Path>, Option<Arc<File>>>;

/// A request with its file, which stays open as long as the request is in flight.
pub(crate) struct Job {
    pub ask: Ask,
    /// `None` until the first request has opened the file.
    pub file: Option<Arc<File>>,
}

struct Reading {
    path: PathBuf,
    file: File,
}

impl Files {
    /// Makes the job for a request. A job that closes its file takes ownership of it, because closing may block.
    pub(in crate::runtime) fn begin(&mut self, ask: Ask) -> Job {
        let slot = self.table_of(&ask).entry(ask.path.clone()).or_default();
        Job { file: if ends_file(&ask.action) { slot.take() } else { slot.clone() }, ask }
    }

    /// Keeps the file that a job has opened, unless its owner has gone meanwhile.
    pub(in crate::runtime) fn end(&mut self, Job { ask, file }: Job) -> Ask {
        let table = self.table_of(&ask);
        match table.get_mut(&ask.path) {
            Some(slot) if file.is_some() => *slot = file,
            _ => _ = table.remove(&ask.path),
        }
        ask
    }

    /// Runs all requests that a snapshot's writer has now.
    pub(crate) fn serve(&mut self, writer: &mut SnapshotWriter) {
        while let Some(ask) = writer.poll() {
            let mut job = self.begin(ask);
            let result = job.run();
            writer.handle(self.end(job), result);
        }
    }

    pub(in crate::runtime) fn close_logs(&mut self) {
        self.logs.clear();
    }

    pub(in crate::runtime) fn close_snapshot(&mut self) {
        self.snapshot.clear();
    }

    fn table_of(&mut self, ask: &Ask) -> &mut Table {
        if ask.is_for_snapshot() { &mut self.snapshot } else { &mut self.logs }
    }
}

impl Source for Files {
    fn list(&mut self, folder: &Path) -> Result<Vec<String>, Fault> {
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    }

    fn size(&mut self, path: &Path) -> Result<u64, Fault> {
        Ok(fs::metadata(path)?.len())
    }

    fn read(&mut self, path: &Path, offset: u64, target: &mut [u8]) -> Result<usize, Fault> {
        let reading = match self.reading.take().filter(|reading| reading.path == path) {
            Some(reading) => reading,
            None => Reading::open(path)?,
        };
        let (file, mut count) = (&self.reading.insert(reading).file, 0);
        while count < target.len() {
            match retry(|| file.read_at(&mut target[count..], offset + count as u64))? {
                0 => break,
                more => count += more,
            }
        }
        Ok(count)
    }
}

impl Reading {
    fn open(path: &Path) -> io::Result<Self> {
        // Without O_NONBLOCK, a named pipe in the folder would hang the start.
        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        advise(&file, libc::POSIX_FADV_SEQUENTIAL);
        Ok(Self { path: path.into(), file })
    }
}

impl Drop for Reading {
    fn drop(&mut self) {
        advise(&self.file, libc::POSIX_FADV_DONTNEED);
    }
}

impl Job {
    /// Runs the job with blocking calls. Returns the number of bytes transferred.
    pub(in crate::runtime) fn run(&mut self) -> Result<usize, Fault> {
        let Self { ask, file } = self;
        if ends_file(&ask.action) {
            *file = None;
        }
        let path = &*ask.path;
        match &mut ask.action {
            Action::Create { bytes } => allocate(file.insert(open(path, true)?), *bytes)?,
            Action::Write { offset, blocks, sync } => {
                let file = opened(file, path)?;
                let count = retry(|| file.write_at(blocks, *offset))?;
                if *sync {
                    file.sync_data()?;
                }
                return Ok(count);
            }
            Action::Read { offset, blocks } => {
                let file = opened(file, path)?;
                return Ok(retry(|| file.read_at(blocks, *offset))?);
            }
            Action::Sync => opened(file, path)?.sync_data()?,
            Action::Close => {}
            Action::Rename { target } => fs::rename(path, target)?,
            Action::Remove => fs::remove_file(path)?,
            Action::SyncFolder => File::open(path)?.sync_all()?,
        }
        Ok(0)
    }
}

/// Whether the file that is open under the action's path is of no use afterwards.
fn ends_file(action: &Action) -> bool {
    matches!(action, Action::Create { .. } | Action::Close | Action::Rename { .. } | Action::Remove)
}

fn opened<'a>(file: &'a mut Option<Arc<File>>, path: &Path) -> io::Result<&'a File> {
    match file {
        Some(file) => Ok(file),
        None => Ok(file.insert(open(path, false)?)),
    }
}

fn open(path: &Path, creates: bool) -> io::Result<Arc<File>> {
    static SAID: Once = Once::new();
    let file = File::options().read(true).write(true).create(creates).truncate(false).mode(0o600).open(path)?;
    if !bypass_page_cache(&file) {
        SAID.call_once(|| log::warn!("the file system of {} has no direct I/O: the page cache is used", path.display()));
    }
    Ok(Arc::new(file))
}

/// Turns direct I/O on. False if the file has none in blocks of `DISK_BLOCK_BYTES`: requests would fail, or use the page cache unseen.
pub(crate) fn bypass_page_cache(file: &File) -> bool {
    let fits = |alignment: u32| DISK_BLOCK_BYTES.is_multiple_of(alignment as usize);
    // SAFETY: no pointers.
    sys::direct_io_alignment(file).is_none_or(fits)
        && unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETFL, libc::O_DIRECT) } == 0
}

/// Makes a file at least `bytes` long, with its blocks reserved where the file system can do that.
pub(crate) fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    allocate_range(file, 0..bytes)
}

/// Works like `allocate`, and reserves only a part of the file.
pub(crate) fn allocate_range(file: &File, Range { start, end: bytes }: Range<u64>) -> io::Result<()> {
    if bytes <= start {
        return Ok(());
    }
    // SAFETY: no pointers.
    let reserved =
        retry(|| match unsafe { libc::fallocate(file.as_raw_fd(), 0, start as libc::off_t, (bytes - start) as libc::off_t) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        });
    match reserved {
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => file.set_len(bytes.max(file.metadata()?.len())),
        reserved => reserved,
    }
}

fn advise(file: &File, advice: libc::c_int) {
    // SAFETY: no pointers. Advice that is refused costs only speed.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, advice) };
}

/// Repeats a call that a signal has interrupted.
fn retry<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
