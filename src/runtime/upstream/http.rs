//! Uses an HTTP server as an upstream: GET loads a key, PUT and DELETE change it.
//!
//! | status | GET | PUT, DELETE |
//! |---|---|---|
//! | 2xx | 200, 203: the value; 204: absent | done |
//! | 404, 410 | absent | PUT: away; DELETE: done |
//! | 304 after `If-None-Match` | the stale value again | |
//! | 3xx, never followed | unusable | away |
//! | 429, 503 with Retry-After | busy | busy |
//! | 429, 500, 502, 503; for GET also 504 | away after three tries | away after three tries |
//! | 401, 407, 408, other 5xx | away | away |
//! | 400, 413, 415, 422 | unusable | refused |
//! | 409, 412, 414, 423 | unusable | unusable |
//! | other 4xx | unusable | away |
//!
//! "Away" (unreachable), "busy" and "unusable" are variants of `Failure`.
//!
//! A write that the node has given up may still take effect, and overwrite a newer one. So a write waits for its response long
//! after `call_ms`, while the pool holds back other writes of its key. A conditional write also names the ETag that it replaces,
//! so that the server itself rejects it when it comes late.
//!
//! Lives here: requests, their retries, the meaning of responses. Not here: URLs and headers (`web`, `s3`), sockets
//! (`connections`).

use std::collections::HashMap;
use std::io::ErrorKind;
use std::str::FromStr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ureq::http::request::Builder;
use ureq::http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use ureq::{Agent, Body, Error};

use super::freshness::{self, Freshness};
use super::health::KeyHash;
use super::revalidation::{Revalidate, Tags};
use super::sources::{NO_NAME, read_value, too_large};
use crate::runtime::os::clock::unix_ms;
use crate::sync::lock;
use crate::upstream::{Accepts, Change, Failure, Loaded, Rule, Upstream, Written};

/// The parts of a request and a response that differ between services.
pub(super) trait Service: Send + Sync + 'static {
    /// The header with the flags of memcached clients.
    const FLAGS: &str;
    /// Whether `Content-Encoding` is only metadata that was stored with the value's bytes.
    const STORES_CODING: bool;

    /// Whether a write of this key reaches the key and no other.
    fn may_write(&self, key: &[u8]) -> bool;

    /// Builds the request without its body; `None` for a key that has no name there. A load is a change without a value and a
    /// version.
    fn request(&self, method: Method, change: &Change<'_>) -> Option<Builder>;

    /// The expiry that was saved with a value, in milliseconds since 1970.
    fn expiry(headers: &HeaderMap) -> Option<u64>;

    /// Whether each write first reads the key's ETag, and takes effect only if that is unchanged.
    fn is_conditional(&self) -> bool {
        false
    }

    /// The failure that a response other than 2xx means at this particular service.
    fn failure(&self, _method: &Method, _status: StatusCode, _body: &[u8]) -> Option<Failure> {
        None
    }
}

pub(super) struct Http<S> {
    service: S,
    agent: Agent,
    rule: Rule,
    item_bytes_max: usize,
    unsettled: Mutex<HashMap<KeyHash, Unsettled>>,
    tags: Tags,
}

/// A write that a gateway has given up with 504. The server behind the gateway may still apply it.
struct Unsettled {
    version: u64,
    until: Instant,
}

/// The state that a key must have at the server for a request to take effect (RFC 9110, 13.1).
enum Condition {
    Any,
    Absent,
    Tagged(HeaderValue),
    NotTagged(HeaderValue),
}

/// The failure of one try.
struct Setback {
    failure: Failure,
    /// The least pause before a retry, if a retry may succeed.
    pause: Option<Duration>,
}

impl<S: Service> Http<S> {
    pub fn new(service: S, agent: Agent, rule: &Rule, item_bytes_max: usize) -> Self {
        Self { service, agent, rule: rule.clone(), item_bytes_max, unsettled: Mutex::default(), tags: Tags::default() }
    }

