//! Implements the connection's side of `CLIENT TRACKING` and its relatives: parses the options, and encodes invalidations.
//!
//! ```text
//!   CLIENT TRACKING ON OPTIN      --> Tracking, and the session marks the tracked reads
//!   GET k                         --> recorded on the core of k (`engine::notify::tracking`)
//!   another client: SET k         --> [invalidate, [k]]        a push; or a message, to the client that REDIRECT names
//! ```
//!
//! In a ring, the core that sends a read to the key's coordinator records it, and first sends a watch over the same link
//! (`cluster::near_cache::subscriber`).
//!
//! Lives here: the options, and the format of invalidations. Not here: which client is notified when (`node::redis::tracking`).
//! The options, their order and the error texts are those of Redis 7.0, `networking.c` and `tracking.c`.

use crate::call::{Answer, Protocol, batch, parse_integer};
use crate::cluster::near_cache::subscriber;
use crate::command::{Call, Command, Value};
use crate::key::{Key, KeyScratch};
use crate::protocol::resp::Tracks;
use crate::routing::{Place, Reader};
use crate::runtime::context::Context;
use crate::runtime::shared::requests::Tracking;

/// Parses the arguments after `CLIENT TRACKING`; `None` for `OFF`. `before` holds the client's current options.
///
/// # Errors
/// Redis' error text for invalid options.
pub fn read(words: &[&[u8]], before: Option<&Tracking>) -> Result<Option<Tracking>, String> {
    let mut tracking = Tracking::default();
    let (mut asked, mut unasked, mut given, mut rest) = (false, false, Vec::new(), &words[1..]);
    while let [option, behind @ ..] = rest {
        rest = behind;
        match (option.to_ascii_lowercase().as_slice(), behind) {
            (b"redirect", [id, behind @ ..]) => {
                if tracking.redirect != 0 {
                    return Err("ERR A client can only redirect to a single other client".into());
                }
                let id = parse_integer(id).ok_or("ERR value is not an integer or out of range")?;
                tracking.redirect = u64::try_from(id).ok().filter(|id| *id > 0).ok_or(NO_CLIENT)?;
                rest = behind;
            }
            (b"prefix", [prefix, behind @ ..]) => {
                given.push(Box::from(*prefix));
                rest = behind;
            }
            (b"bcast", _) => tracking.is_broadcast = true,
            (b"optin", _) => asked = true,
            (b"optout", _) => unasked = true,
            (b"noloop", _) => tracking.skips_own = true,
            _ => return Err(SYNTAX.into()),
        }
    }
    match words[0].to_ascii_lowercase().as_slice() {
        b"on" => {}
        b"off" => return Ok(None),
        _ => return Err(SYNTAX.into()),
    }
    let was = |is: fn(&Tracks) -> bool| before.is_some_and(|before| is(&before.tracks));
    let refusal = match () {
        () if !tracking.is_broadcast && !given.is_empty() => "PREFIX option requires BCAST mode to be enabled",
        () if before.is_some_and(|before| before.is_broadcast != tracking.is_broadcast) => {
            "You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode."
        }
        () if tracking.is_broadcast && (asked || unasked) => "OPTIN and OPTOUT are not compatible with BCAST",
        () if asked && unasked => "You can't specify both OPTIN mode and OPTOUT mode",
        () if asked && was(|tracks| matches!(tracks, Tracks::Unasked(_)))
            || unasked && was(|tracks| matches!(tracks, Tracks::Asked(_))) =>
        {
            "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode."
        }
        () => "",
    };
    if !refusal.is_empty() {
        return Err(format!("ERR {refusal}"));
    }
    tracking.tracks = match () {
        () if tracking.is_broadcast => Tracks::No,
        () if asked => Tracks::Asked(false),
        () if unasked => Tracks::Unasked(false),
        () => Tracks::Reads,
    };
    if tracking.is_broadcast {
        tracking.prefixes = join(given, before.map_or(&[], |before| &before.prefixes))?;
    }
    Ok(Some(tracking))
}

