//! From directives to the options that they stand for, with Redis' defaults for those that are missing.
//!
//! Each step takes its directives out of the list. An option that was given under our own name stays as it is.
//!
//! Lives here: limits, the disk, users, the process, refusals. Not here: addresses and TLS (`network`), the directives that are left
//! (`redis::server::config`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{Sources, flags, network};
use crate::limits::DATABASES_MAX;
use crate::node::options::Refusal;
use crate::node::options::redis::{APPEND_FILE, APPEND_FOLDER, DUMP_FILE, Directive, memory};
use crate::node::options::settings::Setting;

pub(super) struct Translation {
    pub sources: Sources,
    /// The options that were given under our own names.
    own: BTreeSet<&'static str>,
    directives: Vec<Directive>,
    /// `dir`, to which all other paths are relative.
    folder: PathBuf,
}

impl Translation {
    pub fn new(sources: Sources, directives: Vec<Directive>) -> Self {
        let own = sources.settings.iter().map(|setting| setting.name).collect();
        Self { sources, own, directives, folder: PathBuf::new() }
    }

    pub fn run(mut self) -> Result<Sources, Refusal> {
        self.refuse_unsupported()?;
        self.find_folder()?;
        self.limits()?;
        self.disk()?;
        self.process()?;
        self.forbid_commands()?;
        let has_users = self.users()?;
        let has_plain_port = network::translate(&mut self)?;
        // The admin listener shows statistics to every local user, which Redis would then refuse.
        if (has_users || !has_plain_port) && !self.own.iter().any(|name| name.starts_with("admin_")) {
            self.set_default("admin_port", "0");
        }
        for directive in &mut self.directives {
            let renamed = VALKEY_NAMES.iter().find(|(name, _)| *name == directive.name);
            directive.name = renamed.map_or(directive.name, |(_, name)| name);
        }
        if self.has_own("slow_ms") {
            self.take("slowlog-log-slower-than");
        }
        self.sources.conf.settings.append(&mut self.directives);
        Ok(self.sources)
    }

    pub fn has_own(&self, option: &str) -> bool {
        self.own.contains(option)
    }

    /// The value of an option, wherever it came from.
    pub fn value(&self, option: &str) -> Option<&str> {
        self.sources.settings.iter().rfind(|setting| setting.name == option).map(|setting| setting.value.as_str())
    }

    /// Takes an option out, also one of our own.
    pub fn remove(&mut self, option: &str) {
        self.sources.settings.retain(|setting| setting.name != option);
        self.own.remove(option);
    }

    pub fn set(&mut self, option: &'static str, value: impl ToString, cause: &Directive) {
        if !self.has_own(option) && self.applies(cause) {
            self.sources.settings.push(Setting { origin: Some(cause.origin.clone()), ..Setting::new(option, value) });
        }
    }

    /// Whether a directive counts. Redis' defaults leave eviction and the disk to `--use`.
    fn applies(&self, directive: &Directive) -> bool {
        let is_of_use =
            self.has_own("use") && ["maxmemory-policy", "appendonly", "appendfsync", "save"].contains(&directive.name);
        directive.origin != DEFAULTS || (self.sources.conf.is_on() && !is_of_use)
    }

    /// Sets an option to Redis' default, if those apply.
    pub fn set_default(&mut self, option: &'static str, value: impl ToString) {
        if self.sources.conf.is_on() {
            self.set_implied(option, value);
        }
    }

    /// Sets an option that follows from directives, unless it has a value.
    pub fn set_implied(&mut self, option: &'static str, value: impl ToString) {
        if self.value(option).is_none() {
            self.sources.settings.push(Setting::new(option, value));
        }
    }

    fn take_all(&mut self, name: &str) -> Vec<Directive> {
        self.directives.extract_if(.., |directive| directive.name == name).collect()
    }

    /// The last directive of this name.
    pub fn take(&mut self, name: &str) -> Option<Directive> {
        self.take_all(name).pop()
    }

