//! The judge on made-up histories: every law has one that breaks it, and one beside it that must pass.
//!
//! Lives here: histories. Not here: real ones.

use super::super::history::calls;
use super::search::{Verdict, search, shorten};
use super::{Story, judge};

/// Nothing went wrong with the nodes, unless a history says so.
fn story(text: &str) -> Story {
    Story { calls: calls(text), settled: 1_000_000_000, ..Story::default() }
}

#[track_caller]
fn breaks(law: &str, text: &str) {
    expect(law, &story(text));
}

#[track_caller]
fn passes(text: &str) {
    let found = judge(&story(text));
    assert!(found.violations.is_empty() && found.unknown == 0, "{found:#?}");
}

#[track_caller]
fn expect(law: &str, story: &Story) {
    let found = judge(story);
    let laws: Vec<&str> = found.violations.iter().map(|violation| violation.law).collect();
    assert_eq!(laws, [law], "{found:#?}");
    assert!(!found.violations[0].calls.is_empty());
}

#[test]
fn values_belong_to_their_keys() {
    breaks("own-values", "c1.1 0..1 get k -> VALUE other");
    breaks("own-values", "c1.1 0..1 get k -> VALUE a\n c1.2 2..3 set k a -> STORED");
    breaks("own-values", "c1.1 0..1 set j a -> STORED\n c1.2 2..3 get k -> VALUE a");
    breaks("own-values", "c1.1 0..1 set k a -> STORED\n c1.2 2..3 get k -> VALUE a+b");
    passes("c1.1 0..9 set k a -> STORED\n c2.1 2..3 get k -> VALUE a");
    passes("c1.1 0..? set k a -> ? reset\n c2.1 2..3 get k -> VALUE a");
    passes("c1.1 0..1 set k a -> STORED\n c1.2 2..3 append k +b -> STORED\n c1.3 4..5 get k -> VALUE a+b");
}

#[test]
fn one_connection_keeps_its_order() {
    let sent_at_once =
        |read: &str| format!("c1.1 0..1 set k old -> STORED\n c2.1 5..9 set k new -> STORED\n c2.2 5..9 get k -> {read}");
    breaks("order", &sent_at_once("VALUE old"));
    breaks("order", &sent_at_once("MISS"));
    passes(&sent_at_once("VALUE new"));
    breaks("order", "c1.1 5..9 set k a -> STORED token=7\n c1.2 5..9 set k b -> STORED token=6");
    // A read that is sent before the write may see either value.
    passes("c1.1 0..1 set k old -> STORED\n c2.1 5..9 get k -> VALUE old\n c2.2 5..9 set k new -> STORED");
    breaks("order", "c2.1 5..9 get k -> VALUE new\n c2.2 5..9 set k new -> STORED");
    // Somebody else's write may come between.
    passes(
        "c1.1 0..7 set k other -> STORED\n c2.1 5..9 set k new -> STORED\n c2.2 5..9 get k -> VALUE other
         c2.3 10..11 get k -> VALUE other",
    );
    let two =
        |read: &str| format!("c1.1 0..5 set k a -> STORED\n c1.2 0..5 set k b -> STORED\n c2.1 6..7 get k -> VALUE {read}");
    breaks("order", &two("a"));
    passes(&two("b"));
    breaks("order", "c1.1 0..5 set k a -> STORED\n c1.2 0..5 delete k -> DELETED\n c1.3 0..5 get k -> VALUE a");
    breaks("order", "c9.1 0..1 set n 5 -> STORED\n c1.1 2..5 incr n -> NUMBER 6\n c1.2 2..5 get n -> VALUE 5");
    // A delete by somebody else explains a miss, one that was over before does not.
    passes("c1.1 2..5 set k a -> STORED\n c1.2 2..5 get k -> MISS\n c2.1 4..6 delete k -> DELETED");
    breaks("order", "c2.1 0..1 delete k -> NOT_FOUND\n c1.1 2..5 set k a -> STORED\n c1.2 2..5 get k -> MISS");
}

