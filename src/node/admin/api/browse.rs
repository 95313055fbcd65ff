//! Browses the keys of the whole ring by pattern, and reads the first elements of a collection, with Redis's own commands.
//!
//! ```text
//!   SCAN, a bounded number of times --> names --> TYPE, PTTL, MEMORY USAGE of each --> one page
//!   TYPE --> HLEN and HSCAN, or their relatives --> the first elements
//! ```
//!
//! Lives here: these commands and their JSON. Not here: the right to see keys, and strings (`items`), the way to a key's core
//! (`commands`), the scan itself (`redis::keyspace`).

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use serde::Serialize;

use super::items::{self, KEYS_DEFAULT, KEYS_MAX, shown, whole_letters};
use super::{asked, commands, json_of, number_of, parameter, place_of, silent};
use crate::key::KeyName;
use crate::limits;
use crate::node::admin::{App, problem};
use crate::node::redis::keyspace::Keyspace;
use crate::resp::{Element, Reader};
use crate::runtime::shared::requests::OwnedQuestion;

/// Most calls of SCAN for one page, and the most keys that one of them looks at.
const SCANS_MAX: usize = 32;
const SCAN_COUNT_MAX: usize = 4096;
/// Most elements that are shown of a collection, most texts of one element, and most bytes of one text.
const ELEMENTS_MAX: usize = 20;
const TEXTS_MAX: usize = 33;
const TEXT_BYTES_MAX: usize = 256;

/// The response of `/api/v1/scan`.
#[derive(Serialize)]
struct Page {
    keys: Vec<Row>,
    cursor: Option<String>,
}

#[derive(Serialize)]
struct Row {
    key: String,
    is_text: bool,
    #[serde(flatten)]
    outline: Outline,
}

/// The facts that a key of any type has.
#[derive(Serialize)]
pub(super) struct Outline {
    #[serde(rename = "type")]
    pub kind: String,
    pub memory_bytes: usize,
    pub ttl_s: Option<i64>,
}

/// The beginning of a collection.
#[derive(Serialize)]
pub(super) struct Contents {
    length: i64,
    elements: Vec<Vec<Text>>,
}

/// A field, value, member, score or id.
#[derive(Serialize)]
struct Text {
    text: String,
    is_text: bool,
    is_whole: bool,
}

/// Why a key or a page cannot be read.
pub(super) enum Failure {
    /// A core does not answer.
    Silent,
    /// The error that a client would get.
    Refused(String),
}

impl Failure {
    pub fn response(self) -> Response {
        match self {
            Self::Silent => silent(),
            Self::Refused(error) => problem(StatusCode::BAD_GATEWAY, &format!("the key cannot be read: {error}")),
        }
    }

    fn garbled() -> Self {
        Self::Refused("the reply is incomplete; ask again".into())
    }
}

/// `/api/v1/scan`.
pub(super) async fn scan(State(app): State<Arc<App>>, RawQuery(query): RawQuery, headers: HeaderMap) -> Response {
    if let Some(refusal) = items::refusal(&app, &headers) {
        return refusal;
    }
    let query = query.as_deref();
    let place = match place_of(&app, query) {
        Ok(place) => place.unwrap_or_else(|| app.facts.shared.databases.place_of(0)),
        Err(sentence) => return problem(StatusCode::BAD_REQUEST, sentence),
    };
    if app.facts.shared.databases.ordered.has(place) {
        return problem(StatusCode::BAD_REQUEST, "this database is ordered, and the admin listener reaches only the cache");
    }
    let pattern = parameter(query, "pattern").unwrap_or_else(|| Ok(b"*".into()));
    let pattern = pattern.ok().filter(|pattern| pattern.len() <= limits::SHORT_NAME_BYTES_MAX);
    let (Some(pattern), Some(limit @ 1..=KEYS_MAX), Some(cursor)) =
        (pattern, number_of(query, "limit", KEYS_DEFAULT), number_of(query, "cursor", 0))
    else {
        let sentence =
            "limit must be 1 to 200, pattern percent-encoded and at most 2048 bytes, and cursor that of the last answer";
        return problem(StatusCode::BAD_REQUEST, sentence);
    };
    let search = Search { place, pattern, limit };
    let page = asked(move || search.page(&app, cursor.to_string())).await.unwrap_or(Err(Failure::Silent));
    page.map_or_else(Failure::response, |page| json_of(&page))
}

struct Search {
    place: u8,
    pattern: Vec<u8>,
    limit: usize,
}

