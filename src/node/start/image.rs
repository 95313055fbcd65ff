//! The pages of the program's file that are mapped into the process.
//!
//! The start runs through code all over the file, and the kernel maps 64 KiB or more around each fault. So two thirds of the program count
//! as resident, though serving needs half of that. Unmapped pages stay in the page cache until the kernel needs the memory, and come back
//! with a minor fault.
//!
//! Lives here: which mappings are plain copies of the file. Not here: the heap and locked memory (`process`).
//! Unsafe lives here: one foreign call.

use std::ops::Range;

/// Unmaps the program's code and constants, so that only those in further use are resident. Locked memory stays: the kernel refuses.
pub fn unmap_pages() {
    let (Ok(program), Ok(smaps)) = (std::env::current_exe(), std::fs::read_to_string("/proc/self/smaps")) else { return };
    let program = format!(" {}", program.display());
    let mut lines = smaps.lines();
    while let Some(range) = lines.find_map(|line| constant_range(line.strip_suffix(&program)?)) {
        // Breakpoints of a debugger lie in private copies of pages, and would be lost.
        if lines.find_map(|line| line.strip_prefix("Anonymous:")).map(str::trim) == Some("0 kB") {
            // SAFETY: a read-only mapping of a file that was never written to: each page reads the same when it is mapped again.
            unsafe { libc::madvise(std::ptr::without_provenance_mut(range.start), range.len(), libc::MADV_DONTNEED) };
        }
    }
}

/// The addresses in the head line of a mapping of code, or of the file's start. Other read-only mappings may hold relocated pointers.
fn constant_range(line: &str) -> Option<Range<usize>> {
    let number = |word| usize::from_str_radix(word, 16).ok();
    let mut words = line.split(' ');
    let ((start, end), access, offset) = (words.next()?.split_once('-')?, words.next()?, number(words.next()?)?);
    matches!((access, offset), ("r-xp", _) | ("r--p", 0)).then_some(number(start)?..number(end)?)
}
