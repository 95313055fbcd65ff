//! A web service as an upstream: GET loads a key, PUT and DELETE change it.
//!
//! | status | GET | PUT, DELETE |
//! |---|---|---|
//! | 2xx | 200, 203: the value; 204: absent | done |
//! | 404, 410 | absent | PUT: refused; DELETE: done |
//! | 3xx, never followed | unusable | away |
//! | 429, 503 with Retry-After | busy | busy |
//! | 401, 407, 408, 429, 5xx | away | away |
//! | other 4xx | unusable | refused |
//!
//! Lives here: requests, the meaning of answers, connections. Not here: the URLs of S3 (`s3`), threads (`pool`).

use std::io::ErrorKind;
use std::net::ToSocketAddrs;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use ureq::http::request::Builder;
use ureq::http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};
use ureq::{Agent, Body, Error};

use super::address::{Address, Scheme};
use super::lock;
use super::sources::{Access, NO_NAME, read_value, too_large};
use crate::upstream::{Change, Failure, Loaded, Rule, Upstream, Written};

/// How the requests of a service differ from those of another.
pub(super) trait Service: Send + Sync + 'static {
    /// The header with the flags of memcached clients.
    const FLAGS: &str;

    /// The request without its body; `None` for a key that has no name there. A load is a change without a value and a version.
    fn request(&self, method: Method, change: &Change<'_>) -> Option<Builder>;

    /// The failure that an answer other than 2xx means at this service alone.
    fn failure(&self, _method: &Method, _status: StatusCode, _body: &[u8]) -> Option<Failure> {
        None
    }
}

pub(super) struct Http<S> {
    service: S,
    agent: Agent,
    obeys_cache_control: bool,
    item_bytes_max: usize,
}

pub(super) fn open(
    address: &Address,
    rule: &Rule,
    access: &Access,
    item_bytes_max: usize,
) -> Result<impl Upstream + use<>, String> {
    let is_tls = address.scheme == Scheme::Https;
    let basic = |pair: &Vec<u8>| format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(pair));
    let web = Web {
        front: format!("{}://{}{}", if is_tls { "https" } else { "http" }, address.host, address.before),
        authorization: address.credentials.as_ref().map(basic),
        address: address.clone(),
        prefix_bytes: rule.prefix.len(),
    };
    Http::new(web, is_tls, rule, access, item_bytes_max)
}

impl<S: Service> Http<S> {
    pub fn new(service: S, is_tls: bool, rule: &Rule, access: &Access, item_bytes_max: usize) -> Result<Self, String> {
        let proxy = access.uses_proxy.then(ureq::Proxy::try_from_env).flatten();
        let has_tls_proxy = proxy.as_ref().is_some_and(|proxy| proxy.protocol() == ureq::ProxyProtocol::Https);
        let roots = if is_tls || has_tls_proxy { authorities(access)? } else { Vec::new() };
        let tls = TlsConfig::builder()
            .root_certs(RootCerts::Specific(Arc::new(roots)))
            .unversioned_rustls_crypto_provider(crate::runtime::tls::provider());
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(proxy)
            .tls_config(tls.build())
            .timeout_global(Some(Duration::from_millis(rule.call_ms.into())))
            .max_idle_connections(rule.threads as usize)
            .max_idle_connections_per_host(rule.threads as usize)
            .user_agent(concat!("pbcache/", env!("CARGO_PKG_VERSION")));
        let agent = Agent::with_parts(config.build(), DefaultConnector::new(), Names::default());
        Ok(Self { service, agent, obeys_cache_control: rule.obeys_cache_control, item_bytes_max })
    }

