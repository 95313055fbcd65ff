//! The commands of an ordered database in a ring: through other nodes than the leader, and after its death.
//!
//! Lives here: the rings for the stories of a lone node, and what only a ring can show. Not here: the stories (`support::stories::ordered`).

use std::collections::BTreeSet;

use support::redis::Redis;
use support::ring::Ring;
use support::stories::mix;
use support::stories::ordered::{self, connect, waiting};
use support::wait::until;

use super::disks::Disks;
use super::{keys_of_all_groups, listed, serves};

/// A client that reads the copies of its own node.
fn stale(node: &str) -> Redis {
    let mut client = connect(node);
    assert_eq!(client.ask("READONLY"), "OK");
    client
}

#[test]
#[ignore = "slow"]
fn a_leader_gets_the_texts_of_the_scripts_that_it_lacks() {
    let ring = listed(3, &[]);
    (0..3).for_each(|node| ordered::a_pipeline_keeps_its_order_where_a_leader_lacks_a_script(&ring.id(node)));
    ordered::a_transaction_carries_each_script_once(&ring.id(0));
}

#[test]
#[ignore = "slow"]
fn the_stories_of_a_lone_node_hold_in_a_ring() {
    let ring = listed(3, &["--database", "3=ordered"]);
    let (node, other) = (&ring.id(0), &ring.id(1));
    ordered::keys_of_one_tag_are_used_together(node);
    ordered::a_transaction_fails_if_a_watched_key_was_written(node, other);
    ordered::a_script_runs_at_any_leader_and_publishes(node, other);
    ordered::a_script_that_takes_too_long_leaves_nothing(node);
    let mut copy = stale(other);
    until(|| copy.ask("GET long; LLEN {long}list") == "2; 1999");
    ordered::waiters_are_served_in_their_order(node, other);
    ordered::readers_of_streams_are_woken(node, other);
    ordered::an_element_is_sent_or_stays(node, other);
    ordered::a_crowd_waits(node, other, 60);
    ordered::walks_see_all_groups(node, other);
    until(|| copy.ask("EXISTS {t}1") == "0");
}

#[test]
#[ignore = "slow"]
fn values_of_all_types_and_lengths_reach_the_followers() {
    let (ring, reference) = (listed(3, &[]), Ring::start(1, &["--cores", "1", "--admin_port", "0"]));
    let (mut ordered, mut plain) = (connect(&ring.id(0)), Redis::connect(&reference.id(0)));
    mix::compare(&mut ordered, &mut plain, 2, 40);
    let contents = mix::contents(&mut plain);
    let pushes = |first| (first..first + 5000).fold("RPUSH {list}new".to_string(), |words, number| format!("{words} {number}"));
    (0..100_000).step_by(5000).for_each(|first| assert_eq!(ordered.ask(&pushes(first)), (first + 5000).to_string()));
    let sets: String = (0..8).map(|number| format!("SET {{long}}{number} {}; ", "v".repeat(1_000_000))).collect();
    // Both make one long entry. Unoptimised on a busy machine, that may cost the leader its term, and the client its patience.
    until(|| ordered.ask("RENAME {list}new list; EXISTS list").ends_with("; 1"));
    until(|| ordered.ask(&format!("MULTI; {sets}EXEC")).ends_with(&["OK"; 8].join(" ")));
    let has_all = |client: &mut Redis, contents: &[String]| {
        let lengths = client.ask("STRLEN {long}0; STRLEN {long}7; LLEN list; LINDEX list -1");
        lengths == "1000000; 1000000; 100000; 99999" && mix::contents(client) == contents
    };
    (0..3).for_each(|node| until(|| has_all(&mut stale(&ring.id(node)), &contents)));
    ring.kill(0);
    let mut ordered = connect(&ring.id(1));
    mix::compare(&mut ordered, &mut plain, 3, 15);
    assert!(has_all(&mut ordered, &mix::contents(&mut plain)));
}

