//! Unmaps the code and the constants that only the start has used.
//!
//! Linux maps 64 KiB of a file for each page that is touched. A start runs through options, checks and loading, and so maps half of the
//! program, of which requests need a part. The pages stay in the page cache, where they are the first to be reclaimed, and a later use
//! maps them again without a read.
//!
//! Lives here: finding those mappings, and the call. Not here: the heap's free pages (`heap`).
//! Unsafe lives here: `madvise` on mappings that have no private page.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::ops::Range;

use crate::arena::system_page_bytes;

/// Does nothing without `/proc`, and with `--lock_memory`, where the kernel refuses.
pub(in crate::node) fn unmap() {
    let (Ok(smaps), Ok(program)) = (File::open("/proc/self/smaps"), std::fs::read_link("/proc/self/exe")) else { return };
    let lines = BufReader::new(smaps).lines().map_while(Result::ok);
    for pages in clean_mappings(lines, &program.to_string_lossy()) {
        // `madvise` rounds a length up to whole pages, and the next mapping has the program's relocations.
        let bytes = pages.len() - pages.len() % system_page_bytes();
        // SAFETY: each page is read-only and equals its file, from which the next access maps it again.
        unsafe { libc::madvise(std::ptr::without_provenance_mut(pages.start), bytes, libc::MADV_DONTNEED) };
    }
}

/// The read-only mappings of a file in which no page was changed by a relocation or a debugger. The format is in proc_pid_smaps(5).
fn clean_mappings(lines: impl Iterator<Item = String>, path: &str) -> Vec<Range<usize>> {
    let (mut clean, mut read_only, mut has_begun) = (Vec::new(), None, false);
    for line in lines {
        let mut words = line.split_whitespace();
        let (Some(first), Some(second)) = (words.next(), words.next()) else { continue };
        if let Some(pages) = addresses_of(first) {
            let is_program = line.find('/').is_some_and(|start| line[start..] == *path);
            // The kernel walks the pages of each mapping that it lists, and the items may have millions.
            if has_begun && !is_program {
                break;
            }
            has_begun = is_program;
            read_only = (is_program && matches!(second, "r--p" | "r-xp")).then_some(pages);
        } else if (first, second) == ("Anonymous:", "0") {
            clean.extend(read_only.take());
        }
    }
    clean
}

fn addresses_of(word: &str) -> Option<Range<usize>> {
    let (start, end) = word.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_read_only_pages_of_the_program_are_chosen() {
        let mappings = [
            ("0500-1000 r--p", "/other/my bin/pbcache", 0),
            ("1000-2000 r--p", "/my bin/pbcache", 0),
            ("2000-5000 r-xp", "/my bin/pbcache", 0),
            ("5000-6000 r--p", "/my bin/pbcache", 4),
            ("6000-7000 rw-p", "/my bin/pbcache", 0),
            ("7000-8000 r-xp", "", 0),
            ("8000-9000 r--p", "/my bin/pbcache", 0),
        ];
        let lines = mappings.into_iter().flat_map(|(front, path, kib)| {
            [format!("{front} 00000000 fe:00 12   {path}"), "Swap:  0 kB".into(), format!("Anonymous:  {kib} kB")]
        });
        assert_eq!(clean_mappings(lines, "/my bin/pbcache"), [0x1000..0x2000, 0x2000..0x5000]);
    }
}