    /// Takes the last directive of a name, unless its value is empty: Redis' way to turn something off.
    pub fn take_filled(&mut self, name: &str) -> Option<Directive> {
        self.take(name).filter(|directive| !directive.value().is_empty())
    }

    pub fn take_or(&mut self, name: &'static str, default: &str) -> Directive {
        let values = default.split(' ').map(String::from).collect();
        self.take(name).unwrap_or(Directive { name, values, origin: DEFAULTS.into() })
    }

    /// Translates a directive whose value is that of its option.
    pub fn copy(&mut self, name: &str, option: &'static str) {
        self.take(name).inspect(|directive| self.set(option, directive.value().to_ascii_lowercase(), directive));
    }

    pub fn copy_path(&mut self, name: &str, option: &'static str) {
        self.take_filled(name).inspect(|directive| self.set(option, self.folder.join(directive.value()).display(), directive));
    }

    /// Leaves a setting to the table of CONFIG.
    pub fn pass_on(&mut self, directive: Directive) {
        if self.applies(&directive) {
            self.sources.conf.settings.push(directive);
        }
    }

    fn refuse_unsupported(&mut self) -> Result<(), Refusal> {
        if self.has_own("redis_cluster") {
            self.take("cluster-enabled");
        }
        for Unsupported { names, harmless, why } in UNSUPPORTED {
            let is_harmless = |directive: &Directive| harmless.contains(&directive.value().to_ascii_lowercase().as_str());
            let mut given = names.iter().filter_map(|name| self.take(name));
            if let Some(directive) = given.find(|directive| !is_harmless(directive)) {
                return Err(directive.refusal(why));
            }
        }
        Ok(())
    }

    fn find_folder(&mut self) -> Result<(), Refusal> {
        let all = self.take_all("dir");
        self.folder = all.iter().map(Directive::value).collect();
        // A volume that is not mounted must not become an empty node.
        match all.last().filter(|_| !self.folder.is_dir() && !self.has_own("data_dir")) {
            Some(last) => Err(last.refusal(&format!("{} is no folder; create it, or give --data_dir", self.folder.display()))),
            None => Ok(()),
        }
    }

    fn limits(&mut self) -> Result<(), Refusal> {
        let bytes_of = |directive: &Directive| {
            memory(&directive.value()).ok_or_else(|| directive.refusal("expected a number of bytes, or with kb, mb or gb"))
        };
        let maxmemory = self.take_or("maxmemory", "0");
        match bytes_of(&maxmemory)? {
            0 if self.applies(&maxmemory) => self.set_implied("memory_size", "75%"),
            0 => {}
            bytes => self.set("memory_size", bytes.div_ceil(1 << 20), &maxmemory),
        }
        let policy = self.take_or("maxmemory-policy", "noeviction");
        if !self.has_own("disable_evictions") {
            self.pass_on(policy);
        }
        self.sources.conf.item_bytes_wanted = self.take("proto-max-bulk-len").as_ref().map(bytes_of).transpose()?;
        self.sources.conf.may_lower_clients = self.sources.conf.is_on() && !self.has_own("conn_limit");
        self.copy("maxclients", "conn_limit");
        self.copy("timeout", "idle_timeout");
        match self.take("databases") {
            Some(databases) if databases.value().parse::<u32>().is_ok_and(|count| count > DATABASES_MAX.into()) => {
                self.sources.remarks.push(format!("databases is lowered to {DATABASES_MAX}; SELECT refuses the others"));
                self.set("databases", DATABASES_MAX, &databases);
            }
            databases => databases.iter().for_each(|databases| self.set("databases", databases.value(), databases)),
        }
        for (option, value) in [("conn_limit", "10000"), ("collection_memory", "75"), ("script_seconds", "0")] {
            self.set_default(option, value);
        }
        Ok(())
    }

