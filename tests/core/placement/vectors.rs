//! The published vectors: written by this implementation, read by any other.
//!
//! Each line is a word and its fields, divided by one space; `SPEC.md` names the fields. Comparing the file as a whole makes it a golden
//! one.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use pbcache::key::routing_hash;
use pbcache::placement::{Assignment, Holders, LOG2, Layout, NodeId, Pin, Ring};
use support::skip;

use super::{ids, member};

const HEAD: &str = "# Test vectors of src/placement/SPEC.md, version 1. Words and fields are explained there, under Vectors.\n";

fn layouts() -> Vec<(&'static str, Layout)> {
    let id = |text: &str| NodeId::new(text).unwrap();
    let plain = |count: usize| (1..=count).map(|i| member(&format!("10.0.0.{i}:11211"), 1, "")).collect::<Vec<_>>();
    let layout = |buckets, redundancy, members| Layout { buckets, redundancy, members, assignments: Vec::new() };
    let weighted = vec![member("small", 1, ""), member("big", 4, ""), member("middle", 2, ""), member("drained", 0, "")];
    let zoned = (0..7).map(|i| member(&format!("cache-{i}"), 1, ["north", "south", "west"][i * i % 3])).collect::<Vec<_>>();
    let heavy = (0..9).map(|i| member(&format!("h{i}"), [65_535, 300, 7][i % 3], ["", "b"][i % 2])).collect::<Vec<_>>();
    let mut pinned = layout(5000, 2, plain(4));
    pinned.members.push(member("museum", 0, ""));
    pinned.assignments = vec![
        Assignment { partitions: 4000..=4095, nodes: vec![id("10.0.0.3:11211"), id("10.0.0.1:11211"), id("museum")] },
        Assignment { partitions: 0..=9, nodes: vec![id("museum"), id("unknown")] },
    ];
    let mut pinned_zones = layout(4096, 3, zoned.clone());
    pinned_zones.assignments = vec![Assignment { partitions: 100..=103, nodes: vec![id("cache-2")] }];
    vec![
        ("lone", layout(1, 3, plain(1))),
        ("three", layout(10_000_000, 1, plain(3))),
        ("ten", layout(10_000_000, 2, plain(10))),
        ("weighted", layout(10_000_000, 2, weighted)),
        ("zoned", layout(10_000_000, 2, zoned.clone())),
        ("crowded", layout(65_536, 5, zoned)),
        ("heavy", layout(u32::MAX, 3, heavy)),
        ("pinned", pinned),
        ("pinned-zones", pinned_zones),
    ]
}

/// Every kind of holders, with and without `only`, over one another and over an assignment.
#[expect(clippy::single_range_in_vec_init)] // a pin takes a list of ranges
fn pinned_layouts() -> Vec<(&'static str, Layout, Vec<Pin>)> {
    let ids = |numbers: &[u8]| numbers.iter().map(|number| NodeId::new(&format!("p{number}")).unwrap()).collect::<Vec<_>>();
    let members: Vec<_> = (0..8).map(|i| member(&format!("p{i}"), [1, 2, 5, 0][i % 4], ["eu", "us", "asia"][i % 3])).collect();
    let pins = |is_only| {
        vec![
            Pin::new(vec![0..=0, 7..=7], Holders::Ordered(ids(&[3, 9, 1, 0, 5])), is_only),
            Pin::new(vec![5..=9], Holders::Ranked(ids(&[0, 1, 3, 4, 6])), is_only),
            Pin::new(vec![2..=2, 8..=12], Holders::Zone("eu".into()), is_only),
            Pin::new(vec![13..=15], Holders::Zone("mars".into()), is_only),
            Pin::new(vec![18..=99], Holders::Ranked(ids(&[2])), is_only),
        ]
    };
    let assignments = vec![Assignment { partitions: 2048..=3400, nodes: ids(&[5]) }];
    let layout = |redundancy| Layout { buckets: 20, redundancy, members: members.clone(), assignments: assignments.clone() };
    vec![("pins", layout(3), pins(false)), ("pins-only", layout(2), pins(true))]
}

