//! A redis.conf and the flags of redis-server, which choose Redis' defaults.
//!
//! ```text
//!   command line --`flags`--+--> our own options ---------------------------------+--> Options
//!   redis.conf ----`lines`--+--> directives --`translation`--> options they mean -+
//!                                                   '--------> the rest: the table of CONFIG SET judges it at the start
//! ```
//!
//! Only input that would be refused without this module chooses those defaults, so no other start changes its meaning. With `--use`,
//! only a line that begins with the server's name or its file does.
//!
//! Lives here: that choice. Not here: the result (`options::redis`), the settings of CONFIG (`redis::server::config`).

mod flags;
mod lines;
pub(super) mod names;
mod network;
mod translation;
pub(super) mod words;

use std::collections::BTreeMap;

use clap::Command;

use self::flags::CommandLine;
use self::lines::Lines;
use self::translation::Translation;
use super::Refusal;
use super::environment::Environment;
use super::file::ConfigFile;
use super::redis::RedisConf;
use super::settings::{self, Setting};

/// All that the command line, the environment and the file say.
#[derive(Default)]
pub(super) struct Sources {
    /// Each option comes from only one source.
    pub settings: Vec<Setting>,
    pub conf: RedisConf,
    /// As [`Options::notices`](super::Options::notices).
    pub notices: Vec<String>,
    /// As [`Options::remarks`](super::Options::remarks).
    pub remarks: Vec<String>,
    /// The options that came from the environment, each with its variable.
    pub variables: BTreeMap<&'static str, String>,
}

impl Sources {
    pub fn read(words: &[String], environment: &Environment) -> Result<Self, Refusal> {
        let parser = &mut settings::parser();
        let line = CommandLine::split(words, false)?;
        let given = own_settings(parser, &line, environment)?;
        let cause = match (line.cause, config_of(&given)) {
            (Some(cause), config) => config.and_then(|config| lines::cause(config, false)).unwrap_or(cause),
            (None, None) => return Ok(Self::with_file(ConfigFile::default(), given)),
            (None, Some(config)) => match (ConfigFile::read(config, parser), lines::cause(config, line.is_file_bare)) {
                (Ok(_), Some(cause)) if line.is_file_bare => cause,
                (Err(_), Some(cause)) => cause,
                (file, _) => return file.map(|file| Self::with_file(file, given)),
            },
        };
        // Flags that both programs have may mean something else now.
        let line = CommandLine::split(words, true)?;
        let given = own_settings(parser, &line, environment)?;
        let mut lines = Lines::new(parser);
        config_of(&given).map(|config| lines.read_config(config)).transpose()?;
        line.directives.into_iter().try_for_each(|directive| lines.add(directive))?;
        let mut sources = Self::with_file(lines.own, given);
        let has_use = sources.settings.iter().any(|setting| setting.name == "use");
        (sources.conf.cause, sources.conf.is_named) = ((line.is_named || !has_use).then_some(cause), line.is_named);
        Translation::new(sources, lines.directives).run()
    }

    fn with_file(ConfigFile { mut settings, notices }: ConfigFile, given: Vec<Setting>) -> Self {
        let variables = given.iter().filter_map(|setting| Some((setting.name, setting.origin.clone()?))).collect();
        settings.retain(|setting| given.iter().all(|given| given.name != setting.name));
        settings.extend(given);
        Self { settings, notices, variables, ..Self::default() }
    }
}

/// Our own options, of the command line and the environment.
fn own_settings(parser: &mut Command, line: &CommandLine, environment: &Environment) -> Result<Vec<Setting>, Refusal> {
    let mut given = settings::parse(parser, &line.own)?;
    if super::Values(given.iter().collect()).is_set("license") {
        return Err(Refusal::Print(super::LICENSE.into()));
    }
    given.extend(environment.settings(parser, &given)?);
    Ok(given)
}

fn config_of(given: &[Setting]) -> Option<&Setting> {
    given.iter().rfind(|setting| setting.name == "config")
}