#[test]
fn counters_count_every_increment_once() {
    let first = "c9.1 0..1 set n 0 -> STORED\n c1.1 2..3 incr n -> NUMBER 1\n";
    breaks("counters", &format!("{first} c2.1 2..3 incr n -> NUMBER 1"));
    breaks("counters", &format!("{first} c2.1 4..5 incr n -> NUMBER 2\n c3.2 6..7 incr n -> NOT_FOUND"));
    breaks("counters", &format!("{first} c3.1 2..9 incr n -> NUMBER 3\n c2.1 10..11 incr n -> NUMBER 2"));
    breaks("counters", &format!("{first} c2.1 4..5 get n -> VALUE 0"));
    breaks("counters", &format!("{first} c2.1 4..5 get n -> VALUE 2"));
    passes(&format!("{first} c2.1 2..? incr n -> ? reset\n c2.2 4..5 get n -> VALUE 2"));
    passes(&format!("{first} c2.1 2..? incr n -> ? reset\n c2.2 4..5 get n -> VALUE 1"));
    breaks("counters", &format!("{first} c2.1 2..? incr n -> ? reset\n c2.2 4..5 get n -> VALUE 3"));
    // A number that nobody was told means that an uncertain one was executed.
    passes(&format!("{first} c2.1 2..? incr n -> ? reset\n c2.2 4..5 incr n -> NUMBER 3\n c2.3 6..7 get n -> VALUE 3"));
    breaks("linear", &format!("{first} c2.2 4..5 incr n -> NUMBER 3"));
}

#[test]
fn one_comparison_wins() {
    let read = "c1.1 0..1 set k a -> STORED\n c1.2 2..3 get k -> VALUE a token=7\n";
    let stored = |connection: u32, answer: &str| format!("c{connection}.1 4..9 cas k v{connection} token=7 -> {answer}\n");
    breaks("cas-once", &format!("{read} {} {}", stored(2, "STORED"), stored(3, "STORED")));
    passes(&format!("{read} {} {}", stored(2, "STORED"), stored(3, "EXISTS")));
    breaks("linear", &format!("{read} c2.1 4..5 set k b -> STORED\n c3.1 6..7 cas k c token=7 -> STORED"));
    passes(&format!("{read} c2.1 4..7 set k b -> STORED\n c3.1 6..9 cas k c token=7 -> STORED"));
}

#[test]
fn what_was_appended_is_there_once() {
    let both = "c1.1 0..1 set k a -> STORED\n c1.2 2..9 append k +b -> STORED\n";
    breaks("appends", &format!("{both} c2.1 3..4 get k -> VALUE a+b\n c2.2 5..6 get k -> VALUE a+b+b"));
    passes(&format!("{both} c2.1 3..4 get k -> VALUE a\n c2.2 5..6 get k -> VALUE a+b"));
    breaks("linear", &format!("{both} c2.1 2..9 append k +c -> STORED\n c2.2 10..11 get k -> VALUE a+b"));
}

/// Symptom: on a busy machine, a key that was emptied three times during one flush broke `linear`. Cause: the judge knew the fences of the
/// two rounds, but not those of the asked node's cores. Cure: `FENCES_MAX`.
#[test]
fn a_flush_empties_a_key_once_for_each_fence_and_only_before_its_reply() {
    let emptied = |times: u32, reply_ms: u32| {
        let set_and_miss =
            |time| format!("c1.{time}1 {time}1..{time}2 set k v{time} -> STORED\n c3.{time}3 {time}3..{time}4 get k -> MISS\n");
        format!("c2.1 1..{reply_ms} flush_all -> OK\n{}", (1..=times).map(set_and_miss).collect::<String>())
    };
    passes(&emptied(4, 99));
    breaks("linear", &emptied(5, 99));
    breaks("lost", &emptied(3, 30));
}

