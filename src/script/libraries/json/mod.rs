//! Implements the library `cjson`, which converts between Lua values and JSON, with the interface of Lua CJSON 2.1.
//!
//! `cjson.new()` makes a table with the same functions and its own settings, which lie in a Lua table that is the functions' upvalue.
//!
//! Lives here: its functions and settings. Not here: the conversions to JSON (`encode`) and from JSON (`decode`).

mod decode;
mod encode;

use std::cell::Cell;
use std::ffi::c_int;
use std::ops::RangeInclusive;

use super::Library;
use crate::script::stack::{DEPTH_MAX, Item, Stack, functions};

pub(super) const FUNCTIONS: Library = functions![
    "encode" => |stack, output| encode::encode(stack, settings(stack), output),
    "decode" => |stack, buffer| decode::decode(stack, settings(stack), buffer),
    "encode_sparse_array" => |stack, _| configure(stack, 3, |settings| {
        switch(stack, &SWITCH[..2], &mut settings.sparse_as_object);
        integer(stack, 2, 0..=INTEGER_MAX, &mut settings.sparse_ratio);
        integer(stack, 3, 0..=INTEGER_MAX, &mut settings.sparse_safe);
    }),
    "encode_max_depth" => |stack, _| configure(stack, 1, |settings| integer(stack, 1, 1..=INTEGER_MAX, &mut settings.encode_depth)),
    "decode_max_depth" => |stack, _| configure(stack, 1, |settings| integer(stack, 1, 1..=INTEGER_MAX, &mut settings.decode_depth)),
    "encode_number_precision" => |stack, _| configure(stack, 1, |settings| integer(stack, 1, 1..=14, &mut settings.precision)),
    "encode_keep_buffer" => |stack, _| configure(stack, 1, |settings| switch(stack, &SWITCH[..2], &mut settings.keeps_buffer)),
    "encode_invalid_numbers" => |stack, _| configure(stack, 1, |settings| switch(stack, &SWITCH, &mut settings.encodes_invalid)),
    "decode_invalid_numbers" => |stack, _| configure(stack, 1, |settings| switch(stack, &SWITCH[..2], &mut settings.decodes_invalid)),
    "decode_array_with_array_mt" => |stack, _| configure(stack, 1, |settings| switch(stack, &SWITCH[..2], &mut settings.marks_arrays)),
    "new" => |stack, _| new(stack),
];

