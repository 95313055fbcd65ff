//! The words of a command without its secrets, for `SLOWLOG` and `MONITOR`.
//!
//! Lives here: which words are secret. Not here: who shows commands (`observe::slow`, `runtime`).

use super::commands::is_any;
use super::sender::Sender;

/// The words with `(redacted)` in the place of each that may be a password. Malformed commands lose more rather than less.
pub(crate) fn redact<'a>(words: &[&'a [u8]]) -> Vec<&'a [u8]> {
    let words = Sender::strip(words);
    let is = |at: usize, names: &[&str]| words.get(at).is_some_and(|word| is_any(word, names));
    let is_secret = |at: usize| match () {
        () if is(0, &["auth"]) => at >= 1,
        () if is(0, &["hello", "migrate"]) => (1..=2).any(|back| at > back && is(at - back, &["auth", "auth2"])),
        () if is(0, &["acl"]) => (at >= 2 && is(1, &["setuser"])) || (at >= 4 && is(1, &["dryrun"])),
        () => is(0, &["config"]) && is(1, &["set"]) && at >= 3 && is(at - 1, &SECRET_PARAMETERS),
    };
    (0..words.len()).map(|at| if is_secret(at) { b"(redacted)" } else { words[at] }).collect()
}

const SECRET_PARAMETERS: [&str; 5] =
    ["requirepass", "masterauth", "primaryauth", "tls-key-file-pass", "tls-client-key-file-pass"];

#[cfg(test)]
mod tests {
    #[test]
    fn passwords_are_hidden_and_nothing_else() {
        for (request, expected) in [
            ("AUTH ann s", "AUTH # #"),
            ("hello 3 AUTH ann s SETNAME web", "hello 3 AUTH # # SETNAME web"),
            ("hello auth ann s", "hello auth # #"),
            ("acl SETUSER ann >s", "acl SETUSER # #"),
            ("config set hz 1 RequirePass s timeout 0", "config set hz 1 RequirePass # timeout 0"),
            ("set auth requirepass", "set auth requirepass"),
        ] {
            let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            assert_eq!(String::from_utf8(super::redact(&words).join(&b' ')).unwrap(), expected.replace('#', "(redacted)"));
        }
    }
}
