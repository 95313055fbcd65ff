//! TLS as memcached clients see it: its lines in `stats` and `stats settings`, and `refresh_certs`.
//!
//! Lives here: the names. Not here: the figures (`runtime::tls`).

use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;

use crate::node::control::Response;
use crate::node::control::figures::Lines;
use crate::runtime::tls::{Mode, Settings, Tls};

/// Completes `stats`. Like memcached, a node without TLS has none of these lines.
pub(super) fn with_stats(mut lines: Lines, tls: &Tls) -> Lines {
    let Some(certificates) = tls.certificates() else { return lines };
    let figures = [
        ("ssl_handshakes", tls.counts.succeeded.load(Relaxed)),
        ("ssl_handshake_errors", tls.counts.failed.load(Relaxed)),
        ("time_since_server_cert_refresh", certificates.age_s()),
        ("certificate_expiry_seconds", certificates.expiry_s()),
    ];
    lines.extend(figures.map(|(name, value)| (name.to_string(), value.to_string())));
    lines
}

/// Completes `stats settings`.
pub(in crate::node) fn with_settings(mut lines: Lines, settings: &Settings) -> Lines {
    let yes = |is_so| if is_so { "yes" } else { "no" }.to_string();
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let version = if settings.needs_1_3 { "1.3" } else { "1.2" };
    for (name, value) in &mut lines {
        let given = match name.as_str() {
            "ssl_enabled" => Some(yes(settings.mode != Mode::Off || settings.port.is_some())),
            "ssl_chain_cert" => path(&settings.certificate),
            "ssl_key" => path(&settings.key),
            "ssl_ca_cert" => path(&settings.authorities),
            // OpenSSL's flags, which memcached shows.
            "ssl_verify_mode" => Some(["0", "1", "3"][settings.clients as usize].into()),
            "ssl_min_version" => Some(format!("tlsv{version}")),
            _ => None,
        };
        given.into_iter().for_each(|given| *value = given);
    }
    let or_none = |value: Option<String>| value.unwrap_or_else(|| "none".into());
    let own = [
        ("tls", format!("{:?}", settings.mode).to_lowercase()),
        ("tls_port", or_none(settings.port.map(|port| port.to_string()))),
        ("tls_cert", or_none(path(&settings.certificate))),
        ("tls_key", or_none(path(&settings.key))),
        ("tls_ca", or_none(path(&settings.authorities))),
        ("tls_clients", format!("{:?}", settings.clients).to_lowercase()),
        ("tls_min", version.into()),
        ("tls_users", yes(settings.names_users)),
        ("admin_tls", yes(settings.is_for_admin)),
        ("cluster_tls", yes(settings.is_between_nodes)),
        ("second_secret_file", if settings.second_secret_file.is_some() { "given" } else { "none" }.into()),
        ("enable_ssl", yes(settings.mode == Mode::Only)),
    ];
    lines.extend(own.map(|(name, value)| (format!("pbcache_{name}"), value)));
    lines
}

/// `refresh_certs`.
pub(super) fn refresh(tls: &Tls) -> Response {
    match tls.refresh() {
        Ok(()) => Response::line("OK"),
        // As in a memcached without TLS.
        Err(_) if tls.certificates().is_none() => Response::line("ERROR"),
        Err(sentence) => Response::line(&format!("SERVER_ERROR {}", sentence.replace(['\r', '\n'], " "))),
    }
}
