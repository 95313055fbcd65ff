//! Released bytes stay as they are: `tests/data/formats/peer/protocol-N.txt` holds what protocol N has brought.
//!
//! Symptom: two builds with one protocol number misread each other. Cause: nothing noticed that bytes had changed. Cure: these records.
//! Never edit that of a released protocol. Raise `PROTOCOL`, keep writing the old bytes to nodes that agree on the old number, and add
//! samples and a record for the new one; a failing test prints the lines.
//!
//! Lives here: the comparison, and the samples of protocol 7. Not here: those of protocol 6 (`samples`); steps of long answers and claims on
//! keys, which are private and recorded beside their code (`peer::relay`, `types::holding`).

use std::sync::Arc;
use std::time::Duration;

use pbcache::arena::Arena;
use pbcache::call::{Registry, Spec};
use pbcache::membership::file;
use pbcache::node::control::exchange::{Caller, PeerReply};
use pbcache::peer::agreement::{Feature, Kept, Offer, PROTOCOL, PROTOCOL_MIN, protocol_6};
use pbcache::peer::frame::{self, HEAD_BYTES, Head, Horizon, Kind, MemberVerb, PutDone};
use pbcache::peer::handshake::Identity;
use pbcache::peer::stream::Stream;
use pbcache::time::Monotonic;
use pbcache::types;

use super::samples::{NOW, Samples, local};

const RECORDS: [(u16, &str); 2] =
    [(6, include_str!("../../data/formats/peer/protocol-6.txt")), (7, include_str!("../../data/formats/peer/protocol-7.txt"))];

fn samples_of(protocol: u16) -> Samples {
    if protocol == 6 {
        let mut samples = Samples::of_protocol_6();
        let rows = protocol_6::COMMANDS.iter().flat_map(|(name, arity)| name.bytes().chain([*arity as u8]));
        samples.add("commands", rows.collect());
        return samples;
    }
    let mut registry = Registry::new();
    registry.add(Some(types::hash::TYPE), &[Spec { name: "hset", arity: -4, ..types::hash::SPECS[0] }]);
    let mut offer = Offer::new(Box::leak(Box::new(registry)), 1 << 20);
    // Features come without a new protocol: readers pass over the bits that they do not know.
    (offer.release, offer.protocols, offer.features) = ("0.2.0", 6..=7, 0b11);
    let (offer, mut caller, mut samples) = (Arc::new(offer), Stream::silent(0), Samples::default());
    caller.call_with(local("caller"), offer.clone());
    samples.handshake([caller, Stream::called_with(local("called"), offer.clone())]);
    samples.add("features", vec![Feature::PulledReplies as u8, Feature::HeldKeys as u8]);
    samples.frame("full", (Kind::PutDone, frame::PutDoneFlags::FULL.bits()), b"", |meta| PutDone::Busy.write(meta));
    let with_disk = Offer::clone(&offer).with_disk(Some(Kept::default()), true);
    let mut called = Stream::called_with(local("called"), Arc::new(with_disk));
    called.handshake(&recorded("handshake hello")[1]).unwrap();
    samples.add("answer with a disk", std::mem::take(&mut called.output.bytes));
    samples.add("begin flags", vec![frame::BeginFlags::SHARED.bits()]);
    samples
}

/// The three lowest flags of a command give its value 512 ms each. Once it has arrived, it has no more than its usual life.
#[test]
fn the_flags_of_a_command_extend_its_deadline_by_the_transfer() {
    let left_ms = |kind: Kind, flags: u8, age_ms: u64| {
        let mut bytes = [0; HEAD_BYTES];
        bytes[8..12].copy_from_slice(&[kind as u8, flags, 1, 150]);
        let at = Monotonic::from_ms(100_000);
        let head = Head { heard_ms: (at.ms() - age_ms) as u32, ..Head::read(&bytes, 0, Horizon::at(NOW)).unwrap() };
        head.deadline(at) - at
    };
    assert_eq!([0, 299, 300].map(|age_ms| left_ms(Kind::Execute, 8, age_ms)), [300, 1, 0]);
    assert_eq!([0, 512, 811, 812].map(|age_ms| left_ms(Kind::Execute, 8 + 1, age_ms)), [300, 300, 1, 0]);
    assert_eq!([3883, 3884].map(|age_ms| left_ms(Kind::Execute, 7, age_ms)), [1, 0]);
    assert_eq!(left_ms(Kind::Batch, 7, 300), 0);
}

