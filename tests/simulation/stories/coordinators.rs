//! Stories of keys that two nodes might answer for, one after the other: the second waits for the first.
//!
//! Each is told with and without the mistake that it is there for: what is sent over one link comes late, so that the mistake must show.
//!
//! Lives here: these stories. Not here: what chance makes of changes (`ring`), stories of one coordinator (`stories`).

use std::collections::BTreeMap;
use std::sync::Arc;

use pbcache::cluster::Mistake;
use pbcache::cluster::view::{Entry, Plan};
use pbcache::key::routing_hash;
use pbcache::limits;
use pbcache::placement::Member;

use super::{Story, plan_of};
use crate::world::{World, id};

/// Over which of the two connections of a pair of nodes, and which way.
#[derive(Clone, Copy)]
pub(crate) enum Way {
    /// The requests from a core to a node.
    Questions((usize, u16), usize),
    /// The responses from a node to a core.
    Answers(usize, (usize, u16)),
}

impl World {
    /// Delays the messages that are sent this way from now on by `ms`, and keeps their order.
    pub(crate) fn delay_all(&mut self, way: Way, ms: u64) {
        let (Way::Questions(from, to) | Way::Answers(to, from)) = way;
        let until = self.now + ms;
        for connection in self.connections.iter_mut().filter(|connection| connection.from == from && connection.to.0 == to) {
            let pipe = if matches!(way, Way::Answers(..)) { &mut connection.back } else { &mut connection.there };
            pipe.last_at = pipe.last_at.max(until);
        }
    }
}

/// How far a change is that gives nearly everything to one node.
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Announced,
    Moving,
    Ended,
}

impl World {
    /// A node hears of a phase of the change that favours `heir`.
    fn hear_of_favour(&mut self, hearer: usize, heir: usize, phase: Phase) {
        let view = self.nodes[hearer].cores[0].cluster.as_ref().unwrap().view.clone();
        let entries: Vec<_> = view.nodes.iter().map(|node| node.entry.clone()).collect();
        let members = |is_favoured: bool| {
            let weight = |entry: &Entry| if is_favoured && entry.id == id(heir) { 60_000 } else { entry.weight };
            let member = |entry: &Entry| Member { id: entry.id.clone(), weight: weight(entry), zone: entry.zone.clone() };
            entries.iter().map(member).collect::<Vec<_>>()
        };
        let (buckets, copies) = (self.plan.buckets, self.plan.redundancy);
        let serving = members(phase == Phase::Ended);
        let target = (phase != Phase::Ended).then(|| (members(true), phase == Phase::Moving));
        let plan = Plan { entries: entries.clone(), buckets, redundancy: copies, redundancy_next: copies, serving, target };
        let next = Arc::new(view.next_planned(&plan).unwrap());
        self.with_turn(hearer, 0, |turn| turn.handle_view(next));
    }

    /// Everybody hears of it.
    fn favour(&mut self, heir: usize, phase: Phase) {
        (0..self.nodes.len()).for_each(|hearer| self.hear_of_favour(hearer, heir, phase));
    }
}

impl Story {
    /// A client asks a node, and does not wait for the answer.
    fn send(&mut self, node: usize, number: u32, text: &str) {
        self.world.request(node, 0, (1 + number as usize, 0), number, text.as_bytes());
    }

    /// The replies that arrive within this time.
    fn answers(&mut self, ms: u64) -> BTreeMap<u32, String> {
        let (end, mut answers) = (self.world.now + ms, BTreeMap::new());
        while self.world.step(end) {
            let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim_end().to_string();
            answers.extend(std::mem::take(&mut self.world.answers).into_iter().map(|(_, number, bytes)| (number, text(bytes))));
        }
        answers
    }
}

