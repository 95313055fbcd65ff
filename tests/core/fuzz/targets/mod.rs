//! The parsers that we wrote, each behind one function that takes any bytes and panics when a law breaks.
//!
//! An input that stands for several messages has them between separators, each with one byte in front that says what it is. Unlike lengths,
//! separators stay right when a fuzzer inserts bytes.
//!
//! Lives here: the table, and that format. Not here: the fuzzer's program (`driver`), transcripts as seeds (`fuzz`).

mod clients;
mod files;
mod lone;
mod ordered;
mod peer;
mod rdb;
mod restore;
mod tls;

/// One parser.
pub struct Target {
    pub name: &'static str,
    pub run: fn(&[u8]),
    /// Right inputs, beside the transcripts of the same name.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

pub const TARGETS: [Target; 11] = [
    Target { name: "text", run: clients::text, seeds: Vec::new },
    Target { name: "meta", run: clients::meta, seeds: Vec::new },
    Target { name: "binary", run: clients::binary, seeds: Vec::new },
    Target { name: "http", run: clients::http, seeds: Vec::new },
    Target { name: "resp", run: clients::resp, seeds: Vec::new },
    Target { name: "restore", run: restore::run, seeds: restore::seeds },
    Target { name: "rdb", run: rdb::run, seeds: rdb::seeds },
    Target { name: "tls", run: tls::run, seeds: tls::seeds },
    Target { name: "peer", run: peer::run, seeds: peer::seeds },
    Target { name: "ordered", run: ordered::run, seeds: ordered::seeds },
    Target { name: "files", run: files::run, seeds: files::seeds },
];

/// One message of an input.
#[derive(Clone, Copy)]
struct Part<'a> {
    kind: u8,
    bytes: &'a [u8],
}

fn parts(mut input: &[u8]) -> impl Iterator<Item = Part<'_>> {
    let next = move || {
        let (&kind, rest) = input.split_first()?;
        let end = memchr::memmem::find(rest, SEPARATOR).unwrap_or(rest.len());
        input = rest.get(end + SEPARATOR.len()..).unwrap_or_default();
        Some(Part { kind, bytes: &rest[..end] })
    };
    std::iter::from_fn(next)
}

fn push_part(input: &mut Vec<u8>, kind: u8, bytes: &[u8]) {
    input.push(kind);
    input.extend_from_slice(bytes);
    input.extend_from_slice(SEPARATOR);
}

const SEPARATOR: &[u8] = b"\xfe\xed\xfa\xce";
/// Every target's time begins here.
const START: pbcache::time::Timestamp = pbcache::time::Timestamp { unix_ms: 1_800_000_000_000 };
