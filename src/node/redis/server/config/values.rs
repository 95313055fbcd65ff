//! The values that a setting may have, read as Redis reads them.
//!
//! Lives here: syntax and bounds. Not here: the settings (`table`).
//! The words of errors are those of Redis 7.0, `config.c`.

use crate::call::parse_integer;
use crate::node::options::redis::memory;

/// Which values a setting may have.
#[derive(Clone, Copy, Debug)]
pub(super) enum Takes {
    Number(i64, i64),
    Memory,
    Switch,
    Words(&'static [&'static str]),
    Text,
    Events,
    /// It is what it is.
    Nothing,
}

impl Takes {
    /// A value as it is shown afterwards, or why it is none.
    pub fn read(self, text: &[u8]) -> Result<String, String> {
        use Takes::{Events, Memory, Nothing, Number, Switch, Text, Words};
        let text = std::str::from_utf8(text).map_err(|_| "argument must be text".to_string())?;
        Ok(match self {
            Nothing => return Err("can't set immutable config".into()),
            Text => text.to_string(),
            Switch if ["yes", "no"].iter().any(|word| text.eq_ignore_ascii_case(word)) => text.to_ascii_lowercase(),
            Switch => return Err("argument must be 'yes' or 'no'".into()),
            Words(words) => match words.iter().find(|word| text.eq_ignore_ascii_case(word)) {
                Some(word) => word.to_string(),
                None => return Err(format!("argument(s) must be one of the following: {}", words.join(", "))),
            },
            Number(least, most) => match parse_integer(text.as_bytes()) {
                Some(number) if (least..=most).contains(&number) => number.to_string(),
                Some(_) => return Err(format!("argument must be between {least} and {most} inclusive")),
                None => return Err("argument couldn't be parsed into an integer".into()),
            },
            Memory => memory(text).ok_or("argument must be a memory value")?.to_string(),
            Events => events(text).ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?,
        })
    }
}

/// The letters of `notify-keyspace-events` in the order in which Redis shows them.
fn events(text: &str) -> Option<String> {
    if !text.chars().all(|letter| "AKEmn".contains(letter) || CLASSES.contains(letter)) {
        return None;
    }
    let has = |letter: char| text.contains(letter) || (text.contains('A') && CLASSES.contains(letter));
    let classes: String = CLASSES.chars().filter(|letter| has(*letter)).collect();
    let classes = if classes == CLASSES { "A".into() } else { classes };
    Some(classes + &"nKEm".chars().filter(|letter| has(*letter)).collect::<String>())
}

/// The classes that `A` stands for in `notify-keyspace-events`.
pub(super) const CLASSES: &str = "g$lshzxetd";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_redis_reads_them() {
        assert_eq!(["100mb", "1k", "5", "2GB"].map(memory), [Some(100 << 20), Some(1000), Some(5), Some(2 << 30)]);
        assert_eq!(["abc", "", "1tb", "-1", "99999999999gb"].map(memory), [None; 5]);
        assert_eq!(["KEA", "Elg", "", "q"].map(events), [Some("AKE".into()), Some("glE".into()), Some(String::new()), None]);
    }
}
