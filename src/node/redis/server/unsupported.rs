//! Answers commands about unsupported features like a Redis server that does not use them, because tools probe for them first.
//!
//! Lives here: the replies about functions, modules and replicas. Not here: the commands' definitions
//! (`call::builtin::unsupported`, `call::builtin`).

use crate::call::Answer;
use crate::call::builtin::query::Absent;
use crate::call::builtin::unsupported::NO_REPLICATION;
use crate::node::redis::Done;
use crate::runtime::connection::redis::identity::shown;

/// Answers a command. `words` has the command's name and all its arguments.
pub(crate) fn answer(query: Absent, words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    match query {
        Absent::Refused(line) => return Err(line.into()),
        Absent::ReplicaOf if words[1].eq_ignore_ascii_case(b"no") && words[2].eq_ignore_ascii_case(b"one") => answer.ok(),
        Absent::ReplicaOf => return Err(NO_REPLICATION.into()),
        Absent::Ignored => answer.ok(),
        Absent::ModuleList => answer.array(0),
        Absent::FunctionDump => answer.bulk(NO_LIBRARIES),
        Absent::FunctionStats => {
            answer.map(2);
            answer.bulk(b"running_script");
            answer.null();
            for (name, pairs) in [("engines", 1), ("LUA", 2)] {
                answer.bulk(name.as_bytes());
                answer.map(pairs);
            }
            for name in ["libraries_count", "functions_count"] {
                answer.bulk(name.as_bytes());
                answer.integer(0);
            }
        }
    }
    Ok(())
}

/// A `DUMP` payload without a body: version 11, and its CRC-64.
const NO_LIBRARIES: &[u8] = b"\x0b\x00\x34\x44\xe1\x33\xf2\xe0\x4b\x53";

/// `FUNCTION FLUSH [ASYNC|SYNC]`.
pub(crate) fn flush_functions(words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    match words {
        [] => answer.ok(),
        [mode] if mode.eq_ignore_ascii_case(b"async") || mode.eq_ignore_ascii_case(b"sync") => answer.ok(),
        _ => return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".into()),
    }
    Ok(())
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`.
pub(crate) fn list_functions(words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let mut words = words.iter();
    while let Some(word) = words.next() {
        if word.eq_ignore_ascii_case(b"libraryname") {
            words.next().ok_or("ERR library name argument was not given")?;
        } else if !word.eq_ignore_ascii_case(b"withcode") {
            return Err(format!("ERR Unknown argument {}", shown(word)));
        }
    }
    answer.array(0);
    Ok(())
}
