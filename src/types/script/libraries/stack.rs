//! The stack of a call from Lua, for functions that convert many values: `mlua`'s safe layer costs a protected call for each.
//!
//! A Lua error, also a failed allocation, leaves by `longjmp`. So a function that is given a [`Stack`] keeps no value with a
//! destructor: it writes to the thread's one buffer. It reads tables raw, so no Lua code runs during the call.
//!
//! Lives here: the unsafe calls of Lua's C interface. Not here: any format.

use std::cell::{Cell, UnsafeCell};
use std::ffi::c_int;
use std::fmt::{self, Write};

use arrayvec::ArrayString;
use mlua::{Lua, Table, ffi};

/// Functions by name.
pub(super) type Library = &'static [(&'static str, ffi::lua_CFunction)];

/// Makes a [`Library`] of functions `fn(&Stack, &mut Vec<u8>) -> c_int`, which get an empty buffer and count their results.
macro_rules! functions {
    ($($name:literal => $function:expr),* $(,)?) => {
        &[$(($name, {
            extern "C-unwind" fn entry(state: *mut mlua::ffi::lua_State) -> std::ffi::c_int {
                // SAFETY: only Lua calls it, with the state of the running script.
                unsafe { $crate::types::script::libraries::stack::enter(state, $function) }
            }
            entry
        })),*]
    };
}
pub(super) use functions;

pub(super) fn library(lua: &Lua, functions: Library) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for &(name, function) in functions {
        // SAFETY: `functions!` has made it, so it keeps the rules in the head of this file.
        table.raw_set(name, unsafe { lua.create_c_function(function) }?)?;
    }
    Ok(table)
}

/// # Safety
/// - Lua has called the caller with this state.
pub(super) unsafe fn enter(state: *mut ffi::lua_State, function: fn(&Stack, &mut Vec<u8>) -> c_int) -> c_int {
    // SAFETY: no Lua code runs until the function has ended, so no second reference is made.
    let buffer = unsafe { &mut *BUFFER.with(UnsafeCell::get) };
    buffer.clear();
    function(&Stack { state, output_bytes_max: Cell::new(OUTPUT_BYTES_FREE) }, buffer)
}

/// Frees the buffer if a script has made it long.
pub(super) fn trim_buffer() {
    // SAFETY: it is called between scripts.
    let buffer = unsafe { &mut *BUFFER.with(UnsafeCell::get) };
    if buffer.capacity() > BUFFER_KEPT_BYTES_MAX {
        *buffer = Vec::new();
    }
}

/// Arguments count from 1; a negative index counts from the top. Lua leaves room for 20 values beyond the arguments.
pub(super) struct Stack {
    state: *mut ffi::lua_State,
    output_bytes_max: Cell<usize>,
}

/// A value on the stack. Its bytes are valid while it stays there.
#[derive(Clone, Copy)]
pub(super) enum Item<'s> {
    Nil,
    /// `cjson.null`.
    Null,
    Boolean(bool),
    Number(f64),
    String(&'s [u8]),
    Table,
    /// A function, a coroutine or userdata.
    Other(&'static str),
}

impl Item<'_> {
    pub fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Null => "userdata",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table => "table",
            Self::Other(name) => name,
        }
    }
}

/// Calls a function of Lua's C interface with the state.
macro_rules! lua {
    ($stack:ident.$function:ident($($argument:expr),*)) => {
        // SAFETY: the state is the running one; the libraries pass indices of values that they have seen, and `reserve` room.
        unsafe { ffi::$function($stack.state, $($argument),*) }
    };
}

impl Stack {
    pub fn height(&self) -> c_int {
        lua!(self.lua_gettop())
    }