    fn disk(&mut self) -> Result<(), Refusal> {
        let (appendonly, fsync, save) =
            (self.take_or("appendonly", "no"), self.take_or("appendfsync", "everysec"), self.save());
        let (has_log, has_save) = (is_yes(&appendonly)?, self.applies(&save) && !save.values.is_empty());
        let stops = ["shutdown-on-sigterm", "shutdown-on-sigint"].map(|name| self.take(name));
        let asks_for_save = |stop: &Directive| stop.value().to_ascii_lowercase().split(' ').any(|word| word == "save");
        let (saving, others): (Vec<_>, Vec<_>) = stops.into_iter().flatten().partition(asks_for_save);
        self.directives.extend(others);
        let only_at_stop = saving.first().filter(|_| !has_save && !has_log);
        // With an empty name, older releases made `dir` itself the data folder.
        let dump = self.take("dbfilename").map(|dump| dump.value());
        let dump = dump.filter(|name| !name.is_empty() || self.folder.join("state").is_file()).unwrap_or(DUMP_FILE.into());
        let logs = [self.take_or("appenddirname", APPEND_FOLDER).value(), self.take_or("appendfilename", APPEND_FILE).value()];
        let mut files = logs.to_vec();
        let dump_index = if has_log { logs.len() } else { 0 };
        files.insert(dump_index, dump.clone());
        self.sources.conf.current_files_count = dump_index + 1;
        files.push(DUMP_FILE.into());
        let has_folder = self.sources.conf.is_on() || !self.folder.as_os_str().is_empty();
        self.sources.conf.files = files.iter().filter(|_| has_folder).map(|name| self.folder.join(name)).collect();
        if !self.has_own("durability") && !self.has_own("memory_file") {
            match () {
                () if has_log && fsync.value().eq_ignore_ascii_case("always") => self.set("durability", "always", &appendonly),
                () if has_log => self.set("durability", "everysec", &appendonly),
                () if has_save => self.set("durability", "snapshot", &save),
                () if only_at_stop.is_some() => self.set("durability", "snapshot", &saving[0]),
                // Every shipped file has `appendonly no`, and counts on Redis' snapshots.
                () if self.value("use") == Some("sessions") => {
                    self.set("durability", if save.values.is_empty() { "none" } else { "snapshot" }, &appendonly)
                }
                () => {}
            }
            self.pass_on(fsync);
            if !self.has_own("snapshot_every") && only_at_stop.is_none() {
                self.pass_on(save);
            }
        }
        // Several servers may share a `dir`, each with its own `dbfilename`.
        let data_dir = self.folder.join(Path::new(&dump).with_extension("pbcache"));
        // Redis loads its file also when it saves no more.
        let is_needed = match self.value("use") {
            // Such a use has a folder of its own, which only `dir` moves.
            Some("sessions" | "queue") => !self.folder.as_os_str().is_empty(),
            _ => self.value("durability").is_some_and(|mode| mode != "none") || (has_folder && data_dir.exists()),
        };
        if is_needed {
            self.sources.conf.is_data_dir_derived = !self.has_own("data_dir");
            self.set_implied("data_dir", data_dir.display());
        }
        self.sources.conf.data_dir = data_dir;
        Ok(())
    }

    /// All `save` lines as one. They add up, and an empty one clears those before it.
    fn save(&mut self) -> Directive {
        let join = |before: Directive, next: Directive| match next.values.is_empty() {
            true => next,
            false => Directive { values: [before.values, next.values].concat(), ..next },
        };
        self.take_all("save").into_iter().reduce(join).unwrap_or_else(|| self.take_or("save", "3600 1 300 100 60 10000"))
    }

    fn process(&mut self) -> Result<(), Refusal> {
        let (daemonize, supervised) = (self.take_or("daemonize", "no"), self.take_or("supervised", "no").value());
        let is_supervised = !supervised.eq_ignore_ascii_case("no") && std::env::var_os("NOTIFY_SOCKET").is_some();
        self.set("daemon", u8::from(is_yes(&daemonize)? && !is_supervised), &daemonize);
        self.copy_path("pidfile", "pidfile");
        self.sources.conf.log_file = self.take_filled("logfile").map(|directive| self.folder.join(directive.value()));
        match self.take("log-format") {
            Some(format) if ["json", "text"].contains(&format.value().as_str()) => {
                self.set("log_format", format.value(), &format)
            }
            other => self.sources.conf.ignored.extend(other.map(|format| format.name)),
        }
        // Every shipped file has `yes`, which CONFIG SET refuses.
        let ignored = self.take("stop-writes-on-bgsave-error");
        self.sources.conf.ignored.extend(ignored.map(|directive| directive.name));
        self.set_default("enable_shutdown", 1);
        Ok(())
    }

