//! `client-output-buffer-limit`: for each class of clients a hard limit, a soft limit, and the seconds that the soft one may be exceeded.
//!
//! Lives here: its syntax and its value. Not here: the rule (`runtime::shared::settings`), the closing (`runtime::io::event_loop`, `runtime::connection`).
//! The words of errors are those of Redis 7.2, `config.c`.

use crate::node::options::redis::memory;
use crate::node::state::NodeState;
use crate::runtime::connection::redis::pubsub;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Class {
    Normal,
    /// No client is one, so its limits hold without effort.
    Replica,
    Pubsub,
}

/// `class hard soft seconds`, any number of times.
pub(super) fn parse(text: &str) -> Result<Vec<(Class, [u64; 3])>, &'static str> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let (groups, []) = words.as_chunks::<4>() else { return Err("Wrong number of arguments in buffer limit configuration.") };
    let read = |&[class, hard, soft, seconds]: &[&str; 4]| {
        let class = match class.to_ascii_lowercase().as_str() {
            "normal" => Class::Normal,
            "replica" | "slave" => Class::Replica,
            "pubsub" => Class::Pubsub,
            _ => return Err("Invalid client class specified in buffer limit configuration."),
        };
        match (memory(hard), memory(soft), seconds.parse::<u32>()) {
            (Some(hard), Some(soft), Ok(seconds)) => Ok((class, [hard, soft, seconds.into()])),
            _ => Err("Error in hard, soft or soft_seconds setting in buffer limit configuration."),
        }
    };
    groups.iter().map(read).collect()
}

pub(super) fn get(node: &NodeState, _: u8) -> String {
    let settings = &node.cores.shared.services.settings;
    let mut pubsub = settings.listener_output.get();
    pubsub[0] = pubsub::hard_limit_bytes(&settings.listener_output, node.memory.arena.limit_bytes());
    let text = |[hard, soft, seconds]: [u64; 3]| format!("{hard} {soft} {seconds}");
    format!("normal {} slave 0 0 0 pubsub {}", text(settings.normal_output.get()), text(pubsub))
}

pub(super) fn set(node: &mut NodeState, value: &str) -> Result<(), String> {
    let (limits, shared) = (parse(value)?, &node.cores.shared);
    for (class, numbers) in limits {
        match class {
            Class::Normal => shared.services.settings.normal_output.set(numbers),
            Class::Replica => {}
            Class::Pubsub => shared.services.settings.listener_output.set(numbers),
        }
    }
    Ok(())
}