    pub fn get(&self, index: c_int) -> Item<'_> {
        match lua!(self.lua_type(index)) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => Item::Nil,
            ffi::LUA_TBOOLEAN => Item::Boolean(lua!(self.lua_toboolean(index)) != 0),
            ffi::LUA_TNUMBER => Item::Number(lua!(self.lua_tonumber(index))),
            ffi::LUA_TSTRING => Item::String(self.string(index)),
            ffi::LUA_TTABLE => Item::Table,
            ffi::LUA_TLIGHTUSERDATA if lua!(self.lua_touserdata(index)).is_null() => Item::Null,
            ffi::LUA_TFUNCTION => Item::Other("function"),
            ffi::LUA_TTHREAD => Item::Other("thread"),
            _ => Item::Other("userdata"),
        }
    }

    /// An argument that must be a string or a number.
    pub fn string(&self, argument: c_int) -> &[u8] {
        let mut length = 0;
        let bytes = lua!(self.luaL_checklstring(argument, &mut length));
        // SAFETY: Lua does not move a string, and frees none that is on the stack.
        unsafe { std::slice::from_raw_parts(bytes.cast(), length) }
    }

    /// An argument that must be a number, or a string that reads as one.
    pub fn number(&self, argument: c_int) -> f64 {
        lua!(self.luaL_checknumber(argument))
    }

    pub fn optional_integer(&self, argument: c_int) -> Option<i64> {
        (!matches!(self.get(argument), Item::Nil)).then(|| self.number(argument) as i64)
    }

    pub fn is_number(&self, index: c_int) -> bool {
        lua!(self.lua_isnumber(index)) != 0
    }

    pub fn push(&self, item: Item<'_>) {
        match item {
            Item::Nil | Item::Other(_) => lua!(self.lua_pushnil()),
            Item::Null => lua!(self.lua_pushlightuserdata(std::ptr::null_mut())),
            Item::Boolean(flag) => lua!(self.lua_pushboolean(flag.into())),
            Item::Number(number) => lua!(self.lua_pushnumber(number)),
            Item::String(bytes) => _ = lua!(self.lua_pushlstring(bytes.as_ptr().cast(), bytes.len())),
            Item::Table => lua!(self.lua_createtable(0, 0)),
        }
    }

    /// Pushes the function's only result.
    pub fn result(&self, item: Item<'_>) -> c_int {
        self.push(item);
        1
    }

    pub fn push_copy(&self, index: c_int) {
        lua!(self.lua_pushvalue(index));
    }

    pub fn pop(&self, count: c_int) {
        lua!(self.lua_pop(count));
    }

    /// Moves the top value down to this index.
    pub fn insert(&self, index: c_int) {
        lua!(self.lua_insert(index));
    }

    /// Makes room for so many more values. False at the limit of 8,000.
    #[must_use]
    pub fn reserve(&self, count: c_int) -> bool {
        lua!(self.lua_checkstack(count)) != 0
    }

    /// Pushes an element of the table on top.
    pub fn push_element(&self, place: usize) {
        lua!(self.lua_rawgeti(-1, place as _));
    }

    /// Pops a value into a place of the table below it.
    pub fn set_element(&self, place: usize) {
        lua!(self.lua_rawseti(-2, place as _));
    }

    /// Pops a key and a value into the table below them.
    pub fn set_field(&self) {
        lua!(self.lua_rawset(-3));
    }

    /// Calls `visit` for each pair of the table on top, with the key at -2 and the value at -1.
    pub fn each_pair(&self, mut visit: impl FnMut()) {
        self.push(Item::Nil);
        while lua!(self.lua_next(-2)) != 0 {
            visit();
            self.pop(1);
        }
    }

    /// The number of pairs of the table on top, and its highest key if all keys are places in an array.
    pub fn shape(&self) -> (usize, Option<usize>) {
        let (mut count, mut highest) = (0, Some(0));
        self.each_pair(|| {
            count += 1;
            highest = match self.get(-2) {
                Item::Number(key) if key >= 1.0 && key.fract() == 0.0 => highest.map(|highest| (key as usize).max(highest)),
                _ => None,
            };
        });
        (count, highest)
    }

    /// Ends the script before its output grows to so many bytes, if that is out of proportion to the script's memory: a few tables
    /// that share their parts can stand for terabytes.
    pub fn admit_output(&self, bytes: usize) {
        if bytes > self.output_bytes_max.get() {
            let used_bytes = lua!(self.lua_gc(ffi::LUA_GCCOUNT, 0)) as usize * 1024;
            self.output_bytes_max.set(OUTPUT_BYTES_FREE + 2 * used_bytes);
            if bytes > self.output_bytes_max.get() {
                self.fail(format_args!("not enough memory"));
            }
        }
    }

    /// Raises an error, with the script's line in front.
    pub fn fail(&self, text: fmt::Arguments<'_>) -> ! {
        let text = short(text);
        // SAFETY: the text ends with a zero, and no frame down to Lua's holds a value with a destructor.
        unsafe { ffi::luaL_error(self.state, c"%s".as_ptr(), text.as_ptr()) };
        unreachable!("luaL_error does not return")
    }

    /// Raises an error that names an argument and the function.
    pub fn refuse(&self, argument: c_int, text: fmt::Arguments<'_>) -> ! {
        let text = short(text);
        lua!(self.luaL_argerror(argument, text.as_ptr().cast()));
        unreachable!("luaL_argerror does not return")
    }
}

/// A message for C, without an allocation.
fn short(text: fmt::Arguments<'_>) -> ArrayString<160> {
    let mut short = ArrayString::new();
    _ = short.write_fmt(text);
    if short.is_full() {
        short.pop();
    }
    short.push('\0');
    short
}

thread_local! {
    static BUFFER: UnsafeCell<Vec<u8>> = const { UnsafeCell::new(Vec::new()) };
}

/// Deepest nesting that is converted. Each level takes frames of the thread's stack.
pub(super) const DEPTH_MAX: usize = 1000;
/// Output that any script may make, in bytes.
const OUTPUT_BYTES_FREE: usize = 16 << 20;
/// Longest buffer that is kept for the next script, in bytes.
const BUFFER_KEPT_BYTES_MAX: usize = 64 << 10;