/// The recorded samples whose names begin so, oldest protocol first.
pub fn recorded(prefix: &str) -> Vec<Vec<u8>> {
    let lines = RECORDS.iter().flat_map(|(_, text)| text.lines()).filter(|line| line.starts_with(prefix));
    let bytes = |hex: &str| (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect();
    lines.map(|line| bytes(line.split_once(" = ").unwrap().1)).collect()
}

#[test]
fn released_bytes_are_written_as_they_were_recorded() {
    assert!(RECORDS.iter().map(|(protocol, _)| *protocol).eq(PROTOCOL_MIN..=PROTOCOL), "every protocol has its record");
    for (protocol, record) in RECORDS {
        let written = samples_of(protocol).text();
        let changed: Vec<&str> = written.lines().filter(|line| !record.lines().any(|recorded| recorded == *line)).collect();
        assert!(
            written == record,
            "bytes of protocol {protocol} have changed, which needs a new number:\n{}",
            changed.join("\n")
        );
    }
}

#[test]
fn features_keep_their_bits() {
    assert_eq!(
        [Feature::Readers, Feature::Runs, Feature::Unsaved, Feature::Records, Feature::Pins].map(|feature| feature as u8),
        [2, 3, 4, 5, 6]
    );
    assert_eq!(
        [Feature::Patches, Feature::Wakeups, Feature::SharedLinks, Feature::BatchedCopies].map(|feature| feature as u8),
        [8, 9, 10, 11]
    );
    assert_eq!(Offer::new(types::built_in(), 1 << 20).features & 0xfff, 0b1111_0111_1111);
    assert_eq!([Feature::Losers, Feature::FailureReports, Feature::Uses].map(|feature| feature as u8), [12, 13, 14]);
    assert_eq!([Feature::Backlog, Feature::HeartbeatTimes].map(|feature| feature as u8), [15, 16]);
    assert_eq!(Feature::LongKeys as u8, 20);
    assert_eq!([Feature::Units, Feature::KnownScripts, Feature::Multiplexing].map(|feature| feature as u8), [17, 18, 19]);
    assert_eq!([frame::PutsFlags::NEW.bits(), frame::PartFlags::HAS_BACKLOG.bits()], [1, 4]);
}

#[test]
fn every_kind_of_frame_has_a_record_that_is_read() {
    let read = |bytes: &[u8]| Head::read(bytes.first_chunk().unwrap(), 1 << 20, Horizon::at(NOW));
    let frames = recorded("frame");
    frames.iter().for_each(|frame| assert_eq!(read(frame).unwrap().frame_bytes(), frame.len()));
    for byte in 0..=u8::MAX {
        let mut head = [0; HEAD_BYTES];
        head[8] = byte;
        assert_eq!(read(&head).is_ok(), frames.iter().any(|frame| frame[8] == byte), "the kind {byte:#x}");
    }
}

#[test]
fn released_member_files_and_values_open() {
    for bytes in recorded("member file") {
        let saved = file::decode(&bytes, NOW.unix_ms).unwrap();
        assert_eq!((saved.id.as_str(), saved.table.records().len()), ("node-1", 6));
    }
    for bytes in recorded("packed") {
        assert!((types::built_in().type_of(pbcache::call::Kind(bytes[0])).unwrap().check)(&bytes[1..]));
    }
}

/// Nodes of all releases compare the digest, so no setting may enter it unless the question gets a new number.
#[test]
fn the_questions_for_a_note_and_for_upstreams_keep_their_bytes() {
    let folder = format!("{}/marked-{}/", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let id = "0123456789abcdef0123456789abcdef";
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(format!("{folder}.pbcache-folder"), format!("1 {id} flat\n")).unwrap();
    let url = format!("file://{}", folder.replace(' ', "%20"));
    let rule = &format!("u:/ttl=60/stale=5/stale_if_away=7/absent=3/away=error/write=through/cache_control=ignore={url}")[..];
    let nodes = [&["--note", "http://app", "--upstream", rule][..], &[]].map(support::ring::Ring::found);
    let identity = Identity { view: 0, buckets: 0, redundancy: 0, together: 0, target_core: 0, ..local("operator-1").identity };
    let arena = Arena::new(8 << 20, 8 << 20, 1).unwrap();
    let caller = Caller { identity, key: None, source: None, arena, patience: Duration::from_secs(30) };
    let answers = nodes.each_ref().map(|ring| {
        ["note", "digest of upstreams 1", "marks of folders 1"].map(|question| {
            match caller.ask(&ring.id(0), MemberVerb::Keys, question.as_bytes()) {
                Ok(PeerReply::Text(text)) => text,
                _ => panic!("no answer to {question}"),
            }
        })
    });
    let digest = blake3::hash(format!("u: {url} 60 5 7 3 (1, 1, false)\n").as_bytes()).to_string();
    assert_eq!(answers, [["http://app", &digest, &format!("u: {url} {id}\n")], ["", "", ""]]);
    std::fs::remove_dir_all(folder).unwrap();
}
