//! Implements `cjson.encode`. A table whose keys are all positive integers is an array. Any other table, or an empty one, is an
//! object, unless its metatable marks it as an array.
//!
//! Lives here: the conversion of values to text. Not here: the settings (`json`).

use std::ffi::c_int;
use std::fmt::Write as _;
use std::io::Write as _;

use arrayvec::ArrayString;

use super::{ARRAY_MARK, Settings, Switch};
use crate::script::stack::{DEPTH_MAX, Item, Stack};
use crate::script::watchdog;

pub(super) fn encode(stack: &Stack, settings: Settings, output: &mut Vec<u8>) -> c_int {
    Encoder { stack, settings, output }.value(0);
    stack.result(Item::String(output))
}

struct Encoder<'e> {
    stack: &'e Stack,
    settings: Settings,
    output: &'e mut Vec<u8>,
}

impl Encoder<'_> {
    /// Writes the value on top.
    fn value(&mut self, depth: usize) {
        self.stack.admit_output(self.output.len());
        match self.stack.get(-1) {
            Item::Nil | Item::Null => self.output.extend_from_slice(b"null"),
            Item::Boolean(flag) => self.output.extend_from_slice(if flag { b"true" } else { b"false" }),
            Item::Number(number) => self.number(number),
            Item::String(bytes) => string(bytes, self.output),
            Item::Table => self.table(depth + 1),
            item @ Item::Other(_) => self.refuse(item, "type not supported"),
        }
    }

    fn table(&mut self, depth: usize) {
        let Settings { encode_depth, sparse_as_object, sparse_ratio, sparse_safe, .. } = self.settings;
        if depth > encode_depth.min(DEPTH_MAX) || !self.stack.reserve(3) {
            self.stack.fail(format_args!("Cannot serialise, excessive nesting ({depth})"));
        }
        if self.is_marked_array() {
            return self.array(self.stack.length_of_table(-1) as usize, depth);
        }
        match self.stack.shape() {
            (count, Some(highest)) if sparse_ratio > 0 && highest > sparse_safe.max(count * sparse_ratio) => {
                if sparse_as_object == Switch::Off {
                    self.refuse(Item::Table, "excessively sparse array");
                }
                self.object(depth);
            }
            (_, Some(highest @ 1..)) => self.array(highest, depth),
            _ => self.object(depth),
        }
    }

    fn is_marked_array(&self) -> bool {
        if !self.stack.push_metatable(-1) {
            return false;
        }
        self.stack.push_field(self.stack.height(), ARRAY_MARK);
        let is_marked = self.stack.is_true(-1);
        self.stack.pop(2);
        // `shape`, which charges for other tables, is not called.
        watchdog::spend(self.stack, 16 + self.stack.length_of_table(-1) as usize);
        is_marked
    }

    fn array(&mut self, length: usize, depth: usize) {
        self.output.push(b'[');
        for place in 1..=length {
            self.output.extend((place > 1).then_some(b','));
            self.stack.push_element(place);
            self.value(depth);
            self.stack.pop(1);
        }
        self.output.push(b']');
    }

    fn object(&mut self, depth: usize) {
        self.output.push(b'{');
        let start = self.output.len();
        self.stack.each_pair(|| {
            self.output.extend((self.output.len() > start).then_some(b','));
            match self.stack.get(-2) {
                Item::String(key) => string(key, self.output),
                Item::Number(key) => {
                    self.output.push(b'"');
                    self.number(key);
                    self.output.push(b'"');
                }
                key => self.refuse(key, "table key must be a number or string"),
            }
            self.output.push(b':');
            self.value(depth);
        });
        self.output.push(b'}');
    }

    fn number(&mut self, number: f64) {
        let invalid: &[u8] = match self.settings.encodes_invalid {
            _ if number.is_finite() => return print_general(number, self.settings.precision, self.output),
            Switch::Off => self.refuse(Item::Number(number), "must not be NaN or Inf"),
            Switch::Null => b"null",
            Switch::On if number.is_nan() => b"nan",
            Switch::On if number < 0.0 => b"-inf",
            Switch::On => b"inf",
        };
        self.output.extend_from_slice(invalid);
    }

    fn refuse(&self, item: Item<'_>, reason: &str) -> ! {
        self.stack.fail(format_args!("Cannot serialise {}: {reason}", item.type_name()))
    }
}

fn string(mut bytes: &[u8], output: &mut Vec<u8>) {
    output.push(b'"');
    while let Some(at) = bytes.iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'/' | b'\\' | 0x7f)) {
        output.extend_from_slice(&bytes[..at]);
        match super::ESCAPES.iter().find(|(_, byte)| *byte == bytes[at]) {
            Some(&(letter, _)) => output.extend_from_slice(&[b'\\', letter]),
            None => _ = write!(output, "\\u{:04x}", bytes[at]),
        }
        bytes = &bytes[at + 1..];
    }
    output.extend_from_slice(bytes);
    output.push(b'"');
}

/// Prints a finite number as C's `%.*g` does, with 1 to 14 digits.
fn print_general(number: f64, digits: usize, output: &mut Vec<u8>) {
    if number.fract() == 0.0 && number != 0.0 && number.abs() < 10u64.pow(digits as u32) as f64 {
        return output.extend_from_slice(itoa::Buffer::new().format(number as i64).as_bytes());
    }
    fn trimmed(text: &str) -> &str {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
    }
    let mut text = ArrayString::<32>::new();
    _ = write!(text, "{number:.*e}", digits - 1);
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    if (-4..digits as i32).contains(&exponent) {
        text.clear();
        _ = write!(text, "{number:.*}", (digits as i32 - 1 - exponent) as usize);
        output.extend_from_slice(trimmed(&text).as_bytes());
    } else {
        _ = write!(output, "{}e{exponent:+03}", trimmed(mantissa));
    }
}
