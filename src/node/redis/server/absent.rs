//! Commands about features that a node lacks, answered as by a Redis that does not use them: tools ask before they begin.
//!
//! Lives here: `FUNCTION FLUSH` and `FUNCTION LIST`. Not here: their rows (`call::server`).

use crate::call::Answer;
use crate::node::redis::Done;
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
