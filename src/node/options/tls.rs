//! The options of TLS.
//!
//! Lives here: their values and relations, and memcached's and Redis's ways to write them. Not here: names and bounds (`table`), their
//! effect (`runtime::tls`).

use std::path::PathBuf;

use super::Options;
use super::addresses::address;
use super::mistakes::{Mistake, conflict, wrong};
use super::values::Values;
use crate::runtime::tls::{Clients, Mode, Rule, Settings};

/// The options that only a [`Config`](super::Config) holds.
pub(super) const NAMES: &[&str] = &[
    "tls",
    "tls_port",
    "tls_cert",
    "tls_key",
    "tls_ca",
    "tls_clients",
    "tls_min",
    "tls_users",
    "admin_tls",
    "cluster_tls",
    "second_secret_file",
    "enable_ssl",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsOptions {
    pub settings: Settings,
    /// The rule for each of [`Options::addresses`]; empty without TLS.
    pub rules: Vec<Rule>,
}

impl TlsOptions {
    pub(super) fn checked(values: &Values<'_>, options: &mut Options) -> Result<Self, Mistake> {
        let path = |name| match values.text(name) {
            Some("") => Err(wrong(name, "")),
            text => Ok(text.map(PathBuf::from)),
        };
        let settings = Settings {
            mode: mode(values)?,
            port: Some(values.number("tls_port") as u16).filter(|port| *port != 0),
            certificate: path("tls_cert")?,
            key: path("tls_key")?,
            authorities: path("tls_ca")?,
            clients: clients(values),
            needs_1_3: needs_1_3(values)?,
            names_users: values.is_set("tls_users"),
            is_for_admin: values.is_set("admin_tls"),
            is_between_nodes: values.is_set("cluster_tls"),
            second_secret_file: path("second_secret_file")?,
            second_key: None,
        };
        let tls = Self { rules: rules(values, options, &settings)?, settings };
        tls.check_certificate(values)?;
        tls.check_clients(options)?;
        tls.check_port(options)?;
        if tls.settings.is_between_nodes && options.cluster_secret_file.is_none() {
            let sentence = "option --cluster_tls needs the secret by which nodes know each other; give --cluster_secret_file.";
            return conflict(&["cluster_tls"], sentence.into());
        }
        if tls.settings.second_secret_file.is_some() && options.cluster_secret_file.is_none() {
            let sentence = "option --second_secret_file adds to the ring's secret; give --cluster_secret_file too.";
            return conflict(&["second_secret_file"], sentence.into());
        }
        Ok(tls)
    }

    fn check_certificate(&self, values: &Values<'_>) -> Result<(), Mistake> {
        let settings = &self.settings;
        let uses = [
            (if values.is_set("enable_ssl") { "enable_ssl" } else { "tls" }, settings.mode != Mode::Off),
            ("tls_port", settings.port.is_some()),
            ("admin_tls", settings.is_for_admin),
        ];
        let idle = ["tls_cert", "tls_key", "tls_ca"].into_iter().find(|name| values.text(name).is_some());
        match (uses.into_iter().find(|(_, is_given)| *is_given), idle) {
            (Some((name, _)), _) if settings.certificate.is_none() => {
                conflict(&[name], format!("option --{name} needs a certificate; give --tls_cert and --tls_key."))
            }
            (None, Some(name)) if values.text("tls").is_none() && values.text("tls_port").is_none() => conflict(
                &[name],
                format!("option --{name} is given, but no port speaks TLS; add --tls only, --tls auto or --tls_port."),
            ),
            _ => Ok(()),
        }
    }

    fn check_clients(&self, options: &mut Options) -> Result<(), Mistake> {
        let settings = &self.settings;
        let checks_clients = settings.clients != Clients::No || self.rules.iter().any(|rule| rule.clients != Clients::No);
        if (checks_clients || settings.names_users) && settings.authorities.is_none() {
            let sentence = "client certificates cannot be verified without CA certificates; give --tls_ca.";
            return conflict(&["tls_clients", "tls_users", "ip"], sentence.into());
        }
        if settings.names_users && !checks_clients {
            let sentence = "option --tls_users needs the certificates of clients; give --tls_clients ask or must.";
            return conflict(&["tls_users"], sentence.into());
        }
        if settings.authorities.is_some() && !checks_clients {
            options.remarks.push("--tls_ca has no effect: clients are asked for a certificate only with --tls_clients".into());
        }
        if settings.clients == Clients::Must && self.rules.iter().any(|rule| rule.mode == Mode::Auto) {
            options.remarks.push("with --tls auto, clients without TLS need no certificate; --tls only keeps them out".into());
        }
        Ok(())
    }

    /// Listeners share their ports, so the kernel would deal clients between one with TLS and one without.
    fn check_port(&self, options: &Options) -> Result<(), Mistake> {
        let Some(port) = self.settings.port else { return Ok(()) };
        let mut others = options.addresses.iter().chain([&options.admin.address]).map(|address| address.port());
        if others.any(|other| other == port) || options.redis_port == Some(port) || options.is_shard_port(port) {
            return conflict(
                &["tls_port"],
                format!(
                    "option --tls_port {port} is also another port of this node; choose another, or give --tls only instead."
                ),
            );
        }
        Ok(())
    }
}

fn mode(values: &Values<'_>) -> Result<Mode, Mistake> {
    let mode = [Mode::Off, Mode::Auto, Mode::Only][values.number("tls") as usize];
    match values.text("tls") {
        Some(word) if values.is_set("enable_ssl") && mode != Mode::Only => conflict(
            &["tls", "enable_ssl"],
            format!("option -Z means --tls only, but --tls {word} is given; remove one of them."),
        ),
        _ => Ok(if values.is_set("enable_ssl") { Mode::Only } else { mode }),
    }
}

/// An authority alone makes certificates a must, as in Redis; in memcached it does not.
fn clients(values: &Values<'_>) -> Clients {
    match values.text("tls_clients") {
        Some("ask" | "optional") => Clients::Ask,
        Some("must" | "yes") => Clients::Must,
        None if values.text("tls_ca").is_some() && !values.is_set("enable_ssl") => Clients::Must,
        _ => Clients::No,
    }
}

/// `1.3`, or a list as Redis has it: `TLSv1.2 TLSv1.3`.
fn needs_1_3(values: &Values<'_>) -> Result<bool, Mistake> {
    let Some(text) = values.text("tls_min") else { return Ok(false) };
    let lowered = text.to_ascii_lowercase();
    let versions: Vec<_> = lowered.split(' ').map(|word| word.trim_start_matches("tlsv")).collect();
    match versions.iter().all(|version| ["1.2", "1.3"].contains(version)) {
        true => Ok(!versions.contains(&"1.2")),
        false => Err(wrong("tls_min", text)),
    }
}

fn rules(values: &Values<'_>, options: &Options, settings: &Settings) -> Result<Vec<Rule>, Mistake> {
    let usual = Rule { mode: settings.mode, clients: settings.clients };
    let mut rules = vec![usual; if usual.mode == Mode::Off { 0 } else { options.addresses.len() }];
    for word in values.list("ip") {
        let (Some(mark), rest) = split_mark(word) else { continue };
        let index = options.addresses.iter().position(|own| Some(*own) == address(rest, options.port));
        let Some(rule) = index.and_then(|index| rules.get_mut(index)) else {
            let sentence =
                format!("option --ip {word} makes an exception to TLS, which is off; add -Z, or leave out `{mark}:`.");
            return Err(Mistake { sentence, ..wrong("ip", word) });
        };
        *rule = match mark {
            "notls" => Rule { mode: Mode::Off, clients: Clients::No },
            "btls" => Rule { mode: Mode::Only, clients: Clients::No },
            _ => Rule { mode: Mode::Only, clients: Clients::Must },
        };
    }
    Ok(rules)
}

/// A word of `--ip` as memcached's mark for TLS, if it has one, and the address.
pub(super) fn split_mark(word: &str) -> (Option<&str>, &str) {
    match word.split_once(':') {
        Some((mark @ ("notls" | "btls" | "mtls"), rest)) => (Some(mark), rest),
        _ => (None, word),
    }
}

/// The value of one of memcached's `-o` settings in the words of our option.
pub(super) fn from_memcached<'a>(name: &str, value: &'a str) -> &'a str {
    match (name, value) {
        ("ssl_verify_mode", "0") => "no",
        ("ssl_verify_mode", "1") => "ask",
        ("ssl_verify_mode", "2" | "3") => "must",
        // Older versions are never spoken.
        ("ssl_min_version", "0" | "1" | "2") => "1.2",
        ("ssl_min_version", "3") => "1.3",
        _ => value,
    }
}
