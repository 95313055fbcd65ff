//! The rule of an upstream: which keys it has, how long they live, and how it is called.
//!
//! ```text
//!   user:/ttl=60/write=through        prefix "user:", two settings
//!   img//ttl=60                       prefix "img/": the settings begin at the first part with a '='
//! ```
//!
//! Lives here: the settings, their text and their bounds; the rule of a key. Not here: their effect, the address of the source.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

use crate::key::database_of;

/// One prefix with its settings. `Display` gives them in the form that `parse` reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    pub prefix: Vec<u8>,
    /// Life of a value whose upstream gives none.
    pub ttl_s: u32,
    /// For so long after its life a value is served while it is loaded again.
    pub stale_s: u32,
    /// For so long after its life a value is served while the upstream is away.
    pub stale_if_away_s: u32,
    /// For so long the absence of a key is remembered; 0 for not at all.
    pub absent_s: u32,
    /// A client waits so long for the upstream.
    pub timeout_ms: u32,
    /// A call may wait so long in the queue, and then run so long, before it counts as failed.
    pub call_ms: u32,
    /// Most calls at once.
    pub threads: u32,
    /// Most keys that wait for a thread; as many changes may wait beside them.
    pub queue: u32,
    pub away: WhenAway,
    /// `away=miss` was named, so it also holds for a read that meets a backlog at an upstream that works.
    pub misses_in_backlog: bool,
    pub write: WriteMode,
    /// `Cache-Control` of an HTTP answer decides the life of its value.
    pub obeys_cache_control: bool,
    /// The server keeps `a//b`, `a/b` and `a/b/` apart, so such keys may be written.
    pub sends_empty_steps: bool,
    /// The server keeps neither flags nor an expiry, so a write with either is refused.
    pub stores_only_values: bool,
    /// The reload of a stale value names its ETag, so that the server need not send it again.
    pub revalidates: bool,
    /// Plain HTTP goes to a proxy as a request with the whole URL, and not through a tunnel.
    pub proxy_forwards: bool,
    /// A key that exists, without the prefix. The node loads it at its start, so that a wrong setup shows before a client meets it.
    pub probe: Option<Vec<u8>>,
}

/// The reply that a client gets when a load fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhenAway {
    Miss,
    Error,
}

/// Whether and when the writes of clients go to the upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteMode {
    No,
    Through,
    Behind,
}

impl Rule {
    /// The default settings.
    pub fn new(prefix: &[u8]) -> Self {
        Self {
            prefix: prefix.into(),
            ttl_s: 300,
            stale_s: 0,
            stale_if_away_s: 0,
            absent_s: 5,
            timeout_ms: 1000,
            call_ms: 10_000,
            threads: 8,
            queue: 1024,
            away: WhenAway::Miss,
            misses_in_backlog: false,
            write: WriteMode::No,
            obeys_cache_control: true,
            sends_empty_steps: false,
            stores_only_values: false,
            revalidates: false,
            proxy_forwards: false,
            probe: None,
        }
    }

