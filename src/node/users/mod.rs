//! The node's table of users: where it comes from, and how it changes.
//!
//! ```text
//!   files --start, SIGHUP, ACL LOAD, admin action--+
//!   ACL SETUSER, DELUSER, requirepass -------------+--> change --> runtime::users --> every core reviews its connections
//!   the same at another node (spread) -------------+
//! ```
//!
//! Lives here: the start, and that one way of a change. Not here: the files (`files`), `ACL` (`acl`), other nodes (`spread`), the rules
//! (`crate::users`).

pub(super) mod acl;
mod delays;
mod directives;
pub(super) mod figures;
mod files;
pub(super) mod spread;

use std::sync::Arc;

pub(super) use self::delays::Delays;
use super::control::Cores;
use super::options::Config;
use super::ring::members::RingState;
use super::start::{StartError, signals};
use crate::call::Registry;
use crate::protocol::resp::table::ROWS;
use crate::routing::{ShardId, Ticket};
use crate::runtime::shared::users::{Files, Users};
use crate::types;
use crate::users::{Catalog, DEFAULT, Draft, TABLE_BYTES_MAX, Table};

/// The users of a node that is about to start.
pub(super) struct Loaded {
    table: Table,
    files: Files,
    has_secret: bool,
}

/// The context for a change of the users.
#[derive(Clone, Copy)]
pub(super) struct Editor<'a> {
    pub cores: &'a Cores,
    pub ring: &'a RingState,
    /// The client that has asked for it.
    pub author: Option<(ShardId, Ticket)>,
}

impl Loaded {
    /// Reads the files that the options name.
    pub fn read(config: &Config, registry: &Registry) -> Result<Self, StartError> {
        let specs = registry.specs().iter().copied().chain(ROWS.iter().map(|row| row.definition.spec));
        let mut catalog = Catalog::new(specs, ROWS.iter().map(|row| row.definition).chain(types::definitions()));
        catalog.forbidden =
            config.redis.conf.forbidden.iter().filter(|name| catalog.find(name.as_bytes()).is_some()).cloned().collect();
        let catalog = Arc::new(catalog);
        let (files, options) = (config.users.files.clone(), &config.options);
        let draft = directives::read(&config.redis.conf, &catalog).map_err(StartError)?;
        let draft = files::read(&files, &catalog, draft).map_err(|why| StartError(format!("{why}.")))?;
        let loaded =
            Self { table: Table::default().next(draft, catalog), files, has_secret: options.cluster_secret_file.is_some() };
        loaded.check(options.ringnodes.len() > 1 || !options.joins.is_empty())?;
        Ok(loaded)
    }

    /// Gives the table to the node, before any core listens.
    pub fn install(self, users: &Users, is_in_ring: bool) -> Result<(), StartError> {
        self.check(is_in_ring)?;
        _ = users.files.set(self.files);
        users.change(|_| Ok(self.table))
    }

    fn check(&self, is_in_ring: bool) -> Result<(), StartError> {
        if is_in_ring && !self.has_secret && !self.table.is_open() { Err(StartError(format!("{NO_SECRET}."))) } else { Ok(()) }
    }
}

impl Editor<'_> {
    pub fn users(&self) -> &Users {
        &self.cores.shared.services.users
    }

    /// Changes the users of this node, and returns when every core has closed the connections that must end.
    ///
    /// # Errors
    /// That of `edit`, or why the result cannot be used. Nothing has changed.
    fn change(&self, edit: impl FnOnce(&mut Draft, &Catalog) -> Result<(), String>) -> Result<(), String> {
        let lacks_secret =
            self.ring.view().is_some() && self.ring.rpc_client().is_some_and(|client| client.caller.key.is_none());
        self.users().change(|table| {
            let mut draft = table.draft();
            edit(&mut draft, &table.catalog)?;
            if draft.text().len() > TABLE_BYTES_MAX {
                return Err("ERR the rules of all users would be longer than 1 MiB; remove some".into());
            }
            let next = table.next(draft, table.catalog.clone());
            if lacks_secret && !next.is_open() { Err(format!("ERR {NO_SECRET}")) } else { Ok(next) }
        })?;
        let author = self.author;
        self.cores.tell_all(move |core| {
            let own = author.filter(|(id, _)| *id == core.id());
            core.review_connections(own.map(|(_, ticket)| ticket));
        });
        Ok(())
    }

    /// Reads the files again. With a fault in one of them, the users stay as they are.
    ///
    /// # Errors
    /// The faults, or that there is no file.
    pub fn reload(&self) -> Result<(), String> {
        let files = self.users().files.get().filter(|files| **files != Files::default()).ok_or(NO_FILE)?;
        self.change(|draft, catalog| {
            *draft = files::read(files, catalog, draft.clone()).map_err(|why| format!("ERR {why}"))?;
            Ok(())
        })
    }

    /// `CONFIG SET requirepass`.
    pub fn set_requirepass(&self, password: &str) -> Result<(), String> {
        if password == HIDDEN {
            return Err("that is what CONFIG GET shows in place of a password; give the password itself".into());
        }
        let edit = |draft: &mut Draft, _: &Catalog| {
            draft.default_user(true).set_password(password.as_bytes());
            Ok(())
        };
        let changed = self.change(edit).and_then(|()| spread::tell(self, &[DEFAULT]));
        changed.map_err(|why| why.trim_start_matches("ERR ").into())
    }
}

/// Has SIGHUP read the files again, if there are any.
pub(super) fn reload_on_hangup(cores: &Cores, ring: &Arc<RingState>) {
    if cores.shared.services.embedding.is_embedded
        || cores.shared.services.users.files.get().is_none_or(|files| *files == Files::default())
    {
        return;
    }
    let (cores, ring) = (cores.clone(), Arc::downgrade(ring));
    signals::on_hangup(move || match ring.upgrade().map(|ring| Editor { cores: &cores, ring: &ring, author: None }.reload()) {
        Some(Ok(())) => log::info!("the users were read again"),
        Some(Err(why)) => log::error!("the users stay as they were: {}", why.trim_start_matches("ERR ")),
        None => {}
    });
}

/// `CONFIG GET requirepass`: only whether there is one.
pub(super) fn requirepass(users: &Users) -> String {
    let has_password = users.table().named(DEFAULT.as_bytes()).is_some_and(|account| !account.user.passwords.is_empty());
    if has_password { HIDDEN.into() } else { String::new() }
}

/// `CONFIG GET aclfile`.
pub(super) fn aclfile(users: &Users) -> String {
    users.files.get().and_then(|files| files.users.as_ref()).map_or(String::new(), |path| path.display().to_string())
}

const HIDDEN: &str = "(redacted)";
const NO_FILE: &str = "ERR This instance is not configured to use an ACL file; start it with --users_file";
const NO_SECRET: &str = "passwords would not protect a ring without a secret, for whoever passes for a node may read and write every item; \
    give all nodes --cluster_secret_file";
