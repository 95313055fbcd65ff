//! The options of users.
//!
//! Lives here: their values and relations. Not here: names and bounds (`table`), reading the files (`node::users`).

use std::path::PathBuf;

use super::Options;
use super::mistakes::{Mistake, conflict, wrong};
use super::redis::RedisConf;
use super::values::Values;
use crate::runtime::shared::users::Files;

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &["users_file", "requirepass_file", "enable_sasl"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UserOptions {
    pub files: Files,
}

impl UserOptions {
    pub(super) fn checked(values: &Values<'_>, conf: &RedisConf, options: &mut Options) -> Result<Self, Mistake> {
        let path = |name| match values.text(name) {
            Some("") => Err(wrong(name, "")),
            text => Ok(text.map(PathBuf::from)),
        };
        let files = Files {
            users: path("users_file")?,
            requirepass: path("requirepass_file")?,
            keeps_default: conf.keeps_default_user,
        };
        let has_users = files != Files::default() || conf.requirepass.is_some() || !conf.users.is_empty();
        if values.is_set("enable_sasl") && !has_users {
            return conflict(
                &["enable_sasl"],
                "option -S (--enable_sasl) needs passwords for SASL; give --users_file with lines of NAME:PASSWORD.".into(),
            );
        }
        if options.admin.shows_keys && has_users {
            options
                .remarks
                .push("--admin_keys shows all keys and values on the admin listener, whatever the users may do".into());
        }
        Ok(Self { files })
    }
}
