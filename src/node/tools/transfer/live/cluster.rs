//! The masters of a Redis Cluster and their slots, from CLUSTER NODES.
//!
//! ```text
//!   id  ip:port@bus,hostname  myself,master  -  ping pong  epoch  connected  0-5460 7000 [93->-id]
//! ```
//!
//! Unlike CLUSTER SHARDS, every release has this command, and it shows the slots that are moving.
//!
//! Lives here: the text. Not here: connections (`source`).

use std::ops::RangeInclusive;

use crate::key::slots::SLOTS_COUNT;

#[derive(Default)]
pub(super) struct Layout {
    /// Those with slots, by id.
    pub masters: Vec<Master>,
    /// Rises when the answering node gains a slot.
    pub own_epoch: String,
    /// A slot is moving from or to the answering node.
    pub is_moving: bool,
}

pub(super) struct Master {
    id: String,
    pub address: String,
    pub is_myself: bool,
    slots: Vec<RangeInclusive<u16>>,
}

impl Layout {
    /// `None` if the text is damaged or names no master. Certificates are usually made for names, so TLS `prefers_names`.
    pub fn parse(text: &str, prefers_names: bool) -> Option<Self> {
        let mut layout = Self::default();
        for line in text.lines().filter(|line| !line.is_empty()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [id, address, flags, _, _, _, epoch, _, slots @ ..] = &words[..] else { return None };
            let is_myself = flags.split(',').any(|flag| flag == "myself");
            let (moving, slots): (Vec<&str>, _) = slots.iter().partition(|word| word.starts_with('['));
            layout.is_moving |= !moving.is_empty();
            if is_myself {
                layout.own_epoch = epoch.to_string();
            }
            if !slots.is_empty() {
                let slots = slots.into_iter().map(range).collect::<Option<_>>()?;
                layout.masters.push(Master { id: id.to_string(), address: dialled(address, prefers_names)?, is_myself, slots });
            }
        }
        layout.masters.sort_by(|one, other| one.id.cmp(&other.id));
        (!layout.masters.is_empty()).then_some(layout)
    }

    /// Whether the same masters have the same slots.
    pub fn has_slots_of(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|layout| layout.masters.iter().map(|master| (&master.id, &master.slots)));
        own.eq(other)
    }

    /// Each slot's index in `masters`.
    pub fn owners(&self) -> Vec<Option<usize>> {
        let mut owners = vec![None; SLOTS_COUNT.into()];
        for (index, master) in self.masters.iter().enumerate() {
            master.slots.iter().cloned().flatten().for_each(|slot| owners[usize::from(slot)] = Some(index));
        }
        owners
    }
}

fn range(word: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    Some(first.parse().ok()?..=last.parse().ok().filter(|last| *last < SLOTS_COUNT)?)
}

fn dialled(address: &str, prefers_names: bool) -> Option<String> {
    let (ip, port) = address.split(['@', ',']).next()?.rsplit_once(':')?;
    Some(match address.split(',').nth(1).filter(|name| prefers_names && !name.is_empty()) {
        Some(name) => format!("{name}:{port}"),
        None if ip.contains(':') => format!("[{ip}]:{port}"),
        None => format!("{ip}:{port}"),
    })
}
