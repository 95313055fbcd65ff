//! The registers of a HyperLogLog, as bytes.
//!
//! ```text
//!   "HYLL" | form 1 B | 0 0 0 | last estimate 8 B, its highest bit: out of date | registers
//!
//!   dense, 0:   16,384 registers of 6 bits, the lowest bits first
//!   sparse, 1:  00llllll            l + 1 registers of 0, to 64
//!               01llllll llllllll   the same, to 16,384
//!               1vvvvvll            l + 1 registers of v + 1, to 4 of 32
//! ```
//!
//! A sparse count becomes dense when it would be longer than 3,000 bytes, or a register greater than 32.
//!
//! Lives here: reading, raising, estimating. Not here: keys (`mod`). The format is that of Redis' `hyperloglog.c`, and runs are split and joined
//! as there, so that the same elements give the same bytes; the estimate is Otmar Ertl's (arXiv:1702.01284).

use crate::call::Fault;

/// How many registers there are.
pub(super) const COUNT: usize = 1 << INDEX_BITS;
const INDEX_BITS: u32 = 14;
/// Greatest count that an element can have: 50 zeros, and 1.
const GREATEST: usize = 51;
const HEAD_BYTES: usize = 16;
const DENSE_BYTES: usize = HEAD_BYTES + COUNT * 6 / 8;
const SPARSE_BYTES_MAX: usize = 3000;
const SPARSE_COUNT_MAX: u8 = 32;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// Where the highest bit says that the last estimate is out of date.
const STALE_AT: usize = HEAD_BYTES - 1;

/// The registers end too early or too late.
const CORRUPT: Fault = Fault::Line("INVALIDOBJ Corrupted HLL object detected");

/// The register of an element, and its count.
pub(super) fn place(element: &[u8]) -> (usize, u8) {
    let hash = hash(element);
    let zeros = (hash >> INDEX_BITS | 1 << (GREATEST - 1)).trailing_zeros();
    (hash as usize % COUNT, zeros as u8 + 1)
}

/// MurmurHash64A (Austin Appleby), with the seed of Redis.
fn hash(text: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    const SEED: u64 = 0xadc8_3b19;
    let mut hash = SEED ^ (text.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = text.as_chunks::<8>();
    for word in words {
        let word = u64::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = (hash ^ (word ^ word >> 47).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let word = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 47).wrapping_mul(FACTOR);
    hash ^ hash >> 47
}

/// A run of equal registers in the sparse form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    count: u8,
    length: usize,
}

impl Run {
    /// The run at the beginning of these bytes, and in how many it is told.
    fn read(bytes: &[u8]) -> Result<(Self, usize), Fault> {
        match *bytes {
            [byte, ..] if byte & 0x80 != 0 => {
                Ok((Self { count: (byte >> 2 & 0x1f) + 1, length: usize::from(byte & 3) + 1 }, 1))
            }
            [byte, ..] if byte & 0x40 == 0 => Ok((Self { count: 0, length: usize::from(byte) + 1 }, 1)),
            [byte, low, ..] => {
                let length = usize::from(byte & 0x3f) << 8 | usize::from(low);
                Ok((Self { count: 0, length: length + 1 }, 2))
            }
            _ => Err(CORRUPT),
        }
    }

    /// Writes it behind what is there. Nothing for no registers.
    fn write(self, bytes: &mut Vec<u8>) {
        match (self.count, self.length) {
            (_, 0) => {}
            (0, 1..=64) => bytes.push(self.length as u8 - 1),
            (0, length) => bytes.extend([0x40 | ((length - 1) >> 8) as u8, (length - 1) as u8]),
            (count, length) => bytes.push(0x80 | (count - 1) << 2 | (length as u8 - 1)),
        }
    }
}

/// A count as it lies in a string.
#[derive(Clone, Copy)]
pub(super) struct Sketch<'a>(&'a [u8]);

impl<'a> Sketch<'a> {
    /// `None` if the string is no count. Sparse registers are looked at when they are read.
    pub fn new(bytes: &'a [u8]) -> Option<Self> {
        let is_sketch = bytes.len() >= HEAD_BYTES && bytes.starts_with(b"HYLL");
        let is_whole = |form| form == SPARSE || (form == DENSE && bytes.len() == DENSE_BYTES);
        (is_sketch && is_whole(bytes[4])).then_some(Self(bytes))
    }

    pub fn is_dense(self) -> bool {
        self.0[4] == DENSE
    }

    /// One register.
    pub fn get(self, register: usize) -> Result<u8, Fault> {
        if self.is_dense() {
            return Ok(dense_get(&self.0[HEAD_BYTES..], register));
        }
        let (mut at, mut end) = (HEAD_BYTES, 0);
        loop {
            let (run, bytes) = Run::read(&self.0[at..])?;
            (at, end) = (at + bytes, end + run.length);
            if register < end {
                return Ok(run.count);
            }
        }
    }