pub(super) const CONSTANTS: &[(&str, Item<'static>)] =
    &[("null", Item::Null), ("_NAME", Item::String(b"cjson")), ("_VERSION", Item::String(b"2.1.0"))];

#[derive(Clone, Copy, PartialEq)]
enum Switch {
    Off,
    On,
    /// Infinity and NaN are written as `null`.
    Null,
}

/// The settings of `cjson`. A change applies until the script that made it ends.
#[derive(Clone, Copy)]
struct Settings {
    /// An array is too sparse if its highest index is above `sparse_safe`, and above `sparse_ratio` times its number of elements.
    sparse_as_object: Switch,
    sparse_ratio: usize,
    sparse_safe: usize,
    encode_depth: usize,
    decode_depth: usize,
    /// Significant digits.
    precision: usize,
    /// This setting is only reported, and has no effect.
    keeps_buffer: Switch,
    encodes_invalid: Switch,
    decodes_invalid: Switch,
    /// Decoded arrays get a metatable with `ARRAY_MARK`, so that an empty one is encoded as an array again.
    marks_arrays: Switch,
}

impl Settings {
    /// The settings of the running function's library.
    fn load(stack: &Stack) -> Self {
        stack.push_upvalue(1);
        let settings = if matches!(stack.get(-1), Item::Table) { Self::read(stack) } else { SETTINGS.get() };
        stack.pop(1);
        settings
    }

    fn store(self, stack: &Stack) {
        stack.push_upvalue(1);
        if matches!(stack.get(-1), Item::Table) {
            self.write(stack)
        } else {
            SETTINGS.set(self)
        }
        stack.pop(1);
    }

    /// Reads the table on top, which `write` has filled.
    fn read(stack: &Stack) -> Self {
        let (mut settings, mut place) = (DEFAULTS, 0);
        let mut next = || {
            place += 1;
            stack.push_element(place);
            let number = stack.number(-1) as usize;
            stack.pop(1);
            number
        };
        settings.numbers().into_iter().for_each(|number| *number = next());
        settings.switches().into_iter().for_each(|switch| *switch = SWITCH[next()].1);
        settings
    }

    fn write(mut self, stack: &Stack) {
        let (numbers, switches) = (self.numbers().map(|number| *number), self.switches().map(|switch| *switch as usize));
        for (index, number) in numbers.into_iter().chain(switches).enumerate() {
            stack.push(Item::Number(number as f64));
            stack.set_element(index + 1);
        }
    }

    fn numbers(&mut self) -> [&mut usize; 5] {
        [&mut self.sparse_ratio, &mut self.sparse_safe, &mut self.encode_depth, &mut self.decode_depth, &mut self.precision]
    }

    fn switches(&mut self) -> [&mut Switch; 5] {
        let Self { sparse_as_object, keeps_buffer, encodes_invalid, decodes_invalid, marks_arrays, .. } = self;
        [sparse_as_object, keeps_buffer, encodes_invalid, decodes_invalid, marks_arrays]
    }
}

/// Pushes a new library with the default settings.
fn new(stack: &Stack) -> c_int {
    stack.push(Item::Table);
    DEFAULTS.write(stack);
    stack.push_table(0, FUNCTIONS.len() + CONSTANTS.len());
    for (name, function) in FUNCTIONS {
        stack.push_copy(-2);
        stack.push_function(*function, 1);
        stack.set_named(name);
    }
    for (name, item) in CONSTANTS {
        stack.push(*item);
        stack.set_named(name);
    }
    1
}

pub(super) fn reset() {
    SETTINGS.set(DEFAULTS);
}

/// Returns the settings for a conversion, and checks that the call has exactly one argument.
fn settings(stack: &Stack) -> Settings {
    if stack.height() != 1 {
        stack.refuse(1, format_args!("expected 1 argument"));
    }
    Settings::load(stack)
}

/// Runs `change`, which pushes the new values of `count` settings.
fn configure(stack: &Stack, count: c_int, change: impl FnOnce(&mut Settings)) -> c_int {
    if stack.height() > count {
        stack.refuse(count + 1, format_args!("found too many arguments"));
    }
    (stack.height()..count).for_each(|_| stack.push(Item::Nil));
    let mut settings = Settings::load(stack);
    change(&mut settings);
    settings.store(stack);
    count
}

fn integer(stack: &Stack, argument: c_int, bounds: RangeInclusive<usize>, setting: &mut usize) {
    if let Some(number) = stack.optional_integer(argument) {
        *setting = usize::try_from(number).ok().filter(|number| bounds.contains(number)).unwrap_or_else(|| {
            stack.refuse(1, format_args!("expected integer between {} and {}", bounds.start(), bounds.end()))
        });
    }
    stack.push(Item::Number(*setting as f64));
}

fn switch(stack: &Stack, choices: &[(&[u8], Switch)], setting: &mut Switch) {
    match stack.get(1) {
        Item::Nil => {}
        Item::Boolean(is_on) => *setting = if is_on { Switch::On } else { Switch::Off },
        _ => {
            let word = stack.string(1);
            let Some(&(_, choice)) = choices.iter().find(|(name, _)| *name == word) else {
                stack.refuse(1, format_args!("invalid option '{}'", word.escape_ascii()))
            };
            *setting = choice;
        }
    }
    stack.push(if *setting == Switch::Null { Item::String(b"null") } else { Item::Boolean(*setting == Switch::On) });
}

thread_local! {
    static SETTINGS: Cell<Settings> = const { Cell::new(DEFAULTS) };
}

const DEFAULTS: Settings = Settings {
    sparse_as_object: Switch::Off,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_depth: DEPTH_MAX,
    decode_depth: DEPTH_MAX,
    precision: 14,
    keeps_buffer: Switch::On,
    encodes_invalid: Switch::Off,
    decodes_invalid: Switch::On,
    marks_arrays: Switch::Off,
};
/// The field of a metatable that makes a table an array, whatever its keys are.
const ARRAY_MARK: &str = "__is_cjson_array";
/// In the order of [`Switch`].
const SWITCH: [(&[u8], Switch); 3] = [(b"off", Switch::Off), (b"on", Switch::On), (b"null", Switch::Null)];
const INTEGER_MAX: usize = i32::MAX as usize;
/// The letters that may follow a backslash, and the bytes that they stand for.
const ESCAPES: [(u8, u8); 8] =
    [(b'"', b'"'), (b'\\', b'\\'), (b'/', b'/'), (b'b', 8), (b't', b'\t'), (b'n', b'\n'), (b'f', 12), (b'r', b'\r')];