/// `versions-rise`: the link to the owner breaks for a moment, and the other node stands in for it, while the owner holds a lease and answers
/// alone. A link that has broken often is not made again before its node counts as away.
#[test]
fn who_stands_in_for_a_node_waits_until_its_lease_has_ended() {
    let tell = |mistake| {
        let mut story = Story::of_nodes(2, 1, mistake);
        let owner = story.world.owners_of("k")[0];
        let other = 1 - owner;
        story.ask(owner, "set k 0 0 3\r\nold\r\n");
        for _ in 0..8 {
            (0..2).for_each(|node| _ = story.ask(node, "get k\r\n"));
            story.world.break_links(other, owner);
            story.pause(20);
        }
        story.ask(other, "get k\r\n");
        (story.world.cut[owner][other], story.world.cut[other][owner]) = (true, true);
        story.world.break_links(other, owner);
        story.pause(2);
        story.send(other, 1, "set k 0 0 3\r\nnew\r\n");
        let mut told = story.answers(50);
        if told.is_empty() {
            story.world.cut.iter_mut().for_each(|row| row.fill(false));
            told = story.answers(2000);
        }
        assert_eq!(told[&1], "STORED");
        story.ask(owner, "get k\r\n")
    };
    assert!(tell(None).contains("new"));
    assert!(tell(Some(Mistake::LeaseNotAwaited)).contains("old"));
}

/// `counts-linear`: the owner returns while its stand-in reads a slow node for two increments, and soon gets a third one.
#[test]
fn a_stand_in_leaves_its_waiting_writes_to_the_returned_owner() {
    let tell = |mistake, third_after_ms| {
        let mut story = Story::begin(1, mistake);
        let owner = story.world.owners_of("k")[0];
        story.world.crash(owner);
        story.pause(3000);
        story.ask((owner + 1) % 3, "set k 0 0 1\r\n0\r\n");
        let stand_in = Story::begin(2, None).world.owners_of("k")[1];
        let slow = Way::Answers(3 - owner - stand_in, (stand_in, 0));
        story.pause(3000);
        story.world.delay_all(slow, 100);
        (1..=2).for_each(|number| story.send(stand_in, number, "incr k 1\r\n"));
        story.world.restart(owner);
        // A read makes the owner dial the others.
        story.send(owner, 0, "get k\r\n");
        let mut told = story.answers(98);
        story.world.delay_all(slow, 60);
        told.extend(story.answers(third_after_ms));
        story.send(owner, 3, "incr k 1\r\n");
        told.extend(story.answers(3000));
        let mut counts: Vec<_> = told.into_values().skip(1).collect();
        counts.sort();
        counts
    };
    let endings = |mistake| (0..20).map(|step| tell(mistake, step * 5)).collect::<Vec<_>>();
    endings(None).iter().for_each(|counts| assert_eq!(*counts, ["1", "2", "3"]));
    assert!(endings(Some(Mistake::StandInFinishes)).iter().any(|counts| counts[0] == counts[1] || counts[1] == counts[2]));
}

/// `counts-linear`: both owners return while their stand-in fetches a version that its increment has lost to. They get another one.
#[test]
fn a_stand_in_leaves_a_repeated_write_to_the_returned_owner() {
    let [first, second, stand_in, slow] = Story::of_nodes(4, 4, None).world.owners_of("k")[..] else { panic!("four owners") };
    let tell = |mistake, second_after_ms| {
        let mut story = Story::of_nodes(4, 2, mistake);
        [first, second].into_iter().for_each(|owner| story.world.crash(owner));
        story.pause(3000);
        story.ask(stand_in, "set k 0 0 1\r\n0\r\n");
        story.pause(3000);
        // The slow node answers three times: the read, the replica, and the fetch of its newer version.
        let answers = Way::Answers(slow, (stand_in, 0));
        story.world.delay_all(answers, 20);
        story.send(stand_in, 1, "incr k 1\r\n");
        story.pause(19);
        story.plant(slow, "k", "10");
        story.world.delay_all(answers, 20);
        story.pause(19);
        story.world.delay_all(answers, 200);
        for (number, owner) in [(3, first), (4, second)] {
            story.world.restart(owner);
            // A read makes the owner dial the others.
            story.send(owner, number, "get other\r\n");
        }
        let mut told = story.answers(second_after_ms);
        story.send(first, 2, "incr k 1\r\n");
        told.extend(story.answers(3000));
        let mut counts: Vec<_> = told.into_values().take(2).collect();
        counts.sort();
        counts
    };
    let endings = |mistake| (1..10).map(|step| tell(mistake, step * 20)).collect::<Vec<_>>();
    endings(None).iter().for_each(|counts| assert_eq!(*counts, ["11", "12"]));
    assert!(endings(Some(Mistake::StandInRepeats)).iter().any(|counts| counts[0] == counts[1]));
}