    fn forbid_commands(&mut self) -> Result<(), Refusal> {
        for directive in self.take_all("rename-command") {
            match &directive.values[..] {
                [name, other] if other.is_empty() => self.sources.conf.forbidden.push(name.to_ascii_lowercase()),
                _ => return Err(directive.refusal(NO_RENAMING)),
            }
        }
        Ok(())
    }

    /// Returns whether directives restrict the clients.
    fn users(&mut self) -> Result<bool, Refusal> {
        let (password, users, file) = (self.take_filled("requirepass"), self.take_all("user"), self.take_filled("aclfile"));
        if let (Some(user), Some(_)) = (users.first(), &file) {
            return Err(user.refusal("there is an aclfile too; keep all users in one of the two places"));
        }
        if password.as_ref().is_some_and(|password| password.origin == flags::ORIGIN) {
            let remark = "other users of this machine can read --requirepass in the list of processes; use --requirepass_file";
            self.sources.remarks.push(remark.into());
        }
        let has_users = password.is_some() || !users.is_empty() || file.is_some();
        let has_own_file = self.has_own("users_file");
        file.as_ref().inspect(|file| self.set("users_file", self.folder.join(file.value()).display(), file));
        let conf = &mut self.sources.conf;
        conf.keeps_default_user = if has_own_file { password.is_some() } else { file.is_some() };
        conf.users = if has_own_file { Vec::new() } else { users };
        conf.requirepass = password;
        Ok(has_users)
    }
}

pub(super) fn is_yes(directive: &Directive) -> Result<bool, Refusal> {
    match directive.value().to_ascii_lowercase().as_str() {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err(directive.refusal("expected yes or no")),
    }
}

/// Directives that ask for something that the node cannot do.
struct Unsupported {
    names: &'static [&'static str],
    /// The values that ask for nothing.
    harmless: &'static [&'static str],
    why: &'static str,
}

const UNSUPPORTED: &[Unsupported] = &[
    Unsupported {
        names: &["replicaof", "slaveof"],
        harmless: &["", "no one"],
        why: "a node is no replica of Redis; follow one with `pbcache import redis://HOST:PORT --follow`, or make a ring with --join and --redundancy",
    },
    Unsupported {
        names: &["cluster-enabled"],
        harmless: &["no"],
        why: "a node joins no Redis Cluster; make a ring with --join, and give --redis_cluster even for cluster clients",
    },
    Unsupported {
        names: &["sentinel"],
        harmless: &[],
        why: "a node watches no Redis; for clients that ask a Sentinel, give --redis_sentinel NAME",
    },
    Unsupported {
        names: &["loadmodule"],
        harmless: &[],
        why: "modules of Redis cannot be loaded; remove the line if no client needs the module's commands",
    },
    Unsupported {
        names: &["unixsocketgroup"],
        harmless: &[""],
        why: "the socket has the group of the process; start the node in that group, or set the setgid bit of the socket's folder",
    },
    Unsupported { names: &["rdma-port"], harmless: &["0"], why: "RDMA is not supported; let the clients use TCP" },
];

const NO_RENAMING: &str =
    "commands keep their names; turn one off by the new name \"\", or for some users by a rule such as -flushall";
/// The origin of a directive that nobody has given.
pub(super) const DEFAULTS: &str = "Redis' defaults";
/// Valkey's names for settings of CONFIG, each with Redis' name.
const VALKEY_NAMES: [(&str, &str); 2] =
    [("commandlog-execution-slower-than", "slowlog-log-slower-than"), ("commandlog-slow-execution-max-len", "slowlog-max-len")];
