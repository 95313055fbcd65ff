//! Hashes whose fields expire, beside a node whose release has none.
//!
//! Lives here: this story. Not here: rings of one release (`cluster/redis/fields`).

use super::typed::words;
use crate::releases::builds::Build;
use crate::releases::{expect_rest, pair};

#[test]
fn no_field_gets_a_deadline_while_a_node_lacks_the_type() {
    let (mut story, keys) = pair([Build::current(1 << 20), Build::of_protocol_6(1 << 20)], 2);
    expect_rest(&mut story);
    let key = &keys[0];
    assert_eq!(story.ask(0, &words(&["HSET", key, "a", &"v".repeat(20_000)])), ":1");
    let expire = words(&["HEXPIRE", key, "1000", "FIELDS", "1", "a"]);
    for command in [&expire, &words(&["HSETEX", key, "EX", "1000", "FIELDS", "1", "b", "2"])] {
        assert!(story.ask(0, command).contains("a release without expiry of hash fields"));
    }
    assert_eq!(story.ask(0, &words(&["HSETEX", key, "KEEPTTL", "FIELDS", "1", "c", "3"])), ":1");
    assert_eq!(story.ask(0, &words(&["HLEN", key])), ":2");
    expect_rest(&mut story);
    story.world.builds[1] = Build::current(1 << 20);
    story.world.crash(1);
    story.world.restart(1);
    expect_rest(&mut story);
    assert!(!story.ask(0, &expire).contains("ERR"));
    expect_rest(&mut story);
    assert!(story.world.broken.is_empty(), "{:?}", story.world.broken[0]);
}
