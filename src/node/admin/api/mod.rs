//! Serves the JSON API under `/api/v1`, for programs and for the admin page.
//!
//! `safety` reports on the replicas of all data, `items` on keys and memory, `browse` on keys by pattern and on collections,
//! `clients` on connections, and `peers` on other nodes. `disk`, `options`, `ordered` and `upstreams` report on these
//! features. `events` streams statistics, and `history` keeps them for a day.
//! `actions` changes this node, `ring` shows and changes the ring, and `commands` sends commands to the cores.
//!
//! Lives here: the read-only routes, query parameters, the owners of a key. Not here: the JSON types (`statistics::overview`),
//! the routes that change something (`actions`).
//! `openapi.json` beside this file describes the API, and the node serves it too.

pub(crate) mod actions;
mod browse;
pub(crate) mod clients;
mod commands;
pub(super) mod disk;
pub(crate) mod events;
pub(super) mod history;
pub(crate) mod items;
mod options;
pub(super) mod ordered;
pub(crate) mod peers;
mod ring;
pub(super) mod safety;
pub(super) mod upstreams;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use axum::routing::get;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::json;

use super::{App, problem, typed};
use crate::node::control::{BoxedAnswer, unboxed};
use crate::node::options::Options;
use crate::node::ring::{dirty_partitions, whereabouts};
use crate::node::statistics::overview;
use crate::protocol::Protocols;
use crate::{key, limits};

/// The OpenAPI description of this API.
pub const OPENAPI: &str = include_str!("openapi.json");

/// Timeout for a connection to this node's own client port.
const OWN_PORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The read-only routes.
pub fn routes() -> Router<Arc<App>> {
    Router::new()
        .route("/api/v1/node", get(node))
        .route("/api/v1/ring", get(async |State(app): State<Arc<App>>| json_of(&overview::ring(&app.facts))))
        .route("/api/v1/stats", get(async |State(app): State<Arc<App>>| json_of(&overview::stats(&app.facts))))
        .route("/api/v1/settings", get(options::settings))
        .route("/api/v1/options", get(options::list))
        .route("/api/v1/safety", get(safety::report))
        .route("/api/v1/storage", get(disk::storage))
        .route("/api/v1/upstreams", get(upstreams::list))
        .route("/api/v1/where", get(where_is))
        .route("/api/v1/partitions", get(partitions))
        .route("/api/v1/key", get(items::key))
        .route("/api/v1/keys", get(items::keys))
        .route("/api/v1/scan", get(browse::scan))
        .route("/api/v1/top", get(items::top))
        .route("/api/v1/memory", get(items::memory))
        .route("/api/v1/members", get(ring::members))
        .route("/api/v1/ordered", get(ordered::overview))
        .route("/api/v1/clients", get(clients::list))
        .route("/api/v1/conns", get(clients::conns))
        .route("/api/v1/slow", get(clients::slow))
        .route("/api/v1/peers", get(async |State(app): State<Arc<App>>| json_of(&peers::peers(&app.facts))))
        .route("/api/v1/handoff", get(async |State(app): State<Arc<App>>| json_of(&peers::handoff(&app.facts))))
        .route("/api/v1/nodes", get(async |State(app): State<Arc<App>>| json_of(&*peers::nodes(&app).await)))
        .route("/api/v1/history", get(history::history))
        .route("/api/v1/events", get(events::events))
        .route("/api/v1/openapi.json", get(async || typed("application/json", OPENAPI)))
}

/// Serializes a value into a JSON response.
pub fn json_of(answer: &impl Serialize) -> Response {
    match serde_json::to_string(answer) {
        Ok(text) => typed("application/json", text),
        Err(_) => problem(StatusCode::INTERNAL_SERVER_ERROR, "the answer cannot be written"),
    }
}

async fn node(State(app): State<Arc<App>>, headers: HeaderMap) -> Response {
    json_of(&overview::node(&app.facts, app.guard.has_token(), app.guard.may_see_keys(&headers)))
}

