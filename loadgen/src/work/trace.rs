//! A recorded sequence of requests, to be asked again in its order.
//!
//! ```text
//!   Twitter's form, 7 columns:  timestamp,anonymized key,key size,value size,client id,operation,TTL
//!   simple form, 4 columns:     time,key,size,op
//!   bare form, NAME.trace:      reads of numbered objects, 4 bytes each, the highest first; no sizes
//! ```
//!
//! A name that ends in `.xz` or `.zst` is read through `xz` or `zstd`. Columns may be quoted, and separated by semicolons or tabs.
//!
//! Times are not kept: requests follow each other as fast as the pace allows. Reads are reads, everything that writes a value
//! is a set, `delete` is a delete; `incr` and `decr` look an item up and count as reads. What a read misses is stored again,
//! with the largest size that the trace gives the key, if `--fill_misses` is set.
//!
//! Lives here: reading the file, keys and sizes. Not here: sending (`lane`).

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

use xxhash_rust::xxh3::xxh3_64;

use super::mix::Kind;

/// A trace in memory: 16 bytes per request, and its keys once.
#[derive(Debug)]
pub struct Trace {
    /// The requests.
    pub operations: Vec<Operation>,
    keys: Vec<Box<[u8]>>,
    sizes: Vec<u32>,
}

/// One request of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Which key.
    pub index: u32,
    /// Bytes of the value, for a write.
    pub value_bytes: u32,
    /// Seconds to live, for a write.
    pub exptime: u32,
    /// Get, Set or Delete.
    pub kind: Kind,
}

/// The name of a file up to its first dot.
pub fn trace_name(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.split('.').next().unwrap_or_default().to_owned()
}

impl Trace {
    /// Reads a trace of at most `limit` requests.
    pub fn open(path: &Path, limit: usize) -> Result<Self, String> {
        let file = File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        let packer = match path.extension().and_then(|extension| extension.to_str()) {
            Some("xz") => Some("xz"),
            Some("zst") => Some("zstd"),
            _ => None,
        };
        let inner = if packer.is_some() { Path::new(path.file_stem().unwrap_or_default()) } else { path };
        let bare = inner.extension().is_some_and(|extension| extension == "trace");
        let read = |input: &mut dyn Read| {
            let input = BufReader::with_capacity(1 << 20, input);
            if bare { Self::read_bare(input, limit) } else { Self::read(input, limit) }
        };
        let result = if let Some(program) = packer { unpacked(program, file, read) } else { read(&mut { file }) };
        result.map_err(|words| format!("{}: {words}", path.display()))
    }

    fn read_bare(mut input: impl Read, limit: usize) -> Result<Self, String> {
        let mut bytes = Vec::new();
        input.by_ref().take(4 * limit as u64).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        if bytes.is_empty() || bytes.len() % 4 != 0 {
            return Err(format!("{} bytes are no row of numbers of 4 bytes", bytes.len()));
        }
        let mut trace = Self { operations: Vec::with_capacity(bytes.len() / 4), keys: Vec::new(), sizes: Vec::new() };
        let mut indices: HashMap<u32, u32> = HashMap::new();
        for number in bytes.as_chunks().0.iter().copied().map(u32::from_be_bytes) {
            let index = *indices.entry(number).or_insert_with(|| {
                trace.keys.push(format!("object:{number}").into_bytes().into());
                trace.keys.len() as u32 - 1
            });
            trace.operations.push(Operation { index, value_bytes: 0, exptime: 0, kind: Kind::Get });
        }
        trace.sizes = vec![0; trace.keys.len()];
        Ok(trace)
    }

    fn read(input: impl BufRead, limit: usize) -> Result<Self, String> {
        let mut trace = Self { operations: Vec::new(), keys: Vec::new(), sizes: Vec::new() };
        let mut indices: HashMap<Box<[u8]>, u32> = HashMap::new();
        for (number, line) in input.lines().enumerate() {
            let line = line.map_err(|error| error.to_string())?;
            if trace.operations.len() == limit {
                break;
            }
            let line = line.trim_start_matches('\u{feff}').trim();
            if line.contains('\r') {
                return Err(r"its lines end in CR alone; convert it with `tr '\r' '\n'`".into());
            }
            if line.is_empty() || number == 0 && unquoted(line).starts_with(char::is_alphabetic) {
                continue;
            }
            let row = Row::parse(line).map_err(|words| format!("line {}: {words}: {line}", number + 1))?;
            let key = usable(row.key.as_bytes());
            let index = *indices.entry(key).or_insert_with_key(|key| {
                trace.keys.push(key.clone());
                trace.sizes.push(0);
                trace.keys.len() as u32 - 1
            });
            let size = &mut trace.sizes[index as usize];
            *size = (*size).max(row.value_bytes);
            let Row { value_bytes, exptime, kind, .. } = row;
            trace.operations.push(Operation { index, value_bytes, exptime, kind });
        }
        if trace.operations.is_empty() {
            return Err("there is no request in it".into());
        }
        Ok(trace)
    }

