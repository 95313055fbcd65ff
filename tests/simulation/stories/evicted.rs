//! Writes of one key whose replicas are delayed, and whose item the coordinator evicts before these are acknowledged.
//!
//! Symptom: in a full cache, sets failed as interrupted though both owners had them. Cause: each delayed replica carried the last
//! write, and without the item an earlier write took that version for a conflict. Cure: a write knows the version that it has sent.

use pbcache::cluster::Mistake;
use pbcache::key::Key;

use super::Story;

/// The replies to three sets of a key whose replicas are lost with their link. The delay varies the phase of the heartbeats.
fn replies(delay_ms: u64, mistake: Option<Mistake>) -> Vec<String> {
    let mut story = Story::of_nodes(2, 2, mistake);
    let [coordinator, replica] = story.world.owners_of("k")[..] else { panic!("two owners") };
    assert_eq!(story.ask(coordinator, "set k 0 0 1\r\n0\r\n"), "STORED");
    story.pause(delay_ms);
    story.world.cut[coordinator][replica] = true;
    for number in 1..=3 {
        story.world.request(coordinator, 0, (number, 0), 1, format!("set k 0 0 1\r\n{number}\r\n").as_bytes());
    }
    story.world.break_links(coordinator, replica);
    story.pause(2);
    story.world.cut[coordinator][replica] = false;
    let (mut replies, mut is_evicted) = (Vec::new(), false);
    for end in story.world.now..story.world.now + 8000 {
        while story.world.step(end) {
            replies.extend(story.world.answers.drain(..).map(|(_, _, bytes)| String::from_utf8(bytes).unwrap()));
        }
        if !is_evicted && story.value_at(replica, "k").as_deref() == Some("3") {
            let now = story.world.clock(coordinator);
            story.world.nodes[coordinator].cores[0].engine.forget(&Key::new(b"k"), now);
            is_evicted = true;
        }
    }
    assert!(is_evicted, "the replica has got the last write");
    replies
}

#[test]
fn a_later_write_of_the_same_node_is_no_conflict_after_an_eviction() {
    const DELAYS_MS: std::ops::Range<u64> = 0..8;
    for delay_ms in DELAYS_MS {
        assert_eq!(replies(delay_ms, None), ["STORED\r\n"; 3], "after {delay_ms} ms");
    }
    let mut mistaken = DELAYS_MS.flat_map(|delay_ms| replies(delay_ms, Some(Mistake::OwnWriteConflicts)));
    assert!(mistaken.any(|reply| reply.starts_with("SERVER_ERROR")));
}