impl Search {
    /// Returns about `limit` keys; fewer if matches are rare.
    fn page(&self, app: &App, mut cursor: String) -> Result<Page, Failure> {
        let (cores, published) = (app.ways.cores.clone(), app.facts.published.clone());
        let registry = cores.ask_one(0, |core| core.context.protocol.registry).ok_or(Failure::Silent)?;
        let caller = published.rpc_client().map(|client| client.caller.clone());
        let keyspace = Keyspace { cores, published, caller, registry };
        let (mut names, mut count, mut is_over) = (Vec::new(), self.limit, false);
        for _ in 0..SCANS_MAX {
            let words =
                [b"scan", cursor.as_bytes(), b"match", &self.pattern, b"count", count.to_string().as_bytes()].map(Vec::from);
            let question = OwnedQuestion { name: "scan", words: words.into(), is_resp3: false, database: self.place };
            let reply = checked(keyspace.answer(&question))?;
            let texts = texts_of(&reply);
            let (next, found) = texts.split_first().ok_or_else(Failure::garbled)?;
            // A long step has met many matches: a shorter one keeps the page bounded.
            if found.len() > self.limit && count > self.limit {
                count = self.limit;
                continue;
            }
            names.extend(found.iter().map(|&name| KeyName { database: self.place, name: name.into() }));
            cursor = String::from_utf8_lossy(next).into();
            is_over = cursor == "0";
            if is_over || names.len() >= self.limit {
                break;
            }
            if found.len() * 4 < self.limit {
                count = (2 * count).min(SCAN_COUNT_MAX);
            }
        }
        names.sort_unstable();
        let mut keys = Vec::new();
        for name in &names {
            let (key, is_text) = shown(&name.name);
            keys.extend(outline(app, name)?.map(|outline| Row { key, is_text, outline }));
        }
        Ok(Page { keys, cursor: (!is_over).then_some(cursor) })
    }
}

/// Returns `None` if there is no such key.
pub(super) fn outline(app: &App, key: &KeyName) -> Result<Option<Outline>, Failure> {
    let reply = call(app, "type", key, &[])?;
    let kind = String::from_utf8_lossy(Element::first(&reply).and_then(Element::as_text).ok_or_else(Failure::garbled)?);
    let (Some(memory_bytes), Some(ttl_ms)) = (integer(app, "memory|usage", key)?, integer(app, "pttl", key)?) else {
        return Ok(None);
    };
    let ttl_s = (ttl_ms >= 0).then_some((ttl_ms + 500) / 1000);
    // PTTL gives -2 for a key that has gone meanwhile.
    Ok((kind != "none" && ttl_ms != -2).then(|| Outline { kind: kind.into(), memory_bytes: memory_bytes as usize, ttl_s }))
}

/// Returns `None` for a type of an embedding program, whose commands are unknown.
pub(super) fn contents(app: &App, key: &KeyName, kind: &str) -> Result<Option<Contents>, Failure> {
    let (count, last) = (ELEMENTS_MAX.to_string(), (ELEMENTS_MAX - 1).to_string());
    let (length_command, reply) = match kind {
        "hash" => ("hlen", call(app, "hscan", key, &["0", "count", &count])?),
        "set" => ("scard", call(app, "sscan", key, &["0", "count", &count])?),
        "list" => ("llen", call(app, "lrange", key, &["0", &last])?),
        "zset" => ("zcard", call(app, "zrange", key, &["0", &last, "withscores"])?),
        "stream" => ("xlen", call(app, "xrange", key, &["-", "+", "count", &count])?),
        _ => return Ok(None),
    };
    let texts = texts_of(&reply);
    let (cursor_count, width) =
        (usize::from(matches!(kind, "hash" | "set")), if matches!(kind, "hash" | "zset") { 2 } else { 1 });
    let elements: Vec<Vec<&[u8]>> = match kind {
        "stream" => {
            let mut reader = Reader::new(&reply);
            reader.element();
            std::iter::from_fn(|| reader.value()).map(texts_of).collect()
        }
        _ => texts.get(cursor_count..).unwrap_or_default().chunks(width).map(Vec::from).collect(),
    };
    let element = |texts: &Vec<&[u8]>| texts.iter().take(TEXTS_MAX).map(|bytes| Text::of(bytes)).collect();
    let length = integer(app, length_command, key)?.unwrap_or(0);
    Ok(Some(Contents { length, elements: elements.iter().take(ELEMENTS_MAX).map(element).collect() }))
}

impl Text {
    fn of(bytes: &[u8]) -> Self {
        let is_whole = bytes.len() <= TEXT_BYTES_MAX;
        let (text, is_text) = shown(if is_whole { bytes } else { whole_letters(&bytes[..TEXT_BYTES_MAX]) });
        Self { text, is_text, is_whole }
    }
}

fn call(app: &App, command: &'static str, key: &KeyName, arguments: &[&str]) -> Result<Vec<u8>, Failure> {
    checked(commands::read(app, command, key, arguments).ok_or(Failure::Silent)?)
}

/// Returns `None` for a null.
fn integer(app: &App, command: &'static str, key: &KeyName) -> Result<Option<i64>, Failure> {
    let reply = call(app, command, key, &[])?;
    Ok(Element::first(&reply).and_then(Element::as_number).and_then(crate::call::parse_integer))
}

/// Passes a whole reply that is not an error.
fn checked(reply: Vec<u8>) -> Result<Vec<u8>, Failure> {
    if let Some(Element::Error(line)) = Element::first(&reply) {
        return Err(Failure::Refused(String::from_utf8_lossy(line).into()));
    }
    if Reader::new(&reply).value().is_some() { Ok(reply) } else { Err(Failure::garbled()) }
}

/// All strings of a reply, at any depth.
fn texts_of(reply: &[u8]) -> Vec<&[u8]> {
    let mut reader = Reader::new(reply);
    std::iter::from_fn(|| reader.element()).filter_map(Element::as_bulk).collect()
}
