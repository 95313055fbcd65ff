//! `CONFIG`, `--redis_config` and the directives of a redis.conf: what clients and their test suites ask for and set, by the names that Redis has for it.
//!
//! ```text
//!   name value --> row of `table` --> syntax --> check --> effect          all settings of a command, or none
//! ```
//!
//! A new setting is one row in `table`.
//!
//! Lives here: the commands. Not here: the settings (`table`), the node's own options (`options`).
//! The words of errors are those of Redis 7.0, `config.c`.

mod effects;
pub(in crate::node) mod events;
mod output;
mod setting;
mod table;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

pub(crate) use self::effects::policy;
use self::setting::{Effect, Setting, Shows};
use self::table::SETTINGS;
use crate::call::Answer;
use crate::call::builtin::query::Config;
use crate::logging::event;
use crate::node::options;
use crate::node::redis::{Done, RedisState, Refusal, SYNTAX};
use crate::node::start::StartError;
use crate::node::state::NodeState;
use crate::runtime::connection::redis::identity::shown;
use crate::runtime::shared::services::Services;
use crate::types::glob;

/// The values that `CONFIG SET` has set, by name.
#[derive(Clone, Debug, Default)]
pub struct Parameters {
    set: BTreeMap<&'static str, String>,
}

/// Answers a subcommand of `CONFIG`.
pub(crate) fn answer(
    node: &mut NodeState,
    redis: &mut RedisState,
    query: Config,
    place: u8,
    words: &[&[u8]],
    answer: &mut Answer<'_>,
) -> Done {
    match query {
        Config::Get => {
            let patterns: Vec<Vec<u8>> = words.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
            let all = SETTINGS.iter().flat_map(|setting| setting.names().map(move |name| (name, setting)));
            let found: Vec<_> =
                all.filter(|(name, _)| patterns.iter().any(|pattern| glob::matches(pattern, name.as_bytes()))).collect();
            answer.map(found.len());
            for (name, setting) in found {
                answer.bulk(name.as_bytes());
                answer.bulk(value(node, redis, place, setting).as_bytes());
            }
            return Ok(());
        }
        Config::Set => set(node, redis, words)?,
        Config::ResetStat => {
            node.reset();
            node.cores.tell_all(|core| core.context.commands.clear());
            node.cores.shared.services.scripts.tally.clear();
            redis.history = super::info::History::from_now(node);
        }
        Config::Rewrite => return Err("ERR The server is running without a config file".into()),
    }
    answer.ok();
    Ok(())
}

/// The current value of a setting, for a client whose database has this id.
fn value(node: &NodeState, redis: &RedisState, place: u8, setting: &Setting) -> String {
    match setting.shows {
        Shows::Live(get) => get(node, place),
        Shows::Remembered(default) => redis.parameters.set.get(setting.name).map_or(default, String::as_str).into(),
    }
}

