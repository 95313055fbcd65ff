//! The names that KEYS has found, in one buffer, and their order.
//!
//! Redis clients wait while they are sorted. Comparing names that lie all over memory took most of that time, so each has a number of its
//! first distinguishing bytes beside it.

use std::ops::Range;

/// A list of names, of less than 4 GiB together.
#[derive(Default)]
pub(super) struct Names {
    bytes: Vec<u8>,
    entries: Vec<Entry>,
}

#[derive(Clone, Copy)]
struct Entry {
    /// While the names are sorted: the next eight bytes, filled with zeros.
    digits: u64,
    start: u32,
    end: u32,
}

impl Names {
    pub fn push(&mut self, name: &[u8]) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(name);
        self.entries.push(Entry { digits: 0, start, end: self.bytes.len() as u32 });
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    /// The length of all names that were pushed.
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|entry| &self.bytes[entry.range()])
    }

    pub fn sort_and_dedup(&mut self) {
        let Self { bytes, entries } = self;
        let mut has_twins = false;
        sort(entries, bytes, 0, &mut has_twins);
        if has_twins {
            entries.dedup_by(|later, earlier| bytes[later.range()] == bytes[earlier.range()]);
        }
    }
}

impl Entry {
    fn range(self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// Sorts names whose first `depth` bytes are the same, with zeros behind their ends. Sets `has_twins` if two of them may be equal.
fn sort(entries: &mut [Entry], bytes: &[u8], depth: usize, has_twins: &mut bool) {
    if depth >= DEPTH_MAX || entries.iter().all(|entry| entry.range().len() <= depth) {
        *has_twins = true;
        return entries.sort_unstable_by_key(|entry| &bytes[entry.range()]);
    }
    for entry in entries.iter_mut() {
        let rest = bytes[entry.range()].get(depth..).unwrap_or_default();
        let (mut digits, count) = ([0; 8], rest.len().min(8));
        digits[..count].copy_from_slice(&rest[..count]);
        entry.digits = u64::from_be_bytes(digits);
    }
    entries.sort_unstable_by_key(|entry| entry.digits);
    let runs = entries.chunk_by_mut(|one, other| one.digits == other.digits);
    runs.filter(|run| run.len() > 1).for_each(|run| sort(run, bytes, depth + 8, has_twins));
}

/// Names that agree in so many bytes are compared whole, which bounds the recursion.
const DEPTH_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;

    #[test]
    fn names_come_in_the_order_of_their_bytes_and_once_each() {
        let mut random = Random(7);
        for prefix_bytes in [0, 3, 8, 13, DEPTH_MAX + 5] {
            let mut name = || {
                let tail = (0..random.below(20)).map(|_| [0, 1, 255][random.below(3)]).collect();
                [vec![b'p'; prefix_bytes], tail].concat()
            };
            let (mut expected, mut names): (Vec<Vec<u8>>, _) = ((0..3000).map(|_| name()).collect(), Names::default());
            expected.iter().for_each(|name| names.push(name));
            names.sort_and_dedup();
            expected.sort();
            expected.dedup();
            assert!(names.iter().eq(&expected), "{prefix_bytes}");
        }
    }
}
