//! The links between all nodes. A link carries bytes in order, or both of its ends hear that it has broken, each at its own time.
//!
//! Lives here: delays, stalls, slow links, breaks. Not here: when they happen (`scenes`).

use std::collections::VecDeque;

use support::random::Random;

use super::world::HOSTS_MAX;

#[derive(Default)]
pub struct Links {
    /// By sender and receiver.
    wires: [[Wire; HOSTS_MAX]; HOSTS_MAX],
}

/// One direction of a link.
#[derive(Default)]
pub struct Wire {
    pub stalled_until: u64,
    pub delay_ms: u64,
    /// 0: without a limit.
    pub bytes_per_ms: usize,
    /// The events in flight, each with the time of its arrival.
    events: VecDeque<(u64, Event)>,
    /// Counts the connections of this pair; odd while one exists.
    generation: u64,
    /// The connection of which the receiver has heard.
    heard: u64,
    remake_at: u64,
}

pub enum Event {
    Up(u64),
    Bytes(Vec<u8>),
    Down,
}

impl Links {
    pub fn wire(&mut self, source: usize, target: usize) -> &mut Wire {
        &mut self.wires[source][target]
    }

    /// Makes the link of two living nodes, unless they have one or must wait.
    pub fn connect(&mut self, one: usize, other: usize, now: u64) {
        if self.wires[one][other].generation.is_multiple_of(2) && self.wires[one][other].remake_at <= now {
            for (source, target) in [(one, other), (other, one)] {
                let wire = &mut self.wires[source][target];
                wire.generation += 1;
                // An end that has not noticed the break hears only of the new link.
                wire.events.retain(|(at, event)| *at <= now || !matches!(event, Event::Down));
                wire.events.push_back((now + wire.delay_ms, Event::Up(wire.generation)));
            }
        }
    }

    /// Breaks a link behind a random byte. Its ends notice that at one time, and may link again at another.
    pub fn sever(&mut self, one: usize, other: usize, (noticed_at, remake_at): (u64, u64), random: &mut Random) {
        for (source, target) in [(one, other), (other, one)] {
            let wire = &mut self.wires[source][target];
            wire.remake_at = remake_at;
            if wire.generation % 2 == 1 {
                wire.generation += 1;
                wire.events.truncate(random.below(wire.events.len() as u64 + 1) as usize);
                if let Some((_, Event::Bytes(bytes))) = wire.events.back_mut() {
                    bytes.truncate(random.below(2 * bytes.len() as u64 + 1) as usize);
                }
                wire.events.push_back((noticed_at, Event::Down));
            }
        }
    }

    /// Nothing that was under way reaches a new process.
    pub fn forget(&mut self, target: usize) {
        for wires in &mut self.wires {
            wires[target].events.clear();
            wires[target].heard = 0;
        }
    }

    pub fn send(&mut self, source: usize, target: usize, bytes: Vec<u8>, at: u64) {
        let heard = self.wires[target][source].heard;
        let wire = &mut self.wires[source][target];
        if heard == wire.generation {
            wire.events.push_back((at + wire.delay_ms, Event::Bytes(bytes)));
        }
    }

    pub fn has_news(&self, target: usize, now: u64) -> bool {
        self.wires.iter().any(|wires| wires[target].is_due(now))
    }

    pub fn receive(&mut self, source: usize, target: usize, now: u64) -> Option<Event> {
        let wire = &mut self.wires[source][target];
        let (at, mut event) = if wire.is_due(now) { wire.events.pop_front()? } else { return None };
        match &mut event {
            Event::Up(generation) => wire.heard = *generation,
            Event::Bytes(bytes) if wire.bytes_per_ms > 0 => {
                if bytes.len() > wire.bytes_per_ms {
                    let rest = bytes.split_off(wire.bytes_per_ms);
                    wire.events.push_front((at, Event::Bytes(rest)));
                }
                wire.stalled_until = now + 1;
            }
            Event::Bytes(_) | Event::Down => {}
        }
        Some(event)
    }

    pub fn heal(&mut self, now: u64) {
        for wire in self.wires.iter_mut().flatten() {
            (wire.stalled_until, wire.delay_ms, wire.bytes_per_ms, wire.remake_at) = (0, 0, 0, 0);
            wire.events.iter_mut().for_each(|(at, _)| *at = now.min(*at));
        }
    }
}

impl Wire {
    fn is_due(&self, now: u64) -> bool {
        self.events.front().is_some_and(|(at, _)| now >= self.stalled_until.max(*at))
    }
}
