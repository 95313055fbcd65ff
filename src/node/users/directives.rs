//! The users that a redis.conf or the flags of redis-server give: `requirepass` and `user`.
//!
//! Lives here: their order, which is Redis'. Not here: the files, which are read over them (`files`).

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::node::options::redis::RedisConf;
use crate::users::{Catalog, Draft, User};

/// The user `default` is open unless a directive says otherwise. A line `user default` replaces `requirepass`.
///
/// # Errors
/// A sentence with the file and the line, and without anything that may be a password.
pub(super) fn read(conf: &RedisConf, catalog: &Catalog) -> Result<Draft, String> {
    let mut draft = Draft::open();
    if let Some(password) = &conf.requirepass {
        draft.default_user(true).set_password(password.value().as_bytes());
    }
    let mut names = BTreeSet::new();
    for directive in &conf.users {
        let words: Vec<&[u8]> = directive.values.iter().map(String::as_bytes).collect();
        let Some((name, rules)) = words.split_first() else { continue };
        let name = Draft::name(name).map_err(|why| directive.sentence(why))?;
        if !names.insert(name.clone()) {
            return Err(directive.sentence("an earlier line has the same user; write all its rules on one line"));
        }
        // Valkey writes `alldbs` for a user that is not restricted to some databases, which no user is here.
        // Redis 6.2 writes rules for `host:` and `post`, the commands by which it drops HTTP requests.
        let idle: [&[u8]; 5] = [b"alldbs", b"+host:", b"-host:", b"+post", b"-post"];
        let rules: Vec<&[u8]> = rules.iter().copied().filter(|rule| !idle.contains(rule)).collect();
        let mut user = User::default();
        let wrong = |why| directive.sentence(&format!("{why}; write rules that Redis 7.2 knows"));
        user.apply_all(&rules, catalog).map_err(|rule| wrong(rule.why))?;
        draft.0.insert(name, Arc::new(user));
    }
    Ok(draft)
}
