//! A stream with one group as two plain maps, which must give the same answers.
//!
//! Lives here: the model. Not here: errors, times and options (`transcripts`, `redis/streams`).

use std::collections::BTreeMap;

use pbcache::call::Random;
use pbcache::types::built_in;
use pbcache::types::type_laws::Bench;

#[derive(Default)]
struct Model {
    /// By the milliseconds of their ids: their fields as they are answered.
    entries: BTreeMap<usize, String>,
    last: usize,
    delivered: usize,
    /// The consumer of each pending entry, and how often it was delivered.
    pending: BTreeMap<usize, (usize, usize)>,
}

impl Model {
    /// Takes a random step. Returns its command and the answer.
    fn step(&mut self, random: &mut Random, has_group: bool) -> (String, String) {
        let (id, count, consumer) = (self.last - random.below(self.last.min(900) + 1), 1 + random.below(70), random.below(3));
        match random.below(if has_group { 20 } else { 15 }) {
            0..11 => {
                self.last += 1 + random.below(2);
                let (name, value) = (format!("f{}", random.below(2) * random.below(90)), "7".repeat(random.below(25)));
                self.entries.insert(self.last, format!("*2 {} {}", bulk(&name), bulk(&value)));
                (format!("XADD k {}-0 {name} {value}", self.last), bulk(&format!("{}-0", self.last)))
            }
            11 if random.below(100) == 0 => {
                let gone = self.entries.len().saturating_sub(count);
                (0..gone).for_each(|_| _ = self.entries.pop_first());
                (format!("XTRIM k MAXLEN {count}"), format!(":{gone}"))
            }
            11 | 12 => (format!("XDEL k {id}"), format!(":{}", self.entries.remove(&id).iter().count())),
            13 => {
                (format!("XRANGE k {id} + COUNT {count}"), self.show(self.entries.range(id..).take(count).map(|(id, _)| *id)))
            }
            14 => {
                let ids = self.entries.range(..=id).rev().take(count).map(|(id, _)| *id);
                (format!("XREVRANGE k {id} - COUNT {count}"), self.show(ids))
            }
            15 => {
                let ids: Vec<usize> = self.entries.range(self.delivered + 1..).take(count).map(|(id, _)| *id).collect();
                self.delivered = ids.last().copied().unwrap_or(self.delivered);
                self.pending.extend(ids.iter().map(|id| (*id, (consumer, 1))));
                let answer = if ids.is_empty() { "_".into() } else { format!("%1 $1 k {}", self.show(ids.into_iter())) };
                (format!("XREADGROUP GROUP g {consumer} COUNT {count} STREAMS k >"), answer)
            }
            16 => {
                let ids: String = (id..id + count).map(|id| format!(" {id}")).collect();
                (format!("XACK k g{ids}"), format!(":{}", (id..id + count).filter_map(|id| self.pending.remove(&id)).count()))
            }
            17 => {
                let ids: Vec<usize> = (id..id + count).rev().filter(|id| self.entries.contains_key(id)).collect();
                ids.iter().for_each(|id| _ = self.pending.insert(*id, (consumer, count)));
                (id..id + count).filter(|id| !ids.contains(id)).for_each(|id| _ = self.pending.remove(&id));
                let words: String = (id..id + count).rev().map(|id| format!(" {id}")).collect();
                (format!("XCLAIM k g {consumer} 0{words} FORCE RETRYCOUNT {count}"), self.show(ids.into_iter()))
            }
            number => {
                let only = (number == 18).then_some(consumer);
                let found = self.pending.range(id..).filter(|(_, (owner, _))| only.is_none_or(|only| only == *owner));
                let row =
                    |(id, (owner, times)): (_, &(_, _))| format!("*4 {} $1 {owner} :0 :{times}", bulk(&format!("{id}-0")));
                let name = only.map_or(String::new(), |only| format!(" {only}"));
                (format!("XPENDING k g {id} + {count}{name}"), array(found.take(count).map(row)))
            }
        }
    }

    fn show(&self, ids: impl Iterator<Item = usize>) -> String {
        array(ids.map(|id| format!("*2 {} {}", bulk(&format!("{id}-0")), self.entries[&id])))
    }
}

fn bulk(text: &str) -> String {
    format!("${} {text}", text.len())
}

fn array(elements: impl Iterator<Item = String>) -> String {
    let elements: Vec<String> = elements.map(|element| format!(" {element}")).collect();
    format!("*{}{}", elements.len(), elements.concat())
}

#[test]
#[ignore = "slow"]
fn a_stream_answers_as_its_model() {
    for (seed, has_group) in [(1, false), (2, true)] {
        let (mut random, mut model, mut bench) = (Random(seed), Model::default(), Bench::new(built_in()));
        if has_group {
            bench.ask("XGROUP CREATE k g 0 MKSTREAM").unwrap();
        }
        let mut longest = 0;
        for step in 0..12_000 {
            let (line, answer) = model.step(&mut random, has_group);
            assert_eq!(bench.ask(&line).unwrap(), answer.trim_end(), "seed {seed}, step {step}: {line}");
            longest = longest.max(model.entries.len());
        }
        assert!(longest > 1000 && (model.pending.len() > 200) == has_group, "{longest}, {}", model.pending.len());
    }
}

/// Symptom: after a trim of unread entries, a group that had read everything kept a lag for good. Cause: the count of read entries rose by one
/// for each delivery, also across entries that were gone. Cure: it is derived anew wherever entries behind the group's last one are missing.
#[test]
fn the_lag_of_a_group_is_the_number_of_entries_that_it_has_still_to_read() {
    let (mut random, mut known_count) = (Random(3), 0);
    for _ in 0..200 {
        let (mut bench, mut ids, mut added, mut last) = (Bench::new(built_in()), Vec::new(), 0, 0);
        let has_deletes = random.below(2) == 0;
        let mut lines = vec!["XGROUP CREATE k g 0 MKSTREAM".to_string()];
        bench.ask(&lines[0]).unwrap();
        for _ in 0..40 {
            let number = 1 + random.below(3);
            lines.push(match random.below(8) {
                0 => {
                    ids.drain(..ids.len().saturating_sub(number - 1));
                    format!("XTRIM k MAXLEN {}", number - 1)
                }
                1 if has_deletes && !ids.is_empty() => format!("XDEL k {}", ids.remove(random.below(ids.len()))),
                1..4 => {
                    last = ids.iter().copied().filter(|id| *id > last).take(number).last().unwrap_or(last);
                    format!("XREADGROUP GROUP g c COUNT {number} STREAMS k >")
                }
                _ => {
                    added += 1;
                    ids.push(added);
                    format!("XADD k {added} f v")
                }
            });
            bench.ask(&lines[lines.len() - 1]).unwrap();
            let groups = bench.ask("XINFO GROUPS k").unwrap();
            let lag = groups.rsplit(' ').next().unwrap().strip_prefix(':').map(|lag| lag.parse::<usize>().unwrap());
            let unread = ids.iter().filter(|id| **id > last).count();
            assert!(lag == Some(unread) || (lag.is_none() && has_deletes), "{lag:?} for {unread} after {lines:?}");
            known_count += usize::from(lag.is_some());
        }
    }
    assert!(known_count > 6000, "{known_count}");
}