    /// As `parse_over`, with the defaults of a source that sets none.
    #[cfg(any(test, feature = "planted_faults"))]
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::parse_over(text, Self::new(b""))
    }

    /// Reads `PREFIX[/NAME=VALUE]...`. The error is the end of a sentence that begins with the upstream.
    pub fn parse_over(text: &str, defaults: Self) -> Result<Self, String> {
        let (prefix, settings) = match text.find('=') {
            None => (text, None),
            Some(equals) => match text[..equals].rfind('/') {
                Some(slash) => (&text[..slash], Some(&text[slash + 1..])),
                None => return Err("has a '=' in its prefix; write it as %3D, and put a '/' before each setting".into()),
            },
        };
        let mut rule = Self { prefix: percent_decode_str(prefix).collect(), ..defaults };
        if rule.prefix.len() > PREFIX_BYTES_MAX {
            return Err(format!("has a prefix of more than {PREFIX_BYTES_MAX} bytes; give a shorter one"));
        }
        let mut names_away = false;
        for setting in settings.into_iter().flat_map(|settings| settings.split('/')) {
            let (name, value) = setting.split_once('=').unwrap_or((setting, ""));
            rule.set(name, value)?;
            names_away |= name == "away";
        }
        // Where clients write through the cache, they take a miss for "does not exist".
        if rule.write != WriteMode::No && !names_away {
            rule.away = WhenAway::Error;
        }
        rule.misses_in_backlog = names_away && rule.away == WhenAway::Miss;
        if rule.call_ms < rule.timeout_ms {
            return Err(format!("has call_ms={} below timeout_ms={}; raise call_ms", rule.call_ms, rule.timeout_ms));
        }
        // A new expiry alone is a write too, and need not change the ETag.
        if rule.revalidates && rule.write != WriteMode::No {
            return Err("has both revalidate=yes and write; remove one of them".into());
        }
        if rule.revalidates && rule.stale_s == 0 && rule.stale_if_away_s == 0 {
            return Err("has revalidate=yes, but keeps no stale value; add stale or stale_if_away".into());
        }
        Ok(rule)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let number = |least: u32, most: u32| {
            let number = value.parse().ok().filter(|number| (least..=most).contains(number));
            number.ok_or_else(|| format!("has {name}={value}; expected a whole number from {least} to {most}"))
        };
        let word = |words: &[&str]| {
            let index = words.iter().position(|word| *word == value);
            index.ok_or_else(|| format!("has {name}={value}; expected {}", words.join(" or ")))
        };
        match name {
            "ttl" => self.ttl_s = number(1, SECONDS_MAX)?,
            "stale" => self.stale_s = number(0, SECONDS_MAX)?,
            "stale_if_away" => self.stale_if_away_s = number(0, SECONDS_MAX)?,
            "absent" => self.absent_s = number(0, SECONDS_MAX)?,
            "timeout_ms" => self.timeout_ms = number(1, TIMEOUT_MS_MAX)?,
            "call_ms" => self.call_ms = number(1, 600_000)?,
            "threads" => self.threads = number(1, 256)?,
            "queue" => self.queue = number(1, 65_536)?,
            "away" => self.away = [WhenAway::Miss, WhenAway::Error][word(&AWAY)?],
            "write" => self.write = [WriteMode::No, WriteMode::Through, WriteMode::Behind][word(&WRITE)?],
            "cache_control" => self.obeys_cache_control = word(&CACHE_CONTROL)? == 1,
            "empty_steps" => self.sends_empty_steps = word(&EMPTY_STEPS)? == 1,
            "stores" => self.stores_only_values = word(&STORES)? == 1,
            "revalidate" => self.revalidates = word(&REVALIDATE)? == 1,
            "proxy" => self.proxy_forwards = word(&PROXY)? == 1,
            "probe" if value.is_empty() => return Err("has an empty probe=; name a key that exists, without the prefix".into()),
            "probe" => self.probe = Some(percent_decode_str(value).collect()),
            _ => {
                return Err(format!(
                    "has the unknown setting '{name}'; expected ttl, stale, stale_if_away, absent, timeout_ms, call_ms, threads, \
                     queue, away, write, cache_control, empty_steps, stores, revalidate, proxy or probe"
                ));
            }
        }
        Ok(())
    }

    /// Whether a read without a value gets an error, and not a miss. `is_backlog`: only time or room was lacking, and the upstream works.
    pub fn gives_error(&self, is_backlog: bool) -> bool {
        self.away == WhenAway::Error || (is_backlog && !self.misses_in_backlog)
    }

    /// The prefix as one printable word.
    pub fn name(&self) -> String {
        percent_encode(&self.prefix, ESCAPED).to_string()
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { ttl_s, stale_s, stale_if_away_s, absent_s, timeout_ms, call_ms, threads, queue, .. } = self;
        let (name, away, write) = (self.name(), AWAY[self.away as usize], WRITE[self.write as usize]);
        let cache_control = CACHE_CONTROL[usize::from(self.obeys_cache_control)];
        write!(
            formatter,
            "{name}/ttl={ttl_s}/stale={stale_s}/stale_if_away={stale_if_away_s}/absent={absent_s}/timeout_ms={timeout_ms}\
             /call_ms={call_ms}/threads={threads}/queue={queue}/write={write}/cache_control={cache_control}"
        )?;
        if self.away == WhenAway::Error || self.misses_in_backlog {
            write!(formatter, "/away={away}")?;
        }
        if let Some(probe) = &self.probe {
            write!(formatter, "/probe={}", percent_encode(probe, ESCAPED_IN_SETTING))?;
        }
        formatter.write_str(if self.revalidates { "/revalidate=yes" } else { "" })?;
        formatter.write_str(if self.proxy_forwards { "/proxy=forward" } else { "" })?;
        formatter.write_str(if self.sends_empty_steps { "/empty_steps=send" } else { "" })?;
        formatter.write_str(if self.stores_only_values { "/stores=values" } else { "" })
    }
}