    /// How many different keys there are.
    pub fn keys_count(&self) -> u32 {
        self.keys.len() as u32
    }

    /// A key.
    pub fn key(&self, index: u32) -> &[u8] {
        &self.keys[index as usize]
    }

    /// The largest size that the trace gives the value of a key; 100 bytes where it gives none.
    pub fn value_bytes(&self, index: u32) -> u32 {
        match self.sizes[index as usize] {
            0 => 100,
            size => size,
        }
    }

    /// Whether it tells the size of any value.
    pub fn has_sizes(&self) -> bool {
        self.sizes.iter().any(|size| *size > 0)
    }

    /// The largest size of all.
    pub fn value_bytes_max(&self) -> u32 {
        self.sizes.iter().copied().max().unwrap_or(0).max(100)
    }
}

/// Decompresses a file with `program`, and parses its contents with `read`.
fn unpacked(program: &str, file: File, read: impl FnOnce(&mut dyn Read) -> Result<Trace, String>) -> Result<Trace, String> {
    let mut command = Command::new(program);
    command.args(["--decompress", "--stdout"]).stdin(file).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("{program} unpacks it, and cannot be started: {error}"))?;
    let mut output = child.stdout.take().ok_or_else(|| format!("{program} has no output"))?;
    let result = read(&mut output);
    // Read to its end, the program has nothing to complain of; left before that, it may.
    let whole = matches!(output.read(&mut [0]), Ok(0));
    drop(output);
    let status = child.wait().map_err(|error| format!("{program}: {error}"))?;
    if whole && !status.success() { Err(format!("{program} cannot unpack it: {status}")) } else { result }
}

struct Row<'a> {
    key: &'a str,
    value_bytes: u32,
    exptime: u32,
    kind: Kind,
}

impl<'a> Row<'a> {
    fn parse(line: &'a str) -> Result<Self, String> {
        // The first column is a time, which holds no separator.
        let separator = line.chars().find(|letter| matches!(letter, ',' | ';' | '\t')).unwrap_or(',');
        let line = line.strip_suffix(separator).unwrap_or(line);
        let count = line.split(separator).count();
        // Anonymised keys may hold commas: the columns behind the key are counted from the end.
        let behind_time = line.split_once(separator).map_or("", |(_, rest)| rest);
        let columns: Vec<&str> = behind_time.rsplitn(6, separator).map(unquoted).collect();
        let (key, size, operation, exptime) = match columns[..] {
            [operation, size, key] => (key, size, operation, "0"),
            [exptime, operation, _, size, _, key] => (key, size, operation, exptime),
            _ => return Err(format!("it has {count} columns, not 4 or 7 (`loadgen explain traces`)")),
        };
        let kind = match operation.to_ascii_lowercase().as_str() {
            "get" | "gets" | "incr" | "decr" | "read" => Kind::Get,
            "set" | "add" | "replace" | "cas" | "append" | "prepend" | "write" => Kind::Set,
            "delete" | "remove" => Kind::Delete,
            _ => return Err(format!("the operation `{operation}` is none of get, set, delete and their relatives")),
        };
        let number =
            |name: &str, text: &str| text.parse::<u32>().map_err(|_| format!("the {name} `{text}` is no whole number"));
        let value_bytes = number("value size", size)?.min(VALUE_BYTES_MAX);
        let exptime = number("TTL", exptime)?.min(EXPTIME_MAX);
        if key.is_empty() { Err("the key is empty".into()) } else { Ok(Self { key, value_bytes, exptime, kind }) }
    }
}

fn unquoted(column: &str) -> &str {
    let column = column.trim();
    column.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(column)
}