/// `owners-agree`: a coordinator dies when one of two other owners has its copy. Among random seeds, fewer than one in a thousand has that.
#[test]
fn an_owner_passes_on_a_copy_that_nobody_has_settled() {
    let tell = |mistake| {
        let mut story = Story::begin(3, mistake);
        let [first, second, third] = story.world.owners_of("k")[..] else { panic!("three owners") };
        story.ask(first, "set k 0 0 3\r\nold\r\n");
        // Reads bring leases, without which the coordinator would first ask the third owner.
        for _ in 0..20 {
            story.pause(50);
            (0..3).for_each(|node| _ = story.ask(node, "get k\r\n"));
        }
        story.world.delay_all(Way::Questions((first, 0), third), 60_000);
        story.send(first, 1, "set k 0 0 3\r\nnew\r\n");
        story.pause(100);
        assert_eq!([second, third].map(|node| story.value_at(node, "k").unwrap()), ["new", "old"]);
        story.world.crash(first);
        story.pause(5000);
        story.value_at(third, "k").unwrap()
    };
    assert_eq!([tell(None), tell(Some(Mistake::AllCommitted))], ["new", "old"]);
}

/// `owners-agree`: a coordinator loses the third owner during a write, tells the second one with another copy, and dies with its own hint.
#[test]
fn an_owner_keeps_a_hint_for_the_node_that_a_second_copy_names() {
    let tell = |mistake| {
        let mut story = Story::begin(3, mistake);
        let [first, _, third] = story.world.owners_of("k")[..] else { panic!("three owners") };
        story.ask(first, "set k 0 0 3\r\nold\r\n");
        // A link that has broken often is given up at once.
        for _ in 0..8 {
            story.world.break_links(first, third);
            story.pause(20);
            (0..3).for_each(|node| _ = story.ask(node, "get k\r\n"));
        }
        story.world.delay_all(Way::Questions((first, 0), third), 60_000);
        story.send(first, 1, "set k 0 0 3\r\nnew\r\n");
        assert!(story.answers(20).is_empty());
        (story.world.cut[first][third], story.world.cut[third][first]) = (true, true);
        story.world.break_links(first, third);
        assert_eq!(story.answers(900)[&1], "STORED");
        story.world.crash(first);
        story.pause(5000);
        story.value_at(third, "k").unwrap()
    };
    assert_eq!([tell(None), tell(Some(Mistake::SecondCopyIgnored))], ["new", "old"]);
}

/// Two nodes that both have `k`, and leases. The coordinator's copies arrive after 100 ms. Returns the coordinator first.
fn with_slow_copies(mistake: Option<Mistake>) -> (Story, [usize; 2]) {
    let mut story = Story::of_nodes(2, 2, mistake);
    let [first, second] = story.world.owners_of("k")[..] else { panic!("two owners") };
    story.ask(first, "set k 0 0 3\r\nold\r\n");
    for _ in 0..20 {
        story.pause(50);
        (0..2).for_each(|node| _ = story.ask(node, "get k\r\n"));
    }
    story.world.delay_all(Way::Questions((first, 0), second), 100);
    (story, [first, second])
}