#[test]
fn what_is_gone_stays_away() {
    let gone = "c1.1 0..1 set k a -> STORED\n c1.2 2..3 get k -> VALUE a\n c2.1 4..5 delete k -> DELETED\n";
    breaks("returned", &format!("{gone} c1.3 6..7 get k -> VALUE a"));
    passes(&format!("{gone} c1.3 4.5..7 get k -> VALUE a"));
    passes(&format!("{gone} c1.3 6..7 get k -> MISS"));
    breaks("returned", "c1.1 0..1 set k a -> STORED\n c2.1 2..3 flush_all -> OK\n c1.2 4..5 get k -> VALUE a");
    // A flush takes its time: what is written meanwhile may be gone as well, and what comes later stays.
    let flush = "c1.1 0..1 set k a -> STORED\n c2.1 2..9 flush_all -> OK\n c1.2 3..4 get k -> MISS\n";
    passes(&format!("{flush} c1.3 5..6 set k b -> STORED\n c1.4 7..8 get k -> VALUE b\n c1.5 8.2..8.5 get k -> MISS"));
    breaks("lost", &format!("{flush} c1.3 10..11 set k b -> STORED\n c3.4 12..13 get k -> MISS"));
    // Its time is over, or it was given a new one; an older value does not come back for that.
    let short = "c1.1 0..1 set k old -> STORED\n c1.2 10..11 set k new ttl=1 -> STORED\n c1.3 12..13 get k -> VALUE new\n";
    passes(&format!("{short} c1.4 2500..2501 get k -> MISS"));
    breaks("clusters", &format!("{short} c3.4 2500..2501 get k -> VALUE old"));
    breaks("linear", &format!("{short} c1.4 2500..2501 get k -> VALUE new"));
    passes(&format!("{short} c1.4 20..21 touch k ttl=3 -> TOUCHED\n c1.5 2500..2501 get k -> VALUE new"));
}

#[test]
fn values_are_never_there_again() {
    let both = "c1.1 0..1 set k a -> STORED\n c2.1 2..3 set k b -> STORED\n c3.1 4..5 get k -> VALUE b\n";
    breaks("clusters", &format!("{both} c3.2 6..7 get k -> VALUE a"));
    passes(&format!("{both} c3.2 6..7 get k -> VALUE b"));
    // Given up, acknowledged all the same, and executed again after something newer.
    let late = "c1.1 0..900 set k old -> STORED\n c2.1 1000..1001 set k new -> STORED\n c3.2 1002..1003 get k -> VALUE new\n";
    breaks("clusters", &format!("{late} c3.3 1900..1901 get k -> VALUE old"));
    // With an unknown outcome it may be executed late, but once.
    let open = "c1.1 0..? set k old -> ? reset\n c2.1 1000..1001 set k new -> STORED\n c3.2 1002..1003 get k -> VALUE new\n";
    passes(&format!("{open} c3.3 1900..1901 get k -> VALUE old"));
    breaks("clusters", &format!("{open} c3.3 1900..1901 get k -> VALUE old\n c3.4 1902..1903 get k -> VALUE new"));
}

#[test]
fn what_was_acknowledged_is_there() {
    breaks("lost", "c1.1 0..1 set k a -> STORED\n c2.1 2..3 get k -> MISS");
    breaks("lost", "c1.1 0..1 set k a -> STORED\n c2.1 2..3 add k b -> STORED");
    breaks("lost", "c2.1 0..1 delete k -> NOT_FOUND\n c1.1 2..3 set k a -> STORED\n c2.2 4..5 get k -> MISS");
    passes("c2.1 0..4 delete k -> DELETED\n c1.1 2..3 set k a -> STORED\n c2.2 5..6 get k -> MISS");
    passes("c2.1 0..? delete k -> ? reset\n c1.1 2..3 set k a -> STORED\n c2.2 5..6 get k -> MISS");
    passes("c1.1 0..? set k a -> ? reset\n c2.1 2..3 get k -> MISS");
    passes("c1.1 0..1 set k a ttl=1 -> STORED\n c1.2 2..3 get k -> VALUE a\n c2.1 900..901 get k -> MISS");
    breaks("linear", "c1.1 0..1 set k a ttl=3 -> STORED\n c1.2 2..3 get k -> VALUE a\n c2.1 900..901 get k -> MISS");
    // An uncertain store with a short life may explain a miss, once that life is over.
    let short = |ttl_s: u32| {
        format!("c1.1 0..1 set k a -> STORED\n c2.1 0..? set k b ttl={ttl_s} -> ? closed\n c3.1 2500..2501 get k -> MISS")
    };
    passes(&short(1));
    breaks("linear", &short(9));
}