    /// Sends a request with retries, and fails for the statuses that mean the same for all methods. `None` for a key without a
    /// name.
    fn exchange(&self, method: Method, change: &Change<'_>, condition: Condition) -> Result<Option<Response<Body>>, Failure> {
        // A proxy's own cache must not answer a read. A bucket would store this header of a write with the object.
        let (end, bypasses_cache) = (self.retries_end(), self.rule.proxy_forwards && method.is_safe());
        let request = match (self.service.request(method, change), condition) {
            (None, _) => return Ok(None),
            (Some(request), Condition::Any) => request,
            (Some(request), Condition::Absent) => request.header("if-none-match", "*"),
            (Some(request), Condition::Tagged(tag)) => request.header("if-match", tag),
            (Some(request), Condition::NotTagged(tag)) => request.header("if-none-match", tag),
        };
        let request = if bypasses_cache { request.header("cache-control", "no-cache") } else { request };
        // A node loads nothing for a request with `Via`, so a ring that is its own upstream does not loop.
        let request = request.header("via", "1.1 pbcache").header("accept-encoding", "identity");
        // Only a URL that is too long fails here.
        let Ok(request) = request.body(()) else { return Ok(None) };
        let mut tries_count = 0;
        loop {
            tries_count += 1;
            let Setback { failure, pause } = match self.send(request.clone(), change) {
                Ok(response) => return Ok(Some(response)),
                Err(setback) => setback,
            };
            let jitter = 1.0 + f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX);
            let pause = pause.map(|pause| (pause * tries_count).mul_f64(jitter));
            match pause.filter(|pause| tries_count < TRIES_MAX && Instant::now() + *pause < end) {
                Some(pause) => std::thread::sleep(pause),
                None => return Err(failure),
            }
            if Instant::now() >= end {
                return Err(failure);
            }
        }
    }

    /// No request begins after this time: the client has given up, and in a ring another node may have taken the key over.
    fn retries_end(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.rule.timeout_ms.into()).max(REPEATS_TIME_MIN)
    }

    /// Asks the server for the state of a key that is about to be written.
    fn condition(&self, key: &[u8]) -> Result<Condition, Failure> {
        let end = self.retries_end();
        let Some(response) = self.exchange(Method::HEAD, &Change::new(key, None, 0), Condition::Any)? else {
            return Ok(Condition::Any);
        };
        match (response.status(), response.headers().get("etag")) {
            // By now the tag may be that of a newer write.
            _ if Instant::now() >= end => Err(Failure::away("the ETag of a key did not come within timeout_ms")),
            (StatusCode::NOT_FOUND, _) => Ok(Condition::Absent),
            (StatusCode::OK, Some(tag)) => Ok(Condition::Tagged(tag.clone())),
            (StatusCode::OK, None) => Err(Failure::away("the upstream sends no ETag; remove conditional= from its URL")),
            (status, _) => Err(Failure::Away(answered(status))),
        }
    }

    /// Sends the request once. All its methods are idempotent, so it may be retried.
    fn send(&self, request: Request<()>, change: &Change<'_>) -> Result<Response<Body>, Setback> {
        let method = request.method().clone();
        let (is_load, call) = (method.is_safe(), Duration::from_millis(self.rule.call_ms.into()));
        let request = if is_load {
            request
        } else {
            self.agent.configure_request(request).timeout_global(Some(call + WRITE_WAIT)).build()
        };
        let sent = match change.value {
            Some(value) => self.agent.run(request.map(|()| value)),
            None => self.agent.run(request),
        };
        let mut response = sent.map_err(|error| {
            // A server may close an idle connection just as it is reused.
            let is_closed = matches!(&error, Error::Io(error) if CLOSED.contains(&error.kind()));
            Setback { failure: failure_of(error), pause: is_closed.then_some(Duration::ZERO) }
        })?;
        let status = response.status();
        if is_load && matches!(status.as_u16(), 200 | 203) {
            return Ok(response);
        }
        if !is_load && status == StatusCode::GATEWAY_TIMEOUT {
            let (mut unsettled, now) = (lock(&self.unsettled), Instant::now());
            unsettled.retain(|_, write| now < write.until);
            unsettled.insert(KeyHash::of(change.key), Unsettled { version: change.version, until: now + call });
        }
        // A connection can be reused only after the whole body is read.
        let body = read_value(response.body_mut().as_reader(), 0, OTHER_BODY_BYTES_MAX).ok().flatten().unwrap_or_default();
        let own = || self.service.failure(&method, status, &body);
        match (status.as_u16(), freshness::retry_after_s(response.headers(), unix_ms() / 1000)) {
            (200..=299, _) => Ok(response),
            (429 | 503, Some(seconds)) => {
                Err(Setback { failure: Failure::Busy { wait_ms: seconds.saturating_mul(1000) }, pause: None })
            }
            (code @ (401 | 407 | 408 | 429 | 500..), _) => Err(Setback {
                failure: own().unwrap_or_else(|| Failure::Away(answered(status))),
                pause: (matches!(code, 429 | 500 | 502 | 503) || (is_load && code == 504)).then_some(REPEAT_PAUSE),
            }),
            _ => own().map_or(Ok(response), |failure| Err(Setback { failure, pause: None })),
        }
    }

    fn get(&self, key: &[u8]) -> Result<Loaded, Failure> {
        let response = self.exchange(Method::GET, &Change::new(key, None, 0), Condition::Any)?;
        response.map_or(Ok(Loaded::Absent), |response| self.read(key, response))
    }

    fn freshness(&self, headers: &HeaderMap) -> Freshness {
        if self.rule.obeys_cache_control { Freshness::of(headers, unix_ms() / 1000) } else { Freshness::default() }
    }

    /// Reads the response to a GET.
    fn read(&self, key: &[u8], response: Response<Body>) -> Result<Loaded, Failure> {
        let (head, body) = response.into_parts();
        let freshness = self.freshness(&head.headers);
        match head.status.as_u16() {
            200 | 203 => {}
            204 | 404 | 410 => return Ok(freshness.life_s.map_or(Loaded::Absent, |ttl_s| Loaded::AbsentFor { ttl_s })),
            _ => return Err(Failure::Unusable(answered(head.status))),
        }
        if !S::STORES_CODING && head.headers.get("content-encoding").is_some_and(|coding| coding != "identity") {
            return Err(Failure::Unusable("the upstream compressed a value, though the node did not ask for that".into()));
        }
        let announced_bytes = body.content_length().unwrap_or(0);
        let bytes = read_value(body.into_reader(), announced_bytes, self.item_bytes_max);
        let bytes = bytes.map_err(|error| failure_of(error.into()))?.ok_or_else(|| too_large(self.item_bytes_max))?;
        // A 304 need not repeat the flags and the expiry, so a value that has either is always loaded whole.
        let is_plain = !head.headers.contains_key(S::FLAGS) && S::expiry(&head.headers).is_none();
        match head.headers.get("etag") {
            _ if !self.rule.revalidates => {}
            Some(etag) if is_plain => self.tags.insert(key, &bytes, etag, freshness),
            _ => self.tags.remove(key),
        }
        Ok(Self::loaded(bytes, &head.headers, freshness))
    }

    fn loaded(bytes: Vec<u8>, headers: &HeaderMap, freshness: Freshness) -> Loaded {
        let client_flags = number(headers, S::FLAGS).unwrap_or(0);
        let value = Loaded::Value { bytes, client_flags, ttl_s: freshness.life_s }.expiring(S::expiry(headers));
        if freshness.forbids_stale { Loaded::NeverStale(Box::new(value)) } else { value }
    }

    fn save(&self, change: &Change<'_>) -> Result<Written, Failure> {
        // The log, or a node of an earlier release, may bring a write that no core has checked.
        if !self.service.may_write(change.key) {
            return Ok(Written::Refused(NO_NAME.into()));
        }
        let is_other = |write: &Unsettled| write.version != change.version && Instant::now() < write.until;
        if lock(&self.unsettled).get(&KeyHash::of(change.key)).is_some_and(is_other) {
            return Err(Failure::away("an older write of the key got status 504, and may still take effect"));
        }
        let method = if change.value.is_some() { Method::PUT } else { Method::DELETE };
        let is_conditional = self.service.is_conditional();
        let condition = if is_conditional { self.condition(change.key)? } else { Condition::Any };
        if change.value.is_none() && matches!(condition, Condition::Absent) {
            return Ok(Written::Done);
        }
        let Some(response) = self.exchange(method, change, condition)? else { return Ok(Written::Refused(NO_NAME.into())) };
        let status = response.status();
        match status.as_u16() {
            200..=299 => Ok(Written::Done),
            404 | 410 if change.value.is_none() => Ok(Written::Done),
            404 | 409 | 412 if is_conditional => Err(Failure::Unusable("another write of the key came first".into())),
            // Only these statuses reject the value. A gateway gives the others during a deployment, or until access is granted.
            400 | 413 | 415 | 422 => Ok(Written::Refused(answered(status))),
            409 | 412 | 414 | 423 => Err(Failure::Unusable(answered(status))),
            _ => Err(Failure::Away(answered(status))),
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

    fn accepts(&self, key: &[u8]) -> Accepts {
        let stores_all = !self.rule.stores_only_values;
        Accepts { key: self.service.may_write(key), client_flags: stores_all, expiry: stores_all }
    }

    fn interrupt(&self) {
        self.agent.clone().shutdown();
    }
}

impl<S: Service> Revalidate for Http<S> {
    fn reload(&self, key: &[u8], stale: &[u8]) -> Result<Loaded, Failure> {
        let Some(tag) = self.tags.get(key, stale) else { return self.get(key) };
        let Some(response) = self.exchange(Method::GET, &Change::new(key, None, 0), Condition::NotTagged(tag.etag))? else {
            return Ok(Loaded::Absent);
        };
        if response.status() != StatusCode::NOT_MODIFIED {
            return self.read(key, response);
        }
        let freshness = self.freshness(response.headers());
        let freshness = Freshness { life_s: freshness.life_s.or(tag.freshness.life_s), ..freshness };
        Ok(Self::loaded(stale.into(), response.headers(), freshness))
    }
}

pub(super) fn number<N: FromStr>(headers: &HeaderMap, name: &str) -> Option<N> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

fn answered(status: StatusCode) -> String {
    let remedy = if status.is_redirection() { "; redirects are not followed, so give the final URL" } else { "" };
    format!("the upstream answered with status {}{remedy}", status.as_u16())
}

/// Converts ureq's error to a failure. Some of ureq's own messages quote the URL or the response, which may hold secrets.
fn failure_of(error: Error) -> Failure {
    match error {
        Error::Timeout(_) => Failure::away("no whole answer within call_ms"),
        Error::HostNotFound => Failure::away("the host's name is not known"),
        Error::Io(error) => Failure::Away(format!("the connection failed: {error}")),
        Error::Rustls(error) => Failure::Away(format!("TLS failed: {error}")),
        Error::Protocol(_) | Error::LargeResponseHeader(..) => Failure::away("the answer is not valid HTTP"),
        Error::ConnectProxyFailed(_) => {
            Failure::away("the proxy refused the connection; allow CONNECT there, or for http set proxy=forward")
        }
        _ => Failure::away("the request failed"),
    }
}

const CLOSED: [ErrorKind; 3] = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
/// Most bytes that are read of a body that is not a value.
const OTHER_BODY_BYTES_MAX: usize = 16 << 10;
const TRIES_MAX: u32 = 3;
/// The first retry comes after once to twice this time, and the second after twice that.
const REPEAT_PAUSE: Duration = Duration::from_millis(25);
/// Retries have this much time even under a shorter `timeout_ms`.
const REPEATS_TIME_MIN: Duration = Duration::from_millis(250);
/// A write waits this long beyond `call_ms` for its response.
const WRITE_WAIT: Duration = Duration::from_secs(60);
