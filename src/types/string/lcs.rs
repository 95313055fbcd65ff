//! The longest common subsequence of two strings.
//!
//! ```text
//!            o  h  m  y       table[i][j]: length for the first i bytes of one and the first j of the other
//!         0  0  0  0  0
//!      m  0  0  0  1  1       equal bytes: one more than at the upper left; else the larger of above and left
//!      y  0  0  0  1  2  --> back from the corner: the sequence, and the ranges in which it lies
//! ```
//!
//! Time and memory grow with the product of the lengths, which is bounded. Lives here: `LCS`. Not here: other reads (`ranges`).

use super::{is, text};
use crate::call::{Answer, Done, Fault, Keys, Work, parse_integer};
use crate::limits::LCS_CELLS_MAX;

/// The options of `LCS`.
#[derive(Default)]
struct Wanted {
    length: bool,
    ranges: bool,
    range_lengths: bool,
    range_bytes_min: i64,
}

pub(super) fn run(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let [first, second] = [words[1], words[2]].map(|key| string(work.keys, key));
    let (first, second) = (first?, second?);
    let wanted = parse(words)?;
    let cells = (first.len() + 1).checked_mul(second.len() + 1).filter(|&cells| cells <= LCS_CELLS_MAX);
    let table = Table::new(&first, &second, cells.ok_or(TOO_LONG)?);
    let length = table.at(first.len(), second.len());
    if wanted.length {
        work.answer.integer(length.into());
        return Ok(Done::Answered);
    }
    let mut common = vec![0; length as usize];
    let mut ranges = Vec::new();
    let protocol = work.answer.protocol();
    let mut count = 0;
    table.walk(&first, &second, &mut common, |[a, b], length| {
        if length as i64 >= wanted.range_bytes_min {
            count += 1;
            let mut answer = Answer::new(&mut ranges, protocol);
            write_range(&mut answer, [a, b], length, wanted.range_lengths);
        }
    });
    if wanted.ranges {
        write_ranges(&mut work.answer, &ranges, count, length);
    } else {
        work.answer.bulk(&common);
    }
    Ok(Done::Answered)
}

const TOO_LONG: Fault = Fault::Line("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");

fn string(keys: &mut dyn Keys, key: &[u8]) -> Result<Vec<u8>, Fault> {
    match text(keys, key) {
        Ok(Some(text)) if text.bytes.len() >= LCS_CELLS_MAX => Err(TOO_LONG),
        Ok(text) => Ok(text.map_or(Vec::new(), |text| text.bytes.to_vec())),
        Err(_) => Err(Fault::Line("ERR The specified keys must contain string values")),
    }
}

fn parse(words: &[&[u8]]) -> Result<Wanted, Fault> {
    let mut wanted = Wanted::default();
    let mut at = 3;
    while let Some(word) = words.get(at) {
        match words.get(at + 1) {
            _ if is(word, "idx") => wanted.ranges = true,
            _ if is(word, "len") => wanted.length = true,
            _ if is(word, "withmatchlen") => wanted.range_lengths = true,
            Some(number) if is(word, "minmatchlen") => {
                wanted.range_bytes_min = parse_integer(number).ok_or(Fault::NO_INTEGER)?;
                at += 1;
            }
            _ => return Err(Fault::SYNTAX),
        }
        at += 1;
    }
    if wanted.ranges && wanted.length {
        return Err(Fault::Line("ERR If you want both the length and indexes, please just use IDX."));
    }
    Ok(wanted)
}

fn write_range(answer: &mut Answer<'_>, starts: [usize; 2], length: usize, tells_length: bool) {
    answer.array(if tells_length { 3 } else { 2 });
    for start in starts {
        answer.array(2);
        answer.integer(start as i64);
        answer.integer((start + length - 1) as i64);
    }
    if tells_length {
        answer.integer(length as i64);
    }
}

fn write_ranges(answer: &mut Answer<'_>, ranges: &[u8], count: usize, length: u32) {
    answer.map(2);
    answer.bulk(b"matches");
    answer.array(count);
    answer.raw(ranges);
    answer.bulk(b"len");
    answer.integer(length.into());
}

/// The lengths for all beginnings of both strings.
struct Table {
    cells: Vec<u32>,
    width: usize,
}

impl Table {
    fn new(first: &[u8], second: &[u8], cells: usize) -> Self {
        let width = second.len() + 1;
        let mut cells = vec![0; cells];
        for (row, a) in first.iter().enumerate() {
            let (above, below) = cells[row * width..(row + 2) * width].split_at_mut(width);
            for (column, b) in second.iter().enumerate() {
                below[column + 1] = if a == b { above[column] + 1 } else { above[column + 1].max(below[column]) };
            }
        }
        Self { cells, width }
    }

    fn at(&self, row: usize, column: usize) -> u32 {
        self.cells[row * self.width + column]
    }

    /// Goes back from the corner: fills the sequence, and gives the ranges in which it lies, the last ones first.
    fn walk(&self, first: &[u8], second: &[u8], common: &mut [u8], mut found: impl FnMut([usize; 2], usize)) {
        let (mut row, mut column, mut left) = (first.len(), second.len(), common.len());
        let mut length = 0;
        while row > 0 && column > 0 {
            if first[row - 1] == second[column - 1] {
                (row, column, left) = (row - 1, column - 1, left - 1);
                common[left] = first[row];
                length += 1;
                continue;
            }
            if length > 0 {
                found([row, column], std::mem::take(&mut length));
            }
            if self.at(row - 1, column) > self.at(row, column - 1) { row -= 1 } else { column -= 1 }
        }
        if length > 0 {
            found([row, column], length);
        }
    }
}