/// Symptom: a value came back after a delete had answered that it was gone. Cause: the delete found the tombstone of another one, whose copy
/// then died with the coordinator. Cure: a write that changes nothing is answered with the write before it.
#[test]
fn a_delete_that_finds_an_unreplicated_tombstone_is_not_answered() {
    let tell = |mistake| {
        let (mut story, [first, second]) = with_slow_copies(mistake);
        (1..=2).for_each(|number| story.send(first, number, "delete k\r\n"));
        let told: Vec<String> = story.answers(20).into_values().collect();
        story.world.crash(first);
        assert!(story.ask(second, "get k\r\n").contains("old"));
        told
    };
    assert!(tell(None).is_empty());
    assert_eq!(tell(Some(Mistake::NoOpAnsweredEarly)), ["NOT_FOUND"]);
}

#[test]
fn writes_behind_one_that_changes_nothing_do_not_wait_for_it() {
    let (mut story, [first, _]) = with_slow_copies(None);
    let commands = ["delete k\r\n", "delete k\r\n", "touch k 0\r\n", "add k 0 0 3\r\nnew\r\n", "add k 0 0 4\r\nlate\r\n"];
    (1..).zip(commands).for_each(|(number, command)| story.send(first, number, command));
    assert!(story.answers(20).is_empty());
    assert_eq!(story.value_at(first, "k").unwrap(), "new");
    let told: Vec<String> = story.answers(200).into_values().collect();
    assert_eq!(told, ["DELETED", "NOT_FOUND", "NOT_FOUND", "STORED", "NOT_STORED"]);
}

/// Symptom: a deleted value came back (seed 34008156). Cause: the delete found nothing, and only the write before it was executed again after a
/// conflict. Cure: a write that has changed nothing is repeated with the write before it.
#[test]
fn a_write_that_changed_nothing_is_repeated_with_the_write_before_it() {
    let tell = |mistake| {
        let (mut story, [first, second]) = with_slow_copies(mistake);
        let commands = ["append k 0 0 1\r\n0\r\n", "incr k 1\r\n"];
        (1..).zip(commands).for_each(|(number, command)| story.send(first, number, command));
        let mut told = story.answers(20);
        story.plant(second, "k", "4");
        told.extend(story.answers(500));
        told.into_values().collect::<Vec<_>>()
    };
    assert_eq!(tell(None), ["STORED", "41"]);
    assert!(tell(Some(Mistake::NoOpAnsweredEarly))[1].starts_with("CLIENT_ERROR"));
}

/// Three nodes with two copies, and the data of `k` has moved to the node that did not own it. The owners had `old` before the change, or got it
/// during it. Returns the owners, and that node last.
fn moved_to_the_third(was_set_before: bool, mistake: Option<Mistake>) -> (Story, [usize; 3]) {
    let mut plan = plan_of(vec![1; 3], 2, mistake);
    plan.unowned_kept_ms = limits::UNOWNED_KEPT_MS;
    let mut story = Story::of_plan(plan);
    let [first, second] = story.world.owners_of("k")[..] else { panic!("two owners") };
    let heir = 3 - first - second;
    if was_set_before {
        story.ask(first, "set k 0 0 3\r\nold\r\n");
    }
    for phase in [Phase::Announced, Phase::Moving] {
        story.world.favour(heir, phase);
        story.pause(1000);
    }
    story.ask(first, "set k 0 0 3\r\nold\r\n");
    for _ in 0..20 {
        story.pause(50);
        (0..3).for_each(|node| _ = story.ask(node, "get k\r\n"));
    }
    (story, [first, second, heir])
}