#[test]
fn tokens_rise() {
    let read = "c1.1 0..1 set k a -> STORED token=5\n c1.2 2..3 get k -> VALUE a token=5\n";
    breaks("versions", &format!("{read} c3.3 4..5 set k b -> STORED token=4"));
    breaks("versions", &format!("{read} c3.3 4..5 set k b -> STORED\n c3.4 6..7 get k -> VALUE b token=5"));
    passes(&format!("{read} c3.3 4..5 set k b -> STORED token=6"));
    passes("c1.1 0..9 set k a -> STORED token=5\n c2.1 2..3 set k b -> STORED token=4\n c2.2 10..11 get k -> VALUE a token=5");
}

#[test]
fn what_the_search_alone_can_see() {
    // Three readers disagree about the order of two writes that were under way at the same time.
    let writes = "c1.1 0..100 set k a -> STORED\n c2.1 0..100 set k b -> STORED\n";
    passes(&format!("{writes} c3.1 1..2 get k -> VALUE a\n c3.2 3..4 get k -> VALUE b"));
    breaks(
        "clusters",
        &format!("{writes} c3.1 1..2 get k -> VALUE a\n c3.2 3..4 get k -> VALUE b\n c3.3 5..6 get k -> VALUE a"),
    );
    let adds = "c1.1 0..1 set k a -> STORED\n c2.1 2..9 add k b -> STORED\n c3.1 2..9 add k c -> STORED\n c4.1 2..9 delete k -> DELETED\n";
    breaks("linear", adds);
    passes(&format!("{adds} c5.1 0..? delete k -> ? reset"));
    // Three uncertain calls explain one answer.
    let chain = "c1.1 0..? set k a -> ? reset\n c1.2 0..? replace k b -> ? reset\n c1.3 0..? append k +c -> ? reset\n";
    passes(&format!("{chain} c2.1 5..6 get k -> MISS\n c2.2 7..8 get k -> VALUE b+c"));
    breaks(
        "linear",
        &format!("{chain} c2.1 5..6 get k -> VALUE b+c\n c2.2 7..8 append k +d -> STORED\n c2.3 9..10 get k -> VALUE b+d"),
    );
    passes(
        "c1.1 0..1 set k a -> STORED\n c2.1 2..9 add k b -> STORED\n c3.2 2..9 delete k -> DELETED\n c1.5 10..11 get k -> VALUE b",
    );
}