    /// Sends a request, and fails for the statuses that mean the same for all methods. `None` for a key without a name.
    fn exchange(&self, method: Method, change: &Change<'_>) -> Result<Option<Response<Body>>, Failure> {
        let Some(request) = self.service.request(method.clone(), change) else { return Ok(None) };
        // A node loads nothing for a request with this header, so a ring that is its own upstream does not go round.
        // Only a URL that is too long fails here.
        let Ok(request) = request.header("via", "1.1 pbcache").body(()) else { return Ok(None) };
        let send = |request: Request<()>| match change.value {
            Some(value) => self.agent.run(request.map(|()| value)),
            None => self.agent.run(request),
        };
        let mut response = match send(request.clone()) {
            // A server may close an idle connection just as it is used again. All three methods are idempotent.
            Err(Error::Io(error)) if CLOSED.contains(&error.kind()) => send(request),
            first => first,
        }
        .map_err(failure_of)?;
        let status = response.status();
        if method == Method::GET && matches!(status.as_u16(), 200 | 203) {
            return Ok(Some(response));
        }
        // A connection is used again only after the end of the body.
        let body = read_value(response.body_mut().as_reader(), 0, OTHER_BODY_BYTES_MAX).ok().flatten().unwrap_or_default();
        match (status.as_u16(), number(response.headers(), "retry-after")) {
            (200..=299, _) => Ok(Some(response)),
            (429 | 503, Some(seconds)) => Err(Failure::Busy { wait_ms: seconds.saturating_mul(1000) }),
            (401 | 407 | 408 | 429 | 500.., _) => Err(Failure::Away(answered(status))),
            _ => self.service.failure(&method, status, &body).map_or(Ok(Some(response)), Err),
        }
    }

    fn get(&self, key: &[u8]) -> Result<Loaded, Failure> {
        let Some(response) = self.exchange(Method::GET, &Change::new(key, None, 0))? else { return Ok(Loaded::Absent) };
        let (head, body) = response.into_parts();
        match head.status.as_u16() {
            200 | 203 => {}
            204 | 404 | 410 => return Ok(Loaded::Absent),
            _ => return Err(Failure::Unusable(answered(head.status))),
        }
        if head.headers.get("content-encoding").is_some_and(|coding| coding != "identity") {
            return Err(Failure::Unusable("the upstream compressed a value, though the node did not ask for that".into()));
        }
        let announced_bytes = body.content_length().unwrap_or(0);
        let bytes = read_value(body.into_reader(), announced_bytes, self.item_bytes_max);
        Ok(Loaded::Value {
            bytes: bytes.map_err(|error| failure_of(error.into()))?.ok_or_else(|| too_large(self.item_bytes_max))?,
            client_flags: number(&head.headers, S::FLAGS).unwrap_or(0),
            ttl_s: life_s(&head.headers).filter(|_| self.obeys_cache_control),
        })
    }

    fn save(&self, change: &Change<'_>) -> Result<Written, Failure> {
        let method = if change.value.is_some() { Method::PUT } else { Method::DELETE };
        let Some(response) = self.exchange(method, change)? else { return Ok(Written::Refused(NO_NAME.into())) };
        match response.status().as_u16() {
            200..=299 => Ok(Written::Done),
            404 | 410 if change.value.is_none() => Ok(Written::Done),
            400..=499 => Ok(Written::Refused(answered(response.status()))),
            _ => Err(Failure::Away(answered(response.status()))),
        }
    }
}

impl<S: Service> Upstream for Http<S> {
    fn load(&self, keys: &[&[u8]], found: &mut dyn FnMut(usize, Loaded)) -> Result<(), Failure> {
        keys.iter().enumerate().try_for_each(|(index, key)| self.get(key).map(|loaded| found(index, loaded)))
    }

    fn write(&self, changes: &[Change<'_>], written: &mut dyn FnMut(usize, Written)) -> Result<(), Failure> {
        changes.iter().enumerate().try_for_each(|(index, change)| self.save(change).map(|outcome| written(index, outcome)))
    }

    fn interrupt(&self) {
        self.agent.clone().shutdown();
    }
}

/// A plain web service.
struct Web {
    address: Address,
    /// The URL in front of the key, without credentials.
    front: String,
    authorization: Option<String>,
    prefix_bytes: usize,
}

impl Service for Web {
    const FLAGS: &str = "pbcache-flags";

