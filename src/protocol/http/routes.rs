//! Paths that a Redis command serves, and their answers.
//!
//! | Request | Command | Answer |
//! |---|---|---|
//! | `GET /_/record/R`, with `?names` | `HGETALL`, `HKEYS` | a JSON object, an array; a miss if it is empty |
//! | `DELETE /_/record/R` | `RECORD DEL` | 204 |
//! | `GET`, `PUT`, `DELETE /_/record/R/ITEM` | `HGET`, `HSET`, `HDEL` | the bytes or a miss; 201 or 204; 204 or 404 |
//! | `POST`, `GET /_/job/NAME/KEY` | `JOB RUN`, `JOB READ` | JSON |
//! | `GET /_/where/KEY` | `JOB HOME` | JSON |
//! | `GET /_/conflicts`, `GET /_/conflicts/PREFIX` | `CONFLICT LIST` | JSON |
//! | `GET /_/conflict/KEY`; `POST /_/conflict/KEY/VERSIONS` | `CONFLICT GET`; `CONFLICT RESOLVE` | JSON or a miss; 204 or 409 |
//!
//! A long answer is translated while the client reads, and goes out in chunks; where the connection ends behind it, without them.
//!
//! Lives here: from a path and a method to a row, and from its answer to a status. Not here: its words (`routed`), JSON (`json`).

use super::answer::{self, Form, Head, Status};
use super::head::Method;
use super::json::Json;
use super::{Refusal, conflicts, target};
use crate::arena::deferred::{Progress, Source};
use crate::buffer::Buffer;
use crate::command::{Reply, Value};
use crate::key::{Key, KeyScratch};
use crate::protocol::routed::{self, Arguments, Outcome};
use crate::resp::Element;
use crate::resp::errors::{ErrorCode, ErrorKind};

/// Such a path.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    pub key: Key<'a>,
    /// The name of the item or job, as it was sent; empty for none.
    pub name: &'a [u8],
    subject: Subject,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Record,
    Names,
    Item,
    Job,
    Home,
    Conflicts,
    Conflict,
    Resolution,
}

/// How the answer of a command is shown. The number travels between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    /// As JSON.
    Json = 4,
    /// As JSON, where an empty aggregate or a null is a miss.
    Record = 5,
    /// A text as it is.
    Item = 6,
    /// By the count of new items.
    Stored = 7,
    /// By the count of removed ones, or `OK`.
    Deleted = 8,
    /// As JSON; the body of the request is an argument, unless it is empty.
    Job = 9,
    /// By whether a conflict was resolved; the body of the request is the resolution.
    Resolved = 10,
}

impl Shown {
    pub fn from_byte(byte: u8) -> Option<Self> {
        [Self::Json, Self::Record, Self::Item, Self::Stored, Self::Deleted, Self::Job, Self::Resolved]
            .into_iter()
            .find(|shown| *shown as u8 == byte)
    }

    /// Whether the body of the request is a word of the command.
    pub fn takes_body(self) -> bool {
        matches!(self, Self::Stored | Self::Job | Self::Resolved)
    }
}

impl<'a> Route<'a> {
    /// The route of what stands behind `/_/`, if it is one.
    ///
    /// # Errors
    /// 400 for a name that is wrong, or missing.
    pub fn read(path: &'a [u8], wants_names: bool) -> Result<Option<Self>, Refusal> {
        let mut parts = path.splitn(3, |&byte| byte == b'/');
        let (subject, key, name) = match (parts.next().unwrap_or_default(), parts.next(), parts.next()) {
            (b"record", Some(key), None) => (if wants_names { Subject::Names } else { Subject::Record }, key, None),
            (b"record", Some(key), Some(item)) => (Subject::Item, key, Some(item)),
            (b"job", Some(job), Some(key)) => (Subject::Job, key, Some(job)),
            (b"job", Some(_), None) => return Err((Status::BadRequest, "the key is missing: /_/job/NAME/KEY is wanted")),
            (b"where", Some(_), _) => (Subject::Home, &path[b"where/".len()..], None),
            (b"conflicts", None | Some(b""), None) => {
                return Ok(Some(Self { key: Key::new(b""), name: b"", subject: Subject::Conflicts }));
            }
            (b"conflicts", Some(_), _) => (Subject::Conflicts, &path[b"conflicts/".len()..], None),
            (b"conflict", Some(key), None) => (Subject::Conflict, key, None),
            (b"conflict", Some(key), Some(versions)) => (Subject::Resolution, key, Some(versions)),
            _ => return Ok(None),
        };
        if key.is_empty() || name.is_some_and(|name| name.contains(&b'/') || target::key(name).is_err()) {
            return Err((Status::BadRequest, "a name has 1 to 250 bytes; write a slash in it as %2F, and % as %25"));
        }
        Ok(Some(Self { key: target::key(key)?, name: name.unwrap_or_default(), subject }))
    }

    pub fn lists_names(&self) -> bool {
        self.subject == Subject::Names
    }