    /// Gives all registers that are not 0.
    pub fn each(self, mut found: impl FnMut(usize, u8)) -> Result<(), Fault> {
        if self.is_dense() {
            for (group, bytes) in self.0[HEAD_BYTES..].as_chunks::<3>().0.iter().enumerate() {
                let four = u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]);
                (0..4).for_each(|at| found(4 * group + at, (four >> (6 * at)) as u8 & 63));
            }
            return Ok(());
        }
        let mut start = 0;
        let mut rest = &self.0[HEAD_BYTES..];
        while !rest.is_empty() {
            let (run, bytes) = Run::read(rest)?;
            let end = start + run.length;
            if end > COUNT {
                return Err(CORRUPT);
            }
            if run.count > 0 {
                (start..end).for_each(|register| found(register, run.count));
            }
            (start, rest) = (end, &rest[bytes..]);
        }
        if start == COUNT { Ok(()) } else { Err(CORRUPT) }
    }

    /// About how many elements were counted.
    pub fn estimate(self) -> Result<u64, Fault> {
        let last = &self.0[8..HEAD_BYTES];
        if last[7] & 0x80 == 0 {
            return Ok(last.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte)));
        }
        let mut registers = vec![0; COUNT];
        self.each(|register, count| registers[register] = count)?;
        Ok(estimate(&registers))
    }

    /// A copy, to be changed.
    pub fn to_registers(self) -> Registers {
        Registers { bytes: self.0.to_vec(), near: START }
    }
}

fn dense_get(registers: &[u8], register: usize) -> u8 {
    let (at, shift) = (register * 6 / 8, register * 6 % 8);
    let both = u16::from(registers[at]) | u16::from(registers.get(at + 1).copied().unwrap_or(0)) << 8;
    (both >> shift) as u8 & 63
}

fn dense_set(registers: &mut [u8], register: usize, count: u8) {
    let (at, shift) = (register * 6 / 8, register * 6 % 8);
    let (mask, bits) = (63u16 << shift, u16::from(count) << shift);
    registers[at] = registers[at] & !mask as u8 | bits as u8;
    if shift > 2 {
        registers[at + 1] = registers[at + 1] & !(mask >> 8) as u8 | (bits >> 8) as u8;
    }
}

/// Where a run of the sparse form begins: its first byte, and its first register.
#[derive(Clone, Copy, Debug)]
struct RunStart {
    at: usize,
    register: usize,
}

const START: RunStart = RunStart { at: HEAD_BYTES, register: 0 };

/// A count that is being changed.
pub(super) struct Registers {
    bytes: Vec<u8>,
    /// Some runs in front of the last change: who raises registers in their order need not begin at the start.
    near: RunStart,
}

impl Registers {
    /// One that has counted nothing.
    pub fn new() -> Self {
        let mut bytes = b"HYLL\x01".to_vec();
        bytes.resize(HEAD_BYTES, 0);
        Run { count: 0, length: COUNT }.write(&mut bytes);
        Self { bytes, near: START }
    }

    /// Its bytes, with the last estimate out of date.
    pub fn finish(&mut self) -> &[u8] {
        self.bytes[STALE_AT] |= 0x80;
        &self.bytes
    }

    /// Takes the dense form.
    pub fn make_dense(&mut self) -> Result<(), Fault> {
        let sketch = Sketch(&self.bytes);
        if !sketch.is_dense() {
            let mut dense = vec![0; DENSE_BYTES];
            dense[..HEAD_BYTES].copy_from_slice(&self.bytes[..HEAD_BYTES]);
            dense[4] = DENSE;
            sketch.each(|register, count| dense_set(&mut dense[HEAD_BYTES..], register, count))?;
            self.bytes = dense;
        }
        Ok(())
    }

    /// Lets a register have this count at least.
    pub fn raise(&mut self, register: usize, count: u8) -> Result<(), Fault> {
        if self.bytes[4] == SPARSE && (count > SPARSE_COUNT_MAX || !self.raise_sparse(register, count)?) {
            self.make_dense()?;
        }
        if self.bytes[4] == DENSE && dense_get(&self.bytes[HEAD_BYTES..], register) < count {
            dense_set(&mut self.bytes[HEAD_BYTES..], register, count);
        }
        Ok(())
    }

