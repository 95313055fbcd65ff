//! Sorts any number of short records in bounded memory, and removes repeats.
//!
//! ```text
//!   push --> a temporary file --> sorted runs of RUN_BYTES --> merged, FAN_IN at a time --> peek
//! ```
//!
//! Nothing is sorted before `finish`, so a server that lists its keys never waits for this process.
//!
//! Lives here: the external merge sort. Not here: the meaning of a record.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;

use super::spool::{self, temporary_file};

/// Records in any order.
pub(super) struct Sorter {
    records: BufWriter<File>,
    run_bytes: usize,
}

impl Sorter {
    pub fn new() -> Result<Self, String> {
        Ok(Self { records: BufWriter::new(temporary_file().map_err(failure)?), run_bytes: RUN_BYTES })
    }

    /// Adds the record that consists of these parts. It may have 64 KiB.
    pub fn push(&mut self, parts: &[&[u8]]) -> Result<(), String> {
        write_record(parts, &mut self.records).map_err(failure)
    }

    pub fn finish(self) -> Result<Sorted, String> {
        let Run { records, count } = self.sort().map_err(failure)?;
        let mut sorted = Sorted { count, records, next: None };
        sorted.advance().map(|()| sorted)
    }

    fn sort(self) -> io::Result<Run> {
        let mut records = rewound(self.records)?;
        // A run of one level is made of FAN_IN runs of the level below, so few files are open.
        let mut levels: Vec<Vec<Run>> = Vec::new();
        while !records.fill_buf()?.is_empty() {
            let mut run = sort_some(&mut records, self.run_bytes)?;
            let mut level = 0;
            while let Some(full) = levels.get_mut(level).filter(|runs| runs.len() + 1 == FAN_IN) {
                full.push(run);
                run = merge(std::mem::take(full))?;
                level += 1;
            }
            levels.resize_with(levels.len().max(level + 1), Vec::new);
            levels[level].push(run);
        }
        drop(records);
        merge(levels.into_iter().flatten().collect())
    }
}

/// The records in the order of their bytes, each once.
pub(super) struct Sorted {
    pub count: u64,
    records: BufReader<File>,
    next: Option<Vec<u8>>,
}

impl Sorted {
    pub fn peek(&self) -> Option<&[u8]> {
        self.next.as_deref()
    }

    pub fn advance(&mut self) -> Result<(), String> {
        read_record(&mut self.records).map(|next| self.next = next).map_err(failure)
    }
}

/// The sentence for an error of a temporary file.
pub(super) fn failure(error: io::Error) -> String {
    spool::failure(error).into()
}

/// A written file, to be read from its beginning.
fn rewound(written: BufWriter<File>) -> io::Result<BufReader<File>> {
    let mut file = written.into_inner()?;
    file.rewind().map(|()| BufReader::new(file))
}

struct Run {
    records: BufReader<File>,
    count: u64,
}

fn sort_some(records: &mut BufReader<File>, run_bytes: usize) -> io::Result<Run> {
    let (mut bytes, mut spans) = (Vec::new(), Vec::<Range<usize>>::new());
    while bytes.len() + size_of_val(&spans[..]) < run_bytes
        && let Some(record) = read_record(records)?
    {
        spans.push(bytes.len()..bytes.len() + record.len());
        bytes.extend(record);
    }
    spans.sort_unstable_by_key(|span| &bytes[span.clone()]);
    spans.dedup_by_key(|span| &bytes[span.clone()]);
    let mut output = BufWriter::new(temporary_file()?);
    spans.iter().try_for_each(|span| write_record(&[&bytes[span.clone()]], &mut output))?;
    Ok(Run { records: rewound(output)?, count: spans.len() as u64 })
}

fn merge(mut runs: Vec<Run>) -> io::Result<Run> {
    if runs.len() == 1 {
        return Ok(runs.remove(0));
    }
    let mut heads = BinaryHeap::new();
    for (index, run) in runs.iter_mut().enumerate() {
        heads.extend(read_record(&mut run.records)?.map(|record| Reverse((record, index))));
    }
    let (mut output, mut count, mut last) = (BufWriter::new(temporary_file()?), 0, None);
    while let Some(Reverse((record, index))) = heads.pop() {
        heads.extend(read_record(&mut runs[index].records)?.map(|record| Reverse((record, index))));
        if last.as_ref() != Some(&record) {
            write_record(&[&record], &mut output)?;
            (last, count) = (Some(record), count + 1);
        }
    }
    Ok(Run { records: rewound(output)?, count })
}

fn write_record(parts: &[&[u8]], output: &mut impl Write) -> io::Result<()> {
    let size = u32::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).map_err(io::Error::other)?;
    output.write_all(&size.to_le_bytes())?;
    parts.iter().try_for_each(|part| output.write_all(part))
}

fn read_record(input: &mut BufReader<File>) -> io::Result<Option<Vec<u8>>> {
    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut size = [0; 4];
    input.read_exact(&mut size)?;
    let mut record = vec![0; u32::from_le_bytes(size) as usize];
    input.read_exact(&mut record).map(|()| Some(record))
}

/// Records that are sorted in memory, with their places. Two vectors that double may take twice as much.
const RUN_BYTES: usize = 4 << 20;
/// Runs that are merged at once. Two levels sort 4 GB.
const FAN_IN: usize = 32;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::call::Random;

    #[test]
    #[cfg_attr(miri, ignore = "files")]
    fn records_come_back_in_order_and_once_through_any_number_of_levels() {
        let mut random = Random(7);
        for count in [0, 1, 2, FAN_IN - 1, FAN_IN, FAN_IN + 1, FAN_IN * FAN_IN + 70] {
            for run_bytes in [1, 100, RUN_BYTES] {
                let mut sorter = Sorter { run_bytes, ..Sorter::new().unwrap() };
                let records: Vec<Vec<u8>> = (0..count).map(|_| vec![random.below(200) as u8; random.below(4)]).collect();
                records.iter().for_each(|record| sorter.push(&[record]).unwrap());
                let (mut sorted, expected) = (sorter.finish().unwrap(), BTreeSet::from_iter(records));
                assert_eq!(sorted.count, expected.len() as u64);
                for record in expected {
                    assert_eq!(sorted.peek(), Some(&record[..]), "{count} in runs of {run_bytes}");
                    sorted.advance().unwrap();
                }
                assert_eq!(sorted.peek(), None);
            }
        }
    }
}