/// `owners-agree`: no write waits for its copy to a next owner, so a coordinator can die with that copy after it has answered. The other owner
/// passes the write on, also if it had nothing to transfer, or if the change ends before it notices the death.
#[test]
fn an_owner_passes_on_a_copy_that_a_next_owner_may_lack() {
    let tell = |was_set_before, ends_first, mistake| {
        let (mut story, [first, second, heir]) = moved_to_the_third(was_set_before, mistake);
        story.world.delay_all(Way::Questions((first, 0), heir), 60_000);
        assert_eq!(story.ask(first, "set k 0 0 3\r\nnew\r\n"), "STORED");
        // A coordinator that had called the write committed would have said so by now.
        for _ in 0..5 {
            story.pause(50);
            story.ask(first, "get k\r\n");
        }
        assert_eq!([second, heir].map(|node| story.value_at(node, "k").unwrap()), ["new", "old"]);
        if ends_first {
            [second, heir].into_iter().for_each(|hearer| story.world.hear_of_favour(hearer, heir, Phase::Ended));
        }
        story.world.crash(first);
        story.pause(20_000);
        story.value_at(heir, "k").unwrap()
    };
    for ends_first in [false, true] {
        assert_eq!([tell(true, ends_first, None), tell(false, ends_first, None)], ["new", "new"], "ends first: {ends_first}");
        // An owner that has made a transfer repeats it for a lost node, which hides the mistake.
        assert_eq!(tell(false, ends_first, Some(Mistake::AllCommitted)), "old", "ends first: {ends_first}");
    }
}

/// Symptom: after a join, one owner had an older counter than the others (seed 36042080). Cause: a coordinator died when only the next owner
/// had its write. Cure: a next owner passes on an uncommitted write, like an owner.
#[test]
fn a_next_owner_passes_on_a_copy_that_the_owners_lack() {
    let tell = |mistake| {
        let (mut story, [first, second, heir]) = moved_to_the_third(true, mistake);
        story.world.delay_all(Way::Questions((first, 0), second), 60_000);
        story.send(first, 1, "set k 0 0 3\r\nnew\r\n");
        story.pause(50);
        story.world.crash(first);
        story.world.restart(first);
        story.world.hear_of_favour(first, heir, Phase::Moving);
        story.pause(20_000);
        [first, second, heir].map(|node| story.value_at(node, "k").unwrap())
    };
    assert_eq!(tell(None), ["new"; 3]);
    assert_eq!(tell(Some(Mistake::NextOwnerCommits)), ["new", "old", "new"]);
}

/// Symptom: a new owner kept an old value (seeds 38012054 and 38012159). Cause: the owner that fills it passed on only hints and transfers,
/// but a read repair, or the marked copy of an unsaved write, had brought the same version first. Cure: it passes those on too.
#[test]
fn an_owner_passes_a_repair_on_to_the_next_owner() {
    let tell = |mistake| {
        let (mut story, [first, second, heir]) = moved_to_the_third(true, mistake);
        (story.world.cut[first][heir], story.world.cut[heir][first]) = (true, true);
        story.pause(5000);
        // Its lease ends, so the read asks the other owner.
        story.world.delay_all(Way::Answers(second, (first, 0)), limits::PEER_LEASE_MS + 10);
        story.pause(limits::PEER_LEASE_MS);
        story.plant(first, "k", "new");
        assert!(story.ask(first, "get k\r\n").contains("new"));
        story.pause(1000);
        [second, heir].map(|node| story.value_at(node, "k").unwrap())
    };
    assert_eq!([tell(None), tell(Some(Mistake::RepairsNotPassedOn))], [["new", "new"], ["new", "old"]]);
}

/// Symptom: the owners disagreed after a leave (seed 38006137). Cause: one fetched a write from the leaver, which did not know the other one;
/// the leaver's hint then brought nothing new. Cure: a replica that is fetched under another view goes to all owners.
#[test]
fn an_owner_passes_on_a_replica_that_it_has_fetched_under_another_view() {
    let tell = |mistake| {
        let (mut story, [first, second, heir]) = moved_to_the_third(true, mistake);
        [first, heir].into_iter().for_each(|hearer| story.world.hear_of_favour(hearer, heir, Phase::Ended));
        (story.world.cut[first][second], story.world.cut[second][first]) = (true, true);
        for _ in 0..100 {
            story.pause(50);
            story.ask(heir, "get k\r\n");
        }
        story.plant(second, "k", "new");
        assert!(story.ask(heir, "get k\r\n").contains("new"));
        story.pause(1000);
        story.value_at(first, "k").unwrap()
    };
    assert_eq!([tell(None), tell(Some(Mistake::FetchedViewIgnored))], ["new", "old"]);
}