    /// False if it would become too long.
    fn raise_sparse(&mut self, register: usize, count: u8) -> Result<bool, Fault> {
        // The two runs in front of the wanted one.
        let start = if self.near.register <= register { self.near } else { START };
        let mut before = [start; 2];
        let mut place = start;
        let (run, run_bytes) = loop {
            let (run, bytes) = Run::read(&self.bytes[place.at..])?;
            if register < place.register + run.length {
                break (run, bytes);
            }
            before = [before[1], place];
            place = RunStart { at: place.at + bytes, register: place.register + run.length };
        };
        self.near = before[0];
        if run.count >= count {
            return Ok(true);
        }
        let ahead = register - place.register;
        let mut new = Vec::with_capacity(5);
        Run { length: ahead, ..run }.write(&mut new);
        Run { count, length: 1 }.write(&mut new);
        Run { length: run.length - ahead - 1, ..run }.write(&mut new);
        if new.len() > run_bytes && self.bytes.len() + new.len() - run_bytes > SPARSE_BYTES_MAX {
            return Ok(false);
        }
        self.bytes.splice(place.at..place.at + run_bytes, new);
        self.join(before[1].at);
        Ok(true)
    }

    /// Joins runs of the same count next to a change, from the one in front of it on, as far as one run can tell them.
    fn join(&mut self, mut at: usize) {
        for _ in 0..5 {
            let Ok((run, bytes)) = Run::read(&self.bytes[at.min(self.bytes.len())..]) else { return };
            match Run::read(&self.bytes[at + bytes..]) {
                Ok((next, _)) if run.count > 0 && next.count == run.count && run.length + next.length <= 4 => {
                    let mut joined = Vec::with_capacity(1);
                    Run { length: run.length + next.length, ..run }.write(&mut joined);
                    self.bytes.splice(at..at + 2, joined);
                }
                _ => at += bytes,
            }
        }
    }
}

/// About how many elements these registers have counted.
pub(super) fn estimate(registers: &[u8]) -> u64 {
    let mut histogram = [0u32; 64];
    registers.iter().for_each(|&count| histogram[usize::from(count & 63)] += 1);
    let all = COUNT as f64;
    let mut sum = all * tau((all - f64::from(histogram[GREATEST])) / all);
    for &registers in histogram[1..GREATEST].iter().rev() {
        sum = (sum + f64::from(registers)) * 0.5;
    }
    sum += all * sigma(f64::from(histogram[0]) / all);
    // 1 / (2 ln 2)
    (0.721_347_520_444_481_7 * all * all / sum).round() as u64
}

fn sigma(mut x: f64) -> f64 {
    if x == 1.0 {
        return f64::INFINITY;
    }
    let (mut factor, mut sum) = (1.0, x);
    loop {
        x *= x;
        let before = sum;
        sum += x * factor;
        factor += factor;
        if before == sum {
            return sum;
        }
    }
}

fn tau(mut x: f64) -> f64 {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let (mut factor, mut sum) = (1.0, 1.0 - x);
    loop {
        x = x.sqrt();
        let before = sum;
        factor *= 0.5;
        sum -= (1.0 - x).powi(2) * factor;
        if before == sum {
            return sum / 3.0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::Random;

    fn all(registers: &Registers) -> Vec<u8> {
        let mut all = vec![0; COUNT];
        Sketch::new(&registers.bytes).unwrap().each(|register, count| all[register] = count).unwrap();
        all
    }

    #[test]
    fn both_forms_hold_the_greatest_of_each_register() {
        let mut random = Random(21);
        for elements in [10, 300, 3000] {
            let (mut sparse, mut dense, mut plain) = (Registers::new(), Registers::new(), vec![0; COUNT]);
            dense.make_dense().unwrap();
            for _ in 0..elements {
                // Few registers, so that runs are split and joined.
                let (register, count) = (random.below(600), 1 + random.below(6) as u8);
                plain[register] = count.max(plain[register]);
                sparse.raise(register, count).unwrap();
                dense.raise(register, count).unwrap();
                assert_eq!(Sketch(&sparse.bytes).get(register), Ok(plain[register]));
            }
            assert_eq!(sparse.bytes[4], SPARSE);
            assert_eq!((all(&sparse), all(&dense)), (plain.clone(), plain));
        }
    }

    #[test]
    fn estimates_are_near() {
        let mut registers = Registers::new();
        for element in 0..100_000u32 {
            let (register, count) = place(&element.to_le_bytes());
            registers.raise(register, count).unwrap();
        }
        let estimate = Sketch::new(registers.finish()).unwrap().estimate().unwrap();
        assert!((97_500..102_500).contains(&estimate), "{estimate}");
    }

    #[test]
    fn any_bytes_behind_the_head_end_in_a_count_or_an_error() {
        let mut random = Random(22);
        for _ in 0..20_000 {
            let mut bytes = Registers::new().bytes;
            bytes.truncate(HEAD_BYTES);
            bytes.extend((0..random.below(40)).map(|_| random.number() as u8));
            bytes[STALE_AT] = 0x80;
            let sketch = Sketch::new(&bytes).unwrap();
            let (register, count) = (random.below(COUNT), 1 + random.below(51) as u8);
            _ = (sketch.estimate(), sketch.get(register));
            _ = sketch.to_registers().raise(register, count);
        }
    }
}