    fn request(&self, method: Method, change: &Change<'_>) -> Option<Builder> {
        const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
        let name = percent_encode(self.address.name_of(change.key, self.prefix_bytes)?, ESCAPED);
        let headers = [
            ("authorization", self.authorization.clone()),
            ("pbcache-version", (method != Method::GET).then(|| change.version.to_string())),
            ("pbcache-expires", change.expires_unix_s.map(|unix_s| unix_s.to_string())),
            (Self::FLAGS, (change.client_flags != 0).then(|| change.client_flags.to_string())),
        ];
        let request = Request::builder().method(method).uri(format!("{}{name}{}", self.front, self.address.after));
        let headers = headers.into_iter().filter_map(|(name, value)| Some((name, value?)));
        Some(headers.fold(request, |request, (name, value)| request.header(name, value)))
    }
}

/// The addresses of the last host. ureq's own resolver starts a thread and asks the system for each request.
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

/// Those of `--upstream_ca`, or else the machine's.
fn authorities(access: &Access) -> Result<Vec<Certificate<'static>>, String> {
    let certificates = match &access.ca_file {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(|certificates| certificates.collect::<Result<Vec<_>, _>>())
            .map_err(|error| format!("cannot read --upstream_ca {} ({error}); give a PEM file", path.display()))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    if certificates.is_empty() {
        return Err("has no authority to trust; install ca-certificates, or give a PEM file with one as --upstream_ca".into());
    }
    Ok(certificates.iter().map(|certificate| Certificate::from_der(certificate).to_owned()).collect())
}

/// The seconds for which a shared cache may keep an answer (RFC 9111, 4.2), if its `Cache-Control` tells.
fn life_s(headers: &HeaderMap) -> Option<u32> {
    let (mut max_age, mut shared_max_age) = (None, None);
    let lines = headers.get_all("cache-control").into_iter().filter_map(|line| line.to_str().ok());
    for directive in lines.flat_map(|line| line.split(',')) {
        let directive = directive.trim().to_ascii_lowercase();
        let seconds = |text: &str| Some(text.trim_matches('"').parse::<u64>().unwrap_or(0).min(LIFE_S_MAX.into()) as u32);
        match directive.split_once('=') {
            Some(("max-age", text)) => max_age = seconds(text),
            Some(("s-maxage", text)) => shared_max_age = seconds(text),
            None if ["no-store", "no-cache", "private"].contains(&directive.as_str()) => return Some(0),
            _ => {}
        }
    }
    shared_max_age.or(max_age).map(|seconds| seconds.saturating_sub(number(headers, "age").unwrap_or(0)))
}

fn number(headers: &HeaderMap, name: &str) -> Option<u32> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

fn answered(status: StatusCode) -> String {
    let remedy = if status.is_redirection() { "; redirects are not followed, so give the final URL" } else { "" };
    format!("the upstream answered with status {}{remedy}", status.as_u16())
}

/// Some of ureq's own texts quote the URL or the answer, which may hold secrets.
fn failure_of(error: Error) -> Failure {
    match error {
        Error::Timeout(_) => Failure::away("no whole answer within call_ms"),
        Error::HostNotFound => Failure::away("the host's name is not known"),
        Error::Io(error) => Failure::Away(format!("the connection failed: {error}")),
        Error::Rustls(error) => Failure::Away(format!("TLS failed: {error}")),
        Error::Protocol(_) | Error::LargeResponseHeader(..) => Failure::away("the answer is not valid HTTP"),
        Error::ConnectProxyFailed(_) => Failure::away("the proxy refused the connection"),
        _ => Failure::away("the request failed"),
    }
}

const CLOSED: [ErrorKind; 3] = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
/// Of an answer that is no value.
const OTHER_BODY_BYTES_MAX: usize = 16 << 10;
/// A year.
const LIFE_S_MAX: u32 = 365 * 24 * 3600;
const NAME_LIFE: Duration = Duration::from_secs(5);
/// ureq takes 16.
const ADDRESSES_MAX: usize = 16;