#[test]
fn a_partition_is_judged_by_its_promise() {
    let parted = |text: &str| Story { parted: Some(10_000_000), ..story(text) };
    // Two sides, each with its own value: allowed until they agree again.
    let sides =
        "c1.1 0..1 set k a -> STORED\n c2.1 2..3 set k b -> STORED\n c1.2 4..5 get k -> VALUE a\n c2.2 6..7 get k -> VALUE b\n";
    assert!(judge(&parted(sides)).violations.is_empty());
    let late = "c1.3 1000..1001 set k c -> STORED\n";
    expect("newest-stays", &parted(&format!("{sides} {late} c3.1 10000..10001 get k -> VALUE b")));
    expect("newest-stays", &parted(&format!("{sides} {late} c3.1 10000..10001 get k -> MISS")));
    expect(
        "newest-stays",
        &parted("c1.1 0..1 set k a -> STORED\n c2.1 900..901 delete k -> NOT_FOUND\n c3.1 10000..10001 get k -> VALUE a"),
    );
    let touched = "c1.1 0..1 set k a -> STORED\n c2.1 900..901 set k b -> STORED\n c1.2 1000..1001 touch k ttl=0 -> TOUCHED\n";
    assert!(judge(&parted(&format!("{touched} c3.1 10000..10001 get k -> VALUE a"))).violations.is_empty());
    let gone = "c1.1 0..1 set k a -> STORED\n c2.1 900..901 delete k -> NOT_FOUND\n c3.1 10000..10001 get k -> MISS";
    assert!(judge(&parted(gone)).violations.is_empty());
    let healed = format!("{sides} {late} c3.1 10000..10001 get k -> VALUE c\n");
    assert!(judge(&parted(&healed)).violations.is_empty());
    expect("clusters", &parted(&format!("{healed} c4.1 10002..10003 set k d -> STORED\n c3.2 10004..10005 get k -> VALUE c")));
    expect("lost", &parted(&format!("{healed} c4.1 10002..10003 get k -> MISS")));
}

/// The fault of the test below.
fn killed_then() -> (String, u64, u64) {
    ("kill n1".into(), 4_500, 5_000)
}

#[test]
fn what_only_early_readers_saw_may_be_lost_with_its_node() {
    let early =
        "c1.1 0..1 set k a -> STORED\n c2.1 2..? set k b -> ? reset\n c3.1 3..4 get k -> VALUE b\n c3.2 5..6 get k -> VALUE a";
    breaks("clusters", early);
    let killed = Story { faults: vec![killed_then()], ..story(early) };
    assert!(judge(&killed).violations.is_empty());
    // But not once it is acknowledged, and not when all is settled.
    let acknowledged = early.replace("2..? set k b -> ? reset", "2..2.5 set k b -> STORED");
    expect("clusters", &Story { calls: calls(&acknowledged), ..killed });
    expect("clusters", &Story { faults: vec![killed_then()], settled: 2_500, ..story(early) });
}

#[test]
fn a_story_is_read_as_it_is_written() {
    let text =
        "# fault 4.500..5.000 kill n1\n# settled 9.000\n# node c1 n2\n# parted 7.000\nc1.1 0.000..1.000 set k a -> STORED\n";
    let story: Story = text.parse().unwrap();
    assert_eq!((story.settled, story.parted), (9_000, Some(7_000)));
    assert_eq!(story.nodes.get(&1), Some(&2));
    assert_eq!(story.faults, [("kill n1".to_string(), 4_500, 5_000)]);
    assert_eq!(story.calls, calls("c1.1 0..1 set k a -> STORED"));
    let words = |text: &str| text.split_whitespace().map(str::to_string).collect::<Vec<_>>();
    assert_eq!(words(&story.to_string()), words(text));
    assert!("# fault x..y".parse::<Story>().is_err());
}

#[test]
fn long_histories_are_searched_and_shortened() {
    let mut text = String::from("c9.1 0..1 set k v0 -> STORED\n");
    for round in 1..100 {
        let at = 10 * round;
        text += &format!("c1.{round} {at}..{} set k v{round} -> STORED\n", at + 8);
        text += &format!("c2.{round} {}..{} get k -> VALUE v{round}\n", at + 2, at + 9);
        text += &format!("c3.{round} {at}..{} append k +w{round} -> STORED\n", at + 9);
        let lost = if round % 20 == 0 { format!("set k x{round}") } else { format!("append k +x{round}") };
        text += &format!("c4.{round} {at}..? {lost} -> ? reset\n");
    }
    assert_eq!(search(&calls(&text)), Verdict::Possible);
    text += "c2.999 3000..3001 get k -> VALUE v99+w99\nc2.1000 3002..3003 add k z -> STORED\n";
    let history = calls(&text);
    assert_eq!(search(&history), Verdict::Impossible);
    let short = shorten(&history);
    assert!(short.len() <= 4 && search(&short) == Verdict::Impossible, "{short:#?}");
}
