//! The bytes of the pins, behind the records of a table of version 3.
//!
//! ```text
//!   pins:   era u64 | count u16, at least 1 | (scope | written u64 | moving u8 | rule now | rule next).., by scope
//!   scope:  0 | key                    1 | place u8                 2 | first partition u16 | last u16
//!   rule:   0 for none                 1 ordered, 2 ranked, 3 zone | only u8 | count u8 | names
//! ```
//!
//! Lives here: writing and reading. Not here: what may stand there (`membership::pins`).

use super::{Reader, put_text};
use crate::membership::pins::{PinRecord, Pins, RECORDS_MAX, Rule, Scope};
use crate::membership::table::{Refusal, Written};
use crate::placement::{Holders, NodeId};

pub(super) fn write(pins: &Pins, output: &mut Vec<u8>) {
    output.extend_from_slice(&pins.era.0.to_le_bytes());
    output.extend_from_slice(&(pins.records.len() as u16).to_le_bytes());
    for record in pins.records.values() {
        match &record.scope {
            Scope::Key(part) => {
                output.push(0);
                put_text(part, output);
            }
            Scope::Database(place) => output.extend_from_slice(&[1, *place]),
            Scope::Partitions(first, last) => {
                output.extend([2].into_iter().chain(first.to_le_bytes()).chain(last.to_le_bytes()))
            }
        }
        output.extend_from_slice(&record.written.0.to_le_bytes());
        output.push(record.is_moving.into());
        write_rule(record.now.as_ref(), output);
        write_rule(record.next.as_ref(), output);
    }
}

fn write_rule(rule: Option<&Rule>, output: &mut Vec<u8>) {
    let Some(rule) = rule else { return output.push(0) };
    let kind = match rule.holders {
        Holders::Ordered(_) => 1,
        Holders::Ranked(_) => 2,
        Holders::Zone(_) => 3,
    };
    let names = rule.names();
    output.extend_from_slice(&[kind, rule.is_only.into(), names.len() as u8]);
    names.iter().for_each(|name| put_text(name, output));
}

pub(super) fn read(reader: &mut Reader<'_>) -> Result<Pins, Refusal> {
    let mut pins = Pins { era: Written(reader.u64()?), ..Pins::default() };
    let count = usize::from(reader.u16()?);
    if !(1..=RECORDS_MAX).contains(&count) {
        return Err(Refusal::Garbled("a number of pins that no table has"));
    }
    for _ in 0..count {
        let scope = match reader.u8()? {
            0 => Scope::Key(reader.text()?.into()),
            1 => Scope::Database(reader.u8()?),
            2 => Scope::Partitions(reader.u16()?, reader.u16()?),
            _ => return Err(NO_PIN),
        };
        if pins.records.last_key_value().is_some_and(|(last, _)| *last >= scope) {
            return Err(Refusal::Garbled("pins out of their order"));
        }
        let (written, is_moving) = (Written(reader.u64()?), read_flag(reader)?);
        let (now, next) = (read_rule(reader)?, read_rule(reader)?);
        pins.records.insert(scope.clone(), PinRecord { scope, now, next, is_moving, written });
    }
    Ok(pins)
}

fn read_rule(reader: &mut Reader<'_>) -> Result<Option<Rule>, Refusal> {
    let kind = reader.u8()?;
    if kind == 0 {
        return Ok(None);
    }
    let (is_only, count) = (read_flag(reader)?, reader.u8()?);
    let names =
        (0..count).map(|_| NodeId::new(reader.text()?).map_err(|_| NO_PIN)).collect::<Result<Vec<NodeId>, Refusal>>()?;
    let holders = match (kind, count) {
        (1, _) => Holders::Ordered(names),
        (2, _) => Holders::Ranked(names),
        (3, 1) => Holders::Zone(names[0].to_string()),
        _ => return Err(NO_PIN),
    };
    Ok(Some(Rule { holders, is_only }))
}

pub(super) fn read_flag(reader: &mut Reader<'_>) -> Result<bool, Refusal> {
    match reader.u8()? {
        flag @ (0 | 1) => Ok(flag == 1),
        _ => Err(NO_PIN),
    }
}

const NO_PIN: Refusal = Refusal::Garbled("a pin that is none");

#[cfg(test)]
mod tests {
    use super::super::{decode, encode};
    use super::*;
    use crate::membership::pins::tests::to;
    use crate::membership::table::tests::{NOW_MS, record, table};
    use crate::membership::table::{State, Table};
    use crate::random::Random;

    /// A table without pins, and the same with a pin of each kind.
    fn samples() -> [Table; 2] {
        let plain = table(&[record("a", State::Normal, NOW_MS)]);
        let mut pinned = plain.clone();
        let ordered = Rule::new(Holders::Ordered(["b", "a"].map(|id| NodeId::new(id).unwrap()).into()), false);
        pinned.ask_pin(Scope::Key("k".into()), Some(ordered), NOW_MS).unwrap();
        pinned.ask_pin(Scope::Database(115), Some(Rule::new(Holders::Zone("eu".into()), true)), NOW_MS).unwrap();
        pinned.ask_pin(Scope::Partitions(100, 4095), to(&["a"], false), NOW_MS).unwrap();
        let [key, database] =
            [Scope::Key("k".into()), Scope::Database(115)].map(|scope| pinned.pins().get(&scope).unwrap().clone());
        assert!(pinned.put_pin(&key.done()) && pinned.put_pin(&PinRecord { is_moving: true, ..database }));
        [plain, pinned]
    }

    /// These bytes lie in data folders, and travel between releases.
    #[test]
    fn version_3_is_version_2_with_the_pins_behind_it() {
        let [plain, pinned] = samples().map(|table| encode(&table));
        assert_eq!((plain[0], pinned[0], &plain[1..]), (2, 3, &pinned[1..plain.len()]));
        let hex: String = pinned[plain.len()..].iter().map(|byte| format!("{byte:02x}")).collect();
        let released = [
            "0000000000000000 0300",
            "00016b 010000505c18a301 00 01000201620161 01000201620161",
            "0173 020000505c18a301 01 00 030101026575",
            "026400ff0f 030000505c18a301 00 00 0200010161",
        ];
        assert_eq!(hex, released.concat().replace(' ', ""));
    }

    #[test]
    #[ignore = "slow"]
    fn cut_and_broken_pins_are_refused_or_other_possible_ones() {
        let ([plain, bytes], mut random) = (samples().map(|table| encode(&table)), Random(4));
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end], NOW_MS).is_err()));
        for _ in 0..3000 {
            let mut broken = bytes.clone();
            broken[plain.len() + random.below((bytes.len() - plain.len()) as u64) as usize] = random.next() as u8;
            if let Ok(table) = decode(&broken, NOW_MS) {
                assert_eq!(encode(&table), broken, "there is one way to write a table");
                assert!(table.pins().live().all(|record| record.scope.buckets(7).len() <= 7));
            }
        }
    }
}
