//! Sets up the HTTP client for a web service or a bucket: name resolution, TLS and the proxy.
//!
//! Lives here: how a server is reached. Not here: requests and responses (`http`).

use std::net::ToSocketAddrs;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ureq::http::Uri;
use ureq::tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};
use ureq::{Agent, Error, Proxy, ProxyProtocol};

use super::credentials;
use super::sources::Access;
use crate::runtime::tls::pem::Pem;
use crate::sync::lock;
use crate::upstream::Rule;

/// Creates the HTTP client for the server of a URL. The error is the end of a sentence.
pub(super) fn agent(url: &str, certificate: Option<ClientCert>, rule: &Rule, access: &Access) -> Result<Agent, String> {
    let is_tls = url.starts_with("https:");
    let proxy = access.uses_proxy.then(|| proxy(url, is_tls)).flatten();
    let proxy = if rule.proxy_forwards { proxy } else { proxy.as_ref().map(tunnel).transpose()? };
    let has_tls_proxy = proxy.as_ref().is_some_and(|proxy| proxy.protocol() == ProxyProtocol::Https);
    let roots = if is_tls || has_tls_proxy { authorities(access)? } else { Vec::new() };
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::Specific(Arc::new(roots)))
        .client_cert(certificate)
        .unversioned_rustls_crypto_provider(crate::runtime::tls::provider());
    let call = Some(Duration::from_millis(rule.call_ms.into()));
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(proxy)
        .tls_config(tls.build())
        .timeout_global(call)
        .timeout_connect(call)
        .max_idle_connections(rule.threads as usize)
        .max_idle_connections_per_host(rule.threads as usize)
        .user_agent(concat!("pbcache/", env!("CARGO_PKG_VERSION")));
    Ok(Agent::with_parts(config.build(), DefaultConnector::new(), Names::default()))
}

/// The environment's proxy for the scheme of a URL. ureq's own choice ignores the scheme, so it is only asked about `NO_PROXY`.
fn proxy(url: &str, is_tls: bool) -> Option<Proxy> {
    if Proxy::try_from_env()?.is_no_proxy(&url.parse().ok()?) {
        return None;
    }
    let own = if is_tls { ["HTTPS_PROXY", "https_proxy"] } else { ["HTTP_PROXY", "http_proxy"] };
    own.into_iter().chain(["ALL_PROXY", "all_proxy"]).find_map(|name| Proxy::new(&std::env::var(name).ok()?).ok())
}

/// The same proxy, asked by CONNECT for plain HTTP too. A tunnel keeps it from caching or changing a response.
fn tunnel(proxy: &Proxy) -> Result<Proxy, String> {
    let mut builder = Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port()).force_tunnel(true);
    if let Some(name) = proxy.username() {
        builder = builder.username(name);
    }
    if let Some(password) = proxy.password() {
        builder = builder.password(password);
    }
    builder.build().map_err(|_| "has a proxy whose URL is not valid; correct HTTP_PROXY, HTTPS_PROXY or ALL_PROXY".into())
}

/// Reads a certificate chain and its key from PEM files. The error is a reason with its remedy.
pub(super) fn client_certificate(chain_file: &Path, key_file: &Path) -> Result<ClientCert, String> {
    let read =
        |path: &Path| credentials::read(path).map(|text| Pem::new(&text)).map_err(|why| format!("{}: {why}", path.display()));
    let (chain_pem, key_pem) = (read(chain_file)?, read(key_file)?);
    let chain = chain_pem.certificates().map_err(|why| format!("{} {why}", chain_file.display()))?;
    let key = key_pem.private_key().map_err(|why| format!("{} {why}", key_file.display()))?;
    let checked = || {
        let owned: Vec<_> = chain.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect();
        rustls::sign::CertifiedKey::from_der(chain, key?, &crate::runtime::tls::provider()).ok()?;
        Some(ClientCert::new_with_certs(&owned, PrivateKey::from_pem(key_pem.bytes()).ok()?))
    };
    checked().ok_or_else(|| "the certificate and the key are no pair; give two PEM files that belong together".into())
}

/// Caches the addresses of the last host. ureq's own resolver starts a thread and asks the system for each request.
#[derive(Debug, Default)]
struct Names(Mutex<Option<(String, Vec<std::net::SocketAddr>, Instant)>>);

impl Resolver for Names {
    fn resolve(&self, uri: &Uri, _: &ureq::config::Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let host = uri.scheme().zip(uri.authority()).and_then(|(scheme, host)| DefaultResolver::host_and_port(scheme, host));
        let host = host.ok_or(Error::HostNotFound)?;
        let known = lock(&self.0).clone().filter(|(name, _, at)| *name == host && at.elapsed() < NAME_LIFE);
        let addresses = match known {
            Some((_, addresses, _)) => addresses,
            None => {
                let addresses: Vec<_> = host.to_socket_addrs().map_err(|_| Error::HostNotFound)?.take(ADDRESSES_MAX).collect();
                *lock(&self.0) = Some((host, addresses.clone(), Instant::now()));
                addresses
            }
        };
        let mut resolved = self.empty();
        addresses.into_iter().for_each(|address| resolved.push(address));
        if resolved.is_empty() { Err(Error::HostNotFound) } else { Ok(resolved) }
    }
}

/// The trusted certificate authorities: those of `--upstream_ca`, or else the machine's.
fn authorities(access: &Access) -> Result<Vec<Certificate<'static>>, String> {
    let certificates = match &access.ca_file {
        Some(path) => credentials::read(path)
            .and_then(|text| Pem::new(&text).certificates().map_err(|why| format!("it {why}")))
            .map_err(|why| format!("cannot read --upstream_ca {}: {why}", path.display()))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if certificates.is_empty() {
        return Err(
            "has no CA certificate to trust; install ca-certificates, or give a PEM file with one as --upstream_ca".into()
        );
    }
    Ok(certificates.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect())
}

const NAME_LIFE: Duration = Duration::from_secs(5);
/// ureq accepts at most 16 addresses.
const ADDRESSES_MAX: usize = 16;