async fn where_is(State(app): State<Arc<App>>, RawQuery(query): RawQuery) -> Response {
    let key = match stored_key_of(&app, query.as_deref()) {
        Ok(key) => key,
        Err(sentence) => return problem(StatusCode::BAD_REQUEST, sentence),
    };
    let Some(view) = app.facts.view() else {
        let (hash, id) = (crate::key::routing_hash(&key), app.facts.id());
        let Options { buckets, cores, .. } = app.facts.options;
        let core = key::core_of(key::bucket_of(hash, buckets), buckets, cores);
        return json_of(&json!({ "hash": format!("{hash:016x}"), "angle": angle(hash), "core_here": core,
            "owners": [{ "id": id, "state": "here" }], "served_by": id }));
    };
    let asking = app.clone();
    let found = asked(move || whereabouts(&view, &asking.ways.cores, &asking.facts.options, &key)).await;
    let Some(place) = found else { return silent() };
    let owners: Vec<_> = place.owners.iter().map(|(id, state)| json!({ "id": id, "state": state })).collect();
    json_of(&json!({ "hash": format!("{:016x}", place.hash), "angle": angle(place.hash), "bucket": place.bucket,
        "partition": place.partition, "core_here": place.core_here, "owners": owners, "served_by": place.served_by }))
}

/// The position of a hash on a circle, from 0 to 1.
fn angle(hash: u64) -> f64 {
    (hash >> 11) as f64 / (1u64 << 53) as f64
}

async fn partitions(State(app): State<Arc<App>>, RawQuery(query): RawQuery) -> Response {
    let Some(Ok(target)) = parameter(query.as_deref(), "target") else {
        return problem(StatusCode::BAD_REQUEST, "target=NODE is needed");
    };
    let target = String::from_utf8_lossy_owned(target);
    let peer = app.facts.view().and_then(|view| view.peer_with_id(&target));
    let Some(peer) = peer else { return problem(StatusCode::NOT_FOUND, "this ring has no such node") };
    let asking = app.clone();
    match asked(move || dirty_partitions(&asking.ways.cores, peer)).await {
        Some(dirty) => json_of(&json!({ "target": target, "partitions": crate::key::PARTITIONS_COUNT, "dirty": dirty })),
        None => silent(),
    }
}

/// The error response for a core that is stuck or has stopped.
pub fn silent() -> Response {
    problem(StatusCode::SERVICE_UNAVAILABLE, "a core does not answer")
}

/// Runs a function that waits for a core, on a thread for blocking work.
pub async fn asked<T: Send + 'static>(question: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    // Boxed, because tokio compiles a task and the start of a thread for each type of function.
    let question: Box<dyn FnOnce() -> BoxedAnswer + Send> = Box::new(|| Box::new(question()));
    tokio::task::spawn_blocking(question).await.ok().map(unboxed)
}

/// Returns the decoded parameter `key` of a query.
///
/// # Errors
/// A message that says that the key is missing or invalid.
pub fn key_of(query: Option<&str>) -> Result<Vec<u8>, &'static str> {
    let key =
        parameter(query, "key").ok_or("key=KEY is needed")?.map_err(|()| "a percent sign needs two hexadecimal digits")?;
    match key::database_of(&key).1.len() {
        ..=limits::RESP_KEY_BYTES_MAX => Ok(key),
        _ => Err("a key has 65536 bytes at most, beside its database's prefix"),
    }
}

/// Returns the key of a query as it is stored. With the parameter `database`, `key` is a name in that database.
fn stored_key_of(app: &App, query: Option<&str>) -> Result<Vec<u8>, &'static str> {
    let name = key_of(query)?;
    let Some(place) = place_of(app, query)? else { return Ok(name) };
    let mut buffer = key::KeyScratch::new();
    key::Key::stored_name(&name, place, &mut buffer).map(|key| key.bytes.into()).ok_or("a key has 65536 bytes at most")
}