fn pin_line(pin: &Pin) -> String {
    let ranges: Vec<String> = pin.buckets.iter().map(|range| format!("{}-{}", range.start(), range.end())).collect();
    let list = |ids: &[NodeId]| ids.iter().map(NodeId::as_str).collect::<Vec<_>>().join(",");
    let holders = match &pin.holders {
        Holders::Ordered(ids) => format!("ordered {}", list(ids)),
        Holders::Ranked(ids) => format!("ranked {}", list(ids)),
        Holders::Zone(zone) => format!("zone {zone}"),
        other => panic!("{other:?} is not specified"),
    };
    format!("pin {} {holders} {}\n", ranges.join(","), u8::from(pin.is_only))
}

fn render() -> String {
    let mut text = String::from(HEAD);
    for (index, entry) in LOG2.iter().enumerate() {
        writeln!(text, "log2 {index} {entry}").unwrap();
    }
    let long = "k".repeat(250);
    for key in ["a", "key:000000000001", "{user:7}:name", "cart:{user:7}", "{}name", "{name", "\u{e9}t\u{e9}", &long] {
        let hex: String = key.bytes().map(|byte| format!("{byte:02x}")).collect();
        writeln!(text, "key {hex} {:016x}", routing_hash(key.as_bytes())).unwrap();
        let (slot, hash) = pbcache::testing::slot_and_hash(key.as_bytes());
        writeln!(text, "slot {hex} {slot} {hash:016x}").unwrap();
    }
    for (name, layout, pins) in layouts().into_iter().map(|(name, layout)| (name, layout, Vec::new())).chain(pinned_layouts()) {
        let ring = Ring::pinned(layout.clone(), &pins).unwrap();
        writeln!(text, "ring {name} {} {} {}", layout.buckets, layout.redundancy, ring.view()).unwrap();
        for member in &layout.members {
            let zone = if member.zone.is_empty() { "-" } else { &member.zone };
            writeln!(text, "member {} {} {zone}", member.id, member.weight).unwrap();
        }
        for Assignment { partitions, nodes } in &layout.assignments {
            let nodes: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
            writeln!(text, "assign {} {} {}", partitions.start(), partitions.end(), nodes.join(",")).unwrap();
        }
        text.extend(pins.iter().map(pin_line));
        for i in 0..40u64 {
            let spread = i.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            let hash = [0, u64::MAX, 0x0020_0000_0000_0000, 0x0673_0000_0000_0000][i as usize % 4]
                .wrapping_add(spread.wrapping_mul(i / 4));
            // Every bucket of a small ring.
            let hash = if pins.is_empty() { hash } else { u64::MAX / 40 * i };
            let bucket = ring.bucket(hash);
            let (owners, ranking) = (ring.owners_of(bucket), ring.ranking(bucket));
            let fallbacks = ids(&ring, ranking.skip(owners.len())).join(",");
            let fallbacks = if fallbacks.is_empty() { "-" } else { &fallbacks };
            let owners = ids(&ring, owners.to_vec()).join(",");
            let owners = if owners.is_empty() { "-" } else { &owners };
            writeln!(text, "hash {hash:016x} {bucket} {} {owners} {fallbacks}", ring.partition(bucket)).unwrap();
        }
    }
    text
}

#[test]
fn the_vectors_are_the_published_ones() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/placement/vectors.txt");
    let text = render();
    if std::env::var_os("RING_WRITE").is_some() {
        std::fs::write(&path, &text).unwrap();
    }
    let published = std::fs::read_to_string(&path).unwrap();
    let difference = published.lines().zip(text.lines()).find(|(published, found)| published != found);
    assert_eq!(difference, None, "published, found");
    assert!(published == text, "one has more lines");
}

/// The specification is enough: a program that was written from it alone finds the same.
#[test]
#[ignore = "needs python3"]
fn a_second_implementation_agrees() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/placement");
    let output = match Command::new("python3").arg(folder.join("check.py")).arg(folder.join("vectors.txt")).output() {
        Ok(output) => output,
        Err(error) => return skip::because(format!("python3 does not start: {error}")),
    };
    let said = String::from_utf8_lossy(&output.stdout);
    print!("{said}");
    assert!(output.status.success(), "{said}{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_second_implementation_is_not_left_out_in_silence() {
    skip::fails_without("placement::vectors::a_second_implementation_agrees", "python3 does not start");
}