/// The others take all writes of a node that stops for committed, so it must not finish while a copy to a next owner may still be lost.
#[test]
fn a_node_that_stops_waits_for_its_copies_to_next_owners() {
    let (mut story, [first, _, heir]) = moved_to_the_third(false, None);
    story.world.delay_all(Way::Questions((first, 0), heir), 100);
    assert_eq!(story.ask(first, "set k 0 0 3\r\nnew\r\n"), "STORED");
    for expected in [false, true] {
        let mut has_finished = None;
        story.world.with_turn(first, 0, |turn| has_finished = Some(turn.has_finished()));
        assert_eq!(has_finished, Some(expected));
        story.pause(200);
    }
}

/// Copies to a next owner that arrive must not leave their writes uncommitted: each would become a hint, and be sent twice.
#[test]
fn a_copy_that_reaches_a_next_owner_is_not_passed_on() {
    let (mut story, [first, second, heir]) = moved_to_the_third(false, None);
    let hints_count = |story: &Story| -> u64 {
        let clusters = [second, heir].map(|node| story.world.nodes[node].cores[0].cluster.as_ref().unwrap());
        clusters.iter().flat_map(|it| it.links.others().map(|node| it.hints.target(node).account().created)).sum()
    };
    let before = hints_count(&story);
    (0..20).for_each(|number| story.send(first, number, "set k 0 0 3\r\nnew\r\n"));
    story.pause(5000);
    assert_eq!(story.value_at(heir, "k").unwrap(), "new");
    assert_eq!(hints_count(&story), before);
}

/// A node is killed and starts again at once, while its links are still broken. It owns its keys as soon as it has asked the others: they must
/// not go on answering for it because their last try to reach its former life has failed.
#[test]
fn nobody_answers_for_a_node_that_started_again_at_once() {
    for away_ms in [1, 5, 20, 60, 150] {
        let mut story = Story::begin(1, None);
        let owner = story.world.owners_of("k")[0];
        for _ in 0..3 {
            (0..3).for_each(|node| _ = story.ask(node, "get k\r\n"));
            story.world.crash(owner);
            story.pause(away_ms);
            story.world.restart(owner);
            assert_eq!(story.ask(owner, "set k 0 0 3\r\nnew\r\n"), "STORED");
            (0..3).for_each(|node| assert!(story.ask(node, "get k\r\n").contains("new"), "{node} after {away_ms} ms"));
        }
    }
}

/// Two nodes with one copy of everything, and a counter that the second one owns once it weighs more. It hears of that first.
fn with_heir(mistake: Option<Mistake>) -> (Story, usize, usize) {
    let mut story = Story::of_nodes(2, 1, mistake);
    let first = story.world.owners_of("n")[0];
    let heir = 1 - first;
    story.ask(first, "set n 0 0 1\r\n5\r\n");
    for _ in 0..20 {
        (0..2).for_each(|node| _ = story.ask(node, "get n\r\n"));
        story.pause(20);
    }
    story.world.plan.weights[heir] = 60;
    story.world.switch(heir, 0);
    story.pause(10);
    (story, first, heir)
}

/// `counts-linear`: the heir asks for the counter and begins to count, while the one before goes on.
#[test]
fn who_owns_a_key_next_waits_for_the_word_of_the_one_before() {
    let tell = |mistake| {
        let (mut story, first, heir) = with_heir(mistake);
        story.world.delay_all(Way::Answers(first, (heir, 0)), 100);
        story.send(heir, 1, "incr n 1\r\n");
        let mut told = story.answers(20);
        story.send(first, 2, "incr n 1\r\n");
        told.extend(story.answers(200));
        story.world.switch(first, 0);
        told.extend(story.answers(2000));
        (told[&1].clone(), told[&2].clone())
    };
    assert_eq!(tell(None), ("7".into(), "6".into()));
    assert_eq!(tell(Some(Mistake::WordNotAwaited)), ("6".into(), "6".into()));
}

