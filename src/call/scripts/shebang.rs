//! The first line of a script, where it declares what it does: `#!lua flags=no-writes,allow-oom`.
//!
//! Lives here: reading that line. Not here: what follows from the flags (`script`).

use crate::call::Fault;

/// The flags that a script declares. Those about replicas and slots are accepted and mean nothing here.
#[derive(Clone, Copy, Default)]
pub(crate) struct Flags {
    /// It has the line. Then a full memory refuses it as a whole, before it begins.
    pub is_declared: bool,
    pub is_read_only: bool,
    pub allows_oom: bool,
}

/// The flags of a text, and the Lua behind them. The line end stays, so that lines keep their numbers.
pub(crate) fn split(text: &[u8]) -> Result<(Flags, &[u8]), Fault> {
    if !text.starts_with(b"#!") {
        return Ok((Flags::default(), text));
    }
    let (line, body) = text.split_at(memchr::memchr(b'\n', text).ok_or(Fault::Line("ERR Invalid script shebang"))?);
    let wrong = |what: &str, word: &[u8]| Fault::Text(format!("ERR {what}: {}", word[..word.len().min(128)].escape_ascii()));
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    if let Some(engine) = words.next().filter(|engine| engine != b"#!lua") {
        return Err(wrong("Unexpected engine in script shebang", engine));
    }
    let mut flags = Flags { is_declared: true, ..Flags::default() };
    for word in words {
        let list = word.strip_prefix(b"flags=").ok_or_else(|| wrong("Unknown lua shebang option", word))?;
        for name in list.split(|byte| *byte == b',').filter(|_| !list.is_empty()) {
            match name {
                b"no-writes" => flags.is_read_only = true,
                b"allow-oom" => flags.allows_oom = true,
                b"allow-stale" | b"no-cluster" | b"allow-cross-slot-keys" => {}
                _ => return Err(wrong("Unexpected flag in script shebang", name)),
            }
        }
    }
    Ok((flags, body))
}