    /// The row that serves a method, and how its answer is shown.
    ///
    /// # Errors
    /// 405 if none does.
    pub(super) fn command(&self, method: Method) -> Result<(&'static str, Shown), Refusal> {
        let refusal = match (self.subject, method) {
            (Subject::Record, Method::Get | Method::Head) => return Ok(("hgetall", Shown::Record)),
            (Subject::Record, Method::Delete) => return Ok(("record|del", Shown::Deleted)),
            (Subject::Names, Method::Get | Method::Head) => return Ok(("hkeys", Shown::Record)),
            (Subject::Item, Method::Get | Method::Head) => return Ok(("hget", Shown::Item)),
            (Subject::Item, Method::Store) => return Ok(("hset", Shown::Stored)),
            (Subject::Item, _) => return Ok(("hdel", Shown::Deleted)),
            (Subject::Job, Method::Store) => return Ok(("job|run", Shown::Job)),
            (Subject::Job, Method::Get | Method::Head) => return Ok(("job|read", Shown::Json)),
            (Subject::Home, Method::Get | Method::Head) => return Ok(("job|home", Shown::Json)),
            (Subject::Conflicts, Method::Get | Method::Head) => return Ok(("conflict|list", Shown::Json)),
            (Subject::Conflict, Method::Get | Method::Head) => return Ok(("conflict|get", Shown::Record)),
            (Subject::Resolution, Method::Store) => return Ok(("conflict|resolve", Shown::Resolved)),
            (Subject::Conflict | Subject::Resolution, _) => "a conflict is resolved with POST /_/conflict/KEY/VERSIONS",
            (Subject::Record, _) => "a record is written item by item: PUT /_/record/RECORD/ITEM",
            (Subject::Names | Subject::Home | Subject::Conflicts, _) => "this path is read-only; use GET or HEAD",
            (Subject::Job, _) => "a job is run with POST, or with GET if it changes nothing",
        };
        Err((Status::MethodNotAllowed, refusal))
    }
}

/// The arguments of a request whose framing has the `name` of its route as words.
pub(in crate::protocol) fn arguments<'a>(
    head: Head,
    name: &[u8],
    body: Value<'_>,
    decoded: &'a mut KeyScratch,
) -> Arguments<'a> {
    let has_value = head.form == Form::Call(Shown::Stored) || (head.form == Form::Call(Shown::Job) && !body.is_empty());
    let is_named = !name.is_empty() && crate::key::decode_percent(name, decoded).is_some();
    let translated = match head.form {
        // The command refuses an empty word. Rights are checked before there is a body, and need one too.
        Form::Call(Shown::Resolved) => conflicts::words(&body.to_vec()).unwrap_or_else(|| vec![Vec::new()]),
        _ => Vec::new(),
    };
    Arguments { name: is_named.then_some(&**decoded), has_value, translated }
}

/// Writes the answer of a command.
pub(super) fn encode(head: Head, shown: Shown, reply: &Reply<'_>, output: &mut Buffer) {
    match Outcome::of(reply) {
        Outcome::Whole(bytes) => encode_whole(head, shown, bytes, output),
        Outcome::Deferred(body) if shown == Shown::Item => encode_whole(head, shown, &routed::collect(body), output),
        Outcome::Deferred(body) => {
            let (mut fields, is_chunked) = (Buffer::default(), !head.closes());
            answer::start(head, Status::Ok, &mut fields);
            fields.put(JSON_FIELDS);
            fields.put(if is_chunked { b"Transfer-Encoding: chunked\r\n" } else { b"" });
            answer::end(head, None, &mut fields);
            if !head.has_body() {
                return output.append(&mut fields);
            }
            // The fields are a part of it: only an answer that is deferred as a whole goes to another node piece by piece.
            let fields = fields.bytes;
            body.wrap_deferred(|resp| {
                Box::new(Translated { fields, resp, rest: Vec::new(), json: Json::default(), is_chunked })
            });
            output.put_body(body.clone());
        }
        Outcome::Refused(line) if shown == Shown::Resolved && line.starts_with(b"ERR syntax") => {
            answer::words_of(head, Status::BadRequest, NO_RESOLUTION, output);
        }
        Outcome::Refused(line) => answer::words_of(head, status_of(line), line.strip_prefix(b"ERR ").unwrap_or(line), output),
        Outcome::Failed(error) => answer::fail(head, error, output),
    }
}