/// `CONFIG SET name value [name value ..]`: all of them or none.
fn set(node: &mut NodeState, redis: &mut RedisState, words: &[&[u8]]) -> Done {
    if !words.len().is_multiple_of(2) {
        return Err(SYNTAX.into());
    }
    let mut pairs: Vec<(&Setting, &[u8])> = Vec::new();
    for pair in words.chunks(2) {
        let setting = table::find(pair[0])
            .ok_or_else(|| format!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", shown(pair[0])))?;
        if pairs.iter().any(|(before, _)| before.name == setting.name) {
            return Err(failed(setting, "duplicate parameter"));
        }
        pairs.push((setting, pair[1]));
    }
    let mut values = Vec::new();
    for (setting, text) in pairs {
        values.push((setting, setting.accept(&node.options, text).map_err(|why| failed(setting, &why))?));
    }
    // Settings that may still fail come first, with `appendonly` last among them: it is the hardest to undo.
    values.sort_by_key(|(setting, _)| (!matches!(setting.effect, Effect::Fallible(_)), setting.name == "appendonly"));
    let mut applied: Vec<(&Setting, String)> = Vec::new();
    for (setting, new) in &values {
        let old = value(node, redis, 0, setting);
        if let Err(why) = setting.apply(node, new) {
            applied.iter().for_each(|(setting, old)| _ = setting.apply(node, old));
            return Err(failed(setting, &why));
        }
        applied.push((setting, old));
    }
    values.retain(|(setting, _)| matches!(setting.shows, Shows::Remembered(_)));
    redis.parameters.set.extend(values.into_iter().map(|(setting, value)| (setting.name, value)));
    Ok(())
}

fn failed(setting: &Setting, why: &str) -> Refusal {
    format!("ERR CONFIG SET failed (possibly related to argument '{}') - {why}", setting.name)
}

/// Holds the directives and `--redis_config` against the checks of `CONFIG SET`, before the node opens anything.
///
/// # Errors
/// A sentence that never repeats a value: that may be a password.
pub(in crate::node) fn check(config: &options::Config) -> Result<(), StartError> {
    check_directives(config)?;
    for (name, text) in &config.redis.settings {
        let refused = |why: &str| Err(refused_at_start(name, why));
        let Some(setting) = table::find(name.as_bytes()) else { return refused("no such setting; `CONFIG GET *` lists them") };
        if !setting.options.is_empty() {
            return refused(&format!("use {} instead", setting.options));
        }
        setting.accept(&config.options, text.as_bytes()).map(drop).or_else(|why| refused(&why))?;
    }
    Ok(())
}

/// Logs one warning for all directives that have no row or no effect.
fn check_directives(config: &options::Config) -> Result<(), StartError> {
    let conf = &config.redis.conf;
    let mut idle: BTreeSet<&str> = conf.ignored.iter().copied().collect();
    for directive in &conf.settings {
        let setting = table::find(directive.name.as_bytes());
        let accepted = setting.map(|setting| setting.accept(&config.options, directive.value().as_bytes()));
        accepted.transpose().map_err(|why| StartError(directive.sentence(&why)))?;
        if setting.is_none_or(|setting| matches!(setting.effect, Effect::None)) {
            idle.insert(directive.name);
        }
    }
    let remedy =
        if conf.is_named { "" } else { "; with --use cache, the port, the eviction and the disk would stay pbcache's" };
    conf.cause.iter().for_each(|cause| event!("Redis' defaults apply, because of {cause}{remedy}"));
    if !idle.is_empty() {
        log::warn!("these directives tune parts that pbcache lacks, and have no effect: {}", Vec::from_iter(idle).join(", "));
    }
    Ok(())
}

/// Decides who is refused and where events go, before the cores listen: [`start`] comes when the first clients may be connected.
pub(in crate::node) fn guard(config: &options::Config, services: &Services) {
    services.channels.events.is_ring_wide.store(config.redis.has_ring_events, Relaxed);
    let refusals = &services.refusals;
    refusals.is_protected.store(config.redis.is_protected(), Relaxed);
    *crate::sync::lock(&refusals.trusted) = config.redis.trusted_networks();
    refusals.expects_redis.store(config.redis.conf.is_on(), Relaxed);
    let value_bytes = config.options.item_bytes_max as usize;
    let takes_long_values = config.redis.conf.is_on() || value_bytes > crate::limits::ITEM_BYTES_DEFAULT;
    refusals.long_value_bytes.store(if takes_long_values { value_bytes } else { 0 }, Relaxed);
    refusals.needs_node_secret.store(config.needs_node_secret(), Relaxed);
}

/// Gives a node that was just started the settings that have passed [`check`].
pub(in crate::node) fn start(
    node: &mut NodeState,
    redis: &mut RedisState,
    settings: &[(String, String)],
) -> Result<(), StartError> {
    settings.iter().filter(|(name, _)| table::find(name.as_bytes()).is_some()).try_for_each(|(name, text)| {
        let refused = |line: Refusal| refused_at_start(name, line.split_once(" - ").unwrap_or_default().1);
        set(node, redis, &[name.as_bytes(), text.as_bytes()]).map_err(refused)
    })?;
    node.cores.shared.services.channels.events.has_started.store(true, Relaxed);
    Ok(())
}

fn refused_at_start(name: &str, why: &str) -> StartError {
    StartError(format!("option --redis_config {name} is refused: {}.", why.trim_end_matches('.')))
}