/// A key that every protocol takes: too long ones and those with blanks become their hash.
fn usable(key: &[u8]) -> Box<[u8]> {
    let plain = key.len() <= KEY_BYTES_MAX && key.iter().all(|byte| *byte > 32 && *byte != 127);
    if plain { key.into() } else { format!("{:016x}", xxh3_64(key)).into_bytes().into() }
}

const KEY_BYTES_MAX: usize = 250;
/// Sizes are cut here: memcached's default limit of an item is 1 MiB.
const VALUE_BYTES_MAX: u32 = 1_000_000;
/// 30 days: more would mean a date.
const EXPTIME_MAX: u32 = 30 * 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_are_read() {
        let text = "0,nz:u:eeW511,15,230,7,get,0\n1,a,b c,9,100,3,set,3600\n2,nz:u:eeW511,15,240,7,delete,0\n";
        let trace = Trace::read(text.as_bytes(), 100).expect("a trace");
        assert_eq!((trace.keys_count(), trace.key(0), trace.value_bytes(0)), (2, b"nz:u:eeW511".as_slice(), 240));
        assert_eq!(trace.key(1).len(), 16, "a key with a comma and a blank");
        assert_eq!(trace.operations[1], Operation { index: 1, value_bytes: 100, exptime: 3600, kind: Kind::Set });
        let trace = Trace::read("time,key,size,op\n5,k,7,get\n6,k,8,set\n".as_bytes(), 1).expect("a trace");
        assert_eq!((trace.operations.len(), trace.value_bytes(0)), (1, 7));
    }

    /// Symptom: exports of spreadsheets were refused without a reason, and lines that end in CR were one request. Cause: one dialect, one
    /// error. Cure: the usual dialects are read, and an error names its column.
    #[test]
    fn dialects_are_read_and_an_error_names_the_column() {
        for line in ["1;k;5;get", "1\tk\t5\tget", r#""1","k","5","get""#, "1,k,5,get,", "1,k,5,GET", "1, k, 1, 5, 7, get, 0"] {
            let trace = Trace::read(line.as_bytes(), 9).expect(line);
            assert_eq!(
                (trace.key(0), trace.value_bytes(0), trace.operations[0].kind),
                (b"k".as_slice(), 5, Kind::Get),
                "{line}"
            );
        }
        for (text, words) in [
            ("1,k,x,get", "value size `x`"),
            ("1,k,5,put", "operation `put`"),
            ("1,k", "2 columns"),
            ("1,k,1,5,7,get,0\r2,k,1,5,7,get,0\r", "CR alone"),
        ] {
            let error = Trace::read(text.as_bytes(), 9).expect_err(text);
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn a_bare_trace_is_a_row_of_numbers() {
        let trace = Trace::read_bare([0, 0, 1, 2, 9, 9, 9, 9, 0, 0, 1, 2].as_slice(), 100).expect("a trace");
        assert_eq!(trace.operations.iter().map(|operation| operation.index).collect::<Vec<_>>(), [0, 1, 0]);
        assert_eq!((trace.keys_count(), trace.key(0), trace.has_sizes()), (2, b"object:258".as_slice(), false));
        assert_eq!(Trace::read_bare([0; 12].as_slice(), 2).expect("a trace").operations.len(), 2);
        assert!(Trace::read_bare([0; 5].as_slice(), 9).is_err() && Trace::read_bare([].as_slice(), 9).is_err());
    }

    #[test]
    fn a_file_that_ends_in_the_middle_is_told_of_by_its_packer() {
        for (ending, program, start) in [("xz", "xz", &b"\xfd7zXZ\0\0\x04"[..]), ("zst", "zstd", b"\x28\xb5\x2f\xfd")] {
            let path = std::env::temp_dir().join(format!("loadgen-trace-{}.trace.{ending}", std::process::id()));
            std::fs::write(&path, start).expect("a file");
            let error = Trace::open(&path, 9).expect_err("an error");
            assert!(error.contains(&format!(": {program} ")), "{error}");
            std::fs::remove_file(&path).expect("the file goes");
        }
    }

    #[test]
    fn what_is_not_a_trace_is_told_with_its_line() {
        let error = Trace::read("1,k,5,get\n1,k\n".as_bytes(), 9).expect_err("an error");
        assert!(error.contains("line 2"), "{error}");
        assert!(Trace::read("".as_bytes(), 9).is_err());
    }
}
