//! `--for pbcache`: the parts of a backup that Redis' commands do not show.
//!
//! ```text
//!   an item with client flags:   | 250 | "pbcache-flags" | the flags in decimal |  deadline, key and string as usual
//! ```
//!
//! Record 250 is a note, which Redis and Valkey skip. One `mg` reads the value and its flags: they may say how it is compressed.
//!
//! Lives here: items of memcached and HTTP clients, and the check for losers. Not here: all other keys (`values`), the restore (`target::items`).

use super::form;
use super::output::Output;
use super::source::Source;
use crate::node::tools::transfer::connection::Header;
use crate::node::tools::transfer::counts::{Counts, key_name};
use crate::node::tools::transfer::memcached::client::Word;
use crate::node::tools::transfer::rdb::{CLIENT_FLAGS_NOTE, NOTE};
use crate::runtime::os::clock::unix_ms;

/// Writes and counts keys of the selected database that memcached clients can read.
pub(super) fn write_items(
    source: &mut Source,
    names: &[&[u8]],
    output: &mut Output,
    counts: &mut Counts,
) -> Result<(), String> {
    names.iter().for_each(|name| source.main.send(&[b"PEXPIRETIME", name]));
    let deadlines_ms = names.iter().map(|_| source.main.number()).collect::<Result<Vec<i64>, _>>()?;
    let words: Vec<Option<Word>> = names.iter().map(|name| Word::of(name)).collect();
    words.iter().flatten().try_for_each(|word| source.client.ask_item(word))?;
    for ((name, word), deadline_ms) in names.iter().zip(&words).zip(deadlines_ms) {
        let Some(item) = word.as_ref().map_or(Ok(None), |word| source.client.item(word))? else {
            counts.expired += 1;
            continue;
        };
        if item.client_flags != 0 {
            output.put(&[NOTE])?;
            output.text(CLIENT_FLAGS_NOTE)?;
            output.text(item.client_flags.to_string().as_bytes())?;
        }
        // `mg` tells only seconds. They count if the item got its expiry between the two reads.
        let deadline_of =
            |left_s: u64| u64::try_from(deadline_ms).unwrap_or(unix_ms().saturating_add(left_s.saturating_mul(1000)));
        output.key(form::STRING, name, item.left_s.map(deadline_of))?;
        output.length(item.size)?;
        source.client.value(item, |piece| output.put(piece))?;
        counts.stored += 1;
    }
    Ok(())
}

/// Counts the keys with losers of a conflict, which no file holds. Without `--skip`, fails if there may be any.
pub(super) fn count_losers(source: &mut Source, counts: &mut Counts) -> Result<u64, String> {
    let mut keys_count = 0;
    for database in
        (0..source.layout.databases_count).filter(|&database| !source.layout.is_ordered(database)).collect::<Vec<_>>()
    {
        source.select(database)?;
        source.main.send(&[b"CONFLICT", b"LIST"]);
        match source.main.header_or_error()? {
            Header::Array(0) => {}
            Header::Array(count) if counts.may_skip => {
                (0..count).try_for_each(|_| source.main.text().map(drop))?;
                keys_count += count as u64;
            }
            Header::Array(_) => {
                let key = key_name(database.into(), &source.main.text()?);
                return Err(format!("{key} has losers of a conflict, which the file would lack; resolve them, or add --skip"));
            }
            // A release without the command keeps no losers.
            Header::Error(why) if why.starts_with("ERR unknown command") => break,
            Header::Error(why) if counts.may_skip => counts.warn(&format!("the losers of conflicts were not counted: {why}")),
            Header::Error(why) => {
                return Err(format!(
                    "the file may lack losers of conflicts, since CONFLICT LIST fails ({why}); allow it, or add --skip"
                ));
            }
            other => return Err(format!("CONFLICT LIST answers {other:?}, which is no list")),
        }
    }
    Ok(keys_count)
}
