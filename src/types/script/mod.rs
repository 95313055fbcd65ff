//! Lua scripts.
//!
//! Lives here: the rows. Not here: where values lie (`engine`).

use mlua::{Lua, Value, Variadic};

use crate::call::definition::{Definition, Group};
use crate::call::movable::Movable;
use crate::call::query::{Query, Script};
use crate::call::scripts::{Request, Step};
use crate::call::{Answer, Done, Fault, Protocol, Work, flag};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[Definition] = &[
    runs("eval", WRITES).syntax("script numkeys [key]... [arg]...").doc("2.6.0", "Runs a Lua script."),
    runs("evalsha", WRITES).syntax("sha1 numkeys [key]... [arg]...").doc("2.6.0", "Runs a known script."),
    runs("eval_ro", READS).syntax("script numkeys [key]... [arg]...").doc("7.0.0", "Runs a Lua script that only reads."),
    runs("evalsha_ro", READS).syntax("sha1 numkeys [key]... [arg]...").doc("7.0.0", "Runs a known script that only reads."),
    Group::Scripting.container("script")
        .doc("2.6.0", "About Lua scripts."),
    Group::Scripting.query("script|exists", -3, flag::NOSCRIPT, Query::Script(Script::Exists))
        .tips("request_policy:all_shards response_policy:agg_logical_and")
        .syntax("sha1...").doc("2.6.0", "Shows which scripts are known."),
    Group::Scripting.query("script|flush", -2, flag::NOSCRIPT, Query::Script(Script::Flush))
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .syntax("[ASYNC|SYNC]").doc("2.6.0", "Forgets all scripts."),
    Group::Scripting.query("script|help", 2, flag::LOADING | flag::STALE, Query::Help)
        .doc("5.0.0", "Shows the subcommands."),
    Group::Scripting.query("script|kill", 2, flag::NOSCRIPT | flag::ALLOW_BUSY, Query::Script(Script::Kill))
        .tips("request_policy:all_shards response_policy:one_succeeded")
        .doc("2.6.0", "Ends the scripts that take long and have not written."),
    Group::Scripting.query("script|load", 3, flag::NOSCRIPT | flag::STALE, Query::Script(Script::Load))
        .tips("request_policy:all_nodes response_policy:all_succeeded")
        .syntax("script").doc("2.6.0", "Makes a script known, and shows its SHA-1."),
];

const WRITES: u32 = flag::NOSCRIPT | flag::STALE;
const READS: u32 = flag::READONLY | flag::NOSCRIPT | flag::STALE;

const fn runs(name: &'static str, flags: u32) -> Definition {
    let uses = if flags & flag::READONLY != 0 { "RO access" } else { "RW access update" };
    Group::Scripting.command(name, -3, flags, eval).movable_keys(Movable::Script, uses)
}

/// Whether a text is a script.
pub(crate) fn check(_: &[u8]) -> Result<(), String> {
    Ok(())
}

fn eval(work: &mut Work<'_>, words: &[&[u8]]) -> Result<Done, Fault> {
    let request = Request::of(words)?;
    let Work { keys, answer, now, random, events, registry } = work;
    let host = keys.host().ok_or(Fault::Line("ERR scripts cannot run here"))?;
    let script = host.scripts().with(registry, request.source, Clone::clone)?;
    let lua = Lua::new();
    let result = lua.scope(|scope| {
        let call = scope.create_function_mut(|lua, words: Variadic<mlua::LuaString>| {
            let words: Vec<Vec<u8>> = words.iter().map(|word| word.as_bytes().to_vec()).collect();
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            let number = words.first().and_then(|name| registry.find(&String::from_utf8_lossy(name).to_lowercase()));
            let number = number.ok_or(mlua::Error::runtime("Unknown Redis command called from script"))?;
            let step =
                Step { number, spec: &registry.specs()[usize::from(number)], words: &words, selected: None, must_go_on: true };
            let mut bytes = Vec::new();
            let done = match step.spec.flags & flag::SERVER {
                0 if host.forward(&step, &mut Answer::new(&mut bytes, Protocol::Resp2)) == Ok(true) => Ok(Done::Answered),
                0 => host.execute(&step, &mut |keys| {
                    let (answer, events) = (Answer::new(&mut bytes, Protocol::Resp2), events.as_deref_mut());
                    (step.spec.run)(&mut Work { keys, answer, now: *now, random, events, registry }, &words)
                }),
                _ => host.ask(&step, &mut Answer::new(&mut bytes, Protocol::Resp2)).map(|()| Done::Answered),
            };
            done.map_err(|fault| mlua::Error::runtime(format!("{fault:?}")))?;
            read(lua, &mut &bytes[..])
        })?;
        lua.globals().set("redis", lua.create_table_from([("call", call)])?)?;
        for (name, words) in [("KEYS", request.keys), ("ARGV", request.arguments)] {
            lua.globals().set(name, words.iter().map(|word| lua.create_string(word)).collect::<Result<Vec<_>, _>>()?)?;
        }
        lua.load(&*script.text).call::<Value>(())
    });
    write(&result.map_err(|error| Fault::Text(format!("ERR {error}").replace('\n', " ")))?, answer);
    Ok(Done::Answered)
}

fn read(lua: &Lua, bytes: &mut &[u8]) -> mlua::Result<Value> {
    let Some(end) = memchr::memchr(b'\r', bytes) else { return Ok(Value::Boolean(false)) };
    let (line, rest) = (&bytes[..end], &bytes[end + 2..]);
    *bytes = rest;
    Ok(match (line[0], crate::call::parse_integer(&line[1..]).unwrap_or(0)) {
        (b':', number) => Value::Number(number as f64),
        (_, -1) => Value::Boolean(false),
        (b'$', length) => {
            *bytes = &rest[length as usize + 2..];
            Value::String(lua.create_string(&rest[..length as usize])?)
        }
        (b'*', count) => {
            Value::Table(lua.create_sequence_from((0..count).map(|_| read(lua, bytes)).collect::<Result<Vec<_>, _>>()?)?)
        }
        _ => Value::Table(lua.create_table_from([("ok", lua.create_string(&line[1..])?)])?),
    })
}

fn write(value: &Value, answer: &mut Answer<'_>) {
    match value {
        Value::Integer(number) => answer.integer(*number),
        Value::Number(number) => answer.integer(*number as i64),
        Value::Boolean(true) => answer.integer(1),
        Value::String(text) => answer.bulk(&text.as_bytes()),
        Value::Table(table) => match table.get::<String>("ok") {
            Ok(status) => answer.simple(&status),
            Err(_) => {
                answer.array(table.sequence_values::<Value>().count());
                table.sequence_values().flatten().for_each(|value| write(&value, answer));
            }
        },
        _ => answer.null(),
    }
}
