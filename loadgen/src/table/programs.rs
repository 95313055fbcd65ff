//! The programs of a table: which are there, their versions, and how each is started.

use std::process::Command;

use serde::Serialize;

use super::secrets::Secrets;
use crate::options::TableOptions;
use crate::servers::server::quoted;

/// The part that a program plays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Pbcache,
    Memcached,
    Valkey,
    Redis,
    Earlier,
    Echo,
}

/// The protection that a server requires of its clients.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Guard {
    None,
    Tls,
    /// The password of a user with rights on one prefix. For pbcache alone.
    Rights,
}

/// A program that runs.
pub struct Program {
    pub role: Role,
    /// The heading of its column.
    pub name: String,
    /// The option that named it.
    pub option: &'static str,
    pub path: String,
    pub version: String,
}

/// All programs that are there, pbcache first.
pub struct Programs(Vec<Program>);

impl Programs {
    /// Asks each named program for its version. A peer that does not run is left out, with a warning.
    pub fn find(options: &TableOptions) -> Result<Self, String> {
        let mut programs = Vec::new();
        for (role, name, option, path) in [
            (Role::Pbcache, "pbcache", "--pbcache", Some(&options.pbcache)),
            (Role::Memcached, "memcached", "--memcached", options.memcached.as_ref()),
            (Role::Valkey, "Valkey", "--valkey", options.valkey.as_ref()),
            (Role::Redis, "Redis", "--redis", options.redis.as_ref()),
            (Role::Earlier, &options.earlier_name, "--earlier", options.earlier.as_ref()),
        ] {
            let Some(path) = path.cloned() else { continue };
            match Command::new(&path).arg("--version").output() {
                Ok(output) => {
                    programs.push(Program { role, name: name.into(), option, path, version: version(&output.stdout) })
                }
                Err(error) if role == Role::Pbcache => {
                    return Err(format!("{option} {path} does not run, check the path: {error}"));
                }
                Err(error) => eprintln!("loadgen: {option} {path} does not run, so its column is left out: {error}"),
            }
        }
        programs.push(Program {
            role: Role::Echo,
            name: "echo".into(),
            option: "",
            path: "echo".into(),
            version: String::new(),
        });
        Ok(Self(programs))
    }

    /// All but the echo, which is a part of loadgen.
    pub fn named(&self) -> impl Iterator<Item = &Program> {
        self.0.iter().filter(|program| program.role != Role::Echo)
    }

    pub fn get(&self, role: Role) -> Option<&Program> {
        self.0.iter().find(|program| program.role == role)
    }
}

impl Program {
    /// Its command line, on loopback. `options` are memcached's, which pbcache understands too; Valkey and Redis need none.
    pub fn command(&self, options: &str, guard: Guard, secrets: &Secrets) -> String {
        let (certificate, key) = (secrets.word("certificate"), secrets.word("key"));
        let plain = self.plain_command(options);
        match (guard, self.role) {
            (Guard::None, _) => plain,
            (Guard::Rights, _) => format!("{plain} --users_file {}", secrets.word("users")),
            (Guard::Tls, Role::Valkey | Role::Redis) => format!(
                "{plain} --port 0 --tls-port {{port}} --tls-cert-file {certificate} --tls-key-file {key} --tls-auth-clients no"
            ),
            (Guard::Tls, Role::Memcached) => format!("{plain} -Z -o ssl_chain_cert={certificate},ssl_key={key}"),
            (Guard::Tls, _) => format!("{plain} --tls only --tls_cert {certificate} --tls_key {key}"),
        }
    }

    fn plain_command(&self, options: &str) -> String {
        let path = quoted(&self.path);
        match self.role {
            Role::Valkey | Role::Redis => format!("{path} --bind 127.0.0.1 --port {{port}} --save ''"),
            Role::Memcached => format!("{path} -l 127.0.0.1 -p {{port}} -u nobody {options}"),
            Role::Echo => path,
            Role::Pbcache | Role::Earlier => format!("{path} -l 127.0.0.1 -p {{port}} --admin_port 0 {options}"),
        }
    }
}

/// The number in `memcached 1.6.45` or `Valkey server v=9.1.0 sha=..`.
pub fn version(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    let mut words = text.split_whitespace().map(|word| word.trim_start_matches("v="));
    words.find(|word| word.starts_with(|first: char| first.is_ascii_digit())).unwrap_or("of unknown version").into()
}