/// Adds prefixes to a client's existing ones. They must not overlap, or the client would get two invalidations for one key.
fn join(mut given: Vec<Box<[u8]>>, before: &[Box<[u8]>]) -> Result<Vec<Box<[u8]>>, String> {
    let overlap = |one: &[u8], other: &[u8]| one.starts_with(other) || other.starts_with(one);
    let shown = |prefix: &[u8]| String::from_utf8_lossy(prefix).into_owned();
    for (index, prefix) in given.iter().enumerate() {
        let existing = before.iter().find(|other| overlap(prefix, other)).map(|other| (other, "an existing"));
        let other = given[index + 1..].iter().find(|other| overlap(prefix, other)).map(|other| (other, "another provided"));
        if let Some((other, which)) = existing.or(other) {
            let (prefix, other) = (shown(prefix), shown(other));
            return Err(format!(
                "ERR Prefix '{prefix}' overlaps with {which} prefix '{other}'. Prefixes for a single client must not overlap."
            ));
        }
    }
    if given.is_empty() {
        given.push(Box::default());
    }
    given.extend_from_slice(before);
    given.sort();
    given.dedup();
    if given.len() > PREFIXES_MAX {
        return Err(format!("ERR a client can track at most {PREFIXES_MAX} prefixes; use fewer, shorter ones"));
    }
    Ok(given)
}

/// In a ring, watches the key of a tracked command, unless another core of this node will. Returns false for a command that needs
/// the transaction thread, which watches the keys itself.
pub(super) fn watch_single(context: &mut Context, call: Call, command: &Command<'_>, reader: Reader) -> bool {
    let is_single = !Call { is_tracked: false, ..call }.is_unusual();
    if is_single && !matches!(context.place(command), Some(Place::Core(_))) {
        watch_call(context, call, command.value, reader);
    }
    is_single
}

/// Watches the keys of a tracked command that this core is about to execute or forward. Does nothing on a standalone node.
#[cold]
pub(in crate::runtime) fn watch_call(context: &mut Context, call: Call, words: Value<'_>, reader: Reader) {
    if context.shard.cluster.is_some() {
        let registry = context.protocol.registry;
        _ = batch::each_key(registry, call, &words.joined(), |database, name| watch_key(context, database, name, reader));
    }
}

/// Records a tracked read of one key, and watches the key. Does nothing on a standalone node.
pub(crate) fn watch_key(context: &mut Context, database: u8, name: &[u8], reader: Reader) {
    let mut buffer = KeyScratch::new();
    let (Some(key), Some(mut turn)) = (Key::stored_name(name, database, &mut buffer), context.turn()) else { return };
    // Do this before recording the read: earlier changes must not invalidate it.
    subscriber::prepare(&mut turn);
    turn.engine.note_read_in_ring(&key, reader);
    subscriber::watch(&mut turn, &key, None);
}

/// Handles `CLIENT CACHING YES | NO`, and returns which reads are tracked from now on.
///
/// # Errors
/// Redis' error text if the argument is invalid or does not fit the tracking mode.
pub fn mark(word: &[u8], tracks: Option<Tracks>) -> Result<Tracks, &'static str> {
    let Some(tracks) = tracks else {
        return Err(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        );
    };
    match (word.to_ascii_lowercase().as_slice(), tracks) {
        (b"yes", Tracks::Asked(_)) => Ok(Tracks::Asked(true)),
        (b"no", Tracks::Unasked(_)) => Ok(Tracks::Unasked(true)),
        (b"yes", _) => Err("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."),
        (b"no", _) => Err("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."),
        _ => Err(SYNTAX),
    }
}

