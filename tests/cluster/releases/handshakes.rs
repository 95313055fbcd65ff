//! Handshakes between nodes of different releases, byte by byte and without sockets.
//!
//! Lives here: what two sides agree on, and the sentences where they cannot. Not here: what follows from an agreement.

use std::sync::Arc;

use pbcache::call::{Kind, Registry, Type};
use pbcache::peer::agreement::{Agreement, Feature, Offer, PROTOCOL};
use pbcache::peer::handshake::{MAGIC, NONCE_BYTES};
use pbcache::peer::stream::Stream;
use pbcache::runtime::peer_socket::KnownAddresses;
use pbcache::types;

use super::formats::recorded;
use super::samples::local;

fn offer() -> Offer {
    Offer::new(types::built_in(), 1 << 20)
}

fn calling(offer: Offer) -> Stream {
    let mut stream = Stream::silent(0);
    stream.call_with(local("caller"), Arc::new(offer));
    stream
}

fn called(offer: Offer) -> Stream {
    Stream::called_with(local("called"), Arc::new(offer))
}

/// The agreements of both sides; `change` has each of the four messages on its way.
fn meet(mut sides: [Stream; 2], mut change: impl FnMut(&mut Vec<u8>)) -> Result<[Option<Arc<Agreement>>; 2], String> {
    for _ in 0..4 {
        let mut bytes = std::mem::take(&mut sides[0].output.bytes);
        change(&mut bytes);
        bytes.chunks(100).try_for_each(|piece| sides[1].handshake(piece).map(drop))?;
        sides.reverse();
    }
    Ok(sides.map(|side| side.agreement().cloned()))
}

/// The offer of a program with one type of its own and no commands.
fn offer_with_type(name: &'static str) -> Offer {
    let mut registry = Registry::new();
    registry.add(Some(Type { kind: Kind::FOREIGN, name, ..types::string::TYPE }), &[]);
    Offer::new(Box::leak(Box::new(registry)), 5 << 20)
}

#[test]
fn two_releases_settle_on_the_lesser_of_both() {
    let mut later = offer_with_type("bloom");
    (later.release, later.protocols, later.features) = ("9.0.0", PROTOCOL..=40, !(1 << Feature::HeldKeys as u8));
    let [ours, theirs] = meet([calling(offer()), called(later)], |_| {}).unwrap().map(Option::unwrap);
    assert_eq!((ours.release(), ours.value_bytes_max(), theirs.value_bytes_max()), ("9.0.0", Some(5 << 20), Some(1 << 20)));
    for agreement in [ours, theirs] {
        assert_eq!(agreement.protocol(), PROTOCOL);
        assert!(agreement.has(Feature::PulledReplies) && !agreement.has(Feature::HeldKeys) && !agreement.has_command("hset"));
    }
}

#[test]
fn protocol_6_is_spoken_in_both_directions() {
    let (messages, mut side) = (recorded("handshake"), called(offer()));
    for pair in messages[..4].chunks(2) {
        side.handshake(&pair[0]).unwrap();
        assert_eq!(std::mem::take(&mut side.output.bytes), pair[1], "answered as a node of that release answers");
    }
    let mut lengths = messages.iter().map(Vec::len);
    let sides = [calling(offer()), Stream::called(local("called"), 1 << 20)];
    let [as_caller, _] = meet(sides, |bytes| assert_eq!(Some(bytes.len()), lengths.next())).unwrap();
    for agreement in [side.agreement().unwrap(), &as_caller.unwrap()] {
        assert_eq!((agreement.protocol(), agreement.release(), agreement.value_bytes_max()), (6, "0.1.0", None));
        assert!(agreement.has_command("hset") && !agreement.has(Feature::PulledReplies));
    }
}

#[test]
fn nodes_that_cannot_agree_say_why() {
    let mut later = offer();
    (later.release, later.protocols) = ("9.0.0", 39..=40);
    let why = meet([calling(offer()), called(later)], |_| {}).unwrap_err();
    assert!(why.contains("called runs pbcache 9.0.0") && why.contains("no peer protocol in common"), "{why}");
    let why = meet([calling(offer_with_type("bloom")), called(offer_with_type("graph"))], |_| {}).unwrap_err();
    assert!(why.contains("bloom at caller") && why.contains("graph at called"), "{why}");
}

#[test]
fn with_a_secret_no_byte_of_a_handshake_can_be_changed_on_its_way() {
    let offer = offer_with_type("bloom");
    for place in 0.. {
        let mut passed = 0;
        let agreements = meet([calling(offer.clone()), called(offer.clone())], |bytes| {
            for byte in bytes {
                *byte ^= u8::from(passed == place) << (place % 8);
                passed += 1;
            }
        });
        assert_eq!(agreements.is_ok_and(|[caller, _]| caller.is_some()), place >= passed, "byte {place}");
        if place >= passed {
            break;
        }
    }
}

/// Symptom: beside a node of protocol 1, only the log told of "no handshake", without a name. Cause: a hello of another protocol counted as
/// garbage. Cure: its front is read, and so is the refusal of such a node.
#[test]
fn a_node_of_protocol_1_is_named_in_both_directions() {
    let message = |code: u8, payload: &[u8]| [&(payload.len() as u32 + 1).to_le_bytes()[..], &[code], payload].concat();
    let hello = [&[1, 0][..], &[7; NONCE_BYTES], b"\x07\0pbcache\x05\0elder", &[1; 33]].concat();
    let mut side = called(offer());
    let why = side.handshake(&[&MAGIC[..], &message(1, &hello)].concat()).unwrap_err();
    assert!(
        why.starts_with("elder runs pbcache 0.1.0 with peer protocol 1,") && why.contains("docs/ring-operations.md"),
        "{why}"
    );
    assert_eq!(side.output.bytes, message(0, why.as_bytes()), "that node shows the sentence as its trouble");
    let refusal = b"what came is no handshake of protocol 1; run the same version of pbcache on all nodes.";
    let why = calling(offer()).handshake(&message(0, refusal)).unwrap_err();
    assert!(why.contains("runs pbcache 0.1.0 with peer protocol 1,") && why.contains("docs/ring-operations.md"), "{why}");
}

/// Symptom: a peer that named 65,535 cores got as many links on every core. Cause: only 0 was refused. Cure: `CORES_MAX`.
#[test]
fn a_peer_has_no_more_cores_than_a_node_may_have() {
    for (cores, is_taken) in [(0, false), (256, true), (257, false), (u16::MAX, false)] {
        let mut peer = local("called");
        peer.identity.cores = cores;
        assert_eq!(meet([calling(offer()), Stream::called(peer, 0)], |_| {}).is_ok(), is_taken, "{cores}");
    }
}

/// Symptom: without a secret, the next host at a former member's address was believed. Cause: addresses were only added. Cure: they are
/// kept by name, and go with it.
#[test]
fn addresses_are_forgotten_with_their_members() {
    let known = KnownAddresses::of(["10.0.0.1:11211", "moving:11211"].into_iter());
    let has = || [1, 2, 3].map(|last| known.has([10, 0, 0, last].into()));
    known.resolved("moving:11211", [[10, 0, 0, 2].into()]);
    known.resolved("moving:11211", []);
    assert_eq!(has(), [true, true, false]);
    known.resolved("moving:11211", [[10, 0, 0, 3].into()]);
    known.retain(|name| name == "moving:11211");
    assert_eq!(has(), [false, false, true]);
}