#[test]
#[ignore = "slow"]
fn values_of_all_types_pass_through_tls_and_survive_the_crash_of_all_nodes() {
    let (disks, reference) = (Disks::new("crash"), Ring::start(1, &["--cores", "1", "--admin_port", "0"]));
    let (mut ring, mut plain) = (disks.ring(), Redis::connect(&reference.id(0)));
    for node in 0..2 {
        mix::compare(&mut connect(&ring.id(node)), &mut plain, 4 + node as u64, 20);
        (0..3).for_each(|node| ring.kill(node));
        (0..3).for_each(|node| ring.restart(node));
        (0..3).for_each(|node| serves(&ring, node));
        assert_eq!(mix::contents(&mut connect(&ring.id(2))), mix::contents(&mut plain));
    }
}

/// With keys of all groups, some leaders die whichever node does.
#[test]
fn waits_watches_and_cursors_outlive_their_leader() {
    let (ring, keys) = (listed(3, &[]), keys_of_all_groups("k"));
    let (node, mut writer) = (&ring.id(0), connect(&ring.id(1)));
    let names: BTreeSet<String> = keys.iter().flat_map(|key| (0..20).map(move |number| format!("{{{key}}}{number}"))).collect();
    writer.ask(&names.iter().map(|name| format!("SET {name} v")).collect::<Vec<_>>().join("; "));
    assert_eq!(writer.ask("WAIT 1 0; WAIT 1 0"), "1; 1");
    let begin = |key: &String| {
        let (worker, mut client) = (waiting(node, &format!("BLPOP {{{key}}}q 0")), connect(node));
        let page = client.ask(&format!("WATCH {{{key}}}0; SCAN 0 MATCH {{{key}}}* COUNT 10"));
        (worker, client, page["OK; ".len()..].split_whitespace().map(String::from).collect::<Vec<_>>())
    };
    let begun: Vec<_> = keys.iter().step_by(3).map(|key| (key, begin(key))).collect();
    ring.kill(2);
    for (key, (mut worker, mut client, page)) in begun {
        assert_eq!(writer.ask(&format!("RPUSH {{{key}}}q a")), "1");
        assert_eq!(worker.answer(), format!("{{{key}}}q a"));
        assert_eq!(client.ask(&format!("MULTI; GET {{{key}}}0; EXEC")), "OK; QUEUED; v");
        let mut found = ordered::scan(&mut client, page[0].clone(), &format!("MATCH {{{key}}}*"));
        found.extend(page.into_iter().skip(1));
        assert_eq!(found.len(), 20, "{key}");
    }
}

#[test]
#[ignore = "slow"]
fn a_minority_answers_only_the_reads_that_may_be_stale() {
    let ring = listed(3, &["--ordered_ack", "leader"]);
    let node = &ring.id(0);
    let (mut client, mut copy, mut worker) = (connect(node), stale(node), waiting(node, "BLPOP {q} 0"));
    // An error if a leader has just handed over.
    until(|| client.ask("HSET h f v; SET ends v PX 500; WAIT 1 0").ends_with("OK; 1"));
    until(|| copy.ask("HGET h f") == "v");
    [1, 2].into_iter().for_each(|node| ring.kill(node));
    assert_eq!(copy.ask("HGET h f; MULTI; HLEN h; EXEC"), "v; OK; QUEUED; 1");
    assert_eq!(client.ask("WAIT 1 10"), "0");
    client.send("DBSIZE");
    copy.send("READWRITE; HGET h f");
    let mut other = stale(node);
    until(|| other.ask("GET ends") != "v");
    assert_eq!(copy.answer(), "OK");
    // Its last try may have reached a leader.
    assert!(["CLUSTERDOWN", "ERR"].contains(&worker.answer().split(' ').next().unwrap()));
    [client, copy].iter_mut().for_each(|client| assert!(client.answer().starts_with("CLUSTERDOWN")));
}