/// The rules of a node, the longest prefix first. A rule is named by its index here. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules {
    rules: Arc<[Rule]>,
    /// A bit for each first byte of a stored key that may have a rule. Every request asks, and most keys have none.
    first_bytes: [u64; 4],
}

impl Rules {
    pub fn new(mut rules: Vec<Rule>) -> Self {
        rules.sort_by_key(|rule| (Reverse(rule.prefix.len()), rule.prefix.clone()));
        let mut first_bytes = [0; 4];
        // A name that begins with a zero may be stored behind an escape, which does too.
        let begins_with = |byte: u8| rules.iter().any(|rule| rule.prefix.first().is_none_or(|&first| first == byte));
        (0..=u8::MAX)
            .filter(|&byte| begins_with(byte))
            .for_each(|byte| first_bytes[usize::from(byte / 64)] |= 1 << (byte % 64));
        Self { rules: rules.into(), first_bytes }
    }

    /// The index of the rule with the longest prefix of this key.
    pub fn find(&self, key: &[u8]) -> Option<usize> {
        self.rules.iter().position(|rule| key.starts_with(&rule.prefix))
    }

    /// As `find`, for a key as it is stored. Only keys of database 0 have rules.
    #[inline(always)]
    pub fn find_stored(&self, key: &[u8]) -> Option<usize> {
        #[inline(never)]
        fn find(rules: &Rules, key: &[u8]) -> Option<usize> {
            let (0, name) = database_of(key) else { return None };
            rules.find(name)
        }
        let may_match = |&byte: &u8| self.first_bytes[usize::from(byte / 64)] >> (byte % 64) & 1 != 0;
        if key.first().is_none_or(may_match) { find(self, key) } else { None }
    }
}

impl std::ops::Deref for Rules {
    type Target = [Rule];

    fn deref(&self) -> &[Rule] {
        &self.rules
    }
}

const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'=').add(b',').add(b'"').add(b'\\');
/// In a setting, a slash would begin the next one.
const ESCAPED_IN_SETTING: &AsciiSet = &ESCAPED.add(b'/');
const AWAY: [&str; 2] = ["miss", "error"];
const WRITE: [&str; 3] = ["no", "through", "behind"];
const CACHE_CONTROL: [&str; 2] = ["ignore", "obey"];
const EMPTY_STEPS: [&str; 2] = ["refuse", "send"];
const REVALIDATE: [&str; 2] = ["no", "yes"];
const PROXY: [&str; 2] = ["tunnel", "forward"];
const STORES: [&str; 2] = ["all", "values"];
/// The longest key of memcached clients.
const PREFIX_BYTES_MAX: usize = 250;
/// A year.
const SECONDS_MAX: u32 = 365 * 24 * 3600;
/// Another node gives up a forwarded request after 5 seconds.
const TIMEOUT_MS_MAX: u32 = 4000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::{Key, KeyScratch};

    #[test]
    fn a_stored_key_has_the_rule_of_its_name_in_database_0_only() {
        let names: [&[u8]; 8] = [b"", b"u", b"u:1", b"u:long:1", b"v:1", b"\0", b"\0\x01u:1", b"\xff1"];
        for prefixes in [&["u:", "u:long:"][..], &["%00"], &["%FF", "v"], &[""]] {
            let rules = Rules::new(prefixes.iter().map(|prefix| Rule::parse(prefix).unwrap()).collect());
            assert!(names.iter().any(|name| rules.find(name).is_some()), "{prefixes:?}");
            for (name, database) in names.iter().flat_map(|name| [(name, 0), (name, 1)]) {
                let found = rules.find_stored(Key::stored_name(name, database, &mut KeyScratch::new()).unwrap().bytes);
                assert_eq!(found, rules.find(name).filter(|_| database == 0), "{prefixes:?} {name:?} {database}");
            }
        }
    }
}