/// `counts-linear`: the one before has taken the new view over while it was asking for the counter, and goes on with that.
#[test]
fn who_owned_a_key_gives_its_word_when_nothing_is_under_way() {
    let tell = |mistake| {
        let (mut story, first, heir) = with_heir(mistake);
        story.world.delay_all(Way::Answers(heir, (first, 0)), 200);
        story.send(first, 1, "incr n 1\r\n");
        let mut told = story.answers(10);
        story.world.switch(first, 0);
        story.send(heir, 2, "incr n 1\r\n");
        told.extend(story.answers(2000));
        (told[&1].clone(), told[&2].clone())
    };
    assert_eq!(tell(None), ("6".into(), "7".into()));
    assert_eq!(tell(Some(Mistake::SettledEarly)), ("6".into(), "6".into()));
}

/// Symptom: of two writes of one connection, the first one stayed. Cause: the core of the client gave the first to the core of the key, which
/// sent it on to the next owner; then it heard of the change itself, and sent the second there without a detour. Cure: for a while, what comes
/// behind goes to that core too.
#[test]
fn writes_of_one_connection_do_not_overtake_each_other_while_their_key_goes() {
    let mut plan = plan_of(vec![2, 1], 1, None);
    let mut story = Story::of_plan(plan.clone());
    plan.weights[1] = 60;
    story.world.plan.weights = plan.weights;
    story.pause(500);
    story.world.switch(1, 0);
    let is_second_core = |key: &str| story.world.nodes[0].cores[0].routes.core_of(routing_hash(key.as_bytes())).0 == 1;
    let goes = |key: &String| {
        let ring = &story.world.nodes[1].view.ring;
        let owner = ring.owners_of(ring.bucket(routing_hash(key.as_bytes())))[0].0;
        is_second_core(key) && story.world.owners_of(key) == [0] && owner == 1
    };
    let key = (0..).map(|number| format!("key{number}")).find(goes).unwrap();
    story.world.switch(0, 1);
    story.world.delay_all(Way::Questions((0, 1), 1), 60);
    story.send(0, 1, &format!("set {key} 0 0 5\r\nfirst\r\n"));
    story.world.switch(0, 0);
    story.send(0, 1, &format!("set {key} 0 0 6\r\nsecond\r\n"));
    story.pause(1000);
    assert_eq!(story.value_at(1, &key).as_deref(), Some("second"));
}

/// `nothing-lost`: while a change is under way, a write is answered before the second owner has it, and the first one dies.
#[test]
fn a_write_waits_for_the_owners_of_now_while_there_are_next_ones() {
    let tell = |mistake| {
        let mut story = Story::begin(2, mistake);
        let [first, second] = story.world.owners_of("k")[..] else { panic!("two owners") };
        let heir = 3 - first - second;
        story.ask(first, "set k 0 0 3\r\nold\r\n");
        story.pause(500);
        story.world.favour(heir, Phase::Announced);
        story.pause(500);
        for other in [second, heir] {
            story.world.delay_all(Way::Questions((first, 0), other), 300);
        }
        story.send(first, 1, "set k 0 0 3\r\nnew\r\n");
        let told = story.answers(50).remove(&1);
        story.world.crash(first);
        // Without power: what it has sent does not arrive.
        story.world.connections.iter_mut().filter(|connection| connection.from.0 == first).for_each(|lost| lost.lost = true);
        story.pause(2000);
        (told, story.value_at(second, "k"))
    };
    let old = Some("old".to_string());
    assert_eq!(tell(None), (None, old.clone()));
    assert_eq!(tell(Some(Mistake::PendingCounts)), (Some("STORED".into()), old));
}