fn encode_whole(head: Head, shown: Shown, bytes: &[u8], output: &mut Buffer) {
    let Some(first) = Element::first(bytes) else { return answer::fail(head, routed::MALFORMED, output) };
    let is_empty = matches!(first, Element::Array(0) | Element::Set(0) | Element::Push(0) | Element::Map(0));
    match (shown, first.as_text(), first.as_number()) {
        (Shown::Resolved, _, Some(b"0")) => answer::words_of(head, Status::Conflict, CHANGED, output),
        (Shown::Record, ..) if is_empty || first.is_null() => answer::miss(head, b"", output),
        (Shown::Item, ..) if first.is_null() => answer::miss(head, b"", output),
        (Shown::Item, Some(text), _) => {
            answer::start(head, Status::Ok, output);
            output.put(answer::KIND_FIELDS);
            output.put(b"Cache-Control: no-cache\r\n");
            answer::end(head, Some(text.len()), output);
            output.put(if head.has_body() { text } else { b"" });
        }
        (Shown::Stored | Shown::Deleted, Some(count), _)
        | (Shown::Stored | Shown::Deleted | Shown::Resolved, _, Some(count)) => {
            let status = match (shown, count == b"0") {
                (Shown::Stored, false) => Status::Created,
                (Shown::Deleted, true) => Status::NotFound,
                _ => Status::NoContent,
            };
            answer::start(head, status, output);
            answer::end(head, (status != Status::NoContent).then_some(0), output);
        }
        (Shown::Json | Shown::Record | Shown::Job, ..) => encode_json(head, bytes, output),
        _ => answer::fail(head, routed::MALFORMED, output),
    }
}

/// The body is written first, for its length, and then changes places with the fields.
fn encode_json(head: Head, bytes: &[u8], output: &mut Buffer) {
    let (start, mut json) = (output.bytes.len(), Json::default());
    json.write(bytes, &mut output.bytes);
    let length = output.bytes.len() - start;
    if !json.is_done() || !head.has_body() {
        output.bytes.truncate(start);
    }
    if !json.is_done() {
        return answer::words_of(head, Status::InternalError, b"JSON cannot show this answer; ask as a Redis client", output);
    }
    let body_bytes = output.bytes.len() - start;
    answer::start(head, Status::Ok, output);
    output.put(JSON_FIELDS);
    answer::end(head, Some(length), output);
    output.bytes[start..].rotate_left(body_bytes);
}

/// The status of a command's error.
fn status_of(line: &[u8]) -> Status {
    match ErrorCode::of(line).kind {
        ErrorKind::WrongType => Status::Conflict,
        ErrorKind::NoPermission => Status::Forbidden,
        ErrorKind::OutOfMemory | ErrorKind::Busy | ErrorKind::Disk | ErrorKind::TryAgain | ErrorKind::Node => {
            Status::Unavailable
        }
        ErrorKind::ClusterDown | ErrorKind::Upstream | ErrorKind::UpstreamAway | ErrorKind::UpstreamFull => Status::Unavailable,
        ErrorKind::NoJob => Status::NotFound,
        ErrorKind::JobFailed => Status::InternalError,
        // Any other error is the client's fault.
        _ => Status::BadRequest,
    }
}

/// A long answer on its way from RESP3 to JSON.
struct Translated {
    /// The head of the answer, until it is written.
    fields: Vec<u8>,
    resp: Box<dyn Source>,
    /// The beginning of an element.
    rest: Vec<u8>,
    json: Json,
    is_chunked: bool,
}

impl Source for Translated {
    fn write(&mut self, output: &mut Vec<u8>) -> Progress {
        output.append(&mut self.fields);
        let (start, mut progress) = (output.len(), Progress::More);
        // An empty piece would mean that the bytes are on their way.
        while progress == Progress::More && output.len() == start {
            let before = self.rest.len();
            progress = self.resp.write(&mut self.rest);
            if self.rest.len() == before {
                break;
            }
            let taken = self.json.write(&self.rest, output);
            self.rest.drain(..taken);
        }
        if self.is_chunked && output.len() > start {
            output.splice(start..start, format!("{:x}\r\n", output.len() - start).into_bytes());
            output.extend_from_slice(b"\r\n");
        }
        match progress {
            Progress::Done if !self.json.is_done() => return Progress::Broken,
            Progress::Done if self.is_chunked => output.extend_from_slice(b"0\r\n\r\n"),
            _ => {}
        }
        progress
    }

    fn expected_bytes(&self) -> usize {
        self.resp.expected_bytes()
    }

    fn held_bytes(&self) -> usize {
        self.resp.held_bytes() + self.rest.capacity()
    }
}

const CHANGED: &[u8] = b"the key has other versions by now, or no conflict; read it again";
const NO_RESOLUTION: &[u8] =
    br#"the body is no resolution; send JSON such as {"version":"7"} or {"type":"string","value":"a"}"#;
const JSON_FIELDS: &[u8] = b"Content-Type: application/json\r\nX-Content-Type-Options: nosniff\r\nCache-Control: no-cache\r\n";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::errors::{UPSTREAM_AWAY, UPSTREAM_FULL, UPSTREAM_UNCONFIRMED};

    /// Symptom: 400, which no client retries. Cause: these kinds counted as the client's fault. Cure: 503, as for plain keys.
    #[test]
    fn an_outage_of_the_ring_or_an_upstream_is_not_the_clients_fault() {
        for line in ["CLUSTERDOWN no node for this key could be reached", UPSTREAM_AWAY, UPSTREAM_FULL, UPSTREAM_UNCONFIRMED] {
            assert_eq!(status_of(line.as_bytes()), Status::Unavailable, "{line}");
        }
        assert_eq!(status_of(b"ERR syntax error"), Status::BadRequest);
    }
}
