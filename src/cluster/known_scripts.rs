//! Sends the text of a script over a link once, and its SHA from then on.
//!
//! ```text
//!   abridged value:  | count 2 B | offset 4 B | SHA 40 B | .. | the command's value without these texts |
//! ```
//!
//! A forwarded command always has its scripts' texts, because its coordinator may not know them. The receiver puts them back at once, at
//! these offsets of the shortened value, so nothing behind this module sees a SHA. If it has forgotten a script, it rejects the command
//! unexecuted, and the sender's next try has the texts.
//!
//! Lives here: both conversions. Not here: the rejection (`inbound`), the table of scripts (`call::scripts`).

use super::links::{LinkId, Links};
use crate::call::batch;
use crate::call::scripts::{Sha, Source};
use crate::call::words::with_words;
use crate::command::{Call, Value};
use crate::engine::Engine;
use crate::limits::HELD_BYTES_MAX;
use crate::peer::frame;

/// A text that is left out of a value.
struct Omission {
    /// Its offset in the whole value.
    offset: usize,
    bytes: usize,
    sha: Sha,
}

/// Whether a command may have a script that is worth abridging.
#[inline]
pub(super) fn may_abridge(call: Call, value: Value<'_>) -> bool {
    (call.number == Call::EXEC || call.has_more_keys) && (TEXT_BYTES_MIN..=HELD_BYTES_MAX).contains(&value.len())
}

/// Returns a command's value without the texts that have crossed this link; `None` if it has none. Notes that the others cross it now.
pub(super) fn abridge(engine: &Engine, links: &mut Links, link: LinkId, meta: &[u8], value: Value<'_>) -> Option<Vec<u8>> {
    let call = frame::call_of(meta).filter(|&call| may_abridge(call, value))?;
    let (sent, value, registry) = (links.sent_scripts(link)?, value.joined(), engine.registry());
    if sent.len() >= SENT_COUNT_MAX {
        sent.clear();
    }
    let (mut omissions, mut new_ids) = (Vec::new(), Vec::new());
    let mut look = |(call, words): (Call, &[u8])| {
        // The words of a line are not slices of the value.
        registry.spec(call.number).filter(|spec| matches!(spec.name, "eval" | "eval_ro") && !call.is_line)?;
        with_words(words, false, |words| {
            let text = *words.get(1).filter(|text| text.len() >= TEXT_BYTES_MIN)?;
            let (id, sha) = engine.scripts().with(registry, Source::Text(text), |script| (script.id, script.sha)).ok()?;
            match sent.contains(&id) {
                true => {
                    omissions.push(Omission { offset: text.as_ptr().addr() - value.as_ptr().addr(), bytes: text.len(), sha })
                }
                false => new_ids.push(id),
            }
            Some(())
        })
    };
    match call.number {
        Call::EXEC => batch::calls(&value).for_each(|one| _ = look(one)),
        _ => _ = look((call, &value)),
    }
    sent.extend(new_ids);
    (!omissions.is_empty()).then(|| write(&value, &omissions))
}

fn write(value: &[u8], omissions: &[Omission]) -> Vec<u8> {
    let (mut output, mut rest, mut end) = (Vec::from((omissions.len() as u16).to_le_bytes()), Vec::new(), 0);
    for Omission { offset, bytes, sha } in omissions {
        rest.extend_from_slice(&value[end..*offset]);
        output.extend_from_slice(&(rest.len() as u32).to_le_bytes());
        output.extend_from_slice(sha);
        end = offset + bytes;
    }
    [&output, &rest, &value[end..]].concat()
}

/// Returns the whole value of an abridged one. `None` if a script is unknown here, or the value is malformed.
pub(super) fn restore(engine: &Engine, abridged: &[u8]) -> Option<Vec<u8>> {
    let (scripts, registry) = (engine.scripts(), engine.registry());
    read(abridged, |sha, value| scripts.with(registry, Source::Sha(sha), |script| value.extend_from_slice(&script.text)).ok())
}

fn read(abridged: &[u8], mut append_text: impl FnMut(&[u8], &mut Vec<u8>) -> Option<()>) -> Option<Vec<u8>> {
    let (count, rest) = abridged.split_first_chunk()?;
    let (entries, rest) = rest.split_at_checked(usize::from(u16::from_le_bytes(*count)) * ENTRY_BYTES)?;
    let (mut value, mut end) = (Vec::new(), 0);
    for entry in entries.chunks(ENTRY_BYTES) {
        let (offset, sha) = entry.split_first_chunk()?;
        let offset = u32::from_le_bytes(*offset) as usize;
        value.extend_from_slice(rest.get(end..offset)?);
        append_text(sha, &mut value).filter(|()| value.len() <= HELD_BYTES_MAX)?;
        end = offset;
    }
    value.extend_from_slice(&rest[end..]);
    Some(value)
}

const ENTRY_BYTES: usize = 4 + size_of::<Sha>();
/// A shorter text costs less than the frame of its own that an abridged command takes.
const TEXT_BYTES_MIN: usize = 256;
const _: () = assert!(HELD_BYTES_MAX / TEXT_BYTES_MIN <= u16::MAX as usize);
/// The other node keeps only 500 scripts that `EVAL` has brought.
const SENT_COUNT_MAX: usize = 500;

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of later releases must read these bytes.
    #[test]
    fn a_value_is_restored_from_its_released_bytes_and_from_no_part_of_their_table() {
        let omissions = [Omission { offset: 1, bytes: 2, sha: [b'x'; 40] }, Omission { offset: 5, bytes: 2, sha: [b'y'; 40] }];
        let abridged = write(b"axxbcyyd", &omissions);
        assert_eq!(abridged, [&[2, 0, 1, 0, 0, 0][..], &[b'x'; 40], &[3, 0, 0, 0], &[b'y'; 40], b"abcd"].concat());
        let append = |sha: &[u8], value: &mut Vec<u8>| {
            value.extend_from_slice(&sha[..2]);
            Some(())
        };
        assert_eq!(read(&abridged, append).unwrap(), b"axxbcyyd");
        assert!((0..abridged.len() - 1).all(|end| read(&abridged[..end], append).is_none()));
        assert_eq!(read(&abridged, |_, _| None), None);
    }
}