/// Writes the reply to `CLIENT TRACKINGINFO`. `tracks` is the session's current state.
pub fn put_info(tracking: Option<&Tracking>, tracks: Tracks, answer: &mut Answer<'_>) {
    let has = |is: fn(&Tracking) -> bool| tracking.is_some_and(is);
    let flags = [
        ("off", tracking.is_none()),
        ("on", tracking.is_some()),
        ("bcast", has(|tracking| tracking.is_broadcast)),
        ("optin", matches!(tracks, Tracks::Asked(_))),
        ("caching-yes", tracks == Tracks::Asked(true)),
        ("optout", matches!(tracks, Tracks::Unasked(_))),
        ("caching-no", tracks == Tracks::Unasked(true)),
        ("noloop", has(|tracking| tracking.skips_own)),
        ("broken_redirect", has(|tracking| tracking.is_broken)),
    ];
    answer.map(3);
    answer.bulk(b"flags");
    answer.set(flags.iter().filter(|(_, is)| *is).count());
    flags.iter().filter(|(_, is)| *is).for_each(|(flag, _)| answer.bulk(flag.as_bytes()));
    answer.bulk(b"redirect");
    answer.integer(redirect_of(tracking));
    answer.bulk(b"prefixes");
    let prefixes = tracking.map_or(&[][..], |tracking| &tracking.prefixes);
    answer.array(prefixes.len());
    prefixes.iter().for_each(|prefix| answer.bulk(prefix));
}

/// Returns the reply to `CLIENT GETREDIR`: -1 if tracking is off.
pub fn redirect_of(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |tracking| tracking.redirect as i64)
}

/// Writes an invalidation of some keys, or of all keys for `None`. RESP2 has no pushes, so a RESP2 client gets one only as a
/// message: if it is a subscriber and the redirect target of another client.
pub fn put_changes(keys: Option<&[Box<[u8]>]>, is_message: bool, protocol: Protocol, output: &mut Vec<u8>) {
    let mut answer = Answer::new(output, protocol);
    match (protocol, is_message) {
        (Protocol::Resp3, _) => {
            answer.push(2);
            answer.bulk(b"invalidate");
        }
        (Protocol::Resp2, true) => {
            answer.push(3);
            answer.bulk(b"message");
            answer.bulk(b"__redis__:invalidate");
        }
        (Protocol::Resp2, false) => return,
    }
    match keys {
        None => answer.null(),
        Some(keys) => {
            answer.array(keys.len());
            keys.iter().for_each(|key| answer.bulk(key));
        }
    }
}

/// Writes the notice that the redirect target with this client id has gone.
pub fn put_broken(redirect: u64, output: &mut Vec<u8>) {
    let mut answer = Answer::new(output, Protocol::Resp3);
    answer.push(2);
    answer.bulk(b"tracking-redir-broken");
    answer.integer(redirect as i64);
}

/// The error for a redirect to a client that does not exist.
pub const NO_CLIENT: &str = "ERR The client ID you want redirect to does not exist";
const SYNTAX: &str = "ERR syntax error";
/// The most prefixes of one client. Each write checks all of them.
const PREFIXES_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    fn order(line: &str, before: Option<&Tracking>) -> Result<Option<Tracking>, String> {
        read(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), before)
    }

    #[test]
    fn a_client_may_not_hear_of_a_key_twice() {
        let first = order("on BCAST PREFIX b PREFIX ab", None).unwrap().unwrap();
        assert_eq!(first.prefixes, [Box::from(&b"ab"[..]), Box::from(&b"b"[..])]);
        let second = order("ON bcast prefix c", Some(&first)).unwrap().unwrap();
        assert_eq!(second.prefixes.len(), 3);
        for line in ["on bcast prefix a", "on bcast prefix abc", "on bcast prefix x prefix xy", "on", "on bcast optin"] {
            assert!(order(line, Some(&first)).is_err(), "{line}");
        }
        assert_eq!(order("off bcast", Some(&first)), Ok(None));
    }

    #[test]
    fn the_next_command_is_marked_only_where_clients_choose() {
        assert_eq!(mark(b"yes", Some(Tracks::Asked(false))), Ok(Tracks::Asked(true)));
        assert_eq!(mark(b"NO", Some(Tracks::Unasked(false))), Ok(Tracks::Unasked(true)));
        for tracks in [None, Some(Tracks::Reads), Some(Tracks::Unasked(false))] {
            assert!(mark(b"yes", tracks).is_err());
        }
    }
}