/// Returns the id of the database that the parameter `database` names, if the query has one.
fn place_of(app: &App, query: Option<&str>) -> Result<Option<u8>, &'static str> {
    let databases = app.facts.shared.databases;
    match (parameter(query, "database"), number_of(query, "database", 0)) {
        (None, _) => Ok(None),
        (_, Some(number)) if number < usize::from(databases.count) => Ok(Some(databases.place_of(number as u8))),
        _ => Err("database must be a whole number below --databases"),
    }
}

/// Returns a decoded parameter of a query; `Err` if it cannot be decoded.
pub fn parameter(query: Option<&str>, name: &str) -> Option<Result<Vec<u8>, ()>> {
    let pairs = query.unwrap_or("").split('&').filter_map(|pair| pair.split_once('='));
    pairs.filter(|(known, _)| *known == name).map(|(_, value)| decode(value).ok_or(())).next()
}

/// Returns an integer parameter; `default` if it is missing, `None` if it is not a whole number.
pub fn number_of(query: Option<&str>, name: &str, default: usize) -> Option<usize> {
    match parameter(query, name) {
        None => Some(default),
        Some(text) => std::str::from_utf8(&text.ok()?).ok()?.parse().ok(),
    }
}

/// Decodes percent escapes. Unlike in a form, plus signs stay, because a key may be any bytes. A stray percent sign is rejected,
/// because it would name another key.
fn decode(text: &str) -> Option<Vec<u8>> {
    let bytes: Vec<u8> = percent_decode_str(text).collect();
    (bytes.len() + 2 * text.matches('%').count() == text.len()).then_some(bytes)
}

/// Connects to this node's own port as a client: `--incoming_ip` and `--conn_limit` apply.
///
/// # Errors
/// No TCP port speaks the text protocol, or the port does not answer.
#[doc(hidden)] // Public since 0.1.0; the node itself no longer calls it.
pub fn own_door(options: &Options) -> io::Result<TcpStream> {
    let address = options.addresses.first().filter(|_| options.protocols != Protocols::BinaryOnly);
    let Some(&address) = address else { return Err(io::Error::other("there is no TCP port that speaks text")) };
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    let stream = TcpStream::connect_timeout(&SocketAddr::new(ip, address.port()), OWN_PORT_TIMEOUT)?;
    stream.set_read_timeout(Some(OWN_PORT_TIMEOUT))?;
    stream.set_write_timeout(Some(OWN_PORT_TIMEOUT))?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_decoded_once_and_held_against_its_bounds() {
        let key = |query: &str| key_of(Some(query));
        assert_eq!(key("key=a%20b%25%2B+"), Ok(b"a b%++".to_vec()));
        assert_eq!(key("x=1&key=%00%ff"), Ok(vec![0, 255]));
        for garbage in ["key=%", "key=%2", "key=%zz", "key=a%G0"] {
            assert_eq!(key(garbage), Err("a percent sign needs two hexadecimal digits"), "{garbage}");
        }
        assert_eq!((key_of(None), key("keys=a")), (Err("key=KEY is needed"), Err("key=KEY is needed")));
        assert_eq!(
            key(&format!("key={}", "x".repeat(65_537))),
            Err("a key has 65536 bytes at most, beside its database's prefix")
        );
        assert!(key(&format!("key={}", "x".repeat(65_536))).is_ok() && key("key=").is_ok());
    }

    #[test]
    fn a_number_is_whole_or_none() {
        let number = |query: &str| number_of(Some(query), "limit", 7);
        assert_eq!([number(""), number("limit=12"), number("limit=0")], [Some(7), Some(12), Some(0)]);
        assert_eq!([number("limit="), number("limit=-1"), number("limit=1e9"), number("limit=%zz")], [None; 4]);
    }

    #[test]
    fn a_hash_has_a_place_on_the_circle() {
        assert_eq!((angle(0), angle(1 << 63)), (0.0, 0.5));
        assert!(angle(u64::MAX) < 1.0);
    }
}
