//! The bytes of the settings, at the end of a table of version 4.
//!
//! ```text
//!   settings: count u16, at least 1 | (name | written u64 | value's bytes u16 | value).., by name
//! ```
//!
//! Lives here: writing and reading. Not here: what may stand there (`membership::settings`).

use super::{Reader, put_text};
use crate::membership::settings::{SETTINGS_MAX, Setting, Settings};
use crate::membership::table::{Refusal, Written};

pub(super) fn write(settings: &Settings, output: &mut Vec<u8>) {
    output.extend_from_slice(&(settings.0.len() as u16).to_le_bytes());
    for (name, Setting { written, value }) in &settings.0 {
        put_text(name, output);
        output.extend_from_slice(&written.0.to_le_bytes());
        output.extend_from_slice(&(value.len() as u16).to_le_bytes());
        output.extend_from_slice(value.as_bytes());
    }
}

pub(super) fn read(reader: &mut Reader<'_>) -> Result<Settings, Refusal> {
    let (mut settings, count) = (Settings::default(), usize::from(reader.u16()?));
    if !(1..=SETTINGS_MAX).contains(&count) {
        return Err(Refusal::Garbled("a number of settings that no table has"));
    }
    for _ in 0..count {
        let (name, written, value_bytes) = (reader.text()?, Written(reader.u64()?), reader.u16()?);
        let value =
            str::from_utf8(reader.take(value_bytes.into())?).map_err(|_| Refusal::Garbled("a value that is no text"))?;
        if settings.0.last_key_value().is_some_and(|(last, _)| last.as_str() >= name) {
            return Err(Refusal::Garbled("settings out of their order"));
        }
        settings.0.insert(name.into(), Setting { written, value: value.into() });
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::super::{decode, encode};
    use crate::membership::table::State;
    use crate::membership::table::tests::{NOW_MS, record, table};

    /// These bytes lie in data folders, and travel between releases.
    #[test]
    fn version_4_is_version_2_with_the_settings_behind_it() {
        let plain = table(&[record("a", State::Normal, NOW_MS)]);
        let mut set = plain.clone();
        set.set("minority", "serve", NOW_MS).unwrap();
        set.set("conflicts", "", NOW_MS).unwrap();
        let (plain, bytes) = (encode(&plain), encode(&set));
        assert_eq!((bytes[0], &bytes[1..plain.len()]), (4, &plain[1..]));
        let released =
            b"\0\x02\0\x09conflicts\x02\0\0\x50\x5c\x18\xa3\x01\0\0\x08minority\x01\0\0\x50\x5c\x18\xa3\x01\x05\0serve";
        assert_eq!(&bytes[plain.len()..], released);
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end], NOW_MS).is_err()));
        for (place, byte) in (plain.len()..bytes.len()).flat_map(|place| [0, 1, 32, 255].map(|byte| (place, byte))) {
            let mut broken = bytes.clone();
            broken[place] = byte;
            assert!(decode(&broken, NOW_MS).ok().is_none_or(|table| encode(&table) == broken), "one way to write a table");
        }
        assert!(set.set("minority", "a\nb", NOW_MS).is_err() && encode(&set) == bytes);
    }
}
