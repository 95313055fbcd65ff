//! Commands about features that a node lacks, answered as by a Redis that does not use them: tools ask before they begin.
//!
//! Lives here: `FUNCTION FLUSH`, `FUNCTION LIST` and `WAITAOF`. Not here: their rows (`call::server`).

use crate::call::{Answer, parse_integer};
use crate::node::redis::{Done, NO_INTEGER};
use crate::runtime::client::shown;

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

/// `WAITAOF numlocal numreplicas timeout`: answered at once, for no node will ever have the write on a disk.
pub(crate) fn wait_for_disks(words: &[&[u8]], answer: &mut Answer<'_>) -> Done {
    let number = |word: &&[u8]| parse_integer(word).filter(|number| *number >= 0).ok_or(NO_INTEGER);
    let numbers: Vec<i64> = words.iter().map(number).collect::<Result<_, _>>()?;
    if numbers[0] > 0 {
        return Err("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.".into());
    }
    answer.array(2);
    answer.integer(0);
    answer.integer(0);
    Ok(())
}
